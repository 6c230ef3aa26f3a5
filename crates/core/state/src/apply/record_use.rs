//! `RecordUse`: records the clients that a restored cluster has to wait for.

use quorate_model::{NamespaceName, SessionId};

use crate::{Event, Outcome, State};

/// A fact from the rosters of the members, which are not part of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RecordedUse {
    /// The cluster has had an xDS client.
    Xds,
    /// Whether any roster has a record of this mirror. The limits of the rosters bound the number of mirrors.
    Mirror((SessionId, NamespaceName), bool),
}

pub(super) fn apply(state: &mut State, used: &RecordedUse) -> (Outcome, Vec<Event>) {
    match used {
        RecordedUse::Xds => state.record_xds_use(),
        RecordedUse::Mirror(mirror, exists) => state.record_mirror(mirror, *exists),
    };
    (Outcome::UseRecorded, Vec::new())
}
