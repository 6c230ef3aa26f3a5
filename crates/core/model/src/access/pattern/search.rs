//! Searches sorted patterns. A token can have hundreds of patterns and a request thousands of services, so the cost must
//! not be their product.

use std::iter;

use super::{NamePattern, ServicePattern};
use crate::{NamespaceName, ServiceKey};

/// Up to this number, trying each pattern is faster than a search.
const SCANNED_MAX: usize = 16;

/// Whether a pattern includes a service.
pub(in crate::access) fn matches(sorted: &[ServicePattern], key: &ServiceKey) -> bool {
    if sorted.len() <= SCANNED_MAX {
        return sorted.iter().any(|it| it.matches(key));
    }
    let name = key.service.as_str();
    let mut shorter = reaching(sorted, &key.namespace).flat_map(|group| prefixes_of(name, group, |it| &it.service));
    shorter.any(|run| run.iter().any(|it| it.service.matches(name)))
}

/// Whether a pattern can include services of a namespace with this prefix.
pub(in crate::access) fn overlaps(sorted: &[ServicePattern], namespace: &NamespaceName, prefix: &str) -> bool {
    reaching(sorted, namespace).any(|group| {
        let shorter = prefixes_of(prefix, group, |it| &it.service).flatten();
        (first_after(prefix, group).into_iter().chain(shorter)).any(|it| it.overlaps(namespace, prefix))
    })
}

/// A lower bound of the included services after `key`, which is not included itself. Absent if there are none.
pub(in crate::access) fn next_start(sorted: &[ServicePattern], key: &ServiceKey) -> Option<ServiceKey> {
    let own =
        reaching(sorted, &key.namespace).flat_map(|group| [group.first(), first_after(key.service.as_str(), group)]);
    let later = &sorted[sorted.partition_point(|it| it.namespace.text.as_str() <= key.namespace.as_str())..];
    // The next namespace can occur as a name, and then as a prefix.
    let second = later.partition_point(|it| it.namespace == later[0].namespace);
    let nearest = own.chain([later.first(), later.get(second)]).flatten();
    nearest.filter_map(|it| it.next_start(key)).min()
}

/// The patterns that reach a namespace, in groups that are sorted by service.
fn reaching<'a>(
    sorted: &'a [ServicePattern],
    namespace: &'a NamespaceName,
) -> impl Iterator<Item = &'a [ServicePattern]> {
    let groups = prefixes_of(namespace.as_str(), sorted, |it| &it.namespace).flat_map(|run| {
        let (exact, prefixes) = run.split_at(run.partition_point(|it| !it.namespace.is_prefix));
        [exact, prefixes]
    });
    groups.filter(|group| group.first().is_some_and(|it| it.reaches(namespace)))
}

fn first_after<'a>(name: &str, group: &'a [ServicePattern]) -> Option<&'a ServicePattern> {
    group.get(group.partition_point(|it| it.service.text.as_str() <= name))
}

/// The runs of patterns whose `part` has a prefix of `name` as its text. Each step shortens the name to the next possible
/// prefix. Names consist of ASCII characters.
fn prefixes_of<'a>(
    mut name: &'a str,
    mut sorted: &'a [ServicePattern],
    part: impl Fn(&ServicePattern) -> &NamePattern,
) -> impl Iterator<Item = &'a [ServicePattern]> {
    iter::from_fn(move || {
        loop {
            sorted = &sorted[..sorted.partition_point(|it| part(it).text.as_str() <= name)];
            let last = part(sorted.last()?).text.as_str();
            if name.starts_with(last) {
                let run;
                (sorted, run) = sorted.split_at(sorted.partition_point(|it| part(it).text.as_str() < last));
                return Some(run);
            }
            name = &name[..iter::zip(name.bytes(), last.bytes())
                .take_while(|(a, b)| a == b)
                .count()];
        }
    })
}

#[cfg(test)]
mod tests {
    use proptest::{collection::btree_set, prelude::*};

    use super::*;

    proptest! {
        #[test]
        fn searches_have_the_results_of_trying_each_pattern(
            patterns in btree_set(r"([m-o]{1,2}\*?|\*)/[a-d]{1,4}\*?|[m-o]{2}/\*", 0..60),
            names in btree_set(("[m-o]{1,3}", "[a-d]{1,4}"), 20),
        ) {
            let mut sorted: Vec<ServicePattern> = patterns.iter().map(|it| it.parse().unwrap()).collect();
            sorted.sort();
            for (namespace, name) in names {
                let key = ServiceKey { namespace: namespace.parse().unwrap(), service: name.parse().unwrap() };
                prop_assert_eq!(matches(&sorted, &key), sorted.iter().any(|it| it.matches(&key)));
                let has_overlap = sorted.iter().any(|it| it.overlaps(&key.namespace, &name));
                prop_assert_eq!(overlaps(&sorted, &key.namespace, &name), has_overlap);
                prop_assert_eq!(next_start(&sorted, &key), sorted.iter().filter_map(|it| it.next_start(&key)).min());
            }
        }
    }
}
