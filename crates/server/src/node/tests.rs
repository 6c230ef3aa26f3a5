//! Tests with several complete nodes in this process, connected through loopback sockets.

use std::{net::SocketAddr, path::Path, time::Duration};

use quorate_consensus::{NodeReport, identify};
use quorate_model::{Identity, MemberAddress, MemberId};
use quorate_storage::{DataDirError, MemoryDisk};
use rand::{SeedableRng as _, rngs::StdRng};
use tokio::{
    task::JoinHandle,
    time::{sleep, timeout},
};

use super::*;
use crate::{BoundTcpListener, ConfigOverrides, SystemClock, TcpConnector};

mod tls;

/// The timeout for every step.
const LONG: Duration = Duration::from_secs(30);

/// A running node.
struct Running {
    peer_address: MemberAddress,
    stop: CancellationToken,
    result: JoinHandle<Result<(), NodeError>>,
}

/// Locks the data location of `config`, once the connections of the previous node have released it.
async fn lock_disk(config: &Config) -> Disk {
    let opening = async {
        loop {
            match Disk::lock(config.data_location()) {
                Ok(disk) => return disk,
                Err(DataDirError::Locked { .. }) => sleep(Duration::from_millis(20)).await,
                Err(error) => panic!("{error}"),
            }
        }
    };
    timeout(LONG, opening).await.expect("the directory is unlocked")
}

fn listener() -> (BoundTcpListener, SocketAddr) {
    let listener = BoundTcpListener::bind("127.0.0.1:0".parse().unwrap(), "--listen-peer", &Handle::current()).unwrap();
    let address = listener.address().unwrap();
    (listener, address)
}

/// Starts a node with its data in `directory`, or in memory.
async fn start(directory: Option<&Path>, overrides: ConfigOverrides) -> Running {
    start_with(None, directory, overrides).await
}

async fn start_with(file: Option<&Path>, directory: Option<&Path>, overrides: ConfigOverrides) -> Running {
    start_on(None, file, directory, overrides).await
}

async fn start_on(
    disk: Option<Disk>,
    file: Option<&Path>,
    directory: Option<&Path>,
    overrides: ConfigOverrides,
) -> Running {
    let ((client_listener, client_address), (peer_listener, peer_address)) = (listener(), listener());
    let overrides = ConfigOverrides {
        data_dir: directory.map(|path| path.to_str().unwrap().to_owned()),
        memory: Some(directory.is_none()),
        listen_client: Some(client_address.to_string()),
        listen_peer: Some(peer_address.to_string()),
        ..overrides
    };
    let config = Config::load(file, &overrides).unwrap();
    let seed = u64::from(peer_address.port());
    let parts = Parts {
        disk: match disk {
            Some(disk) => disk,
            None => lock_disk(&config).await,
        },
        dns_sockets: None,
        consul_listener: None,
        eureka_listener: None,
        peer_listener: Box::new(peer_listener),
        connector: Arc::new(TcpConnector),
        dial: Arc::new(crate::TcpDial::default()),
        clock: Arc::new(SystemClock),
        random: Box::new(StdRng::seed_from_u64(seed)),
        usage: || None,
        audit: None,
        runtimes: Runtimes {
            raft: Handle::current(),
            main: Handle::current(),
        },
    };
    let stop = CancellationToken::new();
    let running = Node::build(config, Box::new(client_listener), parts).run_until(stop.clone());
    let result = Handle::current().spawn(running);
    Running {
        peer_address: peer_address.try_into().unwrap(),
        stop,
        result,
    }
}

fn bootstrap() -> ConfigOverrides {
    ConfigOverrides {
        bootstrap: Some(true),
        ..ConfigOverrides::default()
    }
}

fn join(members: &[&MemberAddress]) -> ConfigOverrides {
    let members = members.iter().map(ToString::to_string).collect();
    ConfigOverrides {
        join: Some(members),
        ..ConfigOverrides::default()
    }
}

impl Running {
    /// The identity of this node, once it reports one.
    async fn identity(&self) -> Identity {
        let connector: Arc<dyn Connector> = Arc::new(TcpConnector);
        let polling = async {
            loop {
                match identify(&connector, &self.peer_address, Duration::from_secs(1)).await {
                    Ok(NodeReport {
                        identity: Some(identity),
                        ..
                    }) => return identity,
                    Ok(_) | Err(_) => sleep(Duration::from_millis(20)).await,
                }
            }
        };
        timeout(LONG, polling).await.expect("the node reports its identity")
    }

    async fn stop(self) -> Result<(), NodeError> {
        self.stop.cancel();
        self.result().await
    }

    async fn result(self) -> Result<(), NodeError> {
        timeout(LONG, self.result)
            .await
            .expect("the node stops")
            .expect("it does not panic")
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_bootstrap_a_cluster_join_it_and_stop() {
    let first = start(None, bootstrap()).await;
    let first_identity = first.identity().await;
    assert_eq!(first_identity.member_id, MemberId::FIRST);

    let unreachable = "127.0.0.1:1".parse().unwrap();
    let second = start(None, join(&[&unreachable, &first.peer_address])).await;
    let joined = second.identity().await;
    assert_eq!(joined.cluster_id, first_identity.cluster_id);
    assert_eq!(joined.member_id.get(), 2);

    second.stop().await.unwrap();
    first.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn bootstrapping_node_joins_the_cluster_of_its_peer() {
    let first = start(None, bootstrap()).await;
    let identity = first.identity().await;
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), format!("peers = [\"{}\"]\n", first.peer_address)).unwrap();

    let second = start_with(Some(file.path()), None, bootstrap()).await;
    let joined = second.identity().await;
    assert_eq!((joined.cluster_id, joined.member_id.get()), (identity.cluster_id, 2));
    second.stop().await.unwrap();
    first.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn node_with_data_keeps_its_identity() {
    let directory = tempfile::tempdir().unwrap();
    let first = start(Some(directory.path()), bootstrap()).await;
    let identity = first.identity().await;
    first.stop().await.unwrap();

    let unreachable = "127.0.0.1:1".parse().unwrap();
    let again = start(Some(directory.path()), join(&[&unreachable])).await;
    assert_eq!(again.identity().await, identity);
    again.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn node_without_data_and_start_mode_fails_with_advice() {
    let directory = tempfile::tempdir().unwrap();
    let node = start(Some(directory.path()), ConfigOverrides::default()).await;
    let message = node.result().await.unwrap_err().to_string();
    assert!(
        message.contains("--bootstrap") && message.contains("--join"),
        "{message}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn node_that_waits_to_join_can_be_stopped() {
    let unreachable = "127.0.0.1:1".parse().unwrap();
    let waiting = start(None, join(&[&unreachable])).await;
    waiting.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn node_stops_with_an_error_if_its_disk_fails() {
    let disk = MemoryDisk::new();
    let node = start_on(
        Some(Disk::Memory(disk.clone(), crate::MemoryFiles::default())),
        None,
        None,
        bootstrap(),
    )
    .await;
    let second = start(None, join(&[&node.peer_address])).await;
    second.identity().await;
    disk.fail_syncs_after(0, std::io::ErrorKind::StorageFull);
    // Causes a write, because there are no clients.
    let third = start(None, join(&[&node.peer_address])).await;
    let error = node.result().await.unwrap_err();
    assert!(matches!(error, NodeError::Log(_) | NodeError::RaftDied(_)), "{error}");
    second.stop().await.unwrap();
    third.stop().await.unwrap();
}
