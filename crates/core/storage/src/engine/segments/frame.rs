//! The frames in a segment: one for each write, in one of two encodings. A segment may contain both.
//!
//! ```text
//! plain, at feature level 0                                                    (numbers are little-endian)
//! 0          4      8          16         20         24
//! head crc   kind   argument   body len   body crc   body …
//!
//! marked, from feature level 1 on
//! 0      1          5      6      7          15         19         23     24
//! mark   head crc   mark   kind   argument   body len   body crc   mark   body …
//! ```
//!
//! `head crc` covers the rest of the head, so that a length is used only if it is intact.
//!
//! If the part of a frame in one sector contains only zeros, that sector counts as never written because of a power
//! loss. In the plain encoding, written data may look like that. A flipped bit elsewhere in the frame then makes a
//! synced write look like an incomplete one. So the marked encoding avoids such parts: the frame and its head begin and
//! end with a mark, and the body contains a mark after every 511 bytes and after the last one. A mark has more than one
//! bit set, so one flipped bit does not make it zero.

use std::{borrow::Cow, ops::Range};

use quorate_model::FeatureLevel;

use crate::engine::Slot;

/// Length of the head, in both encodings.
pub(super) const HEAD_LEN: usize = 24;

const MARK: u8 = 0xA5;

/// Bytes between two marks in a body. With its mark, such a part fills a sector.
const MARK_EVERY: usize = 511;

/// Encoding of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Encoding {
    /// The encoding of the first release.
    Plain,
    /// Contains marks, so that no part of a frame in a sector contains only zeros.
    Marked,
}

/// A write to the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Frame<'a> {
    /// The first frame of a segment, with the end of the previous segment.
    Begin { segment: u64, previous_end: u64 },
    /// Stores a record.
    Put { index: u64, value: Cow<'a, [u8]> },
    /// Removes records.
    Remove(Range<u64>),
    /// Saves a slot.
    Save { slot: Slot, value: Cow<'a, [u8]> },
}

/// An intact frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ParsedFrame<'a> {
    pub(super) frame: Frame<'a>,
    pub(super) encoding: Encoding,
    /// Length of the frame, including its head.
    pub(super) len: usize,
}

/// Describes bytes that are not an intact frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct InvalidFrame {
    /// Number of bytes that must have been written for the frame to be intact: the head or, if that is intact, the
    /// whole frame.
    pub(super) len: usize,
    /// The problem.
    pub(super) problem: &'static str,
}

/// The head of a frame.
#[derive(Debug)]
struct Head {
    encoding: Encoding,
    kind: u32,
    argument: u64,
    body_len: u32,
    body_crc: u32,
}

// === impl Encoding ===

impl Encoding {
    /// Returns the encoding of new frames at a feature level.
    pub(super) fn at(level: FeatureLevel) -> Self {
        if level >= FeatureLevel::new(1) {
            Self::Marked
        } else {
            Self::Plain
        }
    }

    /// Returns the length of a frame with a value of this length.
    pub(super) fn frame_len(self, value_len: usize) -> usize {
        let marks = match self {
            Self::Plain => 0,
            Self::Marked => value_len.div_ceil(MARK_EVERY),
        };
        HEAD_LEN + value_len + marks
    }

    fn write_body(self, value: &[u8], bytes: &mut Vec<u8>) {
        match self {
            Self::Plain => bytes.extend_from_slice(value),
            Self::Marked => {
                for part in value.chunks(MARK_EVERY) {
                    bytes.extend_from_slice(part);
                    bytes.push(MARK);
                }
            }
        }
    }

    /// Returns the value in a body, or `None` if a mark is missing.
    fn read_body(self, body: &[u8]) -> Option<Cow<'_, [u8]>> {
        if self == Self::Plain || body.is_empty() {
            return Some(body.into());
        }
        let mut value = Cow::Borrowed(&[][..]);
        for part in body.chunks(MARK_EVERY + 1) {
            let part = part.strip_suffix(&[MARK]).filter(|part| !part.is_empty())?;
            // A short value is not copied.
            if value.is_empty() {
                value = Cow::Borrowed(part);
            } else {
                value.to_mut().extend_from_slice(part);
            }
        }
        Some(value)
    }
}

// === impl Frame ===

