//! Accepts connections up to a limit.

use std::{sync::Arc, time::Duration};

use quorate_registry::{CallerLimit, LimitReached, LimitReports, Shares};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
    time::sleep,
};
use tokio_util::sync::CancellationToken;

use super::{
    Connection, Listener,
    connection::{PREFACE_TIME_MAX, SURPLUS_PREFACE_TIME_MAX},
    handshakes::{Accepted, Handshakes},
};
use crate::{throttle::Throttle, tls::ListenerTls};

/// The delay before a retry after a failed accept. Causes such as too many open files do not disappear immediately.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// The largest number of surplus connections, and of refused ones. Each is open only briefly.
pub(crate) const SURPLUS_MAX: usize = 128;

/// Accepts connections while slots are available.
pub(super) struct Acceptor {
    tls: Arc<ListenerTls>,
    handshakes: Handshakes,
    connections_max: usize,
    slots: Arc<Semaphore>,
    /// Receives connections above the limit. Its server redirects clients to other members.
    surplus: Option<Surplus>,
    /// Receives plain-text connections if TLS is required. Its server refuses all requests.
    plain_text: Option<BriefServer>,
    abort: CancellationToken,
    /// Limits the log line about missing slots.
    full: Throttle,
    /// Limits the log line about failures.
    failed: Throttle,
}

/// The connections above the limit.
struct Surplus {
    server: BriefServer,
    /// Divides the slots for other connections between addresses.
    shares: Arc<Shares>,
}

/// Passes connections to a separate server, which closes them after a short time.
struct BriefServer {
    slots: Arc<Semaphore>,
    /// Unbounded, but never holds more connections than there are slots.
    connections: mpsc::UnboundedSender<Connection>,
}

// === impl Acceptor ===

impl Acceptor {
    pub(super) fn new(
        listener: Box<dyn Listener>,
        tls: &Arc<ListenerTls>,
        connections_max: usize,
        abort: CancellationToken,
    ) -> Self {
        let connections_max = connections_max.min(listener.connections_max());
        Self {
            tls: Arc::clone(tls),
            handshakes: Handshakes::new(listener, Arc::clone(tls), connections_max),
            connections_max,
            slots: Arc::new(Semaphore::new(connections_max)),
            surplus: None,
            plain_text: None,
            abort,
            full: Throttle::default(),
            failed: Throttle::default(),
        }
    }

    /// From now on, sends connections above the limit to the returned channel instead of waiting for a slot.
    /// Connections of an address that has reached its share count as surplus.
    pub(super) fn pass_on_surplus(&mut self, reports: Arc<LimitReports>) -> mpsc::UnboundedReceiver<Connection> {
        let (server, passed_on) = BriefServer::new(self.connections_max / 3);
        let shares = Arc::new(Shares::new(CallerLimit::Connections, self.connections_max, reports));
        self.surplus = Some(Surplus { server, shares });
        passed_on
    }

    /// From now on, sends plain-text connections to the returned channel if TLS is required.
    pub(super) fn pass_on_plain_text(&mut self) -> mpsc::UnboundedReceiver<Connection> {
        let (server, passed_on) = BriefServer::new(self.connections_max / 8);
        self.plain_text = Some(server);
        passed_on
    }

    /// Waits for a connection and a slot for it.
    pub(super) async fn next(&mut self) -> Connection {
        loop {
            let accepted = self.accept().await;
            if accepted.lacks_tls {
                self.refuse(accepted);
                continue;
            }
            self.log_if_full();
            let Some(surplus) = &self.surplus else {
                let slot = acquire(&self.slots).await;
                return self.connection(accepted, slot, PREFACE_TIME_MAX);
            };
            let address = accepted.client.address().map(|address| address.ip().into());
            let share = address.map(|address| surplus.shares.acquire(address, 1)).transpose();
            if let Err(LimitReached::Caller { .. }) = share {
                self.send_if_possible(&surplus.server, accepted);
                continue;
            }
            tokio::select! {
                biased;
                slot = acquire(&self.slots) => {
                    return self.connection(accepted, slot, PREFACE_TIME_MAX).for_client(share.ok().flatten());
                }
                slot = acquire(&surplus.server.slots) => {
                    surplus.server.send(self.connection(accepted, slot, SURPLUS_PREFACE_TIME_MAX));
                }
            }
        }
    }

    fn connection(&self, accepted: Accepted, slot: OwnedSemaphorePermit, preface_time_max: Duration) -> Connection {
        Connection::new(accepted, &self.tls, slot, self.abort.clone(), preface_time_max)
    }

    /// Passes on a plain-text connection.
    fn refuse(&self, accepted: Accepted) {
        if let Some(server) = &self.plain_text {
            self.send_if_possible(server, accepted);
        }
    }

    /// Passes on a connection. Without a free slot, it is closed: other connections must not wait for it.
    fn send_if_possible(&self, server: &BriefServer, accepted: Accepted) {
        if let Ok(slot) = Arc::clone(&server.slots).try_acquire_owned() {
            server.send(self.connection(accepted, slot, SURPLUS_PREFACE_TIME_MAX));
        }
    }

    async fn accept(&mut self) -> Accepted {
        loop {
            match self.handshakes.next().await {
                Ok(accepted) => return accepted,
                Err(error) => {
                    if self.failed.allows() {
                        tracing::warn!(listener = self.tls.listener(), %error, "cannot accept connections; retrying");
                    }
                    sleep(ACCEPT_RETRY).await;
                }
            }
        }
    }

    fn log_if_full(&mut self) {
        if self.slots.available_permits() == 0 && self.full.allows() {
            let consequence = match self.surplus {
                Some(_) => "further clients are redirected to other members",
                None => "further connections wait until one is closed",
            };
            tracing::warn!(
                listener = self.tls.listener(),
                connections_max = self.connections_max,
                "connection limit reached: {consequence}"
            );
        }
    }
}

// === impl BriefServer ===

impl BriefServer {
    fn new(connections_max: usize) -> (Self, mpsc::UnboundedReceiver<Connection>) {
        let (connections, passed_on) = mpsc::unbounded_channel();
        let slots = connections_max.clamp(1, SURPLUS_MAX);
        let server = Self {
            slots: Arc::new(Semaphore::new(slots)),
            connections,
        };
        (server, passed_on)
    }

    fn send(&self, connection: Connection) {
        // The receiver is dropped when the node stops. The connection is then closed.
        let _ = self.connections.send(connection.into_surplus());
    }
}

async fn acquire(slots: &Arc<Semaphore>) -> OwnedSemaphorePermit {
    let slot = Arc::clone(slots).acquire_owned().await;
    slot.expect("the semaphore is never closed")
}
