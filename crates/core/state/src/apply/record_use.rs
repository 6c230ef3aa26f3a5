//! `RecordUse`: records the kinds of client that writes have to wait for, late commits, and backups.

use quorate_model::RecordedMirror;

use crate::{Event, Outcome, State};

/// A fact that members have observed outside the replicated state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RecordedUse {
    /// The cluster has had a client with this [bound](quorate_model::client_bounds), in seconds.
    ClientBound(u32),
    /// The cluster has had an xDS client. Only version 0.4.0 proposes it.
    Xds,
    /// Whether the cluster has this mirror. Only version 0.4.0 proposes it.
    Mirror(RecordedMirror, bool),
    /// Entries since this wall-clock time were committed late. It changes no state, and becomes an event.
    LateCommit(u64),
    /// A client has stored a snapshot at this wall-clock time.
    Backup(u64),
}

pub(super) fn apply(state: &mut State, used: &RecordedUse) -> (Outcome, Vec<Event>) {
    match used {
        RecordedUse::ClientBound(seconds) => _ = state.raise_client_bound(*seconds),
        RecordedUse::Xds => _ = state.record_xds_use(),
        RecordedUse::Mirror(mirror, exists) => _ = state.record_mirror(mirror, *exists),
        RecordedUse::LateCommit(_) => {}
        RecordedUse::Backup(at_ms) => state.set_last_backup(Some(*at_ms)),
    }
    (Outcome::UseRecorded, Vec::new())
}