impl<'a> Frame<'a> {
    /// Appends the frame to `bytes`.
    pub(super) fn write(&self, encoding: Encoding, bytes: &mut Vec<u8>) {
        let mut write = |kind, argument, value: &[u8]| {
            let start = bytes.len();
            bytes.extend_from_slice(&[0; HEAD_LEN]);
            encoding.write_body(value, bytes);
            let (head, body) = bytes[start..].split_at_mut(HEAD_LEN);
            let body_len = u32::try_from(body.len()).expect("the length of values is limited");
            let body_crc = crc32fast::hash(body);
            let written = Head {
                encoding,
                kind,
                argument,
                body_len,
                body_crc,
            };
            head.copy_from_slice(&written.to_bytes());
        };
        match self {
            Self::Begin { segment, previous_end } => write(1, *segment, &previous_end.to_le_bytes()),
            Self::Put { index, value } => write(2, *index, value),
            Self::Remove(range) => write(3, range.start, &range.end.to_le_bytes()),
            Self::Save { slot, value } => write(4, slot_number(*slot), value),
        }
    }

    /// Parses the frame at the beginning of `bytes`.
    pub(super) fn parse(bytes: &'a [u8]) -> Result<ParsedFrame<'a>, InvalidFrame> {
        let invalid = |len, problem| Err(InvalidFrame { len, problem });
        let Some((head, rest)) = bytes.split_first_chunk::<HEAD_LEN>() else {
            return invalid(bytes.len(), "the segment ends in the head of a frame");
        };
        let Some(head) = Head::parse(head) else {
            return invalid(HEAD_LEN, "the head of a frame is damaged");
        };
        let Some(body) = rest.get(..head.body_len as usize) else {
            return invalid(bytes.len(), "the segment ends in a frame");
        };
        let len = HEAD_LEN + body.len();
        if head.body_crc != crc32fast::hash(body) {
            return invalid(len, "a frame is damaged");
        }
        let frame = head.encoding.read_body(body).and_then(|value| head.decode(value));
        // The checksum matches, so no unwritten sector can explain the error: `len` is 0.
        let frame = frame.ok_or(InvalidFrame {
            len: 0,
            problem: "a frame has an unknown kind: it was written by a newer version",
        })?;
        Ok(ParsedFrame {
            frame,
            encoding: head.encoding,
            len,
        })
    }

    /// Returns the length of the frame in this encoding, including its head.
    pub(super) fn len(&self, encoding: Encoding) -> usize {
        let value_len = match self {
            Self::Begin { .. } | Self::Remove(_) => size_of::<u64>(),
            Self::Put { value, .. } | Self::Save { value, .. } => value.len(),
        };
        encoding.frame_len(value_len)
    }
}

// === impl Head ===

impl Head {
    fn to_bytes(&self) -> [u8; HEAD_LEN] {
        let mut bytes = [0; HEAD_LEN];
        let body_len = self.body_len.to_le_bytes();
        let body_crc = self.body_crc.to_le_bytes();
        match self.encoding {
            Encoding::Plain => {
                bytes[4..8].copy_from_slice(&self.kind.to_le_bytes());
                bytes[8..16].copy_from_slice(&self.argument.to_le_bytes());
                bytes[16..20].copy_from_slice(&body_len);
                bytes[20..].copy_from_slice(&body_crc);
                let crc = crc32fast::hash(&bytes[4..]);
                bytes[..4].copy_from_slice(&crc.to_le_bytes());
            }
            Encoding::Marked => {
                (bytes[0], bytes[5], bytes[23]) = (MARK, MARK, MARK);
                bytes[6] = u8::try_from(self.kind).expect("kinds are small numbers");
                bytes[7..15].copy_from_slice(&self.argument.to_le_bytes());
                bytes[15..19].copy_from_slice(&body_len);
                bytes[19..23].copy_from_slice(&body_crc);
                let crc = crc32fast::hash(&bytes[5..]);
                bytes[1..5].copy_from_slice(&crc.to_le_bytes());
            }
        }
        bytes
    }

