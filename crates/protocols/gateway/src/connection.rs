//! Client connections, and the limits of streams for each of them.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;

/// The connection over which a request arrived. The listener attaches it to all requests of the connection. Cheap to
/// clone.
#[derive(Debug, Clone, Default)]
pub struct ClientConnection {
    address: Option<SocketAddr>,
    is_encrypted: bool,
    is_by_cluster_name: bool,
    is_surplus: bool,
    certificate: Option<Arc<str>>,
    keep_alive_streams: Arc<AtomicUsize>,
    watch_streams: Arc<AtomicUsize>,
    heard_at: Arc<Mutex<Option<Instant>>>,
}

/// Permission for a stream on a connection, until it is dropped.
#[derive(Debug)]
pub struct StreamPermit(Arc<AtomicUsize>);

// === impl ClientConnection ===

impl ClientConnection {
    /// A TLS connection from `address`. `certificate` is the subject of the client's certificate, if it has one.
    /// `is_by_cluster_name` is true if the client has asked for the certificate of the cluster secret.
    pub fn encrypted(address: SocketAddr, certificate: Option<String>, is_by_cluster_name: bool) -> Self {
        Self {
            is_by_cluster_name,
            is_encrypted: true,
            certificate: certificate.map(Arc::from),
            ..Self::from(address)
        }
    }

    /// Marks a connection above the limit of the member. Only operators and health checks are served on it.
    #[must_use]
    pub fn into_surplus(self) -> Self {
        Self {
            is_surplus: true,
            ..self
        }
    }

    pub(crate) fn is_by_cluster_name(&self) -> bool {
        self.is_by_cluster_name
    }

    pub(crate) fn is_surplus(&self) -> bool {
        self.is_surplus
    }

    /// Records when data has arrived. `None` means that the client knows of the end of the connection.
    pub fn set_heard_at(&self, time: Option<Instant>) {
        *self.heard_at.lock() = time;
    }

    /// The time since data has arrived. It keeps growing after the connection has timed out.
    pub fn silence(&self) -> Duration {
        let heard_at = *self.heard_at.lock();
        heard_at.map_or(Duration::ZERO, |time| time.elapsed())
    }

    /// The address of the client, if it is known.
    pub fn address(&self) -> Option<SocketAddr> {
        self.address
    }

    /// Whether the connection uses TLS.
    pub fn is_encrypted(&self) -> bool {
        self.is_encrypted
    }

    /// The subject of the client's certificate, if the client has presented a valid one.
    pub fn certificate(&self) -> Option<&str> {
        self.certificate.as_deref()
    }

    /// Permission for one more renewal stream; none if there are `max`.
    pub fn keep_alive_permit(&self, max: usize) -> Option<StreamPermit> {
        StreamPermit::of(&self.keep_alive_streams, max)
    }

    /// Permission for one more watch stream; none if there are `max`.
    pub fn watch_permit(&self, max: usize) -> Option<StreamPermit> {
        StreamPermit::of(&self.watch_streams, max)
    }
}

impl From<SocketAddr> for ClientConnection {
    fn from(address: SocketAddr) -> Self {
        Self {
            address: Some(address),
            ..Self::default()
        }
    }
}

// === impl StreamPermit ===

impl StreamPermit {
    fn of(streams: &Arc<AtomicUsize>, max: usize) -> Option<Self> {
        let one_more = |open: usize| (open < max).then_some(open + 1);
        let taken = streams.try_update(Ordering::Relaxed, Ordering::Relaxed, one_more);
        taken.is_ok().then(|| Self(Arc::clone(streams)))
    }
}

impl Drop for StreamPermit {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stream_permits_are_counted_per_kind_and_released() {
        let connection = ClientConnection::default();
        let first = connection
            .watch_permit(2)
            .expect("the first stream is within the limit");
        let _second = connection
            .clone()
            .watch_permit(2)
            .expect("the second stream is within the limit");
        assert!(connection.watch_permit(2).is_none());
        assert!(connection.keep_alive_permit(1).is_some());
        drop(first);
        assert!(connection.watch_permit(2).is_some());
    }
}
