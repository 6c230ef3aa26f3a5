//! Replication of lease renewals between members. Renewals never enter the raft log.

use std::{pin::Pin, sync::Arc, time::Duration};

use async_recursion::async_recursion as boxed;
use futures::{Stream, StreamExt as _, future::BoxFuture, stream};
use quorate_consensus::peer_network::{
    ChannelPurpose, IdentifiedChannel, MESSAGE_LEN_MAX, Malformed, describe, leader_hint,
};
use quorate_model::{Leadership, LeaseId, Load, MemberId, Renewal, Term};
use quorate_proto::peer::{self as pb, renewals_client::RenewalsClient};
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use crate::PeerClient;

/// Maximum number of leases in a message, with three numbers of a few bytes each.
const LEASES_MAX: usize = 100_000;

/// Maximum number of parts of a table: enough for the maximum number of leases.
const PARTS_MAX: u32 = 4_096;

/// Renewals never wait behind other requests.
const CONNECTION: ChannelPurpose = ChannelPurpose::Service("renewals");

/// The last renewals of leases, ordered by lease id.
pub type RenewalTable = Vec<LastRenewal>;

/// The last renewal of a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LastRenewal {
    /// The lease.
    pub lease: LeaseId,
    /// Time since the renewal in milliseconds, without the time in which leases could not be renewed.
    pub age_ms: u64,
    /// The last load that the holder of the lease has reported.
    pub load: Option<Load>,
}

/// Handles renewals. Implemented by the application.
pub trait RenewalHandler: Send + Sync + 'static {
    /// Renews leases if this member leads, and returns the result for each. `leases` are in ascending order, each with
    /// the load that its holder reports, if any. The last of the renewals arrived `age` ago.
    fn renew(
        &self,
        leases: Vec<(LeaseId, Option<Load>)>,
        age: Duration,
        time_left: Duration,
    ) -> BoxFuture<'static, Result<Vec<Renewal>, RenewalError>>;

    /// Stores renewals that a leader replicates.
    fn replicate(&self, replication: RenewalReplication) -> ReplicationOutcome;

    /// Returns all stored renewals, and rejects replication from leaders before `by` from then on. The error is a later
    /// leader that this member follows already.
    fn pull(&self, by: Leadership) -> BoxFuture<'static, Result<RenewalSnapshot, Leadership>>;
}

/// The result of renewing leases is unknown.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RenewalError {
    /// The member does not lead; contains the leader if it is known.
    #[error("the member does not lead")]
    NotLeader(Option<MemberId>),
    /// Any other failure.
    #[error("{0}")]
    Unknown(String),
}

/// Renewals that a leader replicates: its whole table, a part of it, or an update.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RenewalReplication {
    /// The leadership of the sender.
    pub leadership: Leadership,
    /// Counts the messages to one member. 0 starts again.
    pub sequence: u64,
    /// The log index of the membership that the leader uses to count majorities.
    pub membership_index: u64,
    /// The renewals.
    pub table: RenewalTable,
    /// Whether this is the last part of the table of a leader that has all acknowledged renewals.
    pub completes: bool,
    /// Whether the ages replace the stored ones, even if those are newer.
    pub replaces: bool,
}

/// Result of replicating renewals to a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplicationOutcome {
    /// The renewals are stored.
    Stored,
    /// The sequence has a gap: the leader starts again with its whole table.
    OutOfOrder,
    /// The member follows a later leader.
    Fenced(Leadership),
}

/// All renewals that a member has stored.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RenewalSnapshot {
    /// Whether it contains every renewal that the member has ever acknowledged to a leader.
    pub complete: bool,
    /// The last membership for which a leader has sent the complete table.
    pub membership_index: u64,
    /// The renewals, in parts.
    pub parts: Vec<RenewalTable>,
}

// === impl PeerClient ===

