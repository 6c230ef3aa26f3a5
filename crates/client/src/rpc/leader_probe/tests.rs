//! Requests and streams at a leader that hangs.

use std::sync::atomic::{AtomicUsize, Ordering};

use quorate_model::{Filter, MemberAddress};
use quorate_proto::{
    registry::{self as pb, ResponseHeader},
    status::Reason,
};

use super::*;
use crate::{
    Builder, Client, ClusterResponse, Connecting, Connector, Error, Registered, SessionOptions, TcpConnector,
    rpc::{Deadline, RequestKind, registry_client},
    testing::{self, Behavior, MockMember, MockMembers, header},
};

/// Long enough for any event on a busy machine.
const SOON: Duration = Duration::from_secs(20);

/// A timeout that no test reaches.
const NEVER: Duration = Duration::from_secs(3_600);

/// Members 1 to 3, of which member 1 leads in term 1.
struct Cluster {
    addresses: Vec<MemberAddress>,
    members: Vec<Arc<MockMember>>,
    _running: MockMembers,
}

impl Cluster {
    fn start() -> Self {
        let mut running = MockMembers::default();
        let (addresses, members) = (0..3).map(|_| running.start(&[])).unzip();
        let cluster = Self {
            addresses,
            members,
            _running: running,
        };
        cluster.report(0..3, 1, 0);
        cluster
    }

    /// Lets the members at `indexes` report the member at `leader` as the leader of `term`.
    fn report(&self, indexes: std::ops::Range<usize>, term: u64, leader: usize) {
        for index in indexes {
            *self.members[index].header.lock() = ResponseHeader {
                member_id: index as u64 + 1,
                term,
                leader_id: leader as u64 + 1,
                leader_address: self.addresses[leader].to_string(),
                ..header(7)
            };
        }
    }

    /// Lets member 1 hang. The other members still report it as their leader.
    fn hang(&self) {
        self.members[0].behaviors.lock().extend([Behavior::Hang; 100]);
    }

    /// Lets members 2 and 3 elect member 3.
    fn elect(&self, term: u64) {
        self.report(1..3, term, 2);
    }

    /// Elects member 3 each time that `channel` is stalled: a response to an HTTP/2 ping may end a stall.
    async fn elect_while_stalled(&self, channel: &MemberChannel) {
        for term in 2..=u64::MAX {
            eventually(|| channel.is_stalled()).await;
            self.elect(term);
            let probes = self.probes();
            eventually(|| self.probes() > probes).await;
        }
    }

    fn builder(&self) -> Builder {
        Client::builder().endpoints(self.addresses.clone()).seed(1)
    }

    /// Returns the number of registrations that each member has received.
    fn writes(&self) -> Vec<usize> {
        let counts = self.members.iter().map(|it| it.registrations.lock().len());
        counts.collect()
    }

    /// Returns the number of other requests that members 2 and 3 have received.
    fn probes(&self) -> usize {
        let requests: usize = self.members[1..].iter().map(|member| member.request_count()).sum();
        requests - self.writes()[1..].iter().sum::<usize>()
    }
}

/// Connects to its members in turn, whichever address is requested.
#[derive(Debug)]
struct LoadBalancer(Vec<MemberAddress>, AtomicUsize);

impl Connector for LoadBalancer {
    fn connect(&self, _address: &MemberAddress) -> Connecting {
        TcpConnector.connect(&self.0[self.1.fetch_add(1, Ordering::Relaxed) % self.0.len()])
    }
}

/// Returns a client that has received a response from its first endpoint.
async fn connect(builder: Builder) -> Client {
    let client = builder.build().unwrap();
    client.list_services().await.unwrap();
    client
}

async fn eventually(condition: impl Fn() -> bool) {
    let mut ticks = tokio::time::interval(Duration::from_millis(5));
    let polling = async {
        while !condition() {
            ticks.tick().await;
        }
    };
    timeout(SOON, polling).await.expect("the condition is met in time");
}

/// Sends a request whose attempts never time out.
async fn send(client: &Client, kind: RequestKind) -> Result<ClusterResponse<Registered>, Error> {
    let request = pb::RegisterRequest {
        key: Some(pb::RequestKey {
            lease_id: 5,
            sequence: 8,
            acked_below: 8,
        }),
        ..Default::default()
    };
    let send = |channel, request| async move { registry_client(channel).register(request).await };
    let deadline = Deadline::with_wait(Instant::now() + NEVER, NEVER);
    let call = client.rpc.call_until(deadline, kind, &request, &send);
    timeout(SOON, call).await.expect("the request ends in time")
}

