//! `RecordUse`: records the clients that a restored cluster has to wait for, and late commits.

use quorate_model::RecordedMirror;

use crate::{Event, Outcome, State};

/// A fact that members have observed outside the replicated state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RecordedUse {
    /// The cluster has had an xDS client.
    Xds,
    /// Whether any roster has a record of this mirror. The limits of the rosters bound the number of mirrors.
    Mirror(RecordedMirror, bool),
    /// Entries since this wall-clock time were committed late. It changes no state, and becomes an event.
    LateCommit(u64),
}

pub(super) fn apply(state: &mut State, used: &RecordedUse) -> (Outcome, Vec<Event>) {
    match used {
        RecordedUse::Xds => _ = state.record_xds_use(),
        RecordedUse::Mirror(mirror, exists) => _ = state.record_mirror(mirror, *exists),
        RecordedUse::LateCommit(_) => {}
    }
    (Outcome::UseRecorded, Vec::new())
}
