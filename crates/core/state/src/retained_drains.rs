//! The drains and disables of instances that the cluster has removed by itself.
//!
//! The process of such an instance may only be paused or cut off. When that process registers the id again, the
//! instance gets its availability back.
//!
//! The process cannot do that itself: an operator may have drained the instance during the outage. It is recognized by
//! its owner and incarnation, or by the hash stored with its lease. The host name would not do: a cloud gives the name
//! of a drained and deleted machine to a new one. Keeping the instance itself would fill the lists.
//!
//! Records have no time limit. At their limit, the token with the most loses the oldest one of its largest service.

use std::cmp::Reverse;

use imbl::{OrdMap, OrdSet};
use quorate_model::{Availability, Holder, Incarnation, InstanceKey, LogTime, Revision, ServiceKey, TokenId};

use crate::largest_holder::RankedShares;

/// The drains in a cluster, about 20 MiB. Most processes never return, and no time tells which.
pub(crate) const RETAINED_DRAINS_MAX: usize = 50_000;

/// The availability of a removed instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RetainedDrain {
    pub(crate) key: InstanceKey,
    pub(crate) holder: Holder,
    pub(crate) availability: Availability,
    pub(crate) drains_until: Option<LogTime>,
    pub(crate) removed_at: Revision,
    /// The token of the lease of the instance.
    pub(crate) token: Option<TokenId>,
    /// The stored hash of that lease, which identifies a holder whose owner or incarnation changes.
    pub(crate) secret_hash: Option<Incarnation>,
}

/// The drains of a service, the oldest first.
type ServiceDrains = OrdSet<(Revision, InstanceKey)>;

/// The oldest drain of each service, the service with the most drains first.
type Evictions = OrdSet<(Reverse<usize>, (Revision, InstanceKey))>;

/// All retained drains.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct RetainedDrains {
    by_key: OrdMap<InstanceKey, RetainedDrain>,
    by_service: OrdMap<(Option<TokenId>, ServiceKey), ServiceDrains>,
    /// The token with the most drains loses one. So a token with ever new services, or a service with ever new ids,
    /// evicts only its own drains.
    evictions: OrdMap<Option<TokenId>, Evictions>,
    shares: RankedShares,
}

impl RetainedDrains {
    pub(crate) fn len(&self) -> usize {
        self.by_key.len()
    }

    pub(crate) fn contains(&self, key: &InstanceKey) -> bool {
        self.by_key.contains_key(key)
    }

    pub(crate) fn into_values(self) -> impl Iterator<Item = RetainedDrain> {
        self.by_key.into_iter().map(|(_, drain)| drain)
    }

    /// Adds the drain of an id that has none. Returns the drain that it evicts beyond `max`.
    pub(crate) fn insert(&mut self, drain: RetainedDrain, max: usize) -> Option<RetainedDrain> {
        self.shares.add(drain.token);
        self.change_service(drain.token, &drain.key, |all| {
            all.insert((drain.removed_at, drain.key.clone()));
        });
        self.by_key.insert(drain.key.clone(), drain);
        let evictions = self.evictions.get(&self.shares.largest())?;
        let (_, (_, evicted)) = evictions.get_min().filter(|_| self.len() > max)?.clone();
        self.remove(&evicted)
    }

    pub(crate) fn remove(&mut self, key: &InstanceKey) -> Option<RetainedDrain> {
        // A removal copies shared nodes of the map even if the key is absent, as for most registrations.
        let drain = self.by_key.get(key)?;
        let token = drain.token;
        let entry = (drain.removed_at, key.clone());
        self.shares.remove(token);
        self.change_service(token, key, |all| drop(all.remove(&entry)));
        self.by_key.remove(key)
    }

    fn change_service(&mut self, token: Option<TokenId>, key: &InstanceKey, change: impl FnOnce(&mut ServiceDrains)) {
        let eviction = |all: &ServiceDrains| Some((Reverse(all.len()), all.get_min()?.clone()));
        let service = (token, key.service_key());
        let evictions = self.evictions.entry(token).or_default();
        let mut all = self.by_service.remove(&service).unwrap_or_default();
        if let Some(before) = eviction(&all) {
            evictions.remove(&before);
        }
        change(&mut all);
        if let Some(after) = eviction(&all) {
            evictions.insert(after);
            self.by_service.insert(service, all);
        } else if evictions.is_empty() {
            self.evictions.remove(&token);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drain(revision: u64, token: Option<u64>, service: &str) -> RetainedDrain {
        RetainedDrain {
            key: InstanceKey {
                namespace: "shop".parse().unwrap(),
                service: service.parse().unwrap(),
                id: format!("id-{}", 9 - revision).parse().unwrap(),
            },
            holder: Holder::default(),
            availability: Availability::Disabled,
            drains_until: None,
            removed_at: Revision::new(revision),
            token: token.map(TokenId::from_random),
            secret_hash: None,
        }
    }

    #[test]
    fn limit_evicts_the_oldest_drain_of_the_service_with_the_most_drains() {
        let mut drains = RetainedDrains::default();
        let services = (1..).zip(["db", "job", "job", "job", "job", "web", "api"]);
        let evicted = services
            .filter_map(|(revision, service)| Some(drains.insert(drain(revision, None, service), 3)?.removed_at.get()));
        assert_eq!(evicted.collect::<Vec<_>>(), [2, 3, 4, 1]);
        assert_eq!(
            (
                drains.len(),
                drains.by_service.len(),
                drains.evictions.values().flatten().count()
            ),
            (3, 3, 3)
        );
    }

    #[test]
    fn token_with_ever_new_services_evicts_only_its_own_drains() {
        let mut drains = RetainedDrains::default();
        let services = (1..).zip([(2, "db"), (2, "db"), (1, "a"), (1, "b"), (1, "c"), (1, "d"), (1, "e")]);
        let evicted = services.filter_map(|(revision, (token, service))| {
            Some(
                drains
                    .insert(drain(revision, Some(token), service), 5)?
                    .removed_at
                    .get(),
            )
        });
        assert_eq!(evicted.collect::<Vec<_>>(), [3, 4]);
    }
}
