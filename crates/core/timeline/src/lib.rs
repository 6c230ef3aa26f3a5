//! The timeline: what has changed, when, why, and by whom.
//!
//! The [`Recorder`] queues applied entries, turns each into a [`Record`], and appends it to the [`Store`].
//! Events are not part of the replicated state.
//!
//! A week of events is too large for the state, and their wording has to change without a feature level. All members
//! derive the same events from the same entries. Writes never wait for the files, but a new snapshot waits briefly,
//! because its entries are not replayed after a crash.
//!
//! The event of an instance has its target before and after the change, so a past state is found by undoing events,
//! without checkpoints. A gap therefore makes all earlier states unavailable until a peer has filled it.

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
