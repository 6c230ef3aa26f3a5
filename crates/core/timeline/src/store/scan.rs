//! Reads events, a few blocks at a time, and reports which ones are missing.

use std::{
    io::{self, ErrorKind},
    ops::{ControlFlow, Range},
    sync::Arc,
};

use quorate_model::{NamespaceName, Revision, ServiceKey};
use tokio::{sync::oneshot, task::yield_now, time::timeout};

use super::{
    Position, Store, WAIT_MAX, codec,
    frame::{Block, Frame, Place, Tag},
    intersect,
    marks::Mark,
};
use crate::{Event, Record};

/// The blocks that a scan holds in memory.
const BATCH_BLOCKS: usize = 8;

/// The index entries that a scan examines while it holds the lock: some 20 µs.
const BATCH_ENTRIES: usize = 512;

/// The error number of a failed device, on all Unix systems.
const EIO: i32 = 5;

/// The subjects of a scan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Selection {
    /// All subjects.
    All,
    /// A namespace with its services and keys, and the cluster.
    Namespace(NamespaceName),
    /// A service, its namespace as a subject, and the cluster.
    Service(ServiceKey),
    /// Only a service, so that evictions of other subjects do not limit it.
    OnlyService(ServiceKey),
    /// The steps of the time, which are never evicted.
    Clock,
}

/// A request for events.
#[derive(Debug, Clone)]
pub struct Scan {
    /// Their subjects.
    pub selection: Selection,
    /// Their positions.
    pub range: Range<Position>,
    /// Their earliest time, inclusive.
    pub since_ms: u64,
    /// Their latest time, inclusive.
    pub until_ms: u64,
    /// Whether the newest comes first.
    pub is_backward: bool,
    /// The scan ends when it has read about so many bytes.
    pub budget_bytes: usize,
}

/// The result of a scan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scanned {
    /// The range with which to continue, if the visitor or the budget has ended the scan.
    pub rest: Option<Range<Position>>,
    /// Its gaps are those in the scanned positions and times, including unreadable blocks.
    pub coverage: Coverage,
}

/// The part of the timeline in which a selection is complete. The store may also have some older events.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Coverage {
    /// Its first revision.
    pub first: Revision,
    /// Its earliest time.
    pub since_ms: u64,
    /// Whether earlier events have expired or were evicted.
    pub has_dropped: bool,
    /// The last revision that the recorder has passed.
    pub last: Revision,
    /// The exceptions, the oldest first.
    pub gaps: Vec<Gap>,
}

/// Revisions whose events are missing, wholly or in part.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Gap {
    /// The first revision.
    pub first: Revision,
    /// The last revision.
    pub last: Revision,
    /// The time of the previous event, or 0.
    pub from_ms: u64,
    /// The time of the next event, or the current time.
    pub until_ms: u64,
}

/// A selection as hashes.
pub(super) enum Matcher {
    All,
    Scopes([u32; 4]),
    Subjects([Tag; 3]),
}

pub(super) struct ReadRequest {
    blocks: Vec<Arc<Block>>,
    reply: oneshot::Sender<Vec<io::Result<Vec<u8>>>>,
}

/// A pass over the blocks of a range.
pub(super) struct Cursor {
    pub(super) rest: Range<Position>,
    is_backward: bool,
    /// After one timeout, the pass reads only from memory.
    is_disk_hanging: bool,
    pub(super) bytes_read: usize,
    holes: Vec<Range<Position>>,
}

// === impl Scan ===

impl Scan {
    /// Scans all events of a selection, the oldest first, with a budget of 64 MiB.
    pub fn new(selection: Selection) -> Self {
        Self {
            selection,
            range: Position::MIN..Position::MAX,
            since_ms: 0,
            until_ms: u64::MAX,
            is_backward: false,
            budget_bytes: 64 << 20,
        }
    }

    fn overlaps(&self, from_ms: u64, until_ms: u64) -> bool {
        from_ms <= self.until_ms && self.since_ms <= until_ms
    }
}

// === impl Matcher ===

impl Matcher {
    fn matches(&self, tag: Tag) -> bool {
        match self {
            Self::All => true,
            Self::Scopes(scopes) => scopes.contains(&tag.scope),
            Self::Subjects(tags) => tags.contains(&tag),
        }
    }

    fn may_match(&self, block: &Block) -> bool {
        let has_scope = |scope: u32| block.summary.may_contain(scope.into());
        match self {
            Self::All => true,
            Self::Scopes(scopes) => scopes.iter().copied().any(has_scope),
            Self::Subjects(tags) => tags
                .iter()
                .any(|tag| has_scope(tag.scope) && block.summary.may_contain(tag.subject)),
        }
    }
}

// === impl Store ===

