//! The stored format. A file is a sequence of frames; a frame has a row for each event in a range of positions.
//!
//! ```text
//! frame = magic, version, CRC-32 of the body, length, body
//! body  = start, end, mark, run*
//! run   = length, common, position, time, team, scope, subject, length, head, length, event, (0, length, event)*
//! ```
//!
//! A run has the rows at consecutive positions that differ only in `event`, such as a batch for one service.
//!
//! Hashes and checksums are little-endian, other numbers LEB128. Only `codec` interprets common, head and event, so
//! rows of later releases are copied intact. An empty head repeats that of the previous run.

use std::{iter, mem, ops::Range, sync::Arc};

use quorate_model::Revision;

use super::{Position, marks::Mark};

pub(super) const VERSION: u8 = 2;

/// Invalid in UTF-8, so that the search for the next frame cannot stop inside a user's text.
const MAGIC: [u8; 4] = [0xff, b'Q', b'T', VERSION];

/// The unit of reading. The index has about 400 bytes for each block.
const BLOCK_BYTES: usize = 32 << 10;

/// The usual size of a run without common, head and rows.
const RUN_OVERHEAD: usize = 27;

/// The usual size of a row without its event.
const ROW_OVERHEAD: usize = 2;

/// The hashes by which rows are selected and evicted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Tag {
    /// The type of the subject, and its namespace.
    pub(super) scope: u32,
    pub(super) subject: u64,
}

/// An encoded event.
#[derive(Clone, Copy)]
pub(super) struct Row<'a> {
    pub(super) position: Position,
    pub(super) at_ms: u64,
    pub(super) team: u32,
    pub(super) tag: Tag,
    /// The fields that all events of the revision share. Never empty.
    pub(super) head: &'a [u8],
    /// The fields that all events of the run share. Never empty.
    pub(super) common: &'a [u8],
    pub(super) event: &'a [u8],
    /// If false, the row at the next position belongs to the same run.
    pub(super) ends_run: bool,
}

/// A frame with a correct checksum.
pub(super) struct Frame<'a> {
    pub(super) range: Range<Position>,
    /// Follows the last event that was evicted from the range.
    pub(super) evicted: Mark,
    pub(super) bytes: &'a [u8],
    rows: &'a [u8],
}

/// The index entry of adjacent frames.
#[derive(Clone)]
pub(super) struct Block {
    pub(super) range: Range<Position>,
    pub(super) summary: Summary,
    pub(super) len: usize,
    pub(super) place: Place,
}

#[derive(Clone)]
pub(super) enum Place {
    Memory(Arc<Vec<u8>>),
    File { number: u64, offset: u64 },
}

#[derive(Clone, Default)]
pub(super) struct Summary {
    /// The earliest and the latest time. Absent without rows.
    pub(super) times_ms: Option<(u64, u64)>,
    pub(super) evicted: Mark,
    /// A Bloom filter of scopes and subjects.
    filter: [u64; 32],
}

/// Packs rows into unwritten blocks of one frame each.
#[derive(Default)]
pub(super) struct Builder {
    span_ms: u64,
    blocks: Vec<Block>,
    range: Range<Position>,
    summary: Summary,
    rows: Vec<u8>,
    revision: Option<Revision>,
    /// The position of the row that would continue the current run.
    next_in_run: Option<Position>,
}

/// The undecoded rest of some bytes.
pub(super) struct Input<'a>(pub(super) &'a [u8]);

/// The counterpart of [`Input`].
pub(super) trait Output {
    fn put_number(&mut self, number: u64);
    fn put_bytes(&mut self, bytes: &[u8]);
    fn put_tag(&mut self, tag: Tag);

    fn put_position(&mut self, position: Position) {
        self.put_number(position.revision.get());
        self.put_number(position.index.into());
    }

    fn put_mark(&mut self, mark: Mark) {
        self.put_number(mark.first.get());
        self.put_number(mark.since_ms);
    }
}

// === impl Row ===

impl Row<'_> {
    /// The approximate size in a file. The last row of a run counts the shared bytes, because it is evicted last.
    pub(super) fn cost(&self) -> u64 {
        let head = if self.position.index == 0 { self.head.len() } else { 0 };
        let shared = if self.ends_run {
            RUN_OVERHEAD + self.common.len()
        } else {
            0
        };
        (ROW_OVERHEAD + head + shared + self.event.len()) as u64
    }
}

// === impl Frame ===

