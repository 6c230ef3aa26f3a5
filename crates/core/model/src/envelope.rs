//! Framing of values that are written to disk or sent between members.
//!
//! ```text
//! 0      1      2        3       4          8         12
//! magic  kind   schema   flags   len (LE)   crc (LE)  payload …
//! ```
//!
//! `len` is the length of the payload. `crc` is the CRC-32 of the first eight bytes and the payload. A reader checks
//! the length before the checksum, and the checksum before it decodes the payload, with `len` as the limit. Hostile
//! bytes therefore cannot cause allocations beyond their own length, nor reach a decoder unchecked.
//!
//! Payloads are bincode 1.3 with variable-length integers. Trailing bytes are an error. A bincode format cannot evolve,
//! so payload types never change after a release. A change needs a new type with a new `schema` number. New enum
//! variants are only appended.

use bincode::Options as _;
use serde::{Serialize, de::DeserializeOwned};

use crate::FeatureLevel;

/// First byte of every envelope.
pub const MAGIC: u8 = 0x5E;

/// Length of the header, in bytes.
pub const HEADER_LEN: usize = 12;

/// Maximum length of a payload. Snapshots and logs are split into much smaller pieces.
pub const PAYLOAD_LEN_MAX: usize = 4 << 20;

/// The kind of the value in an envelope. The numbers are part of the format: only append, and never reuse one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum Kind {
    /// A command of the replicated state machine.
    Command = 1,
    /// The outcome of a command.
    Outcome = 2,
    /// One record of a raft log.
    LogRecord = 3,
    /// A raft vote.
    Vote = 4,
    /// A raft log id: committed, purged or acknowledged.
    LogId = 5,
    /// The identity and format of a data directory.
    Format = 6,
    /// The durable watermark of a raft log.
    Watermark = 7,
    /// The header of a snapshot.
    SnapshotHeader = 8,
    /// Objects of a snapshot.
    SnapshotChunk = 9,
    /// The end of a snapshot: number of chunks and checksum.
    SnapshotTrailer = 10,
    /// The nonce of a pending join.
    JoinNonce = 11,
}

/// Why bytes cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The bytes are shorter or longer than the header announces.
    #[error("expected {expected} bytes, found {found}")]
    Length {
        /// Announced length, or the length of the header if that is incomplete.
        expected: usize,
        /// Actual length.
        found: usize,
    },
    /// The announced payload is longer than [`PAYLOAD_LEN_MAX`].
    #[error("a payload of {0} bytes is over the limit of {PAYLOAD_LEN_MAX}")]
    TooLong(usize),
    /// The first byte is not [`MAGIC`].
    #[error("not an envelope: the first byte is {0:#04x}")]
    Magic(u8),
    /// The flags contain a bit that this version does not support.
    #[error("unknown envelope flags {0:#04x}")]
    Flags(u8),
    /// The checksum does not match: the bytes are damaged.
    #[error("checksum mismatch: the bytes are damaged")]
    Checksum,
    /// The envelope contains another kind of value.
    #[error("expected an envelope of kind {expected:?}, found kind {found}")]
    Kind {
        /// The expected kind.
        expected: Kind,
        /// The actual kind.
        found: u8,
    },
    /// This version does not support the schema: a newer one wrote the value.
    #[error("unknown schema {schema} of {kind:?}: written by a newer version")]
    Schema {
        /// The kind of the value.
        kind: Kind,
        /// The schema number.
        schema: u8,
    },
    /// The value uses a feature level that this version does not support: a newer one wrote it.
    #[error("it requires feature level {0}, but this version supports only {newest}: run a newer version", newest = FeatureLevel::NEWEST)]
    FeatureLevel(FeatureLevel),
    /// The checksum matches, but the payload cannot be decoded.
    #[error("cannot decode the payload of {kind:?} schema {schema}: {problem}")]
    Payload {
        /// The kind of the value.
        kind: Kind,
        /// The schema number.
        schema: u8,
        /// The error of the decoder.
        problem: String,
    },
}

/// The value does not fit into an envelope: it is longer than [`PAYLOAD_LEN_MAX`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("a value of kind {kind:?} does not fit into an envelope: {problem}")]
pub struct EncodeError {
    kind: Kind,
    problem: String,
}

/// An envelope with a valid checksum. Its payload is not decoded yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Envelope<'a> {
    kind: Kind,
    schema: u8,
    payload: &'a [u8],
}

/// Encodes `value` in an envelope.
pub fn seal<T: Serialize>(kind: Kind, schema: u8, value: &T) -> Result<Vec<u8>, EncodeError> {
    let encode_error = |problem: String| EncodeError { kind, problem };
    let len = options(PAYLOAD_LEN_MAX)
        .serialized_size(value)
        .map_err(|error| encode_error(error.to_string()))?;
    let len = u32::try_from(len).map_err(|error| encode_error(error.to_string()))?;
    let mut bytes = Vec::with_capacity(HEADER_LEN + len as usize);
    bytes.extend_from_slice(&[MAGIC, kind as u8, schema, 0]);
    bytes.extend_from_slice(&len.to_le_bytes());
    bytes.extend_from_slice(&[0; 4]);
    // With a limit, bincode would compute the length again.
    bincode::DefaultOptions::new()
        .serialize_into(&mut bytes, value)
        .map_err(|error| encode_error(error.to_string()))?;
    let crc = checksum(&bytes[..8], &bytes[HEADER_LEN..]);
    bytes[8..HEADER_LEN].copy_from_slice(&crc.to_le_bytes());
    Ok(bytes)
}

