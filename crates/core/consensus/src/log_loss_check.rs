//! Checks before a member starts: whether its log has lost acknowledged entries, and whether another process already
//! runs as this member.
//!
//! Queries all known members concurrently. Members that do not respond do not prevent the start: otherwise a cluster
//! could never start again after all its members were down.
//!
//! # Undetected losses
//!
//! A disk can lose synced data and leave consistent files. The watermark of the log reveals that only if it is ahead of
//! the remaining log. Otherwise acknowledged writes can be lost, which guarantee G1 does not cover, in these cases:
//!
//! - All members that have led have restarted. Only they have acknowledged positions, and only in memory.
//! - The member reaches none of them. It starts, and can vote together with others that do not know its position.
//! - The member appended the entries as the leader, and so acknowledged them to no other member.
//! - The member has not restarted since the loss. Its earlier acknowledgements still count.
//! - Its stored vote has a later term than the acknowledgement. The entries then count as truncated by a later leader.

use std::{collections::BTreeMap, io, sync::Arc, time::Duration};

use futures::future;
use openraft::{
    EntryPayload,
    storage::{LogState, RaftLogReader as _, RaftLogStorage as _},
};
use quorate_model::{FeatureLevel, Identity, MemberAddress, MemberLabel};
use tokio::time::timeout;

use crate::{
    RaftLog,
    acked_positions::AckedPosition,
    error::StartError,
    network::{Connector, PeerRequestError, RecallReport, identify, identify_all, recall, resolve_all},
    process::Process,
    snapshot::SnapshotCache,
    type_config::{LogId, MemberInfo, Membership, SnapshotMeta, TypeConfig},
};

/// Timeout of these requests: long enough for reachable members. After a restart of all members at once, the first
/// write waits up to this long.
const RECALL_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a member may take to report its version.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(2);

/// Entries per page of the search for the last membership.
const PAGE_ENTRIES: u64 = 1_024;

/// Summary of the stored raft data of this member.
#[derive(Debug, Default)]
struct Stored {
    last: Option<LogId>,
    /// The term of its vote.
    term: u64,
    members: BTreeMap<u64, MemberInfo>,
}

/// Runs before raft, so that this member never campaigns against older members.
async fn refuse_outdated_cluster(
    own: Identity,
    stored: &Stored,
    connector: &Arc<dyn Connector>,
) -> Result<(), StartError> {
    let addresses: Vec<_> = stored.members.values().map(|info| info.peer_address.clone()).collect();
    for (address, report) in identify_all(connector, &addresses, IDENTIFY_TIMEOUT).await {
        if let Ok(report) = report
            && report.identity.is_some_and(|other| other.cluster_id == own.cluster_id)
            && let Some(problem) = report.outdated_cluster()
        {
            return Err(StartError::OutdatedCluster { address, problem });
        }
    }
    Ok(())
}

/// Checks with the other members whether this member has lost entries, and whether another process runs with the same
/// data.
pub(crate) async fn check(
    own: Identity,
    process: &Process,
    log: &RaftLog,
    snapshots: &SnapshotCache,
    connector: &Arc<dyn Connector>,
) -> Result<(), StartError> {
    let unreadable = |error: io::Error| StartError::Storage(error.to_string());
    let stored = Stored::read(log, snapshots).await.map_err(unreadable)?;
    if log.log().feature_level() < FeatureLevel::SERVED {
        refuse_outdated_cluster(own, &stored, connector).await?;
    }
    // Addresses at which another process with the same data may run.
    let recorded = stored
        .members
        .get(&own.member_id.get())
        .map(|info| info.peer_address.clone());
    let mut addresses: Vec<MemberAddress> = recorded.into_iter().collect();
    let mut loss = None;
    for (id, response) in recall_all(own, process, &stored, connector).await {
        match response {
            Ok(RecallReport {
                acknowledged,
                last_address,
            }) => {
                let lost_entry = acknowledged.filter(|acked| acked.is_lost(stored.last, stored.term));
                loss = loss.or_else(|| lost_entry.map(|entry| lost(own, &stored, id, &entry)));
                addresses.extend(last_address.filter(|address| !addresses.contains(address)));
            }
            Err(error) => {
                tracing::info!(%error, "a member did not report which entries this one has acknowledged to it");
            }
        }
    }
    // A copy lacks the entries that the other process has acknowledged. The advice for a loss would replace that process.
    refuse_second_process(own, process, &addresses, connector).await?;
    loss.map_or(Ok(()), Err)
}

