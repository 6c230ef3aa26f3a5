//! The services that a watcher may read.

use std::{iter, ops::Bound, sync::Arc};

use super::{ServicePattern, pattern::search};
use crate::{Filter, GuardScope, NamespaceName, ServiceKey, WatchScope, WatchTarget};

/// The services that a caller may read.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum ReadableServices {
    /// All services.
    All,
    /// Services that match one of these patterns, which are sorted and unique.
    Matching(Arc<[ServicePattern]>),
}

/// A watch target, restricted to the services that its watcher may read. Watchers with the same one share their
/// updates.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct VisibleTarget {
    /// The services that the watcher has requested.
    pub scope: WatchScope,
    /// Selects the instances.
    pub filter: Filter,
    /// The services that the watcher may read.
    pub readable: ReadableServices,
}

// === impl ReadableServices ===

impl ReadableServices {
    /// The services that match `patterns`.
    pub fn matching(patterns: impl IntoIterator<Item = ServicePattern>) -> Self {
        let mut patterns: Vec<ServicePattern> = patterns.into_iter().collect();
        if patterns.iter().any(ServicePattern::covers_all) {
            return Self::All;
        }
        patterns.sort();
        patterns.dedup();
        Self::Matching(patterns.into())
    }

    /// The readable services that match one of `wanted`.
    #[doc(hidden)]
    #[must_use]
    pub fn among(&self, wanted: &[ServicePattern]) -> Self {
        let Self::Matching(patterns) = self else {
            return Self::matching(wanted.iter().cloned());
        };
        Self::matching(
            patterns
                .iter()
                .flat_map(|own| wanted.iter().filter_map(move |it| own.intersection(it))),
        )
    }

    /// Whether all services of a pattern are readable.
    #[doc(hidden)]
    pub fn includes(&self, other: &ServicePattern) -> bool {
        self.any(|pattern| pattern.intersection(other).as_ref() == Some(other))
    }

    /// Whether a service is readable.
    pub fn contains(&self, service: &ServiceKey) -> bool {
        match self {
            Self::All => true,
            Self::Matching(patterns) => search::matches(patterns, service),
        }
    }

    /// Whether any service of a namespace with this prefix is readable, or would be if it existed.
    #[doc(hidden)]
    pub fn overlaps(&self, namespace: &NamespaceName, prefix: &str) -> bool {
        match self {
            Self::All => true,
            Self::Matching(patterns) => search::overlaps(patterns, namespace, prefix),
        }
    }

    /// The readable services of a sorted collection, of which `next` returns the first one within a lower bound. Skips
    /// whole ranges of other services, so that their number does not affect the cost.
    #[doc(hidden)]
    pub fn select(
        &self,
        mut next: impl FnMut(Bound<ServiceKey>) -> Option<ServiceKey>,
    ) -> impl Iterator<Item = ServiceKey> {
        let mut from = Some(Bound::Unbounded);
        iter::from_fn(move || {
            loop {
                let key = next(from.take()?)?;
                match self {
                    Self::Matching(patterns) if !self.contains(&key) => {
                        let start = search::next_start(patterns, &key)?;
                        from = Some(if start > key {
                            Bound::Included(start)
                        } else {
                            Bound::Excluded(key)
                        });
                    }
                    Self::Matching(_) | Self::All => {
                        from = Some(Bound::Excluded(key.clone()));
                        return Some(key);
                    }
                }
            }
        })
    }

    /// Whether any service of a namespace is readable, or would be if it existed.
    pub fn reaches(&self, namespace: &NamespaceName) -> bool {
        self.any(|pattern| pattern.reaches(namespace))
    }

    /// Whether a guard can apply to a readable service, so that the caller may see it. A zone can contain instances of
    /// any service.
    pub fn shows_guard(&self, scope: &GuardScope) -> bool {
        match scope {
            GuardScope::Service(service) => self.contains(service),
            GuardScope::Namespace(namespace) => self.reaches(namespace),
            GuardScope::Zone(_) | GuardScope::Cluster => self.any(|_| true),
        }
    }

    /// Whether all services to which a guard can apply are readable, so that the caller may see its numbers of
    /// instances.
    pub fn shows_guard_counts(&self, scope: &GuardScope) -> bool {
        match scope {
            GuardScope::Service(service) => self.contains(service),
            GuardScope::Namespace(namespace) => self.any(|pattern| pattern.covers(namespace, "")),
            GuardScope::Zone(_) | GuardScope::Cluster => self.any(ServicePattern::covers_all),
        }
    }

    /// Whether all services are readable, or a pattern has this property.
    fn any(&self, property: impl Fn(&ServicePattern) -> bool) -> bool {
        match self {
            Self::All => true,
            Self::Matching(patterns) => patterns.iter().any(property),
        }
    }

    /// Whether all services of a scope are readable.
    #[doc(hidden)]
    pub fn covers(&self, scope: &WatchScope) -> bool {
        self.any(|pattern| match scope {
            WatchScope::Service(key) => pattern.matches(key),
            WatchScope::Prefix(namespace, prefix) => pattern.covers(namespace, prefix.as_str()),
            WatchScope::Namespace(namespace) => pattern.covers(namespace, ""),
        })
    }