#[tokio::test]
async fn repeatable_request_leaves_a_hanging_leader_after_the_election() {
    for (kind, discovers) in [
        (RequestKind::IdempotentWrite, true),
        (RequestKind::IdempotentWrite, false),
        (RequestKind::Read, true),
    ] {
        let cluster = Cluster::start();
        let client = connect(cluster.builder().discover(discovers)).await;
        cluster.hang();
        let election = async {
            eventually(|| cluster.probes() >= 3).await;
            assert_eq!(cluster.writes(), [1, 0, 0], "repeated before the election");
            cluster.elect(2);
        };
        tokio::join!(send(&client, kind), election).0.unwrap();
        let received = |index: usize| cluster.members[index].registrations.lock().clone();
        assert_eq!([received(1), received(2)].concat(), received(0), "{kind:?}");

        for kind in [RequestKind::Write, RequestKind::IdempotentWrite, RequestKind::Read] {
            send(&client, kind).await.unwrap();
        }
        assert_eq!(cluster.writes()[0], 1, "the client returned to the former leader");
    }
}

#[tokio::test]
async fn write_without_a_key_stays_pending_but_later_writes_go_to_the_new_leader() {
    let cluster = Cluster::start();
    let client = connect(cluster.builder()).await;
    cluster.hang();
    cluster.elect(2);
    let later = async {
        eventually(|| client.rpc.members.election().unwrap().term.get() == 2).await;
        send(&client, RequestKind::Write).await.unwrap();
    };
    tokio::select! {
        result = send(&client, RequestKind::Write) => panic!("the write was given up: {result:?}"),
        () = later => assert_eq!(cluster.writes()[1..], [0, 1]),
    }
}

#[tokio::test]
async fn write_without_a_key_leaves_a_leader_to_which_it_was_not_sent_yet() {
    let mut cluster = Cluster::start();
    let mut silent = MockMembers::default();
    cluster.addresses[0] = silent.start_silent();
    cluster.report(1..3, 1, 0);
    let endpoints = cluster.addresses[1..].to_vec();
    let client = connect(cluster.builder().endpoints(endpoints).connect_timeout(NEVER)).await;
    cluster.elect(2);
    send(&client, RequestKind::Write).await.unwrap();
    assert_eq!(cluster.writes().iter().sum::<usize>(), 1);
}

#[tokio::test]
async fn rejection_after_an_abandoned_attempt_is_an_unknown_outcome() {
    let cluster = Cluster::start();
    let client = connect(cluster.builder()).await;
    cluster.hang();
    let rejection = Behavior::Refuse(Reason::LimitExceeded);
    cluster.members[2].behaviors.lock().extend([rejection; 100]);
    let election = async {
        eventually(|| cluster.writes()[0] == 1).await;
        let header = ResponseHeader {
            member_id: 3,
            term: 2,
            leader_id: 3,
            ..header(7)
        };
        let source = &client.rpc.members.by_preference(false)[2];
        client.rpc.members.record_header(source, &header.try_into().unwrap());
    };
    let (result, ()) = tokio::join!(send(&client, RequestKind::IdempotentWrite), election);
    assert!(matches!(result, Err(Error::OutcomeUnknown { .. })), "{result:?}");
}

#[tokio::test]
async fn slow_leader_gets_no_duplicate_after_its_reelection_or_an_election_in_another_cluster() {
    let cluster = Cluster::start();
    let client = connect(cluster.builder()).await;
    cluster.hang();
    cluster.report(1..2, 2, 0);
    cluster.report(2..3, 9, 2);
    cluster.members[2].header.lock().cluster_id = header(8).cluster_id;
    tokio::select! {
        result = send(&client, RequestKind::IdempotentWrite) => panic!("the write was repeated: {result:?}"),
        () = eventually(|| cluster.probes() >= 8) => assert_eq!(cluster.writes(), [1, 0, 0]),
    }
}

#[tokio::test]
async fn pending_writes_share_one_probe_for_each_member() {
    let cluster = Cluster::start();
    let client = connect(cluster.builder()).await;
    cluster.hang();
    for member in &cluster.members[1..] {
        member.behaviors.lock().push_back(Behavior::Hang);
    }
    let mut writes = JoinSet::new();
    for _ in 0..50 {
        let client = client.clone();
        writes.spawn(async move { send(&client, RequestKind::IdempotentWrite).await });
    }
    eventually(|| cluster.probes() >= 2).await;
    let stalled = &client.rpc.members.by_preference(true)[0];
    client.rpc.probe_if_due(stalled, ClusterId::new(7), Duration::ZERO);
    assert!(client.rpc.probes.lock().in_flight.len() <= 2);
}

#[tokio::test(start_paused = true)]
async fn probes_start_late_and_are_rate_limited_for_the_whole_client() {
    let addresses = [testing::refusing_address(), testing::refusing_address()];
    let client = Client::builder().endpoints(addresses).build().unwrap();
    let (rpc, member) = (&client.rpc, &client.rpc.members.by_preference(true)[0]);
    let header = ResponseHeader {
        leader_id: 1,
        ..header(7)
    };
    rpc.members.record_header(member, &header.try_into().unwrap());
    let known = rpc.members.election();
    let wait = async |time| timeout(time, rpc.leader_changed(member, known.as_deref())).await;
    let last_started = || rpc.probes.lock().last_started;

    wait(PATIENCE / 2).await.unwrap_err();
    assert_eq!(last_started(), None, "a quick request caused a probe");
    let first = Instant::now() + PATIENCE;
    let second = async {
        sleep(INTERVAL / 5).await;
        wait(PATIENCE + INTERVAL / 5).await
    };
    let _timed_out = tokio::join!(wait(PATIENCE + INTERVAL / 2), second);
    assert_eq!(last_started(), Some(first), "each request caused a probe");
}

