//! Finds the services of a watcher in a sorted list. An entry can have thousands of services, and a token hundreds of
//! patterns, so the cost must not be their product.

use std::{
    collections::BTreeMap,
    ops::{Bound, Range},
};

use quorate_model::{
    NamespaceName, ReadableServices, ServiceKey, ServiceName, ServicePattern, VisibleTarget, WatchScope,
};

/// The lowest namespace and service name in a scope.
pub(crate) fn start_of(scope: &WatchScope) -> (&NamespaceName, &str) {
    match scope {
        WatchScope::Service(key) => (&key.namespace, key.service.as_str()),
        WatchScope::Prefix(namespace, prefix) => (namespace, prefix.as_str()),
        WatchScope::Namespace(namespace) => (namespace, ""),
    }
}

/// The positions of the watched services, in ascending ranges that are not empty and do not overlap.
pub(crate) fn ranges<T>(watched: &VisibleTarget, sorted: &[T], key: impl Fn(&T) -> &ServiceKey) -> Vec<Range<usize>> {
    // Searching the patterns for a service costs about twice as much as searching the services for a pattern.
    if matches!(&watched.readable, ReadableServices::Matching(patterns) if patterns.len() > 2 * sorted.len()) {
        let positions = (0..sorted.len()).filter(|it| watched.covers(key(&sorted[*it])));
        return positions.map(|it| it..it + 1).collect();
    }
    let namespace = watched.scope.namespace();
    let ranges = runs(watched).filter_map(|(first, pattern)| {
        let start = sorted.partition_point(|it| (&key(it).namespace, key(it).service.as_str()) < (namespace, first));
        let len = sorted[start..].partition_point(|it| is_in_run(watched, pattern, key(it)));
        (len > 0).then_some(start..start + len)
    });
    let mut ranges: Vec<_> = ranges.collect();
    ranges.sort_unstable_by_key(|range| range.start);
    ranges.dedup_by(|next, range| {
        let overlaps = next.start < range.end;
        if overlaps {
            range.end = range.end.max(next.end);
        }
        overlaps
    });
    ranges
}

/// The entries of the watched services, in their order.
pub(crate) fn entries<'a, V>(
    watched: &VisibleTarget,
    map: &'a BTreeMap<ServiceKey, V>,
) -> Vec<(&'a ServiceKey, &'a V)> {
    let (mut runs, mut found): (Vec<_>, Vec<(&ServiceKey, &V)>) = (runs(watched).collect(), Vec::new());
    runs.sort_by_key(|(first, _)| *first);
    for (first, pattern) in runs {
        let first = ServiceKey {
            namespace: watched.scope.namespace().clone(),
            service: first.parse().unwrap_or_else(|_| ServiceName::lowest()),
        };
        let last = found.last().map(|(key, _)| *key).filter(|key| **key >= first);
        let rest = map.range((last.map_or(Bound::Included(&first), Bound::Excluded), Bound::Unbounded));
        found.extend(rest.take_while(|(key, _)| is_in_run(watched, pattern, key)));
    }
    found
}

/// The watched services of one pattern are consecutive. Returns the lowest name of each such run, with its pattern.
fn runs(watched: &VisibleTarget) -> impl Iterator<Item = (&str, Option<&ServicePattern>)> {
    let first = start_of(&watched.scope).1;
    let (all, patterns) = match &watched.readable {
        ReadableServices::All => (Some((first, None)), &[][..]),
        ReadableServices::Matching(patterns) => (None, &patterns[..]),
    };
    let patterns = patterns
        .iter()
        .map(move |it| (first.max(it.service_name().0), Some(it)));
    all.into_iter().chain(patterns)
}

fn is_in_run(watched: &VisibleTarget, pattern: Option<&ServicePattern>, key: &ServiceKey) -> bool {
    watched.scope.covers(key) && pattern.is_none_or(|it| it.matches(key))
}

#[cfg(test)]
mod tests {
    use proptest::{
        collection::{btree_set, vec},
        prelude::*,
    };
    use quorate_model::Filter;

    use super::*;

    fn key((namespace, service): &(String, String)) -> ServiceKey {
        ServiceKey {
            namespace: namespace.parse().unwrap(),
            service: service.parse().unwrap(),
        }
    }

    proptest! {
        #[test]
        fn ranges_have_exactly_the_covered_services(
            names in btree_set(("[m-o]", "[ab]{1,3}"), 0..20),
            patterns in vec(r"(n|n\*|\*|o)/([ab]{1,3}\*?|\*)", 0..8),
            name in "[ab]{1,2}",
        ) {
            let (keys, own): (Vec<_>, _) = (names.iter().map(key).collect(), key(&("n".to_owned(), name.clone())));
            let prefix = WatchScope::Prefix(own.namespace.clone(), name.parse().unwrap());
            let matching = ReadableServices::matching(patterns.iter().map(|it| it.parse().unwrap()));
            for scope in [WatchScope::Namespace(own.namespace.clone()), prefix, WatchScope::Service(own)] {
                for readable in [ReadableServices::All, matching.clone()] {
                    let watched = VisibleTarget { scope: scope.clone(), filter: Filter::default(), readable };
                    let found: Vec<_> = ranges(&watched, &keys, |it| it).into_iter().flatten().collect();
                    let expected: Vec<_> = (0..keys.len()).filter(|it| watched.covers(&keys[*it])).collect();
                    prop_assert_eq!(&found, &expected);
                    let map = keys.iter().cloned().zip(0_usize..).collect();
                    let found: Vec<_> = entries(&watched, &map).into_iter().map(|(_, it)| *it).collect();
                    prop_assert_eq!(found, expected);
                }
            }
        }
    }
}