impl<'a> Frame<'a> {
    /// Parses the frame at the beginning of `bytes`.
    pub(super) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let mut input = Input(bytes);
        let mut body = input.unseal()?;
        let frame = Self {
            range: body.position()?..body.position()?,
            evicted: body.mark()?,
            bytes: &bytes[..bytes.len() - input.0.len()],
            rows: body.0,
        };
        (!frame.range.is_empty()).then_some(frame)
    }

    /// Parses a sequence of frames, unless one is damaged.
    pub(super) fn parse_all(mut bytes: &'a [u8]) -> Option<Vec<Self>> {
        let mut frames = Vec::new();
        while !bytes.is_empty() {
            let frame = Self::parse(bytes)?;
            bytes = &bytes[frame.bytes.len()..];
            frames.push(frame);
        }
        Some(frames)
    }

    pub(super) fn rows(&self) -> impl Iterator<Item = Row<'a>> + use<'a> {
        let mut input = Input(self.rows);
        let mut range = self.range.clone();
        let mut previous: Option<Row<'a>> = None;
        iter::from_fn(move || {
            let common = input.bytes()?;
            let row = if common.is_empty() {
                Row {
                    position: range.start,
                    event: input.bytes()?,
                    ends_run: input.is_at_end_of_run(),
                    ..previous?
                }
            } else {
                Row {
                    common,
                    position: input.position()?,
                    at_ms: input.number()?,
                    team: u32::from_le_bytes(input.array()?),
                    tag: input.tag()?,
                    head: match input.bytes()? {
                        [] => previous?.head,
                        own => own,
                    },
                    event: input.bytes()?,
                    ends_run: input.is_at_end_of_run(),
                }
            };
            if !range.contains(&row.position) {
                return None;
            }
            previous = Some(row);
            range.start = row.position.next();
            Some(row)
        })
    }

    pub(super) fn to_block(&self, place: Place) -> Block {
        let mut summary = Summary {
            evicted: self.evicted,
            ..Summary::default()
        };
        for row in self.rows() {
            summary.add(&row);
        }
        Block {
            range: self.range.clone(),
            summary,
            len: self.bytes.len(),
            place,
        }
    }
}

// === impl Block ===

impl Block {
    /// The number of its file and its offset, once it is written.
    pub(super) fn file(&self) -> Option<(u64, u64)> {
        match self.place {
            Place::Memory(_) => None,
            Place::File { number, offset } => Some((number, offset)),
        }
    }

    /// Its bytes, until it is written.
    pub(super) fn unwritten(&self) -> Option<Arc<Vec<u8>>> {
        match &self.place {
            Place::Memory(bytes) => Some(Arc::clone(bytes)),
            Place::File { .. } => None,
        }
    }

    /// Parses the bytes that were read for this block, unless they are damaged or belong to another one.
    pub(super) fn frames<'a>(&self, bytes: &'a [u8]) -> Option<Vec<Frame<'a>>> {
        let frames = Frame::parse_all(bytes)?;
        (self.range == (frames.first()?.range.start..frames.last()?.range.end)).then_some(frames)
    }

    /// The mark that its removal leaves. The time is 0 if it never had events.
    pub(super) fn end_mark(&self) -> Mark {
        let since_ms = self.summary.times_ms.map_or(0, |(_, last)| last.saturating_add(1));
        Mark {
            first: self.range.end.rounded_up(),
            since_ms: since_ms.max(self.summary.evicted.since_ms),
        }
    }

    /// Joins it with a block that follows in the timeline and in the file, if the result is small enough.
    pub(super) fn joined(&self, next: &Self, span_ms: u64) -> Option<Self> {
        let (number, offset) = self.file()?;
        let is_adjacent = self.range.end == next.range.start && next.file()? == (number, offset + self.len as u64);
        if !is_adjacent || self.len + next.len > BLOCK_BYTES {
            return None;
        }
        let mut block = self.clone();
        block.range.end = next.range.end;
        block.len += next.len;
        block.summary.evicted.raise(next.summary.evicted);
        for (word, other) in block.summary.filter.iter_mut().zip(next.summary.filter) {
            *word |= other;
        }
        if let Some((first, last)) = next.summary.times_ms {
            block.summary.add_times(first, last);
        }
        let is_short = block
            .summary
            .times_ms
            .is_none_or(|(first, last)| last - first <= span_ms);
        is_short.then_some(block)
    }
}

// === impl Summary ===

impl Summary {
    pub(super) fn may_contain(&self, hash: u64) -> bool {
        filter_bits(hash)
            .iter()
            .all(|&(word, bit)| self.filter[word] & bit != 0)
    }

    fn add(&mut self, row: &Row<'_>) {
        self.add_times(row.at_ms, row.at_ms);
        for hash in [row.tag.subject, u64::from(row.tag.scope)] {
            for (word, bit) in filter_bits(hash) {
                self.filter[word] |= bit;
            }
        }
    }

    fn add_times(&mut self, first: u64, last: u64) {
        let known = self.times_ms.unwrap_or((first, last));
        self.times_ms = Some((known.0.min(first), known.1.max(last)));
    }
}

fn filter_bits(hash: u64) -> [(usize, u64); 3] {
    let bit = |bits: u64| (usize::from(bits.to_le_bytes()[0] % 32), 1_u64 << ((bits >> 5) % 64));
    [bit(hash), bit(hash >> 11), bit(hash >> 21)]
}

// === impl Builder ===

impl Builder {
    pub(super) fn new(span_ms: u64) -> Self {
        Self {
            span_ms,
            ..Self::default()
        }
    }

    /// Begins a range, whose rows follow in order.
    pub(super) fn cover(&mut self, range: &Range<Position>) {
        if range.start != self.range.end {
            self.cut(self.range.end);
            self.range.start = range.start;
        }
        self.range.end = range.end;
    }