impl PeerClient {
    /// Forwards renewals to `leader`. `leases` are in ascending order, each with the load that its holder reports, if
    /// any.
    #[boxed]
    pub async fn request_renewals(
        self,
        leader: MemberId,
        leases: &[(LeaseId, Option<Load>)],
        age: Duration,
        time_left: Duration,
    ) -> Result<Vec<Renewal>, RenewalError> {
        let Some((member, mut client)) = self.consensus.member(leader).zip(self.renewals_client(leader)) else {
            return Err(RenewalError::NotLeader(None));
        };
        let request = pb::RenewRequest {
            lease_id_deltas: deltas(leases.iter().map(|(lease, _)| *lease)),
            age_ms: u32::try_from(age.as_millis()).unwrap_or(u32::MAX),
            timeout_ms: u32::try_from(time_left.as_millis()).unwrap_or(u32::MAX),
            loads: loads_to_wire(leases.iter().map(|(_, load)| *load)),
        };
        let unknown = |problem: String| RenewalError::Unknown(format!("leader {}: {problem}", member.label()));
        let result = tokio::select! {
            biased;
            result = timeout(time_left, client.renew(request)) => result,
            () = self.consensus.wait_replaced(leader) => return Err(unknown("replaced before it responded".to_owned())),
        };
        let response = result
            .map_err(|_| unknown("no response in time".to_owned()))?
            .map_err(|status| unknown(describe(&status)))?;
        match response.into_inner().result {
            Some(pb::renew_response::Result::Answered(result)) => Ok(expand_results(leases.len(), &result)),
            Some(pb::renew_response::Result::NotLeader(hint)) => Err(RenewalError::NotLeader(leader_hint(&hint))),
            Some(pb::renew_response::Result::Failed(problem)) => Err(unknown(problem)),
            None => Err(unknown("an empty response".to_owned())),
        }
    }

    /// Replicates renewals to `member`. Returns `None` if it does not respond.
    #[boxed]
    pub async fn replicate_renewals(
        self,
        member: MemberId,
        replication: &RenewalReplication,
        time_left: Duration,
    ) -> Option<ReplicationOutcome> {
        let mut client = self.renewals_client(member)?;
        let result = timeout(time_left, client.replicate(replication_to_wire(replication))).await;
        match result.ok()?.ok()?.into_inner().result? {
            pb::replicate_response::Result::Kept(_) => Some(ReplicationOutcome::Stored),
            pb::replicate_response::Result::OutOfOrder(_) => Some(ReplicationOutcome::OutOfOrder),
            pb::replicate_response::Result::Fenced(by) => {
                Some(ReplicationOutcome::Fenced(leadership_from_wire(Some(by)).ok()?))
            }
        }
    }

    /// Requests all stored renewals of `member`. Returns `None` if it does not respond.
    #[boxed]
    pub async fn pull_renewals(
        self,
        member: MemberId,
        by: Leadership,
        time_left: Duration,
    ) -> Option<Result<RenewalSnapshot, Leadership>> {
        let mut client = self.renewals_client(member)?;
        let request = pb::PullRequest {
            leadership: Some(leadership_to_wire(by)),
        };
        let pulled = timeout(time_left, async {
            let parts = client.pull(request).await.ok()?.into_inner();
            read_snapshot(parts).await
        });
        pulled.await.ok()?
    }

    fn renewals_client(&self, member: MemberId) -> Option<RenewalsClient<IdentifiedChannel>> {
        let client = RenewalsClient::new(self.channel(member, CONNECTION).ok()?)
            .max_decoding_message_size(MESSAGE_LEN_MAX)
            .max_encoding_message_size(MESSAGE_LEN_MAX);
        Some(client)
    }
}

// === The gRPC service ===

/// The gRPC service `Renewals`.
pub(crate) struct RenewalsService(pub(crate) Arc<dyn RenewalHandler>);

#[tonic::async_trait]
impl pb::renewals_server::Renewals for RenewalsService {
    type PullStream = Pin<Box<dyn Stream<Item = Result<pb::PullResponse, Status>> + Send>>;

    async fn renew(&self, request: Request<pb::RenewRequest>) -> Result<Response<pb::RenewResponse>, Status> {
        use pb::renew_response::Result;
        let request = request.into_inner();
        let leases = renewals_from_wire(&request)?;
        let age = ms(request.age_ms);
        let time_left = ms(request.timeout_ms);
        let result = match self.0.renew(leases, age, time_left).await {
            Ok(renewals) => Result::Answered(results_to_wire(&renewals)),
            Err(RenewalError::NotLeader(leader)) => Result::NotLeader(pb::NotLeader {
                leader_id: leader.map(MemberId::get),
            }),
            Err(RenewalError::Unknown(problem)) => Result::Failed(problem),
        };
        Ok(Response::new(pb::RenewResponse { result: Some(result) }))
    }

