//! A write with a request key takes effect once, however often and through whichever members it is sent.

use std::{fmt::Debug, time::Duration};

use prost::Message;
use quorate_client::Client;
use quorate_model::{Consistency, Incarnation, ResolvedInstance};
use quorate_proto::registry::{
    self as pb, leases_client::LeasesClient, registry_client::RegistryClient, write_batch_request as batch,
};
use quorate_tests::{
    Cluster, Load, Member, READY_WITHIN, SETTLED_WITHIN, ensure, eventually, report_figure, seed, service,
};
use tokio::time::Instant;
use tonic::{Code, Request, Status, transport::Channel};

use self::write::Write;
use crate::grpc_api::wire;

#[cfg(feature = "long")]
mod random;
mod write;

/// A snapshot every hundred entries, and hardly any log before it, so that members that fall behind need snapshots.
const FREQUENT_SNAPSHOTS: &str = "snapshot_every_entries = 100\nlog_keep_entries = 10\n";

/// The result of a write without the response header: the same for each repetition.
type WriteResult = Result<String, (Code, String)>;

/// The service of these tests.
const SERVICE: &str = "once";

/// How often a member may fall behind without needing a snapshot: a busy machine takes a while to write one and to
/// purge the log, and until then the log is sufficient.
const SNAPSHOT_ATTEMPTS_MAX: usize = 5;

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clusters"]
async fn repeated_write_takes_effect_once_across_members_leaders_and_snapshots() {
    let cluster = Cluster::start_with(3, FREQUENT_SNAPSHOTS).await;
    let lease_id = grant(cluster.member(1), 7).await.lease_id;
    let writes = each_write(lease_id);
    let mut first = Vec::new();
    for write in &writes {
        first.push(acknowledged(&cluster, write).await);
    }
    let instances = list_all(&cluster).await;

    // Repeat through other members.
    for member in cluster.members() {
        assert_eq!(repeated(member, &writes).await, first);
    }
    assert_eq!(list_all(&cluster).await, instances);

    // Repeat after leader changes.
    for _ in 0..2 {
        let leader = cluster.leader().await;
        leader.kill();
        let other = cluster.leader().await;
        assert_eq!(repeated(other, &writes).await, first);
        leader.start();
        leader.wait_ready().await;
        assert_eq!(repeated(leader, &writes).await, first);
    }
    assert_eq!(list_all(&cluster).await, instances);

    // Repeat after a member has installed a snapshot, with this member as the leader.
    let behind = cluster.followers().await[0];
    for _ in 0..SNAPSHOT_ATTEMPTS_MAX {
        behind.kill();
        let load = Load::start(&cluster, 4, seed());
        load.wait_for_acknowledged(400, SETTLED_WITHIN).await;
        load.stop().await;
        behind.start();
        behind.wait_ready().await;
        if behind.log().contains("installed a snapshot") {
            break;
        }
    }
    assert!(behind.log().contains("installed a snapshot"), "{}", behind.log());
    lead(&cluster, behind).await;
    for member in cluster.members() {
        assert_eq!(repeated(member, &writes).await, first);
    }
    assert_eq!(list_all(&cluster).await, instances);
    cluster.converge(SETTLED_WITHIN).await;
}

