//! The end of the log in memory: all records that are not durable yet, and as many before them as fit.

use std::{collections::VecDeque, ops::Range};

use crate::record::Record;

/// Maximum memory of the cached records. Followers that lag further behind are served from the engine.
const TAIL_BYTES_MAX: usize = 4 << 20;

/// Memory beyond which only the last [`RECENT_RECORDS`] durable records stay cached. The rest of the maximum is for
/// large records, of which a few would displace those that are still being replicated or applied.
const TAIL_BYTES_TARGET: usize = 1 << 20;
const RECENT_RECORDS: u64 = 64;

/// Memory of a record besides its frame: its entry in the tail, and the reference count of the shared bytes.
const OVERHEAD_BYTES: usize = size_of::<Record>() + 32;

/// Consecutive records up to the end of the log.
#[derive(Debug, Default)]
pub(crate) struct Tail {
    start: u64,
    records: VecDeque<Record>,
    bytes: usize,
}

// === impl Tail ===

impl Tail {
    /// Creates an empty tail. The next record of the log has index `next`.
    pub(crate) fn starting_at(next: u64) -> Self {
        Self {
            start: next,
            ..Self::default()
        }
    }

    /// Returns the index of the first cached record, or of the next record if none is cached.
    pub(crate) fn start(&self) -> u64 {
        self.start
    }

    pub(crate) fn push(&mut self, record: Record) {
        self.bytes += memory_of(&record);
        self.records.push_back(record);
    }

    pub(crate) fn get(&self, index: u64) -> Option<&Record> {
        let offset = index.checked_sub(self.start)?;
        self.records.get(usize::try_from(offset).ok()?)
    }

    /// Returns the cached records of `range`.
    pub(crate) fn range(&self, range: Range<u64>) -> impl Iterator<Item = &Record> {
        let end = self.start + self.records.len() as u64;
        let from = range.start.clamp(self.start, end) - self.start;
        let to = range.end.clamp(self.start, end) - self.start;
        let offset = |index: u64| usize::try_from(index).expect("an offset into a VecDeque");
        self.records.range(offset(from)..offset(to.max(from)))
    }

    /// Removes the records at and after `next`.
    pub(crate) fn truncate(&mut self, next: u64) {
        while self.start + self.records.len() as u64 > next.max(self.start) {
            let record = self.records.pop_back().expect("the tail is longer than `next`");
            self.bytes -= memory_of(&record);
        }
        self.start = self.start.min(next);
    }

    /// Removes the records before `first`.
    pub(crate) fn purge(&mut self, first: u64) {
        while self.start < first && self.drop_first() {}
        self.start = self.start.max(first);
    }

    /// Removes durable records, which are before index `durable`, until the tail is within its limit.
    pub(crate) fn evict(&mut self, durable: u64) {
        while self.bytes > TAIL_BYTES_MAX && self.start < durable && self.drop_first() {}
        let recent = durable.saturating_sub(RECENT_RECORDS);
        while self.bytes > TAIL_BYTES_TARGET && self.start < recent && self.drop_first() {}
    }

    fn drop_first(&mut self) -> bool {
        let Some(record) = self.records.pop_front() else {
            return false;
        };
        self.bytes -= memory_of(&record);
        self.start += 1;
        true
    }
}

fn memory_of(record: &Record) -> usize {
    record.framed().len() + OVERHEAD_BYTES
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn tail(range: Range<u64>) -> Tail {
        let mut tail = Tail::starting_at(range.start);
        for index in range {
            let entry = Bytes::from(index.to_string());
            tail.push(Record::new(index, 0, entry).unwrap());
        }
        tail
    }

    fn entries(tail: &Tail, range: Range<u64>) -> Vec<String> {
        let entries = tail.range(range).map(Record::entry);
        entries
            .map(|entry| String::from_utf8(entry.to_vec()).unwrap())
            .collect()
    }

    #[test]
    fn range_returns_the_cached_records() {
        let tail = tail(5..9);
        assert_eq!(entries(&tail, 0..100), ["5", "6", "7", "8"]);
        assert_eq!(entries(&tail, 6..8), ["6", "7"]);
        assert_eq!(entries(&tail, 0..5), [""; 0]);
        assert_eq!(entries(&tail, 9..12), [""; 0]);
    }

    #[test]
    fn truncate_and_purge_remove_records_at_both_ends() {
        let mut tail = tail(5..9);
        tail.truncate(8);
        tail.purge(6);
        assert_eq!(entries(&tail, 0..100), ["6", "7"]);
        tail.truncate(2);
        assert_eq!((tail.start(), tail.bytes), (2, 0));
    }

    #[test]
    fn evict_exceeds_the_target_only_for_recent_records() {
        for (len, cached) in [(10_330, 100), (30_000, RECENT_RECORDS)] {
            let mut tail = Tail::starting_at(0);
            for index in 0..120 {
                tail.push(Record::new(index, 0, Bytes::from(vec![0; len])).unwrap());
            }
            tail.evict(120);
            assert_eq!(tail.start(), 120 - cached, "records of {len} bytes");
        }
    }

    #[test]
    fn evict_keeps_records_that_are_not_durable() {
        let entry = Bytes::from(vec![0; 1 << 20]);
        let mut tail = Tail::starting_at(0);
        for index in 0..40 {
            tail.push(Record::new(index, 0, entry.clone()).unwrap());
        }
        tail.evict(3);
        assert_eq!(tail.start(), 3);
        tail.evict(40);
        assert!(tail.bytes <= TAIL_BYTES_MAX && tail.bytes > TAIL_BYTES_MAX - (2 << 20));
    }
}