    async fn replicate(
        &self,
        request: Request<pb::ReplicateRequest>,
    ) -> Result<Response<pb::ReplicateResponse>, Status> {
        use pb::replicate_response::{Kept, OutOfOrder, Result};
        let replication = replication_from_wire(request.into_inner())?;
        let result = match self.0.replicate(replication) {
            ReplicationOutcome::Stored => Result::Kept(Kept {}),
            ReplicationOutcome::OutOfOrder => Result::OutOfOrder(OutOfOrder {}),
            ReplicationOutcome::Fenced(by) => Result::Fenced(leadership_to_wire(by)),
        };
        Ok(Response::new(pb::ReplicateResponse { result: Some(result) }))
    }

    async fn pull(&self, request: Request<pb::PullRequest>) -> Result<Response<Self::PullStream>, Status> {
        let by = leadership_from_wire(request.into_inner().leadership)?;
        let parts = match self.0.pull(by).await {
            Ok(snapshot) => snapshot_to_wire(&snapshot),
            Err(later) => vec![pb::pull_response::Part::Fenced(leadership_to_wire(later))],
        };
        let parts = parts.into_iter().map(|part| Ok(pb::PullResponse { part: Some(part) }));
        Ok(Response::new(stream::iter(parts).boxed()))
    }
}

// === Messages ===

fn ms(ms: u32) -> Duration {
    Duration::from_millis(ms.into())
}

fn malformed(problem: &str) -> Malformed {
    Malformed::new(problem)
}

fn leadership_to_wire(leadership: Leadership) -> pb::Leadership {
    pb::Leadership {
        term: leadership.term.get(),
        member_id: leadership.leader.get(),
    }
}

fn leadership_from_wire(message: Option<pb::Leadership>) -> Result<Leadership, Malformed> {
    let message = message.ok_or_else(|| malformed("the leadership is missing"))?;
    Ok(Leadership {
        term: Term::new(message.term),
        leader: MemberId::try_from(message.member_id).map_err(|error| malformed(&error.to_string()))?,
    })
}

/// Encodes ascending ids as the differences between consecutive ones.
fn deltas(leases: impl Iterator<Item = LeaseId>) -> Vec<u64> {
    let mut last = 0;
    let delta = |lease: LeaseId| lease.get().saturating_sub(std::mem::replace(&mut last, lease.get()));
    leases.map(delta).collect()
}

fn leases_from_wire(deltas: &[u64]) -> Result<Vec<LeaseId>, Malformed> {
    if deltas.len() > LEASES_MAX {
        return Err(malformed("more leases than fit one message"));
    }
    let mut last: u64 = 0;
    let mut parse = |delta: &u64| {
        last = last.checked_add(*delta).filter(|_| *delta > 0)?;
        Some(LeaseId::new(last))
    };
    let parsed: Option<Vec<LeaseId>> = deltas.iter().map(&mut parse).collect();
    parsed.ok_or_else(|| malformed("the leases are not in ascending order"))
}

/// One number for each lease; empty if no lease has a load.
fn loads_to_wire(loads: impl Iterator<Item = Option<Load>> + Clone) -> Vec<u32> {
    if loads.clone().all(|load| load.is_none()) {
        return Vec::new();
    }
    loads.map(Load::to_number).collect()
}

/// Parses the loads of `count` leases.
fn loads_from_wire(reported: &[u32], count: usize) -> Result<Vec<Option<Load>>, Malformed> {
    if reported.is_empty() {
        return Ok(vec![None; count]);
    }
    if reported.len() != count {
        return Err(malformed("the number of loads differs from the number of leases"));
    }
    let loads = reported.iter().map(|reported| Load::from_number(*reported));
    let loads: Result<_, _> = loads.collect();
    loads.map_err(|error| malformed(&error.to_string()))
}

fn renewals_from_wire(message: &pb::RenewRequest) -> Result<Vec<(LeaseId, Option<Load>)>, Malformed> {
    let leases = leases_from_wire(&message.lease_id_deltas)?;
    let loads = loads_from_wire(&message.loads, leases.len())?;
    Ok(leases.into_iter().zip(loads).collect())
}

fn table_to_wire(table: &RenewalTable) -> pb::RenewalTable {
    pb::RenewalTable {
        lease_id_deltas: deltas(table.iter().map(|last| last.lease)),
        ages_ms: table.iter().map(|last| last.age_ms).collect(),
        loads: loads_to_wire(table.iter().map(|last| last.load)),
    }
}