#[tokio::test]
async fn write_through_a_load_balancer_moves_to_another_connection() {
    let cluster = Cluster::start();
    // The first additional connection leads to the member that hangs, too.
    let backends = [0, 0, 1, 2].map(|index| cluster.addresses[index].clone());
    let builder = Client::builder()
        .endpoints(["balancer.example:7300".parse().unwrap()])
        .connector(Arc::new(LoadBalancer(backends.to_vec(), AtomicUsize::new(0))))
        .discover(false);
    let client = connect(builder).await;
    cluster.hang();
    let channel = &client.rpc.members.by_preference(true)[0];
    tokio::select! {
        result = send(&client, RequestKind::IdempotentWrite) => drop(result.unwrap()),
        () = cluster.elect_while_stalled(channel) => unreachable!(),
    }
    let before = cluster.writes()[0];
    send(&client, RequestKind::Write).await.unwrap();
    assert_eq!(cluster.writes()[0], before, "the client kept its first connection");
}

/// Returns the channels of the client, and lets its streams choose the first one.
fn prefer_leader_for_streams(client: &Client) -> Vec<Arc<MemberChannel>> {
    let channels = client.rpc.members.by_preference(true);
    // Each cooldown doubles the next one, up to 30 s.
    for channel in channels[1..].iter().cycle().take(12) {
        channel.start_cooldown();
    }
    channels
}

#[tokio::test]
async fn watch_leaves_a_hanging_leader_with_a_write() {
    let cluster = Cluster::start();
    let client = connect(cluster.builder().progress_interval(Duration::from_secs(600))).await;
    let channels = prefer_leader_for_streams(&client);
    let _watcher = client.watch(&"s".parse().unwrap(), Filter::default()).open();
    cluster.members[0].watches.wait_for_messages(1, 2).await;

    cluster.hang();
    let election = async {
        eventually(|| channels[0].is_stalled()).await;
        cluster.elect(2);
        let header = cluster.members[2].header.lock().clone();
        client.rpc.record_header(&channels[2], &header.try_into().unwrap());
    };
    let (result, ()) = tokio::join!(send(&client, RequestKind::IdempotentWrite), election);
    result.unwrap();
    let has_watch = |member: &Arc<MockMember>| !member.watches.received.borrow().is_empty();
    eventually(|| cluster.members[1..].iter().any(has_watch)).await;
}

#[tokio::test]
async fn renewals_leave_a_replaced_leader() {
    let cluster = Cluster::start();
    let client = connect(cluster.builder()).await;
    let channels = prefer_leader_for_streams(&client);
    let _session = client.open_session(SessionOptions::default()).await.unwrap();
    cluster.members[0].renewals.until(|frames| frames.len() > 1).await;

    channels[0].mark_replaced();
    let has_renewed = |member: &Arc<MockMember>| !member.renewals.frames.borrow().is_empty();
    eventually(|| cluster.members[1..].iter().any(has_renewed)).await;
}

#[tokio::test]
async fn streams_stay_with_a_former_leader_without_an_overdue_request() {
    let cluster = Cluster::start();
    let client = connect(cluster.builder()).await;
    let channels = client.rpc.members.by_preference(true);
    let replacements = channels[0].replacements();
    eventually(|| channels[0].silence() > SILENCE_MIN).await;

    cluster.elect(2);
    let header = cluster.members[1].header.lock().clone();
    client.rpc.record_header(&channels[1], &header.try_into().unwrap());
    assert!(!replacements.has_changed().unwrap());
    let first = &client.rpc.members.by_preference(false)[0];
    assert_eq!(first.address(), &cluster.addresses[1], "reads prefer the former leader");
}

#[tokio::test(start_paused = true)]
async fn silent_follower_causes_fewer_probes_than_a_silent_leader() {
    for (leader_id, further_probes) in [(1, 3), (2, 0)] {
        let addresses = [testing::refusing_address(), testing::refusing_address()];
        let client = Client::builder().endpoints(addresses).build().unwrap();
        let (rpc, member) = (&client.rpc, &client.rpc.members.by_preference(true)[0]);
        let header = ResponseHeader {
            member_id: 1,
            leader_id,
            ..header(7)
        };
        rpc.members.record_header(member, &header.try_into().unwrap());
        let (known, first) = (rpc.members.election(), Instant::now() + PATIENCE);
        let waiting = rpc.leader_changed(member, known.as_deref());
        timeout(PATIENCE + INTERVAL * 7 / 2, waiting).await.unwrap_err();
        let last = rpc.probes.lock().last_started;
        assert_eq!(last, Some(first + INTERVAL * further_probes), "leader {leader_id}");
    }
}
