//! Encodes new records, and appends them to the store.

use std::fmt;

use quorate_model::{Resync, Revision, WatchScope};

use super::{
    Position, Store,
    codec::{self, Encoder},
    frame::Builder,
    marks::Mark,
};
use crate::Record;

/// The encoded events of ascending revisions, which readers do not see yet.
pub(crate) struct Batch {
    builder: Builder,
    encoder: Encoder,
    end: Position,
}

// === impl Batch ===

impl Batch {
    /// Adds the revisions `first..=last`, whose records follow in order.
    pub(crate) fn cover(&mut self, first: Revision, last: Revision) {
        self.end = Position::after(last);
        self.builder.cover(&(Position::first_of(first)..self.end));
    }

    /// Leaves a gap at the revision.
    pub(crate) fn skip(&mut self, revision: Revision) {
        self.end = Position::after(revision);
    }

    /// Returns the approximate bytes of the encoded record.
    pub(crate) fn push(&mut self, record: &Record) -> usize {
        usize::try_from(self.encoder.encode(record, &mut self.builder)).unwrap_or(usize::MAX)
    }
}

impl fmt::Debug for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Batch").field("end", &self.end).finish_non_exhaustive()
    }
}

// === impl Store ===

impl Store {
    /// Adds all records of the revisions `first..=last`, in ascending order. Known revisions keep their events.
    pub fn append(&self, first: Revision, last: Revision, records: &[Record]) {
        let mut batch = self.batch();
        batch.cover(first, last);
        for record in records {
            batch.push(record);
        }
        self.append_batch(batch);
    }

    pub(crate) fn batch(&self) -> Batch {
        Batch {
            builder: Builder::new(self.0.retention.span_ms()),
            encoder: Encoder::default(),
            end: Position::MIN,
        }
    }

    /// Records that the last revision of a batch lacks the events of some services. These events count as evicted.
    pub(crate) fn note_omitted(&self, batch: &mut Batch, omitted: &[Resync], at_ms: u64) {
        let mark = Mark {
            first: batch.end.revision,
            since_ms: at_ms.saturating_add(1),
        };
        for scope in omitted {
            let mut marks = self.marks();
            match scope {
                Resync::All => marks.raise_all(mark),
                Resync::Scope(WatchScope::Service(key)) => marks.raise_only(codec::service_tag(key), mark),
                Resync::Scope(scope) => marks.raise_scope(codec::service_scope(scope.namespace().as_str()), mark),
            }
            batch.builder.note_evicted(mark);
        }
    }

    pub(crate) fn append_batch(&self, batch: Batch) {
        self.add(batch.builder.finish(), batch.end);
    }
}
