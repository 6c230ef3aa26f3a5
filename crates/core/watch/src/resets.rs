//! The scopes in which an entry has changed more than it lists. One node can have any number of services.

use quorate_model::{InstanceChange, Resync, ServiceKey, VisibleTarget, WatchScope};

use crate::selection;

/// The services that are marked for proxies one by one. With more services, each proxy compares all its services.
pub(crate) const COMPARED_MAX: usize = 1_024;

#[derive(Debug, Default)]
pub(crate) struct Resets {
    /// Sorted.
    services: Vec<ServiceKey>,
    wider: Vec<Resync>,
}

impl Resets {
    pub(crate) fn new(scopes: Vec<Resync>) -> Self {
        let mut resets = Self::default();
        for scope in scopes {
            match scope {
                Resync::Scope(WatchScope::Service(key)) => resets.services.push(key),
                wider @ (Resync::Scope(_) | Resync::All) => resets.wider.push(wider),
            }
        }
        resets.services.sort();
        resets
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.services.is_empty() && self.wider.is_empty()
    }

    /// The memory, in bytes.
    pub(crate) fn len(&self) -> usize {
        size_of_val(self.services.as_slice()) + size_of_val(self.wider.as_slice())
    }

    pub(crate) fn scopes(&self) -> impl Iterator<Item = Resync> {
        let services = self.services.iter().cloned().map(WatchScope::Service);
        services.map(Resync::Scope).chain(self.wider.iter().cloned())
    }

    /// The services, unless there are wider scopes or too many services.
    pub(crate) fn few_services(&self) -> Option<&[ServiceKey]> {
        (self.wider.is_empty() && self.services.len() <= COMPARED_MAX).then_some(&self.services)
    }

    /// Whether a watcher needs the whole state.
    pub(crate) fn affect(&self, watched: &VisibleTarget) -> bool {
        self.wider.iter().any(|it| it.touches(&watched.scope))
            || (!self.services.is_empty() && !selection::ranges(watched, &self.services, |key| key).is_empty())
    }
}

/// The scopes that stand in for sorted changes.
pub(crate) fn scopes_of<'a>(changes: impl Iterator<Item = &'a InstanceChange>) -> Vec<Resync> {
    let mut keys: Vec<_> = changes.map(InstanceChange::key).collect();
    keys.dedup_by(|next, key| (&next.service, &next.namespace) == (&key.service, &key.namespace));
    keys.iter()
        .map(|key| Resync::Scope(WatchScope::Service(key.service_key())))
        .collect()
}

#[cfg(test)]
mod tests {
    use quorate_model::{Filter, ReadableServices};

    use super::*;

    fn key(service: &str) -> ServiceKey {
        ServiceKey {
            namespace: "default".parse().unwrap(),
            service: service.parse().unwrap(),
        }
    }

    #[test]
    fn only_watchers_that_can_see_one_of_the_services_resync() {
        let of = |count: usize| {
            let keys = (0..count).rev().map(|number| key(&format!("a-{number}")));
            Resets::new(keys.map(WatchScope::Service).map(Resync::Scope).collect())
        };
        let (few, many, namespace) = (of(10), of(5_000), key("a").namespace);
        let prefix = |text: &str| WatchScope::Prefix(namespace.clone(), text.parse().unwrap());
        for (scope, readable, expected) in [
            (WatchScope::Service(key("a-7")), "default/*", [true, true]),
            (WatchScope::Service(key("a-")), "default/*", [false, false]),
            (WatchScope::Service(key("b")), "default/*", [false, false]),
            (prefix("a-49"), "default/*", [false, true]),
            (prefix("b"), "default/*", [false, false]),
            (WatchScope::Namespace(namespace.clone()), "default/a-9", [true, true]),
            (WatchScope::Namespace(namespace.clone()), "default/b*", [false, false]),
            (
                WatchScope::Namespace(namespace.clone()),
                "default/a-4999",
                [false, true],
            ),
            (prefix("a-"), "default/a-49*", [false, true]),
            (
                WatchScope::Namespace("other".parse().unwrap()),
                "other/*",
                [false, false],
            ),
        ] {
            let watched = VisibleTarget {
                scope,
                filter: Filter::default(),
                readable: ReadableServices::matching([readable.parse().unwrap()]),
            };
            assert_eq!([&few, &many].map(|it| it.affect(&watched)), expected, "{watched:?}");
        }
    }
}
