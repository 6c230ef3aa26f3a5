//! Connections to peers that stay open between two votes, and between a won election and the first heartbeat.
//!
//! Raft requests a new client for each vote. With a new connection, a vote takes two round trips, which may exceed its
//! timeout.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use openraft::AsyncRuntime as _;
use parking_lot::{Mutex, MutexGuard};
use quorate_model::MemberAddress;
use tokio::time::Instant;
use tonic::transport::Channel;

use super::{Connector, channel};
use crate::runtime::NodeRuntime;

/// One connection for each peer. Cheap to clone.
#[derive(Debug, Clone)]
pub(super) struct WarmChannels {
    /// Longer than the delay between two votes of an election.
    idle_timeout: Duration,
    /// Locked for a look-up, never across an await.
    open: Arc<Mutex<BTreeMap<u64, Weak<WarmChannel>>>>,
}

/// A shared connection. It closes when its last user has dropped it.
#[derive(Debug)]
pub(super) struct WarmChannel {
    address: MemberAddress,
    channel: Channel,
    idle_timeout: Duration,
    /// The time of the first request since the last response.
    waiting_since: Mutex<Option<Instant>>,
}

// === impl WarmChannels ===

impl WarmChannels {
    /// Creates connections that stay open for `idle_timeout` after a request, and are replaced after the same time
    /// without a response.
    pub(super) fn new(idle_timeout: Duration) -> Self {
        Self {
            idle_timeout,
            open: Arc::default(),
        }
    }

    /// Returns the connection to `target`, or a new one if it is closed or hangs.
    pub(super) fn get(&self, target: u64, connector: &Arc<dyn Connector>, address: &MemberAddress) -> Arc<WarmChannel> {
        let mut open = self.open.lock();
        let existing = open.get(&target).and_then(Weak::upgrade);
        if let Some(existing) = existing.filter(|existing| existing.address == *address && !existing.hangs()) {
            return existing;
        }
        let opened = Arc::new(WarmChannel {
            address: address.clone(),
            channel: channel::open(connector, address),
            idle_timeout: self.idle_timeout,
            waiting_since: Mutex::default(),
        });
        open.retain(|_, existing| existing.strong_count() > 0);
        open.insert(target, Arc::downgrade(&opened));
        opened
    }
}

// === impl WarmChannel ===

impl WarmChannel {
    pub(super) fn channel(&self) -> Channel {
        self.channel.clone()
    }

    /// Records that a request is sent, and keeps the connection open for the idle timeout.
    pub(super) fn note_request(self: &Arc<Self>) {
        self.waiting_since().get_or_insert_with(Instant::now);
        let connection = Arc::clone(self);
        drop(NodeRuntime::spawn(async move {
            NodeRuntime::sleep(connection.idle_timeout).await;
        }));
    }

    /// Records a response.
    pub(super) fn note_response(&self) {
        self.waiting_since().take();
    }

    fn hangs(&self) -> bool {
        self.waiting_since()
            .is_some_and(|since| since.elapsed() > self.idle_timeout)
    }

    fn waiting_since(&self) -> MutexGuard<'_, Option<Instant>> {
        self.waiting_since.lock()
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use futures::future::{self, BoxFuture};

    use super::*;
    use crate::network::BoxIo;

    const IDLE_TIMEOUT: Duration = Duration::from_secs(2);

    /// Refuses every connection.
    #[derive(Debug)]
    struct Nowhere;

    impl Connector for Nowhere {
        fn connect(&self, _: MemberAddress) -> BoxFuture<'static, io::Result<BoxIo>> {
            Box::pin(future::ready(Err(io::ErrorKind::ConnectionRefused.into())))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn connection_is_shared_until_it_is_idle_or_hangs() {
        let channels = WarmChannels::new(IDLE_TIMEOUT);
        let connector: Arc<dyn Connector> = Arc::new(Nowhere);
        let address = "127.0.0.1:7400".parse().unwrap();
        let get = || channels.get(2, &connector, &address);
        let first = get();
        let id = Arc::as_ptr(&first);
        first.note_request();
        drop(first);
        tokio::time::sleep(IDLE_TIMEOUT / 2).await;
        assert_eq!(
            Arc::as_ptr(&get()),
            id,
            "the connection was closed before the next vote"
        );
        tokio::time::sleep(IDLE_TIMEOUT).await;
        assert_eq!(
            channels.open.lock()[&2].strong_count(),
            0,
            "the idle connection is still open"
        );

        let second = get();
        second.note_request();
        tokio::time::sleep(2 * IDLE_TIMEOUT).await;
        assert!(!Arc::ptr_eq(&get(), &second), "the hanging connection was reused");
        second.note_response();
        assert!(!second.hangs());
    }
}