fn table_from_wire(message: &pb::RenewalTable) -> Result<RenewalTable, Malformed> {
    let leases = leases_from_wire(&message.lease_id_deltas)?;
    if leases.len() != message.ages_ms.len() {
        return Err(malformed("the number of ages differs from the number of leases"));
    }
    let loads = loads_from_wire(&message.loads, leases.len())?;
    let numbers = message.ages_ms.iter().copied().zip(loads);
    let last = leases.into_iter().zip(numbers);
    let last = last.map(|(lease, (age_ms, load))| LastRenewal { lease, age_ms, load });
    Ok(last.collect())
}

fn replication_to_wire(replication: &RenewalReplication) -> pb::ReplicateRequest {
    pb::ReplicateRequest {
        leadership: Some(leadership_to_wire(replication.leadership)),
        sequence: replication.sequence,
        membership_index: replication.membership_index,
        table: Some(table_to_wire(&replication.table)),
        completes: replication.completes,
        replaces: replication.replaces,
    }
}

fn replication_from_wire(message: pb::ReplicateRequest) -> Result<RenewalReplication, Malformed> {
    Ok(RenewalReplication {
        leadership: leadership_from_wire(message.leadership)?,
        sequence: message.sequence,
        membership_index: message.membership_index,
        table: table_from_wire(&message.table.unwrap_or_default())?,
        completes: message.completes,
        replaces: message.replaces,
    })
}

fn snapshot_to_wire(snapshot: &RenewalSnapshot) -> Vec<pb::pull_response::Part> {
    use pb::pull_response::{Head, Part};
    let head = Part::Head(Head {
        complete: snapshot.complete,
        membership_index: snapshot.membership_index,
        parts: u32::try_from(snapshot.parts.len()).unwrap_or(u32::MAX),
    });
    let parts = snapshot.parts.iter().map(|part| Part::Table(table_to_wire(part)));
    std::iter::once(head).chain(parts).collect()
}

/// Reads all renewals of a member; `None` if the stream ends early or is malformed.
async fn read_snapshot(
    mut parts: impl Stream<Item = Result<pb::PullResponse, Status>> + Unpin,
) -> Option<Result<RenewalSnapshot, Leadership>> {
    use pb::pull_response::Part;
    let head = match parts.next().await?.ok()?.part? {
        Part::Head(head) if head.parts <= PARTS_MAX => head,
        Part::Fenced(by) => return Some(Err(leadership_from_wire(Some(by)).ok()?)),
        Part::Head(_) | Part::Table(_) => return None,
    };
    let mut snapshot = RenewalSnapshot {
        complete: head.complete,
        membership_index: head.membership_index,
        parts: Vec::new(),
    };
    for _ in 0..head.parts {
        let Part::Table(part) = parts.next().await?.ok()?.part? else {
            return None;
        };
        snapshot.parts.push(table_from_wire(&part).ok()?);
    }
    Some(Ok(snapshot))
}

fn results_to_wire(renewals: &[Renewal]) -> pb::renew_response::Answered {
    let positions = |selected: Renewal| {
        let positions = (0..).zip(renewals).filter(move |(_, renewal)| **renewal == selected);
        positions.map(|(position, _)| position).collect()
    };
    pb::renew_response::Answered {
        revived: positions(Renewal::Revived),
        unknown: positions(Renewal::Unknown),
    }
}

fn expand_results(count: usize, result: &pb::renew_response::Answered) -> Vec<Renewal> {
    let mut renewals = vec![Renewal::Live; count];
    for (positions, renewal) in [(&result.revived, Renewal::Revived), (&result.unknown, Renewal::Unknown)] {
        for position in positions {
            if let Some(position) = renewals.get_mut(*position as usize) {
                *position = renewal;
            }
        }
    }
    renewals
}

#[cfg(test)]
mod tests {
    use proptest::{collection, prelude::*};
    use prost::Message as _;
    use quorate_fuzz::Fuzz;

    use super::*;

    fn tables() -> impl Strategy<Value = RenewalTable> {
        let leases = collection::btree_map(1..=u64::MAX, (any::<u64>(), reported()), 0..40);
        let last = |(id, (age_ms, load))| last(id, age_ms, load);
        leases.prop_map(move |leases| leases.into_iter().map(last).collect())
    }

