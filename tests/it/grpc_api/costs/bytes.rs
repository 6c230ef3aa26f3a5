//! Bytes that operations cost on the wire, between three members and a client of a follower.

use std::array;

use quorate_client::{Client, Error};
use quorate_model::MemberAddress;
use quorate_tests::{
    Cluster, Direction, MeasuredOperation, Member, OperationRunner, ProcessEnvironment, Proxy, SETTLED_WITHIN, ensure,
    eventually, report_figure,
};
use tokio::time::{Instant, sleep};

/// Counted repetitions of each operation, and those before them, which open connections and resolve names.
const REPETITIONS: u32 = 40;
const WARM_UP_REPETITIONS: u32 = 10;

/// Bytes per operation on each of the [`WIRES`].
type Bytes = [u64; 6];

/// Where bytes are counted.
const WIRES: [&str; 6] = [
    "requests of the client",
    "responses to the client",
    "requests to the leader",
    "responses of the leader",
    "requests to the followers",
    "responses of the followers",
];

/// The recorded bytes. The test prints the present counts: copy them from there when an operation has become
/// cheaper, or has to cost more.
const COUNTED: [(MeasuredOperation, Bytes); 6] = [
    (MeasuredOperation::Register, [130, 118, 157, 62, 356, 90]),
    (MeasuredOperation::RegisterBatch, [1_540, 524, 1_710, 317, 3_524, 199]),
    (MeasuredOperation::Resolve, [98, 966, 0, 0, 0, 0]),
    (MeasuredOperation::ResolveLinearizable, [111, 1_086, 76, 42, 0, 0]),
    (MeasuredOperation::Renew, [69, 131, 73, 39, 170, 74]),
    (MeasuredOperation::NotifyWatcher, [134, 224, 215, 109, 496, 168]),
];

/// Three members that reach each other through proxies, and the proxies through which clients reach them.
struct Wires {
    // Dropped in this order: processes before the proxies between them.
    cluster: Cluster,
    peers: Vec<Proxy>,
    clients: Vec<Proxy>,
}

#[tokio::test]
#[ignore = "long: limits"]
async fn operations_send_no_more_bytes_than_recorded() {
    let wires = Wires::start().await;
    let mut offences = Vec::new();
    for (operation, counted) in COUNTED {
        let mut tries = 0;
        let (bytes, background) = eventually(SETTLED_WITHIN, "the count ends without a leader change", async || {
            tries += 1;
            wires.count(operation, tries).await
        })
        .await;
        report_figure(format_args!(
            "{operation:?}: {bytes:?} bytes, without {background:?} of background traffic"
        ));
        for (wire, name) in WIRES.iter().enumerate() {
            let (bytes, counted) = (bytes[wire], counted[wire]);
            // Background traffic varies, and there is more of it per operation on a slow machine.
            if bytes > with_tolerance(counted) + background[wire] {
                offences.push(format!("{operation:?}: {bytes} bytes of {name}, expected {counted}"));
            }
        }
    }
    assert!(offences.is_empty(), "{}", offences.join("\n"));
}

/// The mean growth of each counter in a repetition.
fn mean_step(before: Bytes, after: Bytes) -> Bytes {
    array::from_fn(|wire| (after[wire] - before[wire]) / u64::from(REPETITIONS))
}

/// Allows a quarter more, for numbers that grow by a digit, and at least a few bytes.
fn with_tolerance(counted: u64) -> u64 {
    counted + counted / 4 + 10
}

// === impl Wires ===

impl Wires {
    async fn start() -> Self {
        let mut wires = Self {
            cluster: Cluster::empty(),
            peers: Vec::new(),
            clients: Vec::new(),
        };
        let first = wires.cluster.addresses(1).peer;
        for number in 1..=3 {
            let addresses = wires.cluster.addresses(number);
            let (peer, client) = (Proxy::start(addresses.peer), Proxy::start(addresses.client));
            let start = match number {
                1 => "--bootstrap".to_owned(),
                _ => format!("--join={first}"),
            };
            let advertised = format!("--advertise-peer={}", peer.address());
            // With this timeout, the long tests of links are two minutes apart, and so outside of the counts.
            let mut environment = ProcessEnvironment::default();
            (environment.variables).push(("QUORATE_ELECTION_TIMEOUT_MAX_MS".to_owned(), "60000".into()));
            wires
                .cluster
                .add_with(environment, addresses, &[start, advertised])
                .wait_ready()
                .await;
            wires.peers.push(peer);
            wires.clients.push(client);
        }
        wires
    }

    /// Returns the bytes per operation without background traffic, and the background traffic in the same time. Fails
    /// if the leader changes.
    async fn count(&self, operation: MeasuredOperation, attempt: u32) -> Result<(Bytes, Bytes), String> {
        let failed = |error: Error| error.to_string();
        let leader = self.cluster.leader().await;
        let follower = self.cluster.followers().await[0];
        let client = self.client(follower, &format!("{operation:?}-{attempt}"));
        let mut runner = OperationRunner::prepare(client).await.map_err(failed)?;
        runner.repeat(operation, WARM_UP_REPETITIONS).await.map_err(failed)?;

        let (began, first) = (Instant::now(), self.forwarded(leader, follower));
        runner.repeat(operation, REPETITIONS).await.map_err(failed)?;
        let second = self.forwarded(leader, follower);
        sleep(began.elapsed()).await;
        let third = self.forwarded(leader, follower);

        let now = self.cluster.leader().await.number();
        ensure(now == leader.number(), format!("member {now} leads now"))?;
        let (busy, background) = (mean_step(first, second), mean_step(second, third));
        Ok((
            array::from_fn(|wire| busy[wire].saturating_sub(background[wire])),
            background,
        ))
    }

    /// A client that uses only this member, in a namespace of its own.
    ///
    /// During a slow request, a client asks its other endpoints for a new leader, or else its only one. The number of
    /// these requests depends on the speed of the machine, so they get an endpoint without a server.
    fn client(&self, follower: &Member, namespace: &str) -> Client {
        let endpoints = [
            self.clients[proxy_index(follower)].address(),
            self.cluster.addresses(4).client,
        ];
        let endpoints = endpoints.map(|address| MemberAddress::try_from(address).expect("a port that is not 0"));
        let namespace = namespace.to_lowercase().parse().expect("a valid name");
        let client = Client::builder().endpoints(endpoints).namespace(namespace);
        client.discover(false).build().expect("a client with an endpoint")
    }

    /// All bytes forwarded so far.
    fn forwarded(&self, leader: &Member, follower: &Member) -> Bytes {
        let both = |proxy: &Proxy| {
            [Direction::ToServer, Direction::ToClient].map(|direction| proxy.bytes_forwarded(direction))
        };
        let [from_client, to_client] = both(&self.clients[proxy_index(follower)]);
        let [to_leader, leader_responses] = both(&self.peers[proxy_index(leader)]);
        let others = self
            .peers
            .iter()
            .enumerate()
            .filter(|(number, _)| *number != proxy_index(leader));
        let others = others.map(|(_, proxy)| both(proxy));
        let [from_leader, follower_responses] =
            others.fold([0, 0], |[sent, received], [more, back]| [sent + more, received + back]);
        [
            from_client,
            to_client,
            to_leader,
            leader_responses,
            from_leader,
            follower_responses,
        ]
    }
}

/// The index of a member's proxies.
fn proxy_index(member: &Member) -> usize {
    usize::try_from(member.number() - 1).expect("a small number")
}