#[tokio::test]
async fn write_whose_response_was_lost_takes_effect_once_when_it_is_retried() {
    let cluster = Cluster::start(3).await;
    let lease_id = grant(cluster.member(1), 7).await.lease_id;
    let mut lost_responses = 0;
    // Members treat all kinds of single writes alike: a registration, an update and a batch are sufficient.
    let writes = each_write(lease_id);
    for (place, write) in [&writes[0], &writes[2], &writes[5]].into_iter().enumerate() {
        let leader = cluster.leader().await;
        let follower = cluster.followers().await[place % 2];
        // The leader may receive the write, but hangs before it can respond.
        leader.pause_and_wait().await;
        let lost = send(follower, write, Duration::from_millis(300)).await;
        lost_responses += usize::from(lost.is_err());
        let other = cluster
            .members()
            .iter()
            .find(|member| ![leader.number(), follower.number()].contains(&member.number()));
        let other = other.expect("a third member");
        let second = eventually(SETTLED_WITHIN, "the retried write has a final result", async || {
            final_result(send(other, write, Duration::from_secs(5)).await)
        })
        .await;
        leader.resume();
        leader.wait_ready().await;
        let instances = list_all(&cluster).await;
        for member in cluster.members() {
            assert_eq!(
                repeated(member, std::slice::from_ref(write)).await,
                std::slice::from_ref(&second)
            );
        }
        assert_eq!(list_all(&cluster).await, instances, "{write:?}");
    }
    report_figure(format_args!("{lost_responses} writes got no response at first"));
    assert!(lost_responses > 0, "no response was lost, so nothing was tested");
    cluster.converge(SETTLED_WITHIN).await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn lease_is_granted_once_per_incarnation_of_its_owner() {
    let cluster = Cluster::start(3).await;
    let first = grant(cluster.member(1), 7).await;
    assert!(first.created);
    for member in cluster.members() {
        let again = grant(member, 7).await;
        assert_eq!((again.lease_id, again.created), (first.lease_id, false));
    }
    let leader = cluster.leader().await;
    leader.kill();
    let again = grant(cluster.leader().await, 7).await;
    assert_eq!((again.lease_id, again.created), (first.lease_id, false));
    leader.start();

    let other = grant(cluster.leader().await, 8).await;
    assert!(other.created && other.lease_id != first.lease_id);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn lease_reports_its_retained_outcomes_and_drops_them_when_revoked() {
    let cluster = Cluster::start(1).await;
    let member = cluster.member(1);
    let lease_id = grant(member, 7).await.lease_id;
    for sequence in 1..=5 {
        let write = Write::register(request_key(lease_id, sequence, 1), "a", sequence);
        assert!(send(member, &write, READY_WITHIN).await.is_ok());
    }
    let lease = client(&cluster)
        .get_lease(lease_id.to_string().parse().unwrap())
        .await
        .unwrap()
        .value;
    assert_eq!((lease.outcomes, lease.window_start.get()), (5, 1));
    assert_eq!(lease.lease.incarnation, Incarnation::try_from(7).unwrap());

    // Outcomes that the client has acknowledged are dropped.
    let write = Write::register(request_key(lease_id, 6, 5), "a", 6);
    assert!(send(member, &write, READY_WITHIN).await.is_ok());
    let lease = client(&cluster)
        .get_lease(lease_id.to_string().parse().unwrap())
        .await
        .unwrap()
        .value;
    assert_eq!((lease.outcomes, lease.window_start.get()), (2, 5));

    let revoked = leases(member)
        .await
        .revoke_lease(pb::RevokeLeaseRequest { lease_id })
        .await;
    assert!(revoked.unwrap().into_inner().existed);
    let refused = send(member, &write, READY_WITHIN).await.unwrap_err();
    assert_eq!(refused, (Code::NotFound, "LEASE_NOT_FOUND".to_owned()));
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn request_key_that_cannot_be_used_is_rejected_without_effect() {
    let cluster = Cluster::start(1).await;
    let member = cluster.member(1);
    let lease_id = grant(member, 7).await.lease_id;
    let refusal = async |write: Write| send(member, &write, READY_WITHIN).await.unwrap_err().1;

    let unknown_lease = Write::register(request_key(lease_id + 1, 1, 1), "a", 1);
    assert_eq!(refusal(unknown_lease).await, "LEASE_NOT_FOUND");

    let late = Write::register(request_key(lease_id, 2_000, 1), "a", 1);
    assert!(send(member, &late, READY_WITHIN).await.is_ok());
    let forgotten = Write::register(request_key(lease_id, 976, 1), "b", 1);
    assert_eq!(refusal(forgotten).await, "SEQUENCE_TOO_OLD");
    let oldest = Write::register(request_key(lease_id, 977, 1), "c", 1);
    assert!(send(member, &oldest, READY_WITHIN).await.is_ok());

    let other = Write::register(request_key(lease_id, 2_000, 1), "d", 1);
    assert_eq!(refusal(other).await, "KEY_REUSED");

    let found = list_all(&cluster).await;
    let ids: Vec<&str> = found.iter().map(|found| found.key().id.as_str()).collect();
    assert_eq!(ids, ["a", "c"]);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clusters"]
async fn batch_reports_an_outcome_per_item_and_each_item_takes_effect_once() {
    let cluster = Cluster::start(3).await;
    let follower = cluster.followers().await[0];
    let lease_id = grant(follower, 7).await.lease_id;
    // Enough items for many log entries, including one without a write and one that fails.
    let item = |number: u64| match number {
        13 => batch::Item::default(),
        77 => Write::update(None, "missing", 1).into_item(),
        _ => Write::register(None, &format!("i-{number:03}"), number)
            .padded(200)
            .into_item(),
    };
    let message = pb::WriteBatchRequest {
        items: (0..1_000).map(item).collect(),
        key: request_key(lease_id, 1, 1),
        atomic: false,
    };
    let mut registry = wire::registry(follower).await;
    let started = Instant::now();
    let response = registry.write_batch(message.clone()).await.unwrap().into_inner();
    let took = started.elapsed();
    let words: Vec<&str> = response.outcomes.iter().map(outcome_word).collect();
    assert_eq!(
        (words.len(), words[13], words[77]),
        (1_000, "INVALID_ARGUMENT", "NOT_FOUND")
    );
    assert_eq!(words.iter().filter(|word| **word == "done").count(), 998);
    let mut revisions: Vec<u64> = response.outcomes.iter().filter_map(revision).collect();
    revisions.sort_unstable();
    assert_eq!(response.header.map(|header| header.revision), revisions.last().copied());
    revisions.dedup();
    report_figure(format_args!(
        "1,000 items in {} log entries in {took:?}",
        revisions.len()
    ));
    assert!(revisions.len() > 1, "all items fit into one entry: {revisions:?}");

    let instances = list_all(&cluster).await;
    for member in cluster.members() {
        let mut registry = wire::registry(member).await;
        let again = registry.write_batch(message.clone()).await.unwrap().into_inner();
        assert_eq!(again.outcomes, response.outcomes);
    }
    assert_eq!(list_all(&cluster).await, instances);

    // An unknown lease in the request key fails the whole request.
    let unknown_lease = pb::WriteBatchRequest {
        key: request_key(lease_id + 1, 1, 1),
        ..message
    };
    // On a busy machine, such a batch can cause an election, which leaves the outcome of a rejected request unknown.
    let refused = eventually(SETTLED_WITHIN, "the outcome is known", async || {
        let refused = registry.write_batch(unknown_lease.clone()).await.unwrap_err();
        ensure(wire::reason(&refused) != "OUTCOME_UNKNOWN", refused.to_string()).map(|()| refused)
    })
    .await;
    assert_eq!(wire::reason(&refused), "LEASE_NOT_FOUND");
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn batch_items_of_one_instance_take_effect_in_order() {
    let cluster = Cluster::start(1).await;
    let mut items = Vec::new();
    for number in 0..50 {
        items.push(Write::register(None, "a", number).into_item());
        items.push(Write::register(None, "b", number).into_item());
        if number % 10 == 9 && number != 49 {
            items.push(Write::deregister(None, "a").into_item());
        }
    }
    let mut registry = wire::registry(cluster.member(1)).await;
    let message = pb::WriteBatchRequest {
        items,
        key: None,
        atomic: false,
    };
    let started = Instant::now();
    let response = registry.write_batch(message).await.unwrap().into_inner();
    report_figure(format_args!(
        "104 items of two instances, one after the other, in {:?}",
        started.elapsed()
    ));
    assert!(response.outcomes.iter().all(|outcome| outcome_word(outcome) == "done"));
    let found = list_all(&cluster).await;
    let values: Vec<_> = found.iter().map(write::written_value).collect();
    assert_eq!(values, [49, 49]);
    // Each registration after a removal starts a new generation, and only the last one remains.
    assert!(found[0].generation() > found[1].generation());
}

/// One write of each kind, in an order in which each has an effect.
fn each_write(lease_id: u64) -> Vec<Write> {
    let key = |sequence| request_key(lease_id, sequence, 1);
    let batch = vec![
        Write::register(None, "c", 6).into_item(),
        Write::update(None, "a", 7).into_item(),
        Write::update(None, "missing", 7).into_item(),
        Write::deregister(None, "c").into_item(),
    ];
    vec![
        Write::register(key(1), "a", 1),
        Write::register(key(2), "b", 2),
        Write::update(key(3), "a", 3),
        Write::set_availability(key(4), "a", pb::Availability::Draining),
        Write::deregister(key(5), "b"),
        Write::Batch(pb::WriteBatchRequest {
            items: batch,
            key: key(6),
            atomic: false,
        }),
        // A rejected write stays rejected, although it could succeed later.
        Write::update(key(7), "d", 8),
        Write::register(key(8), "d", 9),
    ]
}

/// A request key as a field of a message.
#[expect(clippy::unnecessary_wraps, reason = "the field is optional")]
fn request_key(lease_id: u64, sequence: u64, acked_below: u64) -> Option<pb::RequestKey> {
    Some(pb::RequestKey {
        lease_id,
        sequence,
        acked_below,
    })
}

async fn leases(member: &Member) -> LeasesClient<Channel> {
    LeasesClient::new(wire::channel(member).await)
}

/// Grants a lease to this incarnation of an unnamed owner.
async fn grant(member: &Member, incarnation: u64) -> pb::GrantLeaseResponse {
    let request = pb::GrantLeaseRequest {
        incarnation,
        // These tests never renew it, and on a busy machine they take longer than the default TTL.
        ttl_ms: 600_000,
        ..pb::GrantLeaseRequest::default()
    };
    eventually(READY_WITHIN, "a lease is granted", async || {
        let granted = leases(member).await.grant_lease(request.clone()).await;
        granted.map(tonic::Response::into_inner)
    })
    .await
}

/// Sends a write through `member`, with this timeout.
async fn send(member: &Member, write: &Write, time: Duration) -> WriteResult {
    // The member may be down, so the connection is opened on demand.
    let address = format!("http://{}", member.addresses().client);
    let channel = Channel::from_shared(address)
        .expect("an address is a URI")
        .connect_lazy();
    let mut registry = RegistryClient::new(channel);
    let response = match write.clone() {
        Write::Register(message) => without_header(registry.register(within(time, message)).await, |response| {
            response.header.take()
        }),
        Write::Update(message) => without_header(registry.update(within(time, message)).await, |response| {
            response.header.take()
        }),
        Write::Deregister(message) => without_header(registry.deregister(within(time, message)).await, |response| {
            response.header.take()
        }),
        Write::SetAvailability(message) => {
            without_header(registry.set_availability(within(time, message)).await, |response| {
                response.header.take()
            })
        }
        Write::Batch(message) => {
            let response = registry.write_batch(within(time, message)).await;
            if let Some(reason) = response
                .as_ref()
                .ok()
                .and_then(|response| write::retryable_reason(response.get_ref()))
            {
                return Err((Code::Unknown, reason.to_owned()));
            }
            without_header(response, |response| {
                // A removed instance has the revision of the entry that found it missing, which differs between
                // repetitions.
                response.outcomes.iter_mut().for_each(write::clear_revision_if_deleted);
                response.header.take()
            })
        }
    };
    response.map_err(|status| (status.code(), wire::reason(&status).to_owned()))
}

fn within<M: Message>(time: Duration, message: M) -> Request<M> {
    let mut request = Request::new(message);
    request.set_timeout(time);
    request
}

fn without_header<M: Debug>(
    response: Result<tonic::Response<M>, Status>,
    take_header: impl FnOnce(&mut M) -> Option<pb::ResponseHeader>,
) -> Result<String, Status> {
    let mut message = response?.into_inner();
    take_header(&mut message);
    Ok(format!("{message:?}"))
}

/// The result of a write if it is final: success, or a rejection that a retry cannot change. Otherwise the reason.
fn final_result(result: WriteResult) -> Result<WriteResult, String> {
    match &result {
        Ok(_) => Ok(result),
        Err((_, reason)) if write::is_refusal(reason) => Ok(result),
        Err((_, reason)) => Err(reason.clone()),
    }
}

/// The final result of a write, which is sent through one member after the other.
async fn acknowledged(cluster: &Cluster, write: &Write) -> WriteResult {
    let mut members = cluster.members().iter().cycle();
    eventually(SETTLED_WITHIN, "a write has a final result", async || {
        let member = members.next().expect("a cycle has no end");
        final_result(send(member, write, Duration::from_secs(2)).await)
    })
    .await
}

/// Repeats these writes through `member`, and returns their results.
async fn repeated(member: &Member, writes: &[Write]) -> Vec<WriteResult> {
    let mut results = Vec::new();
    for write in writes {
        let again = eventually(SETTLED_WITHIN, "a repeated write has a final result", async || {
            final_result(send(member, write, Duration::from_secs(2)).await)
        })
        .await;
        results.push(again);
    }
    results
}

/// All instances of the service, with the revisions at which they changed.
async fn list_all(cluster: &Cluster) -> Vec<ResolvedInstance> {
    let client = client(cluster);
    eventually(READY_WITHIN, "the instances are listed", async || {
        let response = client.list_instances(&service(SERVICE)).await?;
        Ok::<_, quorate_client::Error>(response.value.instances)
    })
    .await
}

fn client(cluster: &Cluster) -> Client {
    cluster.client().with_consistency(Consistency::Linearizable)
}

/// Transfers the leadership to `member`.
async fn lead(cluster: &Cluster, member: &Member) {
    eventually(SETTLED_WITHIN, "the member leads", async || {
        if cluster.leader().await.number() == member.number() {
            return Ok(());
        }
        let moved = cluster.client().transfer_leader(Some(member.id())).await;
        let moved = moved.map_err(|error| error.to_string())?;
        ensure(moved.value.leader_id == member.id(), format!("{moved:?}"))
    })
    .await;
}

fn outcome_word(outcome: &pb::write_batch_response::ItemOutcome) -> &str {
    use pb::write_batch_response::item_outcome::Outcome;
    match outcome.outcome.as_ref().expect("an outcome") {
        Outcome::Done(_) => "done",
        Outcome::Failed(failed) => &failed.reason,
    }
}

fn revision(outcome: &pb::write_batch_response::ItemOutcome) -> Option<u64> {
    use pb::write_batch_response::item_outcome::Outcome;
    match outcome.outcome.as_ref()? {
        Outcome::Done(done) => Some(done.revision),
        Outcome::Failed(_) => None,
    }
}