    /// Parses the head, if it is intact.
    fn parse(bytes: &[u8; HEAD_LEN]) -> Option<Self> {
        let number = |at: usize| u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"));
        let argument = |at: usize| u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"));
        // In a plain head this is the second byte of the kind, which is always zero.
        if bytes[5] == MARK {
            let is_intact = bytes[0] == MARK && number(1) == crc32fast::hash(&bytes[5..]);
            return is_intact.then(|| Self {
                encoding: Encoding::Marked,
                kind: bytes[6].into(),
                argument: argument(7),
                body_len: number(15),
                body_crc: number(19),
            });
        }
        (number(0) == crc32fast::hash(&bytes[4..])).then(|| Self {
            encoding: Encoding::Plain,
            kind: number(4),
            argument: argument(8),
            body_len: number(16),
            body_crc: number(20),
        })
    }

    fn decode<'a>(&self, value: Cow<'a, [u8]>) -> Option<Frame<'a>> {
        let number = |value: &[u8]| Some(u64::from_le_bytes(value.try_into().ok()?));
        match self.kind {
            1 => Some(Frame::Begin {
                segment: self.argument,
                previous_end: number(&value)?,
            }),
            2 => Some(Frame::Put {
                index: self.argument,
                value,
            }),
            3 => Some(Frame::Remove(self.argument..number(&value)?)),
            4 => Some(Frame::Save {
                slot: slot(self.argument)?,
                value,
            }),
            _ => None,
        }
    }
}

/// The numbers of the slots are part of the format.
fn slot_number(slot: Slot) -> u64 {
    match slot {
        Slot::Format => 1,
        Slot::Vote => 2,
        Slot::Committed => 3,
        Slot::Purged => 4,
    }
}

fn slot(number: u64) -> Option<Slot> {
    [Slot::Format, Slot::Vote, Slot::Committed, Slot::Purged]
        .into_iter()
        .find(|slot| slot_number(*slot) == number)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(frame: &Frame<'_>, encoding: Encoding) -> Vec<u8> {
        let mut bytes = Vec::new();
        frame.write(encoding, &mut bytes);
        bytes
    }

    fn put(index: u64, value: &[u8]) -> Frame<'_> {
        let value = value.into();
        Frame::Put { index, value }
    }

    #[test]
    fn bytes_on_disk_are_golden() {
        let golden = [
            164, 247, 202, 58, 2, 0, 0, 0, 44, 1, 0, 0, 0, 0, 0, 0, 5, 0, 0, 0, 112, 157, 33, 43, b'e', b'n', b't',
            b'r', b'y',
        ];
        assert_eq!(written(&put(300, b"entry"), Encoding::Plain), golden);
        let golden = [
            0xA5, 28, 61, 165, 173, 0xA5, 2, 44, 1, 0, 0, 0, 0, 0, 0, 6, 0, 0, 0, 75, 232, 144, 36, 0xA5, b'e', b'n',
            b't', b'r', b'y', 0xA5,
        ];
        assert_eq!(written(&put(300, b"entry"), Encoding::Marked), golden);
    }

    #[test]
    fn frames_survive_a_round_trip_and_every_flipped_bit_is_detected() {
        let long = vec![0; 2 * MARK_EVERY + 7];
        let frames = [
            Frame::Begin {
                segment: 7,
                previous_end: 4096,
            },
            put(1, b"value"),
            put(2, b""),
            put(3, &long[..MARK_EVERY]),
            put(4, &long[..=MARK_EVERY]),
            put(5, &long),
            Frame::Remove(3..9),
            Frame::Save {
                slot: Slot::Vote,
                value: b"vote".into(),
            },
        ];
        for (frame, encoding) in frames
            .iter()
            .flat_map(|frame| ENCODINGS.map(|encoding| (frame, encoding)))
        {
            let mut bytes = written(frame, encoding);
            assert_eq!(bytes.len(), frame.len(encoding));
            let parsed = ParsedFrame {
                frame: frame.clone(),
                encoding,
                len: bytes.len(),
            };
            assert_eq!(Frame::parse(&bytes), Ok(parsed));
            for bit in 0..bytes.len() * 8 {
                bytes[bit / 8] ^= 1 << (bit % 8);
                assert!(
                    Frame::parse(&bytes).is_err(),
                    "{encoding:?}: flipped bit {bit} of {frame:?} was not detected"
                );
                bytes[bit / 8] ^= 1 << (bit % 8);
            }
        }
    }

    const ENCODINGS: [Encoding; 2] = [Encoding::Plain, Encoding::Marked];
}
