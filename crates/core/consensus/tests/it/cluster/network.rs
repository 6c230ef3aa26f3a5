//! Test harness: the network between the members of a cluster in one process.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures::future::BoxFuture;
use quorate_consensus::{BoxIo, Connector};
use quorate_model::MemberAddress;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, ReadHalf, WriteHalf},
    sync::{mpsc, watch},
    task::JoinHandle,
};

use super::address;

/// Maximum number of 16 KiB chunks in flight on one connection.
const CHUNKS_IN_FLIGHT_MAX: usize = 64;

/// The simulated network between the members.
#[derive(Debug, Default)]
pub(crate) struct Network {
    pub(super) listeners: Mutex<BTreeMap<String, mpsc::UnboundedSender<DuplexStream>>>,
    isolated: Mutex<BTreeSet<String>>,
    /// Members whose process has ended. Their last tasks must not connect: a heartbeat would show a live leader.
    ended: Mutex<BTreeSet<String>>,
    /// Pairs of members: the first one's connections to the second one are refused.
    refusing: Mutex<BTreeSet<(String, String)>>,
    /// Number of failed connection attempts.
    refused: AtomicUsize,
    /// All connections: the address that opened it, the address that accepted it, and the relay task.
    relays: Mutex<Vec<(String, String, JoinHandle<()>)>>,
    /// Directions in which bytes are held back.
    held: watch::Sender<BTreeSet<Direction>>,
    /// Latency of each byte between two members.
    latency: Duration,
    /// Number of writes to connections, by direction.
    chunks: Arc<Mutex<BTreeMap<Direction, u64>>>,
}

/// One direction of the connections between two members: the address that opened the connection, the one that accepted
/// it, and the one that sends.
type Direction = (String, String, String);

/// Connector of one member.
#[derive(Debug)]
pub(super) struct MemberConnector {
    pub(super) network: Arc<Network>,
    pub(super) from: String,
}

// === impl Network ===

impl Network {
    pub(super) fn with_latency(latency: Duration) -> Self {
        Self {
            latency,
            ..Self::default()
        }
    }

    /// Number of writes of `from` to the connections that it has opened to `to`.
    pub(crate) fn chunks_sent(&self, from: u64, to: u64) -> u64 {
        let direction: Direction = [from, to, from].map(|id| address(id).to_string()).into();
        self.chunks.lock().unwrap().get(&direction).copied().unwrap_or(0)
    }

    /// Isolates a member from all others, and closes its connections.
    pub(crate) fn isolate(&self, id: u64) {
        let listener = address(id).to_string();
        self.isolated.lock().unwrap().insert(listener.clone());
        self.break_connections(|from, to| *from == listener || *to == listener);
    }

    /// Closes the listener and the connections of a member, as the operating system does when its process ends.
    pub(super) fn close(&self, id: u64) {
        let listener = address(id).to_string();
        self.listeners.lock().unwrap().remove(&listener);
        self.ended.lock().unwrap().insert(listener.clone());
        self.break_connections(|from, to| *from == listener || *to == listener);
    }

    /// Closes the connections that `from` has opened to `to`, and refuses new ones.
    pub(crate) fn refuse(&self, from: u64, to: u64) {
        let direction = [from, to].map(|id| address(id).to_string());
        self.refusing.lock().unwrap().insert(direction.clone().into());
        self.break_connections(|from, to| [from, to] == [&direction[0], &direction[1]]);
    }

    /// Lets new connections from and to exactly these members fail. Established connections keep working.
    pub(crate) fn block_new_connections(&self, ids: &[u64]) {
        *self.isolated.lock().unwrap() = ids.iter().map(|id| address(*id).to_string()).collect();
    }

    fn break_connections(&self, are_cut: impl Fn(&String, &String) -> bool) {
        self.relays.lock().unwrap().retain(|(from, to, relay)| {
            let cut = are_cut(from, to);
            if cut {
                relay.abort();
            }
            !cut
        });
    }

    /// Number of connections that `from` has opened to `to`.
    pub(super) fn connections(&self, from: u64, to: u64) -> usize {
        let [from, to] = [from, to].map(|id| address(id).to_string());
        let relays = self.relays.lock().unwrap();
        relays.iter().filter(|relay| relay.0 == from && relay.1 == to).count()
    }

    /// Holds back the bytes that `sender` sends on the connections that `from` has opened to `to`.
    pub(crate) fn hold(&self, from: u64, to: u64, sender: u64) {
        let direction = [from, to, sender].map(|id| address(id).to_string());
        self.held.send_modify(|held| {
            held.insert(direction.into());
        });
    }