/// Checks that `bytes` are exactly one envelope of this kind.
pub fn open(kind: Kind, bytes: &[u8]) -> Result<Envelope<'_>, DecodeError> {
    let len = payload_len(bytes)?;
    let expected = HEADER_LEN + len;
    if bytes.len() != expected {
        return Err(DecodeError::Length {
            expected,
            found: bytes.len(),
        });
    }
    let payload = &bytes[HEADER_LEN..];
    let crc = u32::from_le_bytes([bytes[8], bytes[9], bytes[10], bytes[11]]);
    if crc != checksum(&bytes[..8], payload) {
        return Err(DecodeError::Checksum);
    }
    if bytes[1] != kind as u8 {
        return Err(DecodeError::Kind {
            expected: kind,
            found: bytes[1],
        });
    }
    if bytes[3] != 0 {
        return Err(DecodeError::Flags(bytes[3]));
    }
    Ok(Envelope {
        kind,
        schema: bytes[2],
        payload,
    })
}

/// Returns the length of the payload that the header in `bytes` announces, after checking it against the limit.
///
/// A reader of a stream of envelopes uses it to find out how much to read next.
pub fn payload_len(bytes: &[u8]) -> Result<usize, DecodeError> {
    let Some(header) = bytes.first_chunk::<HEADER_LEN>() else {
        return Err(DecodeError::Length {
            expected: HEADER_LEN,
            found: bytes.len(),
        });
    };
    if header[0] != MAGIC {
        return Err(DecodeError::Magic(header[0]));
    }
    let len = u32::from_le_bytes([header[4], header[5], header[6], header[7]]) as usize;
    if len > PAYLOAD_LEN_MAX {
        return Err(DecodeError::TooLong(len));
    }
    Ok(len)
}

// === impl Envelope ===

impl Envelope<'_> {
    /// The schema number of the payload.
    pub fn schema(&self) -> u8 {
        self.schema
    }

    /// Decodes the payload as `T`, which must be the type of [`Envelope::schema`].
    pub fn decode<T: DeserializeOwned>(&self) -> Result<T, DecodeError> {
        options(self.payload.len())
            .deserialize(self.payload)
            .map_err(|error| DecodeError::Payload {
                kind: self.kind,
                schema: self.schema,
                problem: error.to_string(),
            })
    }

    /// The error for a schema that the caller does not support.
    pub fn unknown_schema(&self) -> DecodeError {
        DecodeError::Schema {
            kind: self.kind,
            schema: self.schema,
        }
    }
}

fn options(limit: usize) -> impl bincode::Options {
    bincode::DefaultOptions::new().with_limit(limit as u64)
}

fn checksum(header: &[u8], payload: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(header);
    hasher.update(payload);
    hasher.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sealed() -> Vec<u8> {
        seal(Kind::Vote, 1, &(7_u64, "seven".to_owned())).unwrap()
    }

    #[test]
    fn round_trips() {
        let bytes = sealed();
        let envelope = open(Kind::Vote, &bytes).unwrap();
        assert_eq!(envelope.schema(), 1);
        assert_eq!(envelope.decode::<(u64, String)>().unwrap(), (7, "seven".to_owned()));
    }

    #[test]
    fn encoded_bytes_never_change() {
        assert_eq!(
            sealed(),
            [
                0x5E, 4, 1, 0, 7, 0, 0, 0, 0xF1, 0x49, 0x24, 0x9C, 7, 5, b's', b'e', b'v', b'e', b'n'
            ]
        );
    }

    #[test]
    fn every_flipped_bit_is_detected() {
        let bytes = sealed();
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(open(Kind::Vote, &damaged).is_err(), "bit {bit} was not detected");
        }
    }

    #[test]
    fn truncated_and_extended_envelopes_are_rejected() {
        let bytes = sealed();
        for len in 0..bytes.len() {
            assert!(matches!(
                open(Kind::Vote, &bytes[..len]),
                Err(DecodeError::Length { .. })
            ));
        }
        let longer = [bytes.as_slice(), &[0]].concat();
        assert!(matches!(open(Kind::Vote, &longer), Err(DecodeError::Length { .. })));
    }

    #[test]
    fn other_kinds_are_rejected() {
        let found = Kind::Vote as u8;
        assert_eq!(
            open(Kind::LogId, &sealed()),
            Err(DecodeError::Kind {
                expected: Kind::LogId,
                found
            })
        );
    }

    #[test]
    fn payload_over_the_limit_is_rejected() {
        // A byte vector is preceded by its length, which takes five bytes here.
        let fits = vec![0_u8; PAYLOAD_LEN_MAX - 5];
        assert!(seal(Kind::LogRecord, 1, &fits).is_ok());
        let over = vec![0_u8; PAYLOAD_LEN_MAX - 4];
        assert!(seal(Kind::LogRecord, 1, &over).is_err());
    }

    #[test]
    fn huge_length_is_rejected_first() {
        let mut bytes = sealed();
        bytes[4..8].copy_from_slice(&u32::MAX.to_le_bytes());
        assert_eq!(open(Kind::Vote, &bytes), Err(DecodeError::TooLong(u32::MAX as usize)));
    }

    #[test]
    fn length_in_the_payload_cannot_cause_a_larger_allocation() {
        let bytes = seal(Kind::Vote, 1, &(1_u64 << 60)).unwrap();
        let envelope = open(Kind::Vote, &bytes).unwrap();
        assert!(matches!(envelope.decode::<String>(), Err(DecodeError::Payload { .. })));
    }
}