/// Sends a recall request to the members at their recorded addresses, and to the other configured peers: members may
/// have moved there.
async fn recall_all(
    own: Identity,
    process: &Process,
    stored: &Stored,
    connector: &Arc<dyn Connector>,
) -> Vec<(u64, Result<RecallReport, PeerRequestError>)> {
    let others = stored.members.iter().filter(|(id, _)| **id != own.member_id.get());
    let at_recorded = others.map(async |(id, info)| {
        let response = recall(connector, &info.peer_address, own, RECALL_TIMEOUT).await;
        (*id, response)
    });
    let is_recorded = |address: &MemberAddress| stored.members.values().any(|info| info.peer_address == *address);
    let configured = resolve_all(connector, &process.configured_peers).await;
    let elsewhere = configured.iter().filter(|address| !is_recorded(address));
    let elsewhere = elsewhere.map(async |address| {
        let request = async {
            let found = identify(connector, address, RECALL_TIMEOUT).await.ok()?.identity?;
            if found.cluster_id != own.cluster_id || found.member_id == own.member_id {
                return None;
            }
            let response = recall(connector, address, own, RECALL_TIMEOUT).await;
            Some((found.member_id.get(), response))
        };
        timeout(RECALL_TIMEOUT, request).await.ok().flatten()
    });
    let (mut responses, moved) = future::join(future::join_all(at_recorded), future::join_all(elsewhere)).await;
    responses.extend(moved.into_iter().flatten());
    responses
}

/// Returns an error if another process runs as this member at one of `addresses`: the data directory was copied, and
/// both would vote and acknowledge entries with the same id.
async fn refuse_second_process(
    own: Identity,
    process: &Process,
    addresses: &[MemberAddress],
    connector: &Arc<dyn Connector>,
) -> Result<(), StartError> {
    for (address, response) in identify_all(connector, addresses, RECALL_TIMEOUT).await {
        // A process that has ended or is unreachable does not respond, which is the normal case after a restart.
        let Ok(report) = response else { continue };
        if report.identity == Some(own) && report.run_id != Some(process.run_id) {
            return Err(StartError::SecondProcess {
                member: MemberLabel::new(own.member_id.get(), Some(&process.name)),
                address,
                own_address: process.addresses.peer.clone(),
            });
        }
    }
    Ok(())
}

fn lost(own: Identity, stored: &Stored, by: u64, acknowledged: &AckedPosition) -> StartError {
    let position = |log_id: &LogId| format!("entry {} of term {}", log_id.index, log_id.leader_id.term);
    let end = stored.last.as_ref().map(position);
    StartError::EntriesLost {
        member: own.member_id,
        log_end: end.map_or_else(|| "before its first entry".to_owned(), |last| format!("with {last}")),
        acknowledged_to: MemberLabel::new(by, stored.members.get(&by).and_then(|info| info.name.as_ref())),
        acknowledged: position(&acknowledged.log_id),
    }
}

// === impl Stored ===

impl Stored {
    async fn read(log: &RaftLog, snapshots: &SnapshotCache) -> io::Result<Self> {
        let mut log = log.clone();
        let snapshot = snapshots.newest().await?.map(|snapshot| snapshot.meta);
        let state = log.get_log_state().await?;
        let vote = log.read_vote().await?;
        let covered = snapshot.as_ref().and_then(|meta| meta.last_log_id);
        let membership = match last_membership(&mut log, &state, covered).await? {
            Some(membership) => Some(membership),
            None => snapshot.map(|meta: SnapshotMeta| meta.last_membership.membership().clone()),
        };
        let members = membership.iter().flat_map(Membership::nodes);
        Ok(Self {
            last: state.last_log_id.max(covered),
            term: vote.map_or(0, |vote| vote.leader_id.term),
            members: members.map(|(id, info)| (*id, info.clone())).collect(),
        })
    }
}

/// Returns the last membership in the log after the snapshot, searching page by page from the end.
async fn last_membership(
    log: &mut RaftLog,
    state: &LogState<TypeConfig>,
    covered: Option<LogId>,
) -> io::Result<Option<Membership>> {
    let next = |log_id: Option<LogId>| log_id.map_or(0, |log_id| log_id.index + 1);
    let first = next(covered).max(next(state.last_purged_log_id));
    let mut end = next(state.last_log_id);
    while end > first {
        let start = end.saturating_sub(PAGE_ENTRIES).max(first);
        let entries = log.try_get_log_entries(start..end).await?;
        let found = entries.into_iter().rev().find_map(|entry| match entry.payload.content {
            EntryPayload::Membership(membership) => Some(membership),
            EntryPayload::Blank | EntryPayload::Normal(_) => None,
        });
        if found.is_some() {
            return Ok(found);
        }
        end = start;
    }
    Ok(None)
}
