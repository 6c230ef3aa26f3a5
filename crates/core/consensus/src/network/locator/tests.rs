//! Tests of the locator with nodes that only identify themselves.

use futures::{StreamExt as _, future, stream};
use quorate_model::{ClusterId, RunId};
use tokio::{
    io::{AsyncWriteExt as _, DuplexStream},
    sync::{mpsc, watch},
};

use super::*;
use crate::network::starting_routes;

const CLUSTER: u128 = 7;

/// Nodes by address, and the addresses that were dialed.
#[derive(Debug, Default)]
struct Nodes {
    listeners: Mutex<BTreeMap<String, mpsc::UnboundedSender<DuplexStream>>>,
    dialed: Mutex<Vec<MemberAddress>>,
}

impl Connector for Nodes {
    fn connect(&self, address: MemberAddress) -> BoxFuture<'static, io::Result<BoxIo>> {
        self.dialed.lock().push(address.clone());
        let (near, far) = tokio::io::duplex(1 << 16);
        let listeners = self.listeners.lock();
        let is_accepted = listeners
            .get(&address.to_string())
            .is_some_and(|listener| listener.send(far).is_ok());
        let refused = || Err(io::ErrorKind::ConnectionRefused.into());
        let connected = if is_accepted {
            Ok(Box::pin(near) as BoxIo)
        } else {
            refused()
        };
        Box::pin(future::ready(connected))
    }
}

impl Nodes {
    /// Starts a process at `address` that runs as a member of a cluster.
    fn start(&self, address: &MemberAddress, cluster: u128, member: u64, run: u64) {
        let report = NodeReport {
            identity: Some(identity(cluster, member)),
            ..NodeReport::without_data(RunId::try_from(run).unwrap())
        };
        let (listener, connections) = mpsc::unbounded_channel();
        self.listeners.lock().insert(address.to_string(), listener);
        let connections = stream::unfold(connections, async |mut connections| {
            Some((connections.recv().await?, connections))
        });
        let routes = starting_routes(watch::channel(report).1, watch::Sender::new(None));
        let server = tonic::transport::Server::builder().add_routes(routes);
        #[expect(clippy::disallowed_methods, reason = "a test")]
        let _serving = tokio::spawn(server.serve_with_incoming(connections.map(Ok::<_, io::Error>)));
    }

    fn stop(&self, address: &MemberAddress) {
        self.listeners.lock().remove(&address.to_string());
    }

    fn dialed(&self) -> Vec<MemberAddress> {
        std::mem::take(&mut self.dialed.lock())
    }
}

fn identity(cluster: u128, member: u64) -> Identity {
    Identity {
        cluster_id: ClusterId::new(cluster),
        member_id: member.try_into().unwrap(),
    }
}

fn address(number: u16) -> MemberAddress {
    format!("10.0.0.{number}:7400").parse().unwrap()
}

/// Member 1, with the nodes 8 and 9 in its configuration.
fn locator(nodes: &Arc<Nodes>) -> Locator {
    let connector: Arc<dyn Connector> = Arc::<Nodes>::clone(nodes);
    let configured = vec![address(8), address(9)];
    Locator::new(identity(CLUSTER, 1), connector, configured)
}

/// Dials member 2, which is recorded at address 2, and checks it.
async fn dial_and_check(locator: &Locator) -> bool {
    let connector = locator.connector(2, &address(2));
    let _connection = connector.connect(address(2)).await;
    locator.check().await
}

#[tokio::test]
async fn member_that_moved_is_dialed_at_its_new_address() {
    let nodes = Arc::new(Nodes::default());
    nodes.start(&address(9), CLUSTER, 2, 1);
    let locator = locator(&nodes);
    assert!(dial_and_check(&locator).await);
    assert_eq!(locator.address(2, &address(2)), address(9));
    nodes.dialed();
    locator.connector(2, &address(2)).connect(address(2)).await.unwrap();
    assert_eq!(nodes.dialed(), [address(9)]);
}

#[tokio::test]
async fn other_addresses_are_identified_only_while_the_recorded_one_fails() {
    let nodes = Arc::new(Nodes::default());
    nodes.start(&address(2), CLUSTER, 2, 1);
    let locator = locator(&nodes);
    assert!(dial_and_check(&locator).await);
    assert_eq!(nodes.dialed(), [address(2), address(2)]);
    assert!(locator.check().await, "a member was checked without being dialed again");
    assert_eq!(nodes.dialed(), []);
}

#[tokio::test]
async fn connections_stay_open_if_the_search_finds_a_member_at_its_recorded_address() {
    let nodes = Arc::new(Nodes::default());
    nodes.start(&address(2), CLUSTER, 2, 1);
    let locator = locator(&nodes);
    let mut connection = locator.connector(2, &address(2)).connect(address(2)).await.unwrap();
    let report = NodeReport::without_data(RunId::try_from(1).unwrap());
    locator.record_result(2, &address(2), Some((Some(address(2)), &report)));
    connection.write_all(b"PRI").await.unwrap();
}

#[tokio::test]
async fn other_members_and_clusters_are_never_dialed_in_place_of_a_member() {
    let nodes = Arc::new(Nodes::default());
    nodes.start(&address(8), CLUSTER, 3, 1);
    nodes.start(&address(9), CLUSTER + 1, 2, 2);
    let locator = locator(&nodes);
    assert!(!dial_and_check(&locator).await);
    assert_eq!(locator.address(2, &address(2)), address(2));
}

#[tokio::test]
async fn two_processes_with_the_same_data_are_not_dialed() {
    let nodes = Arc::new(Nodes::default());
    nodes.start(&address(8), CLUSTER, 2, 1);
    nodes.start(&address(9), CLUSTER, 2, 2);
    let locator = locator(&nodes);
    assert!(!dial_and_check(&locator).await);
    assert_eq!(locator.address(2, &address(2)), address(2));
    // One of them is stopped.
    nodes.stop(&address(8));
    assert!(dial_and_check(&locator).await);
    assert_eq!(locator.address(2, &address(2)), address(9));
}

#[tokio::test]
async fn connection_to_another_member_at_the_recorded_address_is_closed() {
    let nodes = Arc::new(Nodes::default());
    // Members 2 and 3 have swapped addresses.
    nodes.start(&address(2), CLUSTER, 3, 1);
    nodes.start(&address(9), CLUSTER, 2, 2);
    let locator = locator(&nodes);
    let connector = locator.connector(2, &address(2));
    let mut wrong = connector.connect(address(2)).await.unwrap();
    wrong.write_all(b"PRI").await.unwrap();
    assert!(locator.check().await);
    let error = wrong.write_all(b"PRI").await.unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::ConnectionAborted);
    connector
        .connect(address(2))
        .await
        .unwrap()
        .write_all(b"PRI")
        .await
        .unwrap();
}

#[tokio::test]
async fn found_address_is_dropped_when_the_recorded_one_changes() {
    let nodes = Arc::new(Nodes::default());
    nodes.start(&address(9), CLUSTER, 2, 1);
    let locator = locator(&nodes);
    let cached_connector = locator.connector(2, &address(2));
    assert!(dial_and_check(&locator).await);
    locator.connector(2, &address(5));
    assert_eq!(locator.address(2, &address(5)), address(5));
    nodes.dialed();
    assert!(cached_connector.connect(address(2)).await.is_err());
    assert_eq!(nodes.dialed(), [address(5)]);
}
