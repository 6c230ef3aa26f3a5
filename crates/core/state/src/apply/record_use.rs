//! `RecordUse`: records the kinds of client that writes have to wait for, late commits, and backups.

use crate::{Event, Outcome, RecordedUse, State};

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
