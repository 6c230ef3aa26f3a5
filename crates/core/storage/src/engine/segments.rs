//! The segments engine: an append-only log in files of our own format.
//!
//! Every write appends one frame to the last segment, and a sync is one fdatasync of that file. An index of the records
//! is kept in memory, and rebuilt from all segments when the log is opened.
//!
//! A raft log only appends, and deletes at both ends. A tree such as sled rewrites pages for that, and wakes a pool of
//! threads for each flush; redb and fjall are trees too. A segment is allocated in advance, so that a sync writes no
//! metadata. Before they are read at a start, the files are synced and dropped from the page cache, because after a
//! failed fsync the cache has data that the disk lacks.
//!
//! # Invariants
//! * A segment gets its final name only when its beginning is durable: a frame with the end of the previous segment,
//!   and all slots. So older segments are needed for their records only.
//! * Segments are removed from the front, in order, when none of their records is left.
//! * Only the last segment may end with an incomplete frame, and only if a sector of that frame was never written.
//!   Nothing is written after such a frame: a new segment is started.
//! * All frames of the last segment have the encoding of the feature level; otherwise a new segment is started. So a
//!   damaged frame in an older segment is always detected, because the next segment contains the end of the previous
//!   one.

mod frame;
#[cfg(test)]
mod fuzz;
mod segment;
#[cfg(test)]
mod tests;