    /// Whether any service of a scope is readable, or would be if it existed.
    #[doc(hidden)]
    pub fn touches(&self, scope: &WatchScope) -> bool {
        self.any(|pattern| touches(pattern, scope))
    }

    /// The same as far as it matters for `scope`: `All` if the whole scope is readable, and without patterns that
    /// match none of its services. So watchers with different roles share updates if they see the same.
    #[must_use]
    pub fn within(&self, scope: &WatchScope) -> Self {
        let patterns = match self {
            Self::Matching(patterns) if !self.covers(scope) => patterns,
            Self::Matching(_) | Self::All => return Self::All,
        };
        // Each search of the result would otherwise be repeated for each prefix of the namespace.
        let namespace = ServicePattern::of_scope(&WatchScope::Namespace(scope.namespace().clone()));
        let relevant = patterns.iter().filter(|it| touches(it, scope));
        Self::matching(relevant.filter_map(|it| it.intersection(&namespace)))
    }
}

fn touches(pattern: &ServicePattern, scope: &WatchScope) -> bool {
    match scope {
        WatchScope::Service(key) => pattern.matches(key),
        WatchScope::Prefix(namespace, prefix) => pattern.overlaps(namespace, prefix.as_str()),
        WatchScope::Namespace(namespace) => pattern.reaches(namespace),
    }
}

// === impl VisibleTarget ===

impl VisibleTarget {
    /// The target as a watcher sees it that may read `readable`.
    ///
    /// Watchers that may read the whole scope still differ in the counts of guards that they see. So their targets keep
    /// whether they may read all services, the namespace, or only the scope.
    pub fn new(target: WatchTarget, readable: &ReadableServices) -> Self {
        let WatchTarget { scope, filter } = target;
        let namespace = WatchScope::Namespace(scope.namespace().clone());
        let covered = [&namespace, &scope].into_iter().find(|scope| readable.covers(scope));
        let readable = match covered {
            Some(covered) if *readable != ReadableServices::All => {
                ReadableServices::matching([ServicePattern::of_scope(covered)])
            }
            Some(_) | None => readable.within(&scope),
        };
        Self {
            scope,
            filter,
            readable,
        }
    }

    /// Whether the watcher gets the changes of a service.
    pub fn covers(&self, service: &ServiceKey) -> bool {
        self.scope.covers(service) && self.readable.contains(service)
    }
}

/// For a watcher that may read everything.
impl From<WatchTarget> for VisibleTarget {
    fn from(target: WatchTarget) -> Self {
        Self::new(target, &ReadableServices::All)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn readable(patterns: &[&str]) -> ReadableServices {
        ReadableServices::matching(patterns.iter().map(|pattern| pattern.parse().unwrap()))
    }

    #[test]
    fn irrelevant_differences_disappear_within_a_scope() {
        let namespace = WatchScope::Namespace("shop".parse().unwrap());
        let prefix = WatchScope::Prefix("shop".parse().unwrap(), "pay".parse().unwrap());
        assert_eq!(readable(&["shop/*"]).within(&namespace), ReadableServices::All);
        assert_eq!(readable(&["shop/p*"]).within(&prefix), ReadableServices::All);
        let one = readable(&["shop/a", "lab/b", "lab/*"]).within(&namespace);
        assert_eq!(one, readable(&["shop/a"]));
        assert_eq!(one, readable(&["shop/a", "shop/a", "x/y"]).within(&namespace));
        assert_eq!(one, readable(&["*/a", "sh*/a"]).within(&namespace));
        assert_ne!(one, readable(&["shop/b"]).within(&namespace));
        let some = readable(&["shop/payments", "shop/a", "shop/b*", "lab/*"]).within(&prefix);
        assert_eq!(some, readable(&["shop/payments"]));
        let hidden = WatchScope::Service(ServiceKey {
            namespace: "shop".parse().unwrap(),
            service: "pay".parse().unwrap(),
        });
        assert_eq!(readable(&["shop/a", "shop/b*"]).within(&hidden), readable(&[]));
    }

    #[test]
    fn target_keeps_which_counts_of_guards_its_watcher_may_see() {
        let scope = WatchScope::Prefix("shop".parse().unwrap(), "pay".parse().unwrap());
        let visible = |patterns| {
            let (scope, filter) = (scope.clone(), Filter::default());
            VisibleTarget::new(WatchTarget { scope, filter }, &readable(patterns)).readable
        };
        assert_eq!(visible(&["*/*"]), ReadableServices::All);
        assert_eq!(visible(&["sh*/*", "lab/a"]), readable(&["shop/*"]));
        assert_eq!(visible(&["shop/p*", "lab/*"]), readable(&["shop/pay*"]));
        assert_eq!(visible(&["shop/payments", "lab/*"]), readable(&["shop/payments"]));
        assert_eq!(visible(&["lab/*"]), readable(&[]));
    }

    #[test]
    fn hidden_service_is_not_covered() {
        let key = |service: &str| ServiceKey {
            namespace: "shop".parse().unwrap(),
            service: service.parse().unwrap(),
        };
        let target = WatchTarget {
            scope: WatchScope::Namespace("shop".parse().unwrap()),
            filter: Filter::default(),
        };
        let visible = VisibleTarget::new(target, &readable(&["shop/pay*"]));
        assert!(visible.covers(&key("payments")) && !visible.covers(&key("orders")));
    }
}
