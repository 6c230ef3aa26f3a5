//! Captures the last committed state of a stopped member from its data directory.

use std::{collections::BTreeSet, io, pin::pin, sync::Arc};

use futures::{StreamExt as _, TryStreamExt as _};
use openraft::{
    EntryPayload,
    storage::{RaftLogReader as _, RaftLogStorage as _, RaftStateMachine as _},
};
use quorate_model::{Clock, Identity, MemberId};
use quorate_storage::{RaftLog, SnapshotStore};
use quorate_watch::{Hub, Limits};

use super::Capture;
use crate::{
    acked_positions::AckedPositions,
    codec::Codec,
    log_clock::LogClock,
    snapshot::SnapshotCache,
    state_machine::{StateMachine, StateMachineParts},
    type_config::{Membership, TypeConfig},
    view,
    wall_clock::WallClock,
};

// === impl Capture ===

impl Capture {
    /// Loads the newest snapshot and applies all following entries that are certainly committed.
    ///
    /// A member saves its committed log id some time after the commit. Entries after that log id are certainly
    /// committed only if this member is the only voter. Closes the log.
    pub async fn from_stopped_member(
        identity: Identity,
        mut log: RaftLog<TypeConfig, Codec>,
        snapshots: SnapshotStore,
        clock: Arc<dyn Clock>,
    ) -> io::Result<Self> {
        let snapshots = SnapshotCache::new(snapshots);
        let newest = snapshots.newest().await?;
        let (views, _readers) = view::channel();
        let mut machine = StateMachine::new(StateMachineParts {
            views,
            snapshots,
            log: log.log().clone(),
            log_clock: Arc::new(LogClock::new(identity.member_id.get(), Arc::clone(&clock))),
            wall_clock: Arc::new(WallClock::new(identity.member_id.get(), Arc::clone(&clock))),
            observer: None,
            acked_positions: AckedPositions::default(),
            hub: Hub::new(Limits::default(), clock),
        });
        if let Some(newest) = newest {
            machine.install_snapshot(&newest.meta, newest.snapshot).await?;
        }
        let committed = log.read_committed().await?.map_or(0, |last| last.index + 1);
        apply_until(&mut machine, &mut log, committed).await?;
        let (_, applied) = machine.applied_state().await?;
        let membership = last_membership(&mut log, committed).await?;
        if is_only_voter(membership.as_ref().unwrap_or(applied.membership()), identity.member_id) {
            apply_until(&mut machine, &mut log, u64::MAX).await?;
        }
        let captured = Self::new(machine.builder().await)?;
        log.log().close().await?;
        Ok(captured)
    }
}

/// Applies the entries before index `end` that are not applied yet.
async fn apply_until(machine: &mut StateMachine, log: &mut RaftLog<TypeConfig, Codec>, end: u64) -> io::Result<()> {
    let (last, _) = machine.applied_state().await?;
    let start = last.map_or(0, |last| last.index + 1);
    let entries = log.entries_stream(start..end.max(start)).await;
    machine.apply(pin!(entries.map_ok(|entry| (entry, None)))).await
}

/// Returns the last membership entry at or after index `start`.
async fn last_membership(log: &mut RaftLog<TypeConfig, Codec>, start: u64) -> io::Result<Option<Membership>> {
    let mut entries = pin!(log.entries_stream(start..u64::MAX).await);
    let mut last = None;
    while let Some(entry) = entries.next().await {
        if let EntryPayload::Membership(membership) = entry?.payload.content {
            last = Some(membership);
        }
    }
    Ok(last)
}

fn is_only_voter(membership: &Membership, id: MemberId) -> bool {
    membership.voter_ids().collect::<BTreeSet<_>>() == BTreeSet::from([id.get()])
}
