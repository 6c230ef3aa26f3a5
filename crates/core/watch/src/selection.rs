//! Finds the services of a watcher in a sorted list. An entry can have thousands of services, and a token hundreds of
//! patterns, so the cost must not be their product.

use std::ops::Range;

use quorate_model::{ReadableServices, ServiceKey, ServicePattern, VisibleTarget, WatchScope};

/// The positions of the watched services, in ascending ranges that are not empty and do not overlap.
pub(crate) fn ranges<T>(watched: &VisibleTarget, sorted: &[T], key: impl Fn(&T) -> &ServiceKey) -> Vec<Range<usize>> {
    let (namespace, first) = match &watched.scope {
        WatchScope::Service(key) => (&key.namespace, key.service.as_str()),
        WatchScope::Prefix(namespace, prefix) => (namespace, prefix.as_str()),
        WatchScope::Namespace(namespace) => (namespace, ""),
    };
    // The watched services of one pattern are consecutive.
    let range_of = |pattern: Option<&ServicePattern>| {
        let first = pattern.map_or(first, |it| first.max(it.service_name().0));
        let start = sorted.partition_point(|it| (&key(it).namespace, key(it).service.as_str()) < (namespace, first));
        let is_watched = |it: &T| watched.scope.covers(key(it)) && pattern.is_none_or(|own| own.matches(key(it)));
        Some(start..start + sorted[start..].partition_point(is_watched)).filter(|range| !range.is_empty())
    };
    let mut ranges: Vec<_> = match &watched.readable {
        ReadableServices::All => range_of(None).into_iter().collect(),
        ReadableServices::Matching(patterns) => patterns.iter().map(Some).filter_map(range_of).collect(),
    };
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
            names in btree_set(("[m-o]", "[ab]{1,3}"), 0..30),
            patterns in vec(r"(n|n\*|\*|o)/([ab]{1,3}\*?|\*)", 0..5),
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
                    prop_assert_eq!(found, expected);
                }
            }
        }
    }
}
