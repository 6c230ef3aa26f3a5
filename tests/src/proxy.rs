//! A TCP proxy that injects network faults. Members use it if it is their advertised address, clients if it is one of
//! their endpoints.

mod connection;

use std::{
    net::{IpAddr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::{
    net::{TcpListener, TcpStream},
    sync::watch,
    task::JoinSet,
};

/// What happens to the data of one direction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TrafficMode {
    /// It is forwarded at once.
    Forward,
    /// It is forwarded after a delay.
    Delayed(Duration),
    /// It is forwarded at a limited rate.
    Throttled {
        /// Rate limit of each connection.
        bytes_per_s: u64,
    },
    /// It is held back without an error. When the mode changes, the data of the remaining connections is forwarded.
    BlackHole,
    /// This number of bytes is forwarded, for all connections together. The connection with the next byte is reset.
    ResetAfter {
        /// Number of bytes: a small one cuts a response in the middle.
        bytes: u64,
    },
}

/// Direction of data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// From the client of a connection.
    ToServer,
    /// To the client of a connection.
    ToClient,
}

/// How to disconnect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cut {
    /// Reset both sides.
    Reset,
    /// Close the connection to the server, but not to the client. The client's requests are lost without an error.
    HalfOpen,
}

/// Counters of injected faults.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ProxyStats {
    /// Accepted connections.
    pub connections: u64,
    /// Delayed pieces of data.
    pub delayed: u64,
    /// Throttled pieces of data.
    pub throttled: u64,
    /// Pieces of data that were held back.
    pub held: u64,
    /// Reset connections.
    pub resets: u64,
    /// Half-open connections.
    pub half_open: u64,
}

/// A proxy in front of one address. Dropping it closes all connections.
#[derive(Debug)]
pub struct Proxy {
    address: SocketAddr,
    shared: Arc<Shared>,
    _tasks: JoinSet<()>,
}

#[derive(Debug)]
struct Shared {
    settings: watch::Sender<ProxySettings>,
    counts: Counts,
    /// Bytes that may be forwarded before a reset.
    reset_budget: AtomicU64,
}

/// Settings shared by all connections.
#[derive(Debug, Clone, Copy)]
struct ProxySettings {
    accepting: bool,
    to_server: TrafficMode,
    to_client: TrafficMode,
    /// The last disconnect, and the number of disconnects.
    cut: Cut,
    cuts: u64,
}

#[derive(Debug, Default)]
struct Counts {
    connections: AtomicU64,
    delayed: AtomicU64,
    throttled: AtomicU64,
    held: AtomicU64,
    resets: AtomicU64,
    half_open: AtomicU64,
    /// Forwarded bytes.
    to_server: AtomicU64,
    to_client: AtomicU64,
}

// === impl Proxy ===

impl Proxy {
    /// Starts a proxy on the host of `server` that forwards everything. It runs on the current runtime.
    pub fn start(server: SocketAddr) -> Self {
        Self::start_at(server.ip(), server)
    }

    /// Like [`start`](Self::start), at another address of this host.
    pub(crate) fn start_at(ip: IpAddr, server: SocketAddr) -> Self {
        let listener = std::net::TcpListener::bind((ip, 0)).expect("the address is of this host");
        listener.set_nonblocking(true).expect("the socket can be non-blocking");
        let address = listener.local_addr().expect("the listener is bound");
        let listener = TcpListener::from_std(listener).expect("a runtime with sockets");
        let shared = Arc::new(Shared {
            settings: watch::Sender::new(ProxySettings::forwarding()),
            counts: Counts::default(),
            reset_budget: AtomicU64::new(0),
        });
        let mut tasks = JoinSet::new();
        tasks.spawn(serve(listener, server, Arc::clone(&shared)));
        Self {
            address,
            shared,
            _tasks: tasks,
        }
    }

    /// Its address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Sets the mode of one direction.
    pub fn set(&self, direction: Direction, mode: TrafficMode) {
        if let TrafficMode::ResetAfter { bytes } = mode {
            self.shared.reset_budget.store(bytes, Ordering::Relaxed);
        }
        self.shared.settings.send_modify(|settings| match direction {
            Direction::ToServer => settings.to_server = mode,
            Direction::ToClient => settings.to_client = mode,
        });
    }

    /// Sets the mode of both directions.
    pub fn set_both(&self, mode: TrafficMode) {
        self.set(Direction::ToServer, mode);
        self.set(Direction::ToClient, mode);
    }

    /// Disconnects all current connections.
    pub fn cut(&self, cut: Cut) {
        self.shared.settings.send_modify(|settings| {
            settings.cut = cut;
            settings.cuts += 1;
        });
    }

    /// Accepts no more connections. New ones wait in the backlog.
    pub fn stop_accepting(&self) {
        self.shared.settings.send_modify(|settings| settings.accepting = false);
    }

    /// Forwards everything again. Half-open connections stay half-open.
    pub fn heal(&self) {
        self.shared.settings.send_modify(|settings| {
            let ProxySettings { cut, cuts, .. } = *settings;
            *settings = ProxySettings {
                cut,
                cuts,
                ..ProxySettings::forwarding()
            };
        });
    }

    /// Number of bytes forwarded in this direction.
    pub fn bytes_forwarded(&self, direction: Direction) -> u64 {
        self.shared.counts.forwarded(direction).load(Ordering::Relaxed)
    }

    /// Counters of injected faults.
    pub fn stats(&self) -> ProxyStats {
        let counts = &self.shared.counts;
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        ProxyStats {
            connections: count(&counts.connections),
            delayed: count(&counts.delayed),
            throttled: count(&counts.throttled),
            held: count(&counts.held),
            resets: count(&counts.resets),
            half_open: count(&counts.half_open),
        }
    }
}

// === impl Counts ===

impl Counts {
    /// Counter of the bytes forwarded in a direction.
    fn forwarded(&self, direction: Direction) -> &AtomicU64 {
        match direction {
            Direction::ToServer => &self.to_server,
            Direction::ToClient => &self.to_client,
        }
    }
}

// === impl ProxySettings ===

impl ProxySettings {
    fn forwarding() -> Self {
        Self {
            accepting: true,
            to_server: TrafficMode::Forward,
            to_client: TrafficMode::Forward,
            cut: Cut::Reset,
            cuts: 0,
        }
    }

    fn mode(&self, direction: Direction) -> TrafficMode {
        match direction {
            Direction::ToServer => self.to_server,
            Direction::ToClient => self.to_client,
        }
    }
}

async fn serve(listener: TcpListener, server: SocketAddr, shared: Arc<Shared>) {
    let mut settings = shared.settings.subscribe();
    let mut connections = JoinSet::new();
    // The sender is dropped with the proxy.
    while settings.wait_for(|settings| settings.accepting).await.is_ok() {
        tokio::select! {
            biased;
            _ = settings.changed() => {}
            Some(_) = connections.join_next() => {}
            // If an accept fails, the client has to retry.
            Ok((client, _)) = listener.accept() => {
                shared.counts.connections.fetch_add(1, Ordering::Relaxed);
                connections.spawn(connect(client, server, Arc::clone(&shared)));
            }
            else => return,
        }
    }
}

async fn connect(client: TcpStream, server: SocketAddr, shared: Arc<Shared>) {
    // A disconnect does not affect later connections.
    let settings = shared.settings.subscribe();
    match TcpStream::connect(server).await {
        Ok(server) => connection::run(client, server, settings, &shared).await,
        Err(_) => connection::reset(client),
    }
}

#[cfg(test)]
mod tests;
