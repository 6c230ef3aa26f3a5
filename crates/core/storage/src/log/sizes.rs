//! Estimates the number of bytes between two indexes of the log.
//!
//! The estimate is based on samples: the index and the total length are stored at regular distances.

use std::collections::VecDeque;

/// Bytes between two samples. Exact enough for log retention, with some thousand samples in the longest log.
const STEP_BYTES: u64 = 64 << 10;

/// Samples of the total length of the records, in the order of their indexes.
#[derive(Debug, Default)]
pub(crate) struct SizeIndex {
    /// Indexes, each with the total length of all records before it since the log was opened.
    samples: VecDeque<SizeSample>,
    /// Total length of all records since the log was opened, including purged ones.
    total: u64,
}

#[derive(Debug, Clone, Copy)]
struct SizeSample {
    index: u64,
    before: u64,
}

// === impl SizeIndex ===

impl SizeIndex {
    /// Adds a record of `len` bytes at `index`.
    pub(crate) fn push(&mut self, index: u64, len: usize) {
        let is_due = |last: &SizeSample| self.total - last.before >= STEP_BYTES;
        if self.samples.back().is_none_or(is_due) {
            self.samples.push_back(SizeSample {
                index,
                before: self.total,
            });
        }
        self.total += len as u64;
    }

    /// Removes the records from `next` on.
    pub(crate) fn truncate(&mut self, next: u64) {
        while let Some(last) = self.samples.back().filter(|sample| sample.index >= next) {
            self.total = last.before;
            self.samples.pop_back();
        }
    }

    /// Removes the records before `first`.
    pub(crate) fn purge(&mut self, first: u64) {
        while self.samples.get(1).is_some_and(|second| second.index <= first) {
            self.samples.pop_front();
        }
    }

    /// Returns the number of bytes from `index` to the end of the log, to within one step.
    pub(crate) fn since(&self, index: u64) -> u64 {
        let position = self.samples.partition_point(|sample| sample.index < index);
        self.samples
            .get(position)
            .map_or(0, |sample| self.total - sample.before)
    }

    /// Returns the first index from which at most `bytes` bytes precede `end`, to within one step.
    pub(crate) fn last_bytes(&self, end: u64, bytes: u64) -> u64 {
        let before_end = self.total - self.since(end);
        let position = self
            .samples
            .partition_point(|sample| sample.before + bytes < before_end);
        self.samples.get(position).map_or(end, |sample| sample.index.min(end))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEN: usize = 64 << 10;

    /// Records from index 10 on, each as long as one step.
    fn sizes(records: u64) -> SizeIndex {
        let mut sizes = SizeIndex::default();
        (10..10 + records).for_each(|index| sizes.push(index, LEN));
        sizes
    }

    #[test]
    fn since_counts_the_bytes_after_an_index() {
        let sizes = sizes(8);
        assert_eq!(sizes.since(0), 8 * STEP_BYTES);
        assert_eq!(sizes.since(10), 8 * STEP_BYTES);
        assert_eq!(sizes.since(15), 3 * STEP_BYTES);
        assert_eq!(sizes.since(18), 0);
        assert_eq!(sizes.since(1_000), 0);
    }

    #[test]
    fn last_bytes_returns_the_first_index_within_the_limit() {
        let sizes = sizes(8);
        assert_eq!(sizes.last_bytes(18, 3 * STEP_BYTES), 15);
        assert_eq!(sizes.last_bytes(15, 2 * STEP_BYTES), 13);
        assert_eq!(sizes.last_bytes(15, 100 * STEP_BYTES), 10);
        assert_eq!(sizes.last_bytes(15, 0), 15);
        assert_eq!(SizeIndex::default().last_bytes(7, 1), 7);
    }

    #[test]
    fn small_records_are_counted_to_within_one_step() {
        let mut sizes = SizeIndex::default();
        let records = 100 * STEP_BYTES / 10;
        (0..records).for_each(|index| sizes.push(index, 10));
        for index in [0, 1, 7_000, records / 2, records - 1] {
            let exact = (records - index) * 10;
            let counted = sizes.since(index);
            assert!(
                counted <= exact && exact - counted <= STEP_BYTES + 10,
                "counted {counted} bytes instead of {exact}"
            );
        }
        assert!(sizes.samples.len() <= 101);
    }

    #[test]
    fn truncated_and_purged_records_are_not_counted() {
        let mut sizes = sizes(8);
        sizes.truncate(14);
        assert_eq!(sizes.since(10), 4 * STEP_BYTES);
        sizes.push(14, LEN);
        sizes.purge(12);
        assert_eq!((sizes.since(0), sizes.since(13)), (3 * STEP_BYTES, 2 * STEP_BYTES));
        sizes.truncate(0);
        assert_eq!((sizes.since(0), sizes.samples.len()), (0, 0));
        sizes.purge(100);
        sizes.push(100, 7);
        assert_eq!(sizes.since(100), 7);
    }
}