use std::{
    borrow::Cow,
    collections::{BTreeMap, VecDeque},
    fs::{self, File},
    io, iter,
    ops::Range,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use quorate_model::FeatureLevel;

use self::{
    frame::{Encoding, Frame, ParsedFrame},
    segment::{Ending, Segment},
};
use super::{EngineOpenError, LogStore, Slot, UnitMeter, take_bytes, take_range};
use crate::files;

/// A raft log in segments.
#[derive(Debug)]
pub struct SegmentStore {
    state: Mutex<State>,
    /// Keeps the directory locked while the log is open.
    _lock: Arc<File>,
}

#[derive(Debug)]
struct State {
    dir: PathBuf,
    /// Length of each segment.
    segment_bytes: u64,
    /// Encoding of new frames.
    encoding: Encoding,
    /// Never empty once the log is open. Frames are appended to the last segment.
    segments: VecDeque<Segment>,
    locations: BTreeMap<u64, RecordLocation>,
    slots: BTreeMap<Slot, Bytes>,
    unit: UnitMeter,
}

/// Location of the frame of a record. Small, because there is one for each record.
#[derive(Debug, Clone, Copy)]
struct RecordLocation {
    segment: u64,
    offset: u32,
    len: u32,
}

// === impl SegmentStore ===

impl SegmentStore {
    /// Opens the segments in `dir`, or creates the first one, and makes everything durable.
    pub(crate) fn open(
        dir: &Path,
        segment_bytes: usize,
        level: FeatureLevel,
        lock: Arc<File>,
    ) -> Result<Self, EngineOpenError> {
        files::remove_unfinished(dir)?;
        let mut state = State::new(dir, segment_bytes, Encoding::at(level));
        let mut ending = None;
        for (number, path) in segment::list(dir)? {
            ending = Some(state.read_segment(number, path)?);
        }
        match ending {
            None => state.begin_segment()?,
            // The process may have ended after the level in FORMAT was raised, but before the engine was updated.
            Some(Ending::Clean) => state.set_encoding(Encoding::at(level))?,
            Some(Ending::Torn) => {
                tracing::info!("the last write to the log is incomplete and was never acknowledged: ignoring it");
                state.begin_segment()?;
            }
        }
        files::sync_dir(dir)?;
        files::sync_dir(dir.parent().unwrap_or(Path::new(".")))?;
        Ok(Self {
            state: Mutex::new(state),
            _lock: lock,
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl LogStore for SegmentStore {
    fn load(&self, slot: Slot) -> io::Result<Option<Bytes>> {
        Ok(self.state().slots.get(&slot).cloned())
    }

    fn read(&self, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<(u64, Bytes)>> {
        let mut left = range;
        let records = iter::from_fn(|| {
            let (index, location, file) = self.state().find(&left)?;
            left.start = index + 1;
            Some(location.read(&file).map(|value| (index, value)))
        });
        take_bytes(records, bytes_max)
    }

    fn append(&self, records: &[(u64, Bytes)]) -> io::Result<()> {
        let mut state = self.state();
        state.unit.count(records.iter().map(|(_, value)| value.len()))?;
        state.write(records.iter().map(|(index, value)| Frame::Put {
            index: *index,
            value: value.as_ref().into(),
        }))
    }

    fn remove(&self, range: Range<u64>) -> io::Result<()> {
        let mut state = self.state();
        state.unit.count_removals(&range)?;
        state.write(iter::once(Frame::Remove(range)))
    }

    fn save(&self, slot: Slot, value: &[u8]) -> io::Result<()> {
        let mut state = self.state();
        state.unit.count(iter::once(value.len()))?;
        let value = value.into();
        state.write(iter::once(Frame::Save { slot, value }))
    }

    fn sync(&self) -> io::Result<()> {
        let file = self.state().last().file();
        file.sync_data()?;
        let mut state = self.state();
        state.unit.reset();
        state.remove_empty_segments()
    }

    fn read_blocks(&self) -> bool {
        true
    }

    fn raise_feature_level(&self, level: FeatureLevel) -> io::Result<()> {
        self.state().set_encoding(Encoding::at(level))
    }
}

/// Whether the segments in `dir` contain more than the identity of their owner: a record, a vote or a position.
///
/// Unreadable frames count as data: an interrupted first start leaves no damaged segment.
pub(crate) fn holds_data(dir: &Path) -> io::Result<bool> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if !files::is_unfinished(&path) && holds_data_frames(&fs::read(path)?) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn holds_data_frames(segment: &[u8]) -> bool {
    let mut found = false;
    let scanned = segment::scan(segment, |_, parsed| {
        let is_identity = matches!(
            parsed.frame,
            Frame::Begin { .. } | Frame::Save { slot: Slot::Format, .. }
        );
        found |= !is_identity;
    });
    found || scanned.is_err()
}

// === impl State ===

impl State {
    fn new(dir: &Path, segment_bytes: usize, encoding: Encoding) -> Self {
        Self {
            dir: dir.to_path_buf(),
            segment_bytes: segment_bytes as u64,
            encoding,
            segments: VecDeque::new(),
            locations: BTreeMap::new(),
            slots: BTreeMap::new(),
            unit: UnitMeter::default(),
        }
    }

    fn last(&mut self) -> &mut Segment {
        self.segments.back_mut().expect("an open log has a segment")
    }

    /// Returns the first record in `range`: its index, its location and its file.
    fn find(&self, range: &Range<u64>) -> Option<(u64, RecordLocation, Arc<File>)> {
        if range.is_empty() {
            return None;
        }
        let (index, location) = self.locations.range(range.clone()).next()?;
        let segment = &self.segments[location.position(&self.segments)];
        Some((*index, *location, segment.file()))
    }

    /// Appends frames. Starts a new segment if the last one has not enough space for all of them.
    fn write<'a>(&mut self, frames: impl Iterator<Item = Frame<'a>> + Clone) -> io::Result<()> {
        let encoding = self.encoding;
        let mut bytes = Vec::with_capacity(frames.clone().map(|frame| frame.len(encoding)).sum());
        frames.clone().for_each(|frame| frame.write(encoding, &mut bytes));
        if self.last().end + bytes.len() as u64 > self.segment_bytes {
            self.begin_segment()?;
        }
        let mut offset = self.last().append(&bytes)?;
        for frame in frames {
            let len = frame.len(encoding);
            self.index_frame(offset, len, frame);
            offset += len as u64;
        }
        Ok(())
    }

    /// Adds the frame of `len` bytes at `offset` of the last segment to the index.
    fn index_frame(&mut self, offset: u64, len: usize, frame: Frame<'_>) {
        match frame {
            Frame::Begin { .. } => {}
            Frame::Put { index, .. } => {
                let last = self.last();
                last.records += 1;
                let location = RecordLocation::new(last.number, offset, len);
                if let Some(replaced) = self.locations.insert(index, location) {
                    let position = replaced.position(&self.segments);
                    self.segments[position].records -= 1;
                }
            }
            Frame::Remove(range) => {
                for removed in take_range(&mut self.locations, &range) {
                    let position = removed.position(&self.segments);
                    self.segments[position].records -= 1;
                }
            }
            Frame::Save { slot, value } => drop(self.slots.insert(slot, Bytes::copy_from_slice(&value))),
        }
    }

    /// Sets the encoding of new frames. Starts a new segment if the last one has another encoding.
    fn set_encoding(&mut self, encoding: Encoding) -> io::Result<()> {
        self.encoding = encoding;
        if self.last().encoding == encoding {
            return Ok(());
        }
        self.begin_segment()
    }

    /// Makes the last segment durable and starts the next one.
    fn begin_segment(&mut self) -> io::Result<()> {
        let (number, previous_end) = match self.segments.back() {
            Some(last) => {
                last.file().sync_data()?;
                (last.number + 1, last.end)
            }
            None => (1, 0),
        };
        let mut frames = Vec::new();
        let begin = Frame::Begin {
            segment: number,
            previous_end,
        };
        begin.write(self.encoding, &mut frames);
        for (slot, value) in &self.slots {
            let slot = *slot;
            let value = value.as_ref().into();
            Frame::Save { slot, value }.write(self.encoding, &mut frames);
        }
        let segment = Segment::create(&self.dir, number, self.segment_bytes, self.encoding, &frames)?;
        self.segments.push_back(segment);
        Ok(())
    }

    /// Reads the next segment, and returns how it ends.
    fn read_segment(&mut self, number: u64, path: PathBuf) -> Result<Ending, EngineOpenError> {
        let damaged = |problem: String| Err(EngineOpenError::Damaged(format!("segment {number} {problem}")));
        let (mut segment, bytes) = Segment::open(path, number)?;
        if bytes.len() as u64 != self.segment_bytes {
            return damaged(format!("has {} bytes instead of {}", bytes.len(), self.segment_bytes));
        }
        match Frame::parse(&bytes) {
            Ok(ParsedFrame {
                frame:
                    Frame::Begin {
                        segment: begun,
                        previous_end,
                    },
                encoding,
                ..
            }) if begun == number => {
                self.check_successor(number, previous_end)?;
                segment.encoding = encoding;
            }
            Ok(_) => return damaged("begins with a wrong frame".to_owned()),
            Err(invalid) => return damaged(format!("has a damaged beginning: {}", invalid.problem)),
        }
        self.segments.push_back(segment);
        match segment::scan(&bytes, |offset, parsed| {
            self.index_frame(offset, parsed.len, parsed.frame);
        }) {
            Ok((end, ending)) => {
                self.last().end = end;
                Ok(ending)
            }
            Err(problem) => damaged(problem),
        }
    }

    /// Checks that segment `number` directly follows the last one, and that no frame is missing in between.
    fn check_successor(&self, number: u64, previous_end: u64) -> Result<(), EngineOpenError> {
        let Some(last) = self.segments.back() else {
            return Ok(());
        };
        if number != last.number + 1 {
            let problem = format!("segment {} is missing", last.number + 1);
            return Err(EngineOpenError::Damaged(problem));
        }
        if last.end != previous_end {
            let end = last.end;
            let number = last.number;
            let problem = format!("segment {number} is intact up to byte {end} only, of {previous_end}");
            return Err(EngineOpenError::Damaged(problem));
        }
        Ok(())
    }

    /// Removes leading segments without records. The removals of their records must be durable.
    fn remove_empty_segments(&mut self) -> io::Result<()> {
        while self.segments.len() > 1 && self.segments[0].records == 0 {
            if let Some(empty) = self.segments.pop_front() {
                empty.remove()?;
            }
        }
        Ok(())
    }
}

// === impl RecordLocation ===

impl RecordLocation {
    fn new(segment: u64, offset: u64, len: usize) -> Self {
        Self {
            segment,
            offset: u32::try_from(offset).expect("segments are shorter than 4 GiB"),
            len: u32::try_from(len).expect("the length of values is limited"),
        }
    }

    /// Position of its segment in the queue: segments have consecutive numbers.
    fn position(&self, segments: &VecDeque<Segment>) -> usize {
        let first = segments.front().map_or(self.segment, |first| first.number);
        usize::try_from(self.segment - first).expect("there are few segments")
    }

    /// Reads the value of the record.
    fn read(&self, file: &File) -> io::Result<Bytes> {
        let mut frame = vec![0; self.len as usize];
        file.read_exact_at(&mut frame, self.offset.into())?;
        let frame = Bytes::from(frame);
        match Frame::parse(&frame).map(|parsed| parsed.frame) {
            Ok(Frame::Put {
                value: Cow::Borrowed(value),
                ..
            }) => Ok(frame.slice_ref(value)),
            Ok(Frame::Put {
                value: Cow::Owned(value),
                ..
            }) => Ok(value.into()),
            Ok(_) | Err(_) => {
                let segment = self.segment;
                let offset = self.offset;
                let problem = format!("segment {segment} is damaged at byte {offset} since it was opened");
                Err(io::Error::new(io::ErrorKind::InvalidData, problem))
            }
        }
    }
}