    /// Records that events before the mark are missing from the current range.
    pub(super) fn note_evicted(&mut self, mark: Mark) {
        self.summary.evicted.raise(mark);
    }

    pub(super) fn push(&mut self, row: &Row<'_>) {
        let is_late = |(first, _): (u64, u64)| row.at_ms.abs_diff(first) > self.span_ms;
        if self.rows.len() >= BLOCK_BYTES || self.summary.times_ms.is_some_and(is_late) {
            self.cut(row.position);
        }
        if self.next_in_run == Some(row.position) {
            self.rows.push(0);
        } else {
            self.begin_run(row);
        }
        self.rows.put_bytes(row.event);
        self.next_in_run = (!row.ends_run).then_some(row.position.next());
    }

    fn begin_run(&mut self, row: &Row<'_>) {
        let is_repeated = self.revision.replace(row.position.revision) == Some(row.position.revision);
        self.summary.add(row);
        self.rows.put_bytes(row.common);
        self.rows.put_position(row.position);
        self.rows.put_number(row.at_ms);
        self.rows.extend_from_slice(&row.team.to_le_bytes());
        self.rows.put_tag(row.tag);
        self.rows.put_bytes(if is_repeated { &[] } else { row.head });
    }

    pub(super) fn finish(mut self) -> Vec<Block> {
        self.cut(self.range.end);
        self.blocks
    }

    fn cut(&mut self, end: Position) {
        let range = mem::replace(&mut self.range.start, end)..end;
        if range.is_empty() {
            return;
        }
        let summary = mem::take(&mut self.summary);
        if summary.evicted.first > end.revision {
            self.summary.evicted = summary.evicted;
        }
        let mut body = Vec::new();
        body.put_position(range.start);
        body.put_position(range.end);
        body.put_mark(summary.evicted);
        let bytes = seal_parts(&body, &self.rows);
        self.rows.clear();
        self.revision = None;
        self.next_in_run = None;
        self.blocks.push(Block {
            range,
            summary,
            len: bytes.len(),
            place: Place::Memory(bytes.into()),
        });
    }
}

// === impl Input ===

impl<'a> Input<'a> {
    pub(super) fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (array, rest) = self.0.split_first_chunk::<N>()?;
        self.0 = rest;
        Some(*array)
    }

    pub(super) fn number(&mut self) -> Option<u64> {
        let mut number = 0;
        for (index, &byte) in self.0.iter().enumerate().take(10) {
            number |= u64::from(byte & 0x7f) << (7 * index);
            if byte < 0x80 {
                self.0 = &self.0[index + 1..];
                return Some(number);
            }
        }
        None
    }

    pub(super) fn bytes(&mut self) -> Option<&'a [u8]> {
        let len = usize::try_from(self.number()?).ok()?;
        let (bytes, rest) = self.0.split_at_checked(len)?;
        self.0 = rest;
        Some(bytes)
    }

    pub(super) fn tag(&mut self) -> Option<Tag> {
        Some(Tag {
            scope: u32::from_le_bytes(self.array()?),
            subject: u64::from_le_bytes(self.array()?),
        })
    }

    pub(super) fn position(&mut self) -> Option<Position> {
        Some(Position {
            revision: Revision::new(self.number()?),
            index: self.number()?.try_into().ok()?,
        })
    }

    pub(super) fn mark(&mut self) -> Option<Mark> {
        Some(Mark {
            first: Revision::new(self.number()?),
            since_ms: self.number()?,
        })
    }

    fn is_at_end_of_run(&self) -> bool {
        self.0.first() != Some(&0)
    }

    /// Reads the result of [`seal`], and returns its body.
    pub(super) fn unseal(&mut self) -> Option<Self> {
        self.0 = self.0.strip_prefix(&MAGIC)?;
        let checksum = u32::from_le_bytes(self.array()?);
        let body = self.bytes()?;
        (crc32fast::hash(body) == checksum).then_some(Self(body))
    }
}

impl Output for Vec<u8> {
    fn put_number(&mut self, mut number: u64) {
        while number >= 0x80 {
            self.push(number.to_le_bytes()[0] | 0x80);
            number >>= 7;
        }
        self.push(number.to_le_bytes()[0]);
    }

    fn put_bytes(&mut self, bytes: &[u8]) {
        self.put_number(bytes.len() as u64);
        self.extend_from_slice(bytes);
    }

    fn put_tag(&mut self, tag: Tag) {
        self.extend_from_slice(&tag.scope.to_le_bytes());
        self.extend_from_slice(&tag.subject.to_le_bytes());
    }
}

/// Puts version, checksum and length before a body.
pub(super) fn seal(body: &[u8]) -> Vec<u8> {
    seal_parts(body, &[])
}

fn seal_parts(first: &[u8], second: &[u8]) -> Vec<u8> {
    let mut checksum = crc32fast::Hasher::new();
    checksum.update(first);
    checksum.update(second);
    let mut header = [MAGIC, checksum.finalize().to_le_bytes()].concat();
    header.put_number((first.len() + second.len()) as u64);
    [&header, first, second].concat()
}
