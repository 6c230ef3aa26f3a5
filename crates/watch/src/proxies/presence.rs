//! Whether a member has xDS clients, which it has to remember across a restart.

use super::Proxy;
use crate::Hub;

/// The presence of xDS clients at a hub. Only one task may wait for it.
#[derive(Debug)]
pub struct ProxyPresence(Hub);

impl ProxyPresence {
    /// The presence of clients at this hub.
    pub fn of(hub: &Hub) -> Self {
        Self(hub.clone())
    }

    /// Waits until a stream has a service that its client may read. Other streams must not delay barriers.
    /// Cancel-safe.
    pub async fn wait_for_stream(&self) {
        let proxies = self.0.proxies();
        let has_service = |proxy: &Proxy| proxy.services.values().any(|marks| marks.is_readable);
        while !proxies.table().open.values().any(has_service) {
            proxies.subscribed.notified().await;
        }
    }

    /// Sets whether unknown clients may be waiting to reconnect. Meanwhile, no barrier of a service completes.
    pub fn set_awaits_reconnects(&self, awaits_reconnects: bool) {
        self.0.proxies().table().awaits_reconnects = awaits_reconnects;
    }
}