    /// An optional load. It is mostly absent, so that some tables have no loads at all.
    fn reported() -> impl Strategy<Value = Option<Load>> {
        let load = (0..=quorate_model::limits::LOAD_MAX).prop_map(|load| Load::try_from(load).unwrap());
        prop_oneof![9 => Just(None), 1 => load.prop_map(Some)]
    }

    fn last(id: u64, age_ms: u64, load: Option<Load>) -> LastRenewal {
        LastRenewal {
            lease: LeaseId::new(id),
            age_ms,
            load,
        }
    }

    proptest! {
        #[test]
        fn renewal_results_round_trip(
            renewals in collection::vec(prop_oneof![
                Just(Renewal::Live), Just(Renewal::Revived), Just(Renewal::Unknown)
            ], 0..50)
        ) {
            prop_assert_eq!(expand_results(renewals.len(), &results_to_wire(&renewals)), renewals);
        }
    }

    #[test]
    fn replication_from_wire_rejects_damaged_messages() {
        let replication = (any::<(u64, u64, u64, bool, bool)>(), 1..=u64::MAX, tables());
        let replication = replication.prop_map(
            |((term, sequence, membership_index, completes, replaces), leader, table)| {
                let leadership = Leadership {
                    term: Term::new(term),
                    leader: leader.try_into().unwrap(),
                };
                RenewalReplication {
                    leadership,
                    sequence,
                    membership_index,
                    table,
                    completes,
                    replaces,
                }
            },
        );
        let encode = |replication: RenewalReplication| replication_to_wire(&replication).encode_to_vec();
        Fuzz::new("replication_from_wire", replication.prop_map(encode)).round_trips(
            |bytes| replication_from_wire(pb::ReplicateRequest::decode(bytes).ok()?).ok(),
            encode,
        );
    }

    #[test]
    fn renewals_from_wire_rejects_damaged_messages() {
        let encode = |leases: Vec<(LeaseId, Option<Load>)>| {
            let request = pb::RenewRequest {
                lease_id_deltas: deltas(leases.iter().map(|(lease, _)| *lease)),
                age_ms: 0,
                timeout_ms: 0,
                loads: loads_to_wire(leases.iter().map(|(_, load)| *load)),
            };
            request.encode_to_vec()
        };
        let leases = |table: RenewalTable| table.into_iter().map(|last| (last.lease, last.load)).collect();
        let leases = tables().prop_map(leases);
        Fuzz::new("renewals_from_wire", leases.prop_map(encode)).round_trips(
            |bytes| renewals_from_wire(&pb::RenewRequest::decode(bytes).ok()?).ok(),
            encode,
        );
    }

    #[test]
    fn table_has_a_load_for_each_lease_or_none() {
        let table = |loads: &[u32]| {
            table_from_wire(&pb::RenewalTable {
                lease_id_deltas: vec![3, 4],
                ages_ms: vec![10, 20],
                loads: loads.to_vec(),
            })
        };
        let nine = Load::try_from(9).ok();
        // Older members send no loads.
        assert_eq!(table(&[]).unwrap(), [last(3, 10, None), last(7, 20, None)]);
        assert_eq!(table(&[0, 10]).unwrap(), [last(3, 10, None), last(7, 20, nine)]);
        for refused in [&[1][..], &[1, 2, 3], &[1, 1_000_002]] {
            assert!(table(refused).is_err(), "{refused:?}");
        }
        assert_eq!(table_to_wire(&table(&[0, 0]).unwrap()).loads, [0_u32; 0]);
    }

    #[tokio::test]
    async fn stored_renewals_arrive_completely_or_not_at_all() {
        let snapshot = RenewalSnapshot {
            complete: true,
            membership_index: 9,
            parts: vec![
                vec![last(3, 5, None)],
                vec![last(4, 0, None), last(9, 7, Load::try_from(100).ok())],
            ],
        };
        let parts = snapshot_to_wire(&snapshot);
        let send = |parts: Vec<pb::pull_response::Part>| {
            stream::iter(parts).map(|part| Ok(pb::PullResponse { part: Some(part) }))
        };
        assert_eq!(read_snapshot(send(parts.clone())).await, Some(Ok(snapshot)));
        assert_eq!(read_snapshot(send(parts[..2].to_vec())).await, None);
        assert_eq!(read_snapshot(send(parts[1..].to_vec())).await, None);
    }
}