impl Store {
    /// Reads files for scans and exports, forever. Blocks its thread while it uses the disk.
    pub async fn run_reader(self) {
        let mut requests = self.0.reads.receiver.lock().await;
        while let Some(ReadRequest { blocks, reply }) = requests.recv().await {
            if !reply.is_closed() {
                // The caller may have timed out.
                let _ = reply.send(blocks.iter().map(|block| self.read_blocking(block)).collect());
            }
        }
    }

    /// Passes each matching event to `visit`, with its record, whose own list of events is empty.
    ///
    /// The event at which `visit` breaks is not part of the rest.
    pub async fn scan(
        &self,
        scan: &Scan,
        mut visit: impl FnMut(Position, &Record, Event) -> ControlFlow<()>,
    ) -> Scanned {
        let matcher = codec::matcher(&scan.selection);
        let mut coverage = self.bounds(&matcher);
        let range = scan.range.start..scan.range.end.min(Position::after(coverage.last));
        let mut cursor = Cursor::new(range.clone(), scan.is_backward);
        let is_wanted = |block: &Block| {
            block
                .summary
                .times_ms
                .is_some_and(|(first, last)| scan.overlaps(first, last))
                && matcher.may_match(block)
        };
        while !cursor.rest.is_empty() {
            let step = cursor.step(self, &is_wanted, |cursor, frames| {
                cursor.visit(scan, &matcher, frames, &mut visit)
            });
            if step.await.is_break() || cursor.bytes_read >= scan.budget_bytes {
                break;
            }
            yield_now().await;
        }
        // An eviction during the scan moves the beginning forward, and an import moves it back.
        let after = self.bounds(&matcher);
        if after.first > coverage.first {
            coverage.first = after.first;
            coverage.since_ms = coverage.since_ms.max(after.since_ms);
            coverage.has_dropped |= after.has_dropped;
        }
        let scanned = if scan.is_backward {
            cursor.rest.end.max(range.start)..range.end
        } else {
            range.start..cursor.rest.start.min(range.end)
        };
        cursor.holes.retain(|hole| !intersect(hole, &scanned).is_empty());
        coverage.gaps = self.gaps(cursor.holes);
        coverage.gaps.retain(|gap| scan.overlaps(gap.from_ms, gap.until_ms));
        let rest = (!cursor.rest.is_empty()).then_some(cursor.rest);
        Scanned { rest, coverage }
    }

    /// The part of the whole timeline in which a selection is complete.
    pub fn coverage(&self, selection: &Selection) -> Coverage {
        let bounds = self.bounds(&codec::matcher(selection));
        let holes = self.index().inner_holes(&(Position::MIN..Position::MAX));
        let gaps = self.gaps(holes);
        Coverage { gaps, ..bounds }
    }

    /// The coverage without gaps.
    fn bounds(&self, matcher: &Matcher) -> Coverage {
        let index = self.index();
        let start = index.start().rounded_up();
        let first_ms = index.time_from(Position::MIN);
        let last = index.end.last_before();
        drop(index);
        let marks = self.marks();
        let mut mark = match matcher {
            Matcher::All => marks.of_all(),
            Matcher::Scopes(scopes) => Mark::latest(scopes.iter().map(|&scope| marks.of_scope(scope))),
            Matcher::Subjects(tags) => Mark::latest(tags.iter().map(|&tag| marks.of_subject(tag))),
        };
        mark.raise(marks.floor);
        drop(marks);
        let has_dropped = mark != Mark::default();
        if start > mark.first || mark.since_ms == 0 {
            mark.raise(Mark {
                first: start,
                since_ms: first_ms.unwrap_or_else(|| self.wall_ms()),
            });
        }
        // A beginning in the future is from a wrong clock. The time of any later event is a valid beginning too.
        let now_ms = self.wall_ms();
        if mark.since_ms > now_ms {
            let past_ms = self.index().past_time_from(Position::first_of(mark.first), now_ms);
            mark.since_ms = past_ms.unwrap_or(mark.since_ms);
        }
        Coverage {
            first: mark.first,
            since_ms: mark.since_ms,
            has_dropped,
            last,
            gaps: Vec::new(),
        }
    }

    /// Sorts and joins holes, and adds their times.
    pub(super) fn gaps(&self, mut holes: Vec<Range<Position>>) -> Vec<Gap> {
        holes.sort_by_key(|hole| hole.start);
        holes.dedup_by(|next, previous| {
            let is_adjacent = next.start.revision <= previous.end.revision;
            if is_adjacent {
                previous.end = previous.end.max(next.end);
            }
            is_adjacent
        });
        let now_ms = self.wall_ms();
        holes.iter().map(|hole| self.index().gap(hole, now_ms)).collect()
    }

    pub(super) fn read_blocking(&self, block: &Block) -> io::Result<Vec<u8>> {
        match &block.place {
            Place::Memory(bytes) => Ok(bytes.to_vec()),
            Place::File { number, offset } => self.0.files.read(&self.file_name(*number), *offset, block.len),
        }
    }
}

