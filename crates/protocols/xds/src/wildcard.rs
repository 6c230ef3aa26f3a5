//! The clusters that a wildcard stands for.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_consul_mapping::attributes;
use quorate_model::{ReadableServices, ServiceKey};
use quorate_registry::ReadableCatalog;
use tokio::time::Instant;

use crate::{
    name::Name,
    subscriptions::{NAMES_MAX, Source, Subscriptions},
};

/// The clusters of a wildcard. The other half of the names remains for those on demand.
pub(crate) const LISTED_MAX: usize = NAMES_MAX / 2;

/// How long the cluster of a service without instances stays, so that a restart does not rebuild it in every proxy.
const EMPTIED_TIME: Duration = Duration::from_secs(600);

/// The wildcard of a stream.
#[derive(Debug)]
pub(crate) struct Wildcard {
    patterns: ReadableServices,
    /// Each service with the time at which it was found without instances.
    listed: BTreeMap<ServiceKey, Option<Instant>>,
    /// The earliest of these times, or an earlier one.
    first_emptied: Option<Instant>,
}

impl Wildcard {
    pub(crate) fn new(patterns: ReadableServices) -> Self {
        Self {
            patterns,
            listed: BTreeMap::new(),
            first_emptied: None,
        }
    }

    /// Follows the services that may have `changed`, or all. Returns their number, and whether all clusters had room.
    pub(crate) fn update(
        &mut self,
        catalog: &ReadableCatalog,
        changed: Option<BTreeSet<ServiceKey>>,
        clusters: &mut Subscriptions,
    ) -> (usize, bool) {
        let changed = changed.unwrap_or_else(|| catalog.all_services().chain(self.listed.keys()).cloned().collect());
        let count = changed.len();
        let mut has_room = true;
        for key in changed {
            if !catalog.readable().contains(&key) {
                self.remove(&key, clusters);
            } else if catalog.instance_count(&key) > 0 {
                has_room &= self.add(key, None, clusters);
            } else if let Some(emptied @ None) = self.listed.get_mut(&key) {
                *emptied = Some(Instant::now());
                self.first_emptied = self.first_emptied.or(*emptied);
            }
        }
        (count, has_room)
    }

    /// Keeps a cluster that the client has from an earlier stream, like that of an emptied service.
    pub(crate) fn keep(&mut self, name: &Name, clusters: &mut Subscriptions) {
        if let Some(key) = name
            .service
            .clone()
            .filter(|key| Name::of_service(key).as_ref() == Some(name))
        {
            self.add(key, Some(Instant::now()), clusters);
        }
    }

    /// Removes the clusters of services that were emptied long ago.
    pub(crate) fn expire(&mut self, clusters: &mut Subscriptions) {
        let is_over = |emptied: Option<Instant>| emptied.is_some_and(|at| at.elapsed() >= EMPTIED_TIME);
        if is_over(self.first_emptied) {
            let expired = self.listed.iter().filter(|(_, emptied)| is_over(**emptied));
            for key in expired.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
                self.remove(&key, clusters);
            }
            self.first_emptied = self.listed.values().flatten().min().copied();
        }
    }

    /// Removes all clusters.
    pub(crate) fn clear(&mut self, clusters: &mut Subscriptions) {
        while let Some(key) = self.listed.keys().next().cloned() {
            self.remove(&key, clusters);
        }
    }

    /// Returns false if there is no room.
    fn add(&mut self, key: ServiceKey, emptied: Option<Instant>, clusters: &mut Subscriptions) -> bool {
        // The records of Consul's nodes are no service.
        if !self.patterns.contains(&key) || key == attributes::records() {
            return true;
        }
        if !self.listed.contains_key(&key) {
            if self.listed.len() >= LISTED_MAX {
                return false;
            }
            if Name::of_service(&key).is_some_and(|name| !clusters.add(&name, Source::Listed)) {
                return false;
            }
        }
        self.first_emptied = self.first_emptied.or(emptied);
        self.listed.insert(key, emptied);
        true
    }

    fn remove(&mut self, key: &ServiceKey, clusters: &mut Subscriptions) {
        if let Some(name) = self.listed.remove(key).and_then(|_| Name::of_service(key)) {
            clusters.remove(&name, Source::Listed);
            clusters.report_removed(&name);
        }
    }
}
