//! Reads and watches at a member whose state is outdated.

use quorate_model::{Filter, MemberAddress};
use quorate_proto::registry::watch_response::Told;

use super::*;
use crate::{
    Client,
    testing::{Behavior, MockMember, MockMembers, progress, refusing_address, reset},
};

struct Cluster {
    addresses: Vec<MemberAddress>,
    members: Vec<Arc<MockMember>>,
    running: MockMembers,
}

impl Cluster {
    /// Starts a member for each staleness, with ids from 1.
    fn start(staleness_ms: &[Option<u64>]) -> Self {
        let mut running = MockMembers::default();
        let started = staleness_ms.iter().zip(1..).map(|(staleness_ms, id)| {
            let (address, member) = running.start(&[]);
            let mut header = member.header.lock();
            (header.member_id, header.revision, header.staleness_ms) = (id, 5, *staleness_ms);
            drop(header);
            (address, member)
        });
        let (addresses, members) = started.unzip();
        Self {
            addresses,
            members,
            running,
        }
    }

    fn client(&self) -> Client {
        let builder = Client::builder().endpoints(self.addresses.clone());
        builder.discover(false).build().unwrap()
    }
}

/// Returns the id of the member whose response a read returns.
async fn read(client: &Client) -> u64 {
    client.list_services().await.unwrap().header.member_id.get()
}

#[tokio::test]
async fn read_moves_to_the_freshest_member_and_stays() {
    for (own, best) in [(Some(5_001), 0), (None, 0), (Some(60_000), 20_000)] {
        let cluster = Cluster::start(&[own, Some(40_000), Some(best)]);
        let client = cluster.client();
        assert_eq!([read(&client).await, read(&client).await], [3, 3], "{own:?}");
        assert_eq!(cluster.members[0].consistencies.lock().len(), 1);
    }
}

#[tokio::test]
async fn current_response_and_status_cause_no_comparison() {
    let cluster = Cluster::start(&[Some(5_000), Some(0)]);
    assert_eq!(read(&cluster.client()).await, 1);
    cluster.members[0].header.lock().staleness_ms = None;
    cluster.client().status().await.unwrap();
    assert_eq!(cluster.members[1].request_count(), 0);
}

#[tokio::test]
async fn stale_response_stands_if_the_others_are_foreign_behind_or_failing() {
    let spoilers: [fn(&MockMember); 3] = [
        |member| member.header.lock().cluster_id = "f".repeat(32),
        |member| member.header.lock().revision = 4,
        |member| *member.behaviors.lock() = [Behavior::Respond, Behavior::Refuse(Reason::Overloaded)].into(),
    ];
    for (spoil, requests) in spoilers.into_iter().zip([1, 1, 2]) {
        let cluster = Cluster::start(&[Some(60_000), Some(9_000)]);
        spoil(&cluster.members[1]);
        assert_eq!(read(&cluster.client()).await, 1);
        assert_eq!(cluster.members[1].request_count(), requests);
    }
}

#[tokio::test]
async fn reads_without_a_quorum_share_comparisons_and_do_not_wait_for_dead_members() {
    let mut cluster = Cluster::start(&[Some(60_000), Some(59_500)]);
    cluster
        .addresses
        .extend([cluster.running.start_silent(), refusing_address()]);
    let (client, started) = (cluster.client(), Instant::now());
    assert_eq!(read(&client).await, 1);
    while cluster.members[1].request_count() < 2 {
        let before = Instant::now();
        assert_eq!(read(&client).await, 1);
        assert!(before.elapsed() < WAIT && started.elapsed() < 10 * INTERVAL);
    }
    assert!(started.elapsed() >= INTERVAL);
}

#[tokio::test]
async fn missing_instance_is_requested_again_only_if_the_member_is_outdated() {
    let (service, id) = ("web".parse().unwrap(), "a".parse().unwrap());
    for (own, requests) in [(0, 0), (60_000, 2)] {
        let cluster = Cluster::start(&[Some(own), Some(0)]);
        let error = cluster.client().get_instance(&service, &id).await.unwrap_err();
        assert_eq!(error.reason(), Some(Reason::NotFound));
        assert_eq!(cluster.members[1].request_count(), requests);
    }
}

#[tokio::test]
async fn watch_leaves_a_member_that_becomes_outdated() {
    let cluster = Cluster::start(&[Some(0), Some(0)]);
    let builder = Client::builder().endpoints(cluster.addresses.clone()).discover(false);
    // Silence does not end the stream.
    let client = builder.progress_interval(Duration::from_secs(600)).build().unwrap();
    let _watcher = client.watch_prefix("s".parse().unwrap(), Filter::default()).open();
    let (one, two) = (&cluster.members[0], &cluster.members[1]);
    let (first, second) = tokio::select! {
        _ = one.watches.wait_for_messages(1, 2) => (one, two),
        _ = two.watches.wait_for_messages(1, 2) => (two, one),
    };
    first.watches.send(1, Told::Reset(reset(5, &[]))).await;
    first.header.lock().staleness_ms = Some(6_000);
    first.watches.send(1, progress(5, Some(6_000))).await;
    second.watches.wait_for_messages(1, 2).await;
}
