//! A copy of instances of Quorate, which knows whether it is current.

use std::{collections::BTreeMap, mem, time::Duration};

use quorate_client::{
    WatchChange, WatchEvent,
    model::{InstanceId, InstanceKey, ResolvedInstance, Revision, ServiceName},
};
use tokio::{sync::watch, time::Instant};

/// How long a known state counts as current: longer than an election, followed by a change of the member.
pub(super) const CURRENT_FOR: Duration = Duration::from_secs(10);

pub(super) struct Catalog {
    keeps: Box<dyn Fn(&ResolvedInstance) -> bool>,
    services: BTreeMap<ServiceName, BTreeMap<InstanceId, ResolvedInstance>>,
    /// The revision of the stored instances.
    revision: watch::Sender<Revision>,
    /// An earlier revision is not current. The first state of a watch can come from a member that lags.
    required: Revision,
    /// When `required` was the newest revision of the cluster.
    required_at: Option<Instant>,
    confirmed_at: Option<Instant>,
}

impl Catalog {
    pub(super) fn new(keeps: impl Fn(&ResolvedInstance) -> bool + 'static) -> Self {
        Self {
            keeps: Box::new(keeps),
            services: BTreeMap::new(),
            revision: watch::Sender::new(Revision::ZERO),
            required: Revision::ZERO,
            required_at: None,
            confirmed_at: None,
        }
    }

    /// Sets the revision that a new watch has to reach, with the start of the linearizable read that has returned it.
    pub(super) fn require(&mut self, revision: Revision, read_at: Option<Instant>) {
        self.required = revision;
        self.required_at = read_at;
    }

    pub(super) fn invalidate(&mut self) {
        self.confirmed_at = None;
    }

    /// The latest time at which the stored instances are known to have been complete.
    pub(super) fn confirmed_at(&self) -> Option<Instant> {
        self.confirmed_at
    }

    pub(super) fn is_current(&self) -> bool {
        self.confirmed_at.is_some_and(|at| at.elapsed() < CURRENT_FOR)
    }

    pub(super) fn instances(&self, service: &ServiceName) -> impl Iterator<Item = &ResolvedInstance> {
        self.services.get(service).into_iter().flat_map(BTreeMap::values)
    }

    pub(super) fn revision(&self) -> watch::Receiver<Revision> {
        self.revision.subscribe()
    }

    /// Returns the services that the event has changed.
    pub(super) fn apply(&mut self, event: WatchEvent) -> Vec<ServiceName> {
        let Some(position) = event.position() else {
            return Vec::new();
        };
        let mut marked_at = None;
        let changed = match event {
            WatchEvent::Reset { instances, .. } => self.replace_all(instances),
            WatchEvent::Batch { changes, .. } => changes.into_iter().filter_map(|change| self.change(change)).collect(),
            // A member without a quorum still sends markers, with a growing staleness.
            WatchEvent::Progress { staleness, .. } => {
                marked_at = staleness.and_then(|staleness| Instant::now().checked_sub(staleness));
                Vec::new()
            }
            WatchEvent::Loads(_) | _ => Vec::new(),
        };
        let confirmed_at = self.confirmed_at.max(self.required_at).max(marked_at);
        self.confirmed_at = confirmed_at.filter(|_| position.revision >= self.required);
        self.revision.send_replace(position.revision);
        changed
    }

    fn replace_all(&mut self, instances: Vec<ResolvedInstance>) -> Vec<ServiceName> {
        let mut old = mem::take(&mut self.services);
        for instance in instances {
            self.change(WatchChange::Put(instance));
        }
        let services = self.services.iter();
        let differing = services.filter(|(name, new)| old.remove(*name).as_ref() != Some(*new));
        let mut changed: Vec<ServiceName> = differing.map(|(name, _)| name.clone()).collect();
        changed.extend(old.into_keys());
        changed
    }

    fn change(&mut self, change: WatchChange) -> Option<ServiceName> {
        match change {
            WatchChange::Put(instance) if (self.keeps)(&instance) => {
                let InstanceKey { service, id, .. } = instance.key().clone();
                self.services.entry(service.clone()).or_default().insert(id, instance);
                Some(service)
            }
            WatchChange::Put(instance) => self.remove(instance.key()),
            WatchChange::Deleted(key) => self.remove(&key),
            WatchChange::GuardRaised(_) | WatchChange::GuardDropped(_) | _ => None,
        }
    }

    fn remove(&mut self, key: &InstanceKey) -> Option<ServiceName> {
        let instances = self.services.get_mut(&key.service)?;
        instances.remove(&key.id)?;
        if instances.is_empty() {
            self.services.remove(&key.service);
        }
        Some(key.service.clone())
    }
}

#[cfg(test)]
mod tests {
    use quorate_client::{ResetReason, model::Epoch};
    use tokio::time::advance;

    use super::*;
    use crate::testing::{instance, name, spec};

    fn web(id: &str, endpoints: &str) -> ResolvedInstance {
        instance(id, spec(endpoints), |_| {})
    }

    fn reset(revision: u64, instances: &[ResolvedInstance]) -> WatchEvent {
        WatchEvent::Reset {
            reason: ResetReason::New,
            epoch: Epoch::ZERO,
            revision: Revision::new(revision),
            instances: instances.to_vec(),
        }
    }

    fn marker(revision: u64, staleness: Option<Duration>) -> WatchEvent {
        WatchEvent::Progress {
            epoch: Epoch::ZERO,
            revision: Revision::new(revision),
            staleness,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn state_of_a_lagging_member_is_not_current() {
        let mut catalog = Catalog::new(|_| true);
        catalog.require(Revision::new(5), Some(Instant::now()));
        assert!(!catalog.is_current());
        catalog.apply(reset(3, &[]));
        catalog.apply(marker(4, Some(Duration::ZERO)));
        assert!(!catalog.is_current());
        catalog.apply(marker(5, None));
        assert!(catalog.is_current());
        // A reopened watch must not go back.
        catalog.require(Revision::new(5), None);
        catalog.apply(reset(4, &[]));
        assert!(!catalog.is_current());
    }

    #[tokio::test(start_paused = true)]
    async fn only_markers_with_a_low_staleness_keep_the_copy_current() {
        let mut catalog = Catalog::new(|_| true);
        catalog.require(Revision::new(1), Some(Instant::now()));
        catalog.apply(reset(1, &[]));
        advance(CURRENT_FOR).await;
        for event in [marker(1, None), marker(1, Some(CURRENT_FOR)), reset(2, &[])] {
            catalog.apply(event);
            assert!(!catalog.is_current());
        }
        catalog.apply(marker(2, Some(Duration::from_secs(1))));
        assert!(catalog.is_current());
    }

    #[test]
    fn reset_returns_only_services_whose_kept_instances_differ() {
        let mut catalog = Catalog::new(|instance| instance.key().id.as_str() != "other");
        let (a, other) = (web("a", "10.0.0.1:80"), web("other", "10.0.0.2:80"));
        assert_eq!(catalog.apply(reset(1, std::slice::from_ref(&a))), [name("web")]);
        assert_eq!(catalog.apply(reset(2, &[a, other.clone()])), []);
        assert_eq!(catalog.apply(reset(3, &[web("a", "10.0.0.1:81")])), [name("web")]);
        assert_eq!(catalog.apply(reset(4, &[other])), [name("web")]);
        assert_eq!(catalog.instances(&name("web")).count(), 0);
    }
}
