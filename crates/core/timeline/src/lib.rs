//! The timeline: what has changed, when, why, and by whom.
//!
//! The [`Recorder`] queues applied entries, turns each into a [`Record`], and appends it to the [`Store`].
//! Events are not part of the replicated state: see docs/adr/0054-timeline.md.

mod derive;
mod record;
mod recorder;
mod store;

pub use self::{
    derive::derive,
    record::{Author, Category, Event, EventAddress, Kind, Record, Subject, Target},
    recorder::Recorder,
    store::{
        Coverage, DiskFiles, Files, Gap, MemoryFiles, Position, Retention, Scan, Scanned, Selection, Stats, Store,
        TimelineError,
    },
};