// === impl Cursor ===

impl Cursor {
    pub(super) fn new(rest: Range<Position>, is_backward: bool) -> Self {
        Self {
            rest,
            is_backward,
            is_disk_hanging: false,
            bytes_read: 0,
            holes: Vec::new(),
        }
    }

    /// Passes the frames of the next few wanted blocks to `visit`.
    pub(super) async fn step(
        &mut self,
        store: &Store,
        is_wanted: &(dyn Fn(&Block) -> bool + Sync),
        mut visit: impl FnMut(&mut Self, &[Frame<'_>]) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        let (blocks, examined) = self.plan(store, is_wanted);
        let results = self.read(store, &blocks).await;
        for (block, result) in blocks.iter().zip(results) {
            if result.as_ref().is_err_and(|error| !is_lost(error)) {
                self.holes.push(block.range.clone());
                continue;
            }
            self.bytes_read += block.len;
            let bytes = result.unwrap_or_default();
            if let Some(frames) = block.frames(&bytes) {
                visit(self, &frames)?;
            } else if store.index().remove(block) {
                self.holes.push(block.range.clone());
            } else {
                // The writer has moved the block: the next step looks it up again.
                return ControlFlow::Continue(());
            }
            self.pass(&block.range);
        }
        self.pass(&examined);
        ControlFlow::Continue(())
    }

    /// Returns the next wanted blocks and the examined range, whose holes it records.
    fn plan(&mut self, store: &Store, is_wanted: &dyn Fn(&Block) -> bool) -> (Vec<Arc<Block>>, Range<Position>) {
        let index = store.index();
        let mut entries = index.overlapping(&self.rest);
        let mut blocks = Vec::new();
        let mut examined = self.rest.clone();
        let mut count = 0;
        while let Some(block) = if self.is_backward {
            entries.next_back()
        } else {
            entries.next()
        } {
            if blocks.len() == BATCH_BLOCKS || count == BATCH_ENTRIES {
                if self.is_backward {
                    examined.start = block.range.end;
                } else {
                    examined.end = block.range.start;
                }
                break;
            }
            count += 1;
            if is_wanted(block) {
                blocks.push(Arc::clone(block));
            }
        }
        self.holes.extend(index.inner_holes(&examined));
        (blocks, examined)
    }

    async fn read(&mut self, store: &Store, blocks: &[Arc<Block>]) -> Vec<io::Result<Vec<u8>>> {
        if !self.is_disk_hanging && blocks.iter().any(|block| block.file().is_some()) {
            let (reply, results) = oneshot::channel();
            let blocks = blocks.to_vec();
            let read = async {
                store.0.reads.sender.send(ReadRequest { blocks, reply }).await.ok()?;
                results.await.ok()
            };
            if let Ok(Some(results)) = timeout(WAIT_MAX, read).await {
                return results;
            }
            self.is_disk_hanging = true;
        }
        let from_memory =
            |block: &Arc<Block>| Ok::<_, io::Error>(block.unwritten().ok_or(ErrorKind::TimedOut)?.to_vec());
        blocks.iter().map(from_memory).collect()
    }

    fn visit(
        &mut self,
        scan: &Scan,
        matcher: &Matcher,
        frames: &[Frame<'_>],
        visit: &mut impl FnMut(Position, &Record, Event) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        let rows = frames.iter().flat_map(Frame::rows).filter(|row| {
            matcher.matches(row.tag) && self.rest.contains(&row.position) && scan.overlaps(row.at_ms, row.at_ms)
        });
        let mut rows: Vec<_> = rows.collect();
        if self.is_backward {
            rows.reverse();
        }
        for entry in rows.chunk_by(|one, other| one.position.revision == other.position.revision) {
            let record = codec::decode_head(&entry[0]);
            for row in entry {
                let range = row.position..row.position.next();
                self.pass(&range);
                match (&record, codec::decode_event(row.common, row.event)) {
                    (Some(record), Some(event)) => {
                        if codec::is_selected(&scan.selection, &event.subject) {
                            visit(row.position, record, event)?;
                        }
                    }
                    _ => self.holes.push(range),
                }
            }
        }
        ControlFlow::Continue(())
    }

    fn pass(&mut self, range: &Range<Position>) {
        if self.is_backward {
            self.rest.end = range.start;
        } else {
            self.rest.start = range.end;
        }
    }
}

/// Whether a failed read means that the bytes are gone. Other errors, such as too many open files, may pass.
pub(super) fn is_lost(error: &io::Error) -> bool {
    let kinds = [ErrorKind::NotFound, ErrorKind::NotADirectory, ErrorKind::UnexpectedEof];
    kinds.contains(&error.kind()) || error.raw_os_error() == Some(EIO)
}
