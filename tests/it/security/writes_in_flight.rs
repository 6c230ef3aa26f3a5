//! The limit of writes in flight, at a complete node with a slow disk in simulated time.

#[path = "../../allocations/memory_network.rs"]
mod memory_network;

use std::{sync::Arc, time::Duration};

use futures::{TryFutureExt as _, future::join_all};
use hyper_util::rt::TokioIo;
use quorate_consensus::{
    Connector,
    runtime::{ClockRate, Gate, SimulationContext},
};
use quorate_model::Clock;
use quorate_proto::{cluster as cluster_pb, registry as pb};
use quorate_registry::Limits;
use quorate_server::{Config, ConfigOverrides, Disk, MemoryFiles, Node, Parts, Runtimes, TcpDial};
use quorate_storage::MemoryDisk;
use quorate_tests::{READY_WITHIN, eventually};
use rand::{SeedableRng as _, rngs::StdRng};
use tokio::{
    runtime::Handle,
    task::JoinSet,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;
use tonic::{Status, transport::Endpoint};

use self::memory_network::MemoryNetwork;
use crate::grpc_api::wire::{Api, reason};

/// Addresses on the in-memory network.
const CLIENT_ADDRESS: &str = "client:7000";
const PEER_ADDRESS: &str = "peer:7000";

#[derive(Debug)]
struct SimulatedClock(Instant);

impl Clock for SimulatedClock {
    fn now(&self) -> Duration {
        self.0.elapsed()
    }

    fn wall_ms(&self) -> u64 {
        u64::try_from(self.now().as_millis()).unwrap()
    }
}

/// Starts a cluster of one member, which runs until the result is dropped.
fn start_node(network: &MemoryNetwork, disk: &MemoryDisk) -> JoinSet<()> {
    let overrides = ConfigOverrides {
        memory: Some(true),
        insecure: Some(true),
        listen_client: Some("0.0.0.0:7300".to_owned()),
        listen_peer: Some("0.0.0.0:7400".to_owned()),
        advertise_client: Some(CLIENT_ADDRESS.to_owned()),
        advertise_peer: Some(PEER_ADDRESS.to_owned()),
        bootstrap: Some(true),
        ..ConfigOverrides::default()
    };
    let parts = Parts {
        disk: Disk::Memory(disk.clone(), MemoryFiles::default()),
        dns_sockets: None,
        consul_listener: None,
        eureka_listener: None,
        peer_listener: Box::new(network.listen(PEER_ADDRESS.parse().unwrap())),
        connector: Arc::new(network.clone()),
        dial: Arc::new(TcpDial::default()),
        clock: Arc::new(SimulatedClock(Instant::now())),
        random: Box::new(StdRng::seed_from_u64(1)),
        usage: || None,
        audit: None,
        runtimes: Runtimes {
            raft: Handle::current(),
            main: Handle::current(),
        },
    };
    let listener = Box::new(network.listen(CLIENT_ADDRESS.parse().unwrap()));
    let node = Node::build(Config::load(None, &overrides).unwrap(), listener, parts);
    let running = Box::pin(node.run_until(CancellationToken::new()));
    let mut tasks = JoinSet::new();
    tasks.spawn(async {
        running.await.unwrap();
    });
    tasks
}

async fn connect(network: MemoryNetwork) -> Api {
    let connector = tower::service_fn(move |_uri| {
        Connector::connect(&network, CLIENT_ADDRESS.parse().unwrap()).map_ok(TokioIo::new)
    });
    let endpoint = Endpoint::from_static("http://localhost");
    Api::through(endpoint.connect_with_connector(connector).await.unwrap())
}

async fn write(api: &Api) -> Result<pb::WriteKeysResponse, Status> {
    let request = pb::PutKeyRequest {
        key: "a".to_owned(),
        ..Default::default()
    };
    api.ask("registry.v1.Keys/PutKey", &request).await
}

#[tokio::test(start_paused = true)]
async fn uncommitted_writes_count_against_the_share_of_their_caller() {
    let _context = SimulationContext::install(ClockRate::REAL_TIME, 1, Gate::default());
    let (network, disk, limits) = (MemoryNetwork::default(), MemoryDisk::new(), Limits::default());
    let _node = start_node(&network, &disk);
    let greedy = eventually(READY_WITHIN, "the node accepts writes", async || {
        let api = connect(network.clone()).await;
        write(&api).await?;
        Ok::<_, Status>(api)
    })
    .await;
    let request = cluster_pb::CreateTokenRequest {
        roles: vec!["admin".to_owned()],
        ..Default::default()
    };
    let token: cluster_pb::CreateTokenResponse = greedy.ask("cluster.v1.Access/CreateToken", &request).await.unwrap();
    let other = greedy.with_token(&token.secret);

    // The write of the other caller starts a sync that outlasts the wait for an admission.
    disk.set_sync_time(2 * limits.write_wait);
    let flood = async {
        sleep(limits.write_wait / 4).await;
        disk.set_sync_time(Duration::ZERO);
        join_all((0..limits.caller_writes_busy_max + 2).map(|_| write(&greedy))).await
    };
    let (served, results) = tokio::join!(write(&other), flood);
    served.unwrap();
    let refusals: Vec<_> = results.iter().filter_map(|it| it.as_ref().err()).map(reason).collect();
    assert_eq!(refusals, ["OVERLOADED"; 2]);
    write(&greedy).await.expect("committed writes free the share");
}
