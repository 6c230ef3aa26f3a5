//! The topics of a hub, indexed by watch target and by service.

use std::{
    borrow::Borrow,
    collections::{BTreeMap, BTreeSet, HashSet},
    hash::{Hash, Hasher},
    sync::Arc,
};

use quorate_model::{NamespaceName, ServiceKey, VisibleTarget, WatchScope};

use crate::topic::Topic;

/// All topics. Each has at least one subscription.
#[derive(Debug, Default)]
pub(crate) struct Topics {
    /// Topics of the same scope differ in their filters. Ordered by number, so that they are always processed in the
    /// same order.
    by_scope: BTreeMap<WatchScope, BTreeMap<u64, Arc<Topic>>>,
    /// The same topics, for look-ups by scope and filter.
    by_watched: HashSet<ByWatched>,
    /// The watched prefixes of each namespace.
    prefixes: BTreeMap<NamespaceName, BTreeSet<String>>,
}

/// A topic as its own hash key.
#[derive(Debug)]
struct ByWatched(Arc<Topic>);

// === impl Topics ===

impl Topics {
    pub(crate) fn len(&self) -> usize {
        self.by_watched.len()
    }

    /// Finds a topic. The cost does not depend on the number of other filters for the same services.
    pub(crate) fn find(&self, watched: &VisibleTarget) -> Option<&Arc<Topic>> {
        self.by_watched.get(watched).map(|ByWatched(topic)| topic)
    }

    pub(crate) fn add(&mut self, topic: Arc<Topic>) {
        if let WatchScope::Prefix(namespace, prefix) = &topic.watched.scope {
            let prefixes = self.prefixes.entry(namespace.clone()).or_default();
            prefixes.insert(prefix.as_str().to_owned());
        }
        let same_scope = self.by_scope.entry(topic.watched.scope.clone()).or_default();
        same_scope.insert(topic.number, Arc::clone(&topic));
        self.by_watched.insert(ByWatched(topic));
    }

    pub(crate) fn remove(&mut self, topic: &Arc<Topic>) {
        let scope = &topic.watched.scope;
        self.by_watched.remove(&topic.watched);
        let Some(same_scope) = self.by_scope.get_mut(scope) else {
            return;
        };
        same_scope.remove(&topic.number);
        if !same_scope.is_empty() {
            return;
        }
        self.by_scope.remove(scope);
        if let WatchScope::Prefix(namespace, prefix) = scope
            && let Some(prefixes) = self.prefixes.get_mut(namespace)
        {
            prefixes.remove(prefix.as_str());
            if prefixes.is_empty() {
                self.prefixes.remove(namespace);
            }
        }
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.by_scope.values().flat_map(BTreeMap::values)
    }

    /// Returns each topic whose scope covers one of the services once. The cost depends on their number and, if
    /// prefixes are watched, on the length of the service names, but not on the number of other topics.
    pub(crate) fn covering<'a>(&self, services: impl IntoIterator<Item = &'a ServiceKey>) -> Vec<Arc<Topic>> {
        let mut found = Vec::new();
        let mut find = |scope: WatchScope| found.extend(self.by_scope.get(&scope));
        for service in services {
            find(WatchScope::Service(service.clone()));
            find(WatchScope::Namespace(service.namespace.clone()));
            if let Some(prefixes) = self.prefixes.get(&service.namespace) {
                let name = service.service.as_str();
                // Names are ASCII, so every byte position is a character boundary.
                let watched = (1..=name.len()).filter_map(|len| prefixes.get(&name[..len])?.parse().ok());
                watched.for_each(|prefix| find(WatchScope::Prefix(service.namespace.clone(), prefix)));
            }
        }
        found.sort_by_key(|topics| topics.keys().next());
        found.dedup_by_key(|topics| topics.keys().next());
        found.into_iter().flat_map(BTreeMap::values).cloned().collect()
    }
}

// === impl ByWatched ===

impl Borrow<VisibleTarget> for ByWatched {
    fn borrow(&self) -> &VisibleTarget {
        &self.0.watched
    }
}

impl Hash for ByWatched {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.watched.hash(state);
    }
}

impl PartialEq for ByWatched {
    fn eq(&self, other: &Self) -> bool {
        self.0.watched == other.0.watched
    }
}

impl Eq for ByWatched {}
