//! The sparse index: which ranges of positions the store has, and where.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    slice,
    sync::Arc,
};

use super::{
    Gap, Position,
    frame::{Block, Builder, Frame},
    intersect,
};

#[derive(Default)]
pub(super) struct Index {
    span_ms: u64,
    /// By their start. They never overlap.
    blocks: BTreeMap<Position, Arc<Block>>,
    unwritten: BTreeSet<Position>,
    pub(super) unwritten_bytes: usize,
    /// Earlier events were dropped on purpose, and are not accepted again.
    floor: Position,
    /// Follows the last revision that the recorder has passed.
    pub(super) end: Position,
}

impl Index {
    pub(super) fn new(span_ms: u64) -> Self {
        Self {
            span_ms,
            ..Self::default()
        }
    }

    /// The beginning of the first block.
    pub(super) fn start(&self) -> Position {
        self.blocks.keys().next().copied().unwrap_or(self.end)
    }

    pub(super) fn all(&self) -> Vec<Arc<Block>> {
        self.blocks.values().cloned().collect()
    }

    /// The oldest unwritten blocks.
    pub(super) fn unwritten(&self, count: usize) -> Vec<Block> {
        let blocks = self.unwritten.iter().filter_map(|start| self.blocks.get(start));
        blocks.take(count).map(|block| Block::clone(block)).collect()
    }

    pub(super) fn overlapping(
        &self,
        range: &Range<Position>,
    ) -> impl DoubleEndedIterator<Item = &Arc<Block>> + use<'_> {
        let starts = match self.blocks.range(..range.start).next_back() {
            _ if range.is_empty() => range.start..range.start,
            Some((start, block)) if block.range.end > range.start => *start..range.end,
            _ => range.clone(),
        };
        self.blocks.range(starts).map(|(_, block)| block)
    }

    /// The parts of a range between floor and end that no block covers.
    pub(super) fn holes(&self, range: &Range<Position>) -> Vec<Range<Position>> {
        let range = intersect(range, &(self.floor..self.end));
        let mut holes = Vec::new();
        let mut next = range.start;
        for block in self.overlapping(&range) {
            if next < block.range.start {
                holes.push(next..block.range.start);
            }
            next = block.range.end;
        }
        if next < range.end {
            holes.push(next..range.end);
        }
        holes
    }

    /// The holes after the first block.
    pub(super) fn inner_holes(&self, range: &Range<Position>) -> Vec<Range<Position>> {
        self.holes(&(range.start.max(self.start())..range.end))
    }

    /// The time of the first event in the blocks that end after a position.
    pub(super) fn time_from(&self, start: Position) -> Option<u64> {
        let mut blocks = self.overlapping(&(start..Position::MAX));
        blocks.find_map(|block| Some(block.summary.times_ms?.0))
    }

    /// The first time up to `now_ms` in the blocks that begin at a position or later.
    pub(super) fn past_time_from(&self, start: Position, now_ms: u64) -> Option<u64> {
        let times = self
            .blocks
            .range(start..)
            .filter_map(|(_, block)| block.summary.times_ms);
        times.map(|(first, _)| first).find(|first| *first <= now_ms)
    }

    pub(super) fn gap(&self, hole: &Range<Position>, now_ms: u64) -> Gap {
        let mut before = self.blocks.range(..hole.start).rev();
        let from_ms = before
            .find_map(|(_, block)| Some(block.summary.times_ms?.1))
            .unwrap_or(0);
        let until_ms = self.time_from(hole.end).unwrap_or(now_ms.max(from_ms));
        Gap {
            first: hole.start.revision,
            last: hole.end.last_before(),
            // The time may have stepped back within the gap.
            from_ms: if from_ms > until_ms { 0 } else { from_ms },
            until_ms: until_ms.max(if from_ms > now_ms { 0 } else { from_ms }),
        }
    }

    /// Adds the missing parts of a block of one frame, which has the given bytes.
    pub(super) fn add(&mut self, block: Block, bytes: &[u8]) {
        let holes = self.holes(&block.range);
        if holes == slice::from_ref(&block.range) {
            return self.put(block);
        }
        let mut builder = Builder::new(self.span_ms);
        for hole in holes {
            let Some(frame) = Frame::parse(bytes) else { return };
            builder.cover(&hole);
            builder.note_evicted(frame.evicted);
            for row in frame.rows().filter(|row| hole.contains(&row.position)) {
                builder.push(&row);
            }
        }
        for part in builder.finish() {
            self.put(part);
        }
    }

    pub(super) fn add_unwritten(&mut self, block: Block) {
        if let Some(bytes) = block.unwritten() {
            self.add(block, &bytes);
        }
    }

    /// Inserts a block in place of those that it overlaps.
    pub(super) fn put(&mut self, block: Block) {
        let replaced: Vec<_> = self.overlapping(&block.range).map(|old| old.range.start).collect();
        for start in replaced {
            self.remove_at(start);
        }
        if block.file().is_none() {
            self.unwritten.insert(block.range.start);
            self.unwritten_bytes += block.len + size_of::<Block>();
        }
        let previous = self.blocks.range(..block.range.start).next_back();
        let joined = previous.and_then(|(_, previous)| previous.joined(&block, self.span_ms));
        let block = joined.unwrap_or(block);
        self.blocks.insert(block.range.start, Arc::new(block));
    }

    /// Removes a block. Returns false if it was replaced or removed before.
    pub(super) fn remove(&mut self, block: &Arc<Block>) -> bool {
        let is_current = self
            .blocks
            .get(&block.range.start)
            .is_some_and(|known| Arc::ptr_eq(known, block));
        if is_current {
            self.remove_at(block.range.start);
        }
        is_current
    }

    /// Turns the oldest unwritten blocks into a gap.
    pub(super) fn limit_unwritten(&mut self, bytes_max: usize) {
        while self.unwritten_bytes > bytes_max
            && let Some(&start) = self.unwritten.first()
        {
            self.remove_at(start);
        }
    }

    pub(super) fn raise_floor(&mut self, floor: Position) {
        self.floor = self.floor.max(floor);
        while let Some((&start, block)) = self.blocks.first_key_value()
            && block.range.end <= floor
        {
            self.remove_at(start);
        }
    }

    fn remove_at(&mut self, start: Position) {
        if let (Some(block), true) = (self.blocks.remove(&start), self.unwritten.remove(&start)) {
            self.unwritten_bytes -= block.len + size_of::<Block>();
        }
    }
}
