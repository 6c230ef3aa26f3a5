//! The services of the xDS clients of a member, which it has to remember across a restart.

use std::collections::BTreeSet;

use quorate_model::{ServiceKey, WatchScope};

use crate::Hub;

/// The services that are listed by name: twice the names of a stream. Copying them locks the hub for a millisecond.
const LISTED_MAX: usize = 20_000;

/// The listed services that have had no endpoints. Further names are probably invented.
const EMPTY_MAX: usize = 1_000;

/// The presence of xDS clients at a hub. Only one task may wait for it.
#[derive(Debug)]
pub struct ProxyPresence(Hub);

/// Services that xDS clients use, and may read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UsedServices {
    /// These services, in lower case.
    Listed(BTreeSet<ServiceKey>),
    /// Any service may be used.
    Unknown,
}

// === impl ProxyPresence ===

impl ProxyPresence {
    /// The presence of clients at this hub.
    pub fn of(hub: &Hub) -> Self {
        Self(hub.clone())
    }

    /// The services of which open streams have got endpoints, and the services of summaries that are not stored yet.
    pub fn services(&self) -> UsedServices {
        let table = self.0.proxies().table();
        UsedServices::of(table.served.union(&table.summarized))
    }

    /// Adds the other services of the open streams, as far as they fit.
    pub fn with_empty_services(&self, mut services: UsedServices) -> UsedServices {
        if let UsedServices::Listed(keys) = &mut services {
            let room = LISTED_MAX.saturating_sub(keys.len()).min(EMPTY_MAX);
            let table = self.0.proxies().table();
            keys.extend(
                table
                    .by_service
                    .keys()
                    .filter(|key| !table.served.contains(key))
                    .take(room)
                    .cloned(),
            );
        }
        services
    }

    /// Waits until the streams may have a further service. Cancel-safe.
    pub async fn wait_for_subscription(&self) {
        self.0.proxies().subscribed.notified().await;
    }

    /// Sets the services that a restart would know. Streams wait for this before they send the endpoints of a service.
    pub fn set_stored(&self, services: UsedServices) {
        self.0.proxies().stored.send_replace(services);
    }

    /// Call it before the stored services are replaced by these. A stream may rely on any other service until now, so
    /// [`Self::services`] has to be read again afterwards.
    pub fn retain_stored(&self, services: &UsedServices) {
        self.0.proxies().stored.send_modify(|stored| match stored {
            UsedServices::Listed(keys) => keys.retain(|key| services.contains(key)),
            UsedServices::Unknown => stored.clone_from(services),
        });
    }

    /// Sets the services whose clients may be waiting to reconnect. Meanwhile, their barriers do not complete.
    pub fn set_awaited(&self, services: UsedServices) {
        self.0.proxies().table().awaited = services;
    }
}

// === impl UsedServices ===

impl UsedServices {
    /// No service.
    pub const NONE: Self = Self::Listed(BTreeSet::new());

    fn of<'a>(keys: impl Iterator<Item = &'a ServiceKey>) -> Self {
        let keys: BTreeSet<_> = keys.take(LISTED_MAX + 1).cloned().collect();
        if keys.len() > LISTED_MAX {
            Self::Unknown
        } else {
            Self::Listed(keys)
        }
    }

    /// The services of both sets.
    #[must_use]
    pub fn union(&self, other: &Self) -> Self {
        match (self, other) {
            (Self::Listed(own), Self::Listed(others)) => Self::of(own.union(others)),
            (Self::Unknown, _) | (_, Self::Unknown) => Self::Unknown,
        }
    }

    pub(super) fn contains(&self, key: &ServiceKey) -> bool {
        match self {
            Self::Unknown => true,
            Self::Listed(keys) => keys.contains(key),
        }
    }

    pub(super) fn overlaps(&self, scope: &WatchScope) -> bool {
        match (self, scope) {
            (Self::Unknown, _) => true,
            (Self::Listed(keys), WatchScope::Service(key)) => keys.contains(key),
            (Self::Listed(keys), _) => keys.iter().any(|key| scope.covers(key)),
        }
    }
}