    /// Delivers the bytes that `hold` holds back.
    pub(crate) fn release(&self, from: u64, to: u64, sender: u64) {
        let direction = [from, to, sender].map(|id| address(id).to_string());
        self.held.send_modify(|held| {
            held.remove(&direction.into());
        });
    }

    /// Holds back all bytes that `sender` sends to `receiver`, as if they were dropped until `release_all`.
    pub(crate) fn mute(&self, sender: u64, receiver: u64) {
        self.hold(sender, receiver, sender);
        self.hold(receiver, sender, sender);
    }

    /// Delivers all bytes that are held back.
    pub(crate) fn release_all(&self) {
        self.held.send_modify(BTreeSet::clear);
    }

    /// Number of failed connection attempts so far.
    pub(crate) fn refused(&self) -> usize {
        self.refused.load(Ordering::Relaxed)
    }

    pub(crate) fn heal(&self) {
        self.isolated.lock().unwrap().clear();
    }

    pub(super) fn connect(&self, from: &str, to: &str) -> io::Result<BoxIo> {
        let isolated = self.isolated.lock().unwrap();
        if isolated.contains(from) || isolated.contains(to) || self.ended.lock().unwrap().contains(from) {
            self.refused.fetch_add(1, Ordering::Relaxed);
            return Err(io::ErrorKind::HostUnreachable.into());
        }
        if self
            .refusing
            .lock()
            .unwrap()
            .contains(&(from.to_owned(), to.to_owned()))
        {
            self.refused.fetch_add(1, Ordering::Relaxed);
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        let (near, relay_near) = tokio::io::duplex(1 << 16);
        let (relay_far, far) = tokio::io::duplex(1 << 16);
        let listeners = self.listeners.lock().unwrap();
        let listener = listeners.get(to).ok_or(io::ErrorKind::ConnectionRefused)?;
        listener.send(far).map_err(|_| io::ErrorKind::ConnectionRefused)?;
        let direction = |sender: &str| (from.to_owned(), to.to_owned(), sender.to_owned());
        let (forward, back, held) = (direction(from), direction(to), self.held.subscribe());
        let (latency, chunks) = (self.latency, Arc::clone(&self.chunks));
        let relay = tokio::spawn(async move {
            let (from_near, to_near) = tokio::io::split(relay_near);
            let (from_far, to_far) = tokio::io::split(relay_far);
            // An error closes the connection, which both sides notice.
            let _ = tokio::try_join!(
                relay_bytes(from_near, to_far, forward, held.clone(), latency, &chunks),
                relay_bytes(from_far, to_near, back, held, latency, &chunks)
            );
        });
        self.relays
            .lock()
            .unwrap()
            .push((from.to_owned(), to.to_owned(), relay));
        Ok(Box::pin(near))
    }
}

/// Relays bytes, except while their direction is held, until one end is closed.
async fn relay_bytes(
    mut source: ReadHalf<DuplexStream>,
    mut sink: WriteHalf<DuplexStream>,
    direction: Direction,
    mut held: watch::Receiver<BTreeSet<Direction>>,
    latency: Duration,
    chunks: &Mutex<BTreeMap<Direction, u64>>,
) -> io::Result<()> {
    let (sender, mut in_flight) = mpsc::channel(CHUNKS_IN_FLIGHT_MAX);
    let counted = direction.clone();
    let sending = async move {
        let mut bytes = vec![0; 1 << 14];
        loop {
            let len = source.read(&mut bytes).await?;
            *chunks.lock().unwrap().entry(counted.clone()).or_default() += 1;
            let sent = (tokio::time::Instant::now() + latency, bytes[..len].to_vec());
            if sender.send(sent).await.is_err() || len == 0 {
                return Ok(());
            }
        }
    };
    let arriving = async move {
        while let Some((arrives_at, bytes)) = in_flight.recv().await {
            tokio::time::sleep_until(arrives_at).await;
            // An error means that the network was dropped.
            let _ = held.wait_for(|held| !held.contains(&direction)).await;
            if bytes.is_empty() {
                break;
            }
            sink.write_all(&bytes).await?;
        }
        sink.shutdown().await
    };
    tokio::try_join!(sending, arriving).map(drop)
}

impl Connector for MemberConnector {
    fn connect(&self, address: MemberAddress) -> BoxFuture<'static, io::Result<BoxIo>> {
        let connected = self.network.connect(&self.from, &address.to_string());
        let round_trip = 2 * self.network.latency;
        Box::pin(async move {
            tokio::time::sleep(round_trip).await;
            connected
        })
    }
}
