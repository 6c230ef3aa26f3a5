//! `RecordXdsUse`: records that the cluster has had an xDS client.

use crate::{Event, Outcome, State};

pub(super) fn apply(state: &mut State) -> (Outcome, Vec<Event>) {
    state.record_xds_use();
    (Outcome::XdsUseRecorded, Vec::new())
}
