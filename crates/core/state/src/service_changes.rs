//! The effects of changed instances on their services: deployments of versions, and failovers.

use std::collections::BTreeMap;

use quorate_model::{InstanceChange, ResolvedInstance, ServiceKey, Version};

use crate::State;

/// A change of a service as a whole.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ServiceChange {
    /// A version got its first instance.
    VersionAdded(Version),
    /// A version lost its last instance.
    VersionRemoved(Version),
    /// Standby copies began to get traffic.
    FailoverStarted,
    /// No standby copy gets traffic any more.
    FailoverEnded,
}

impl ServiceChange {
    /// Finds the changes of services. `instances` are all their changes that have led to `after`, ordered by key.
    pub fn find(after: &State, instances: &[InstanceChange]) -> Vec<(ServiceKey, Self)> {
        let mut found = Vec::new();
        let services = instances.chunk_by(|one, next| {
            (&one.key().service, &one.key().namespace) == (&next.key().service, &next.key().namespace)
        });
        for changes in services {
            let Some(first) = changes.first() else { continue };
            let key = first.key().service_key();
            let all = versions(after, &key, changes).chain(failover(after, &key, changes));
            found.extend(all.map(|change| (key.clone(), change)));
        }
        found
    }
}

fn versions(after: &State, key: &ServiceKey, changes: &[InstanceChange]) -> impl Iterator<Item = ServiceChange> {
    let mut growth = BTreeMap::<&Version, isize>::new();
    for change in changes {
        let [old, new] = [&change.before, &change.after].map(|side| side.as_ref()?.instance.version());
        for (version, sign) in [(old, -1), (new, 1)] {
            if let Some(version) = version.filter(|_| old != new) {
                *growth.entry(version).or_default() += sign;
            }
        }
    }
    growth.into_iter().filter_map(move |(version, growth)| {
        let count = after.catalog().service(key).map_or(0, |it| it.version_count(version));
        match (count.saturating_add_signed(-growth), count) {
            (0, 1..) => Some(ServiceChange::VersionAdded(version.clone())),
            (1.., 0) => Some(ServiceChange::VersionRemoved(version.clone())),
            _ => None,
        }
    })
}

/// Scans the service only if the number of its standby copies with traffic has changed.
fn failover(after: &State, key: &ServiceKey, changes: &[InstanceChange]) -> Option<ServiceChange> {
    let is_serving = |it: &ResolvedInstance| it.instance.is_standby() && it.gets_traffic();
    let weigh = |side: Option<&ResolvedInstance>| isize::from(side.is_some_and(is_serving));
    let growth: isize = changes
        .iter()
        .map(|it| weigh(it.after.as_ref()) - weigh(it.before.as_ref()))
        .sum();
    if growth == 0 {
        return None;
    }
    let states = after.effective_states(key);
    let instances = after.catalog().service(key).into_iter().flat_map(|it| it.instances());
    let mut serving = instances.filter(|it| it.is_standby() && states.effective_state(it).gets_traffic(it));
    if growth > 0 {
        serving
            .nth(growth.unsigned_abs())
            .is_none()
            .then_some(ServiceChange::FailoverStarted)
    } else {
        serving.next().is_none().then_some(ServiceChange::FailoverEnded)
    }
}
