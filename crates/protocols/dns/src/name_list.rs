//! Lists the hashes of the names in a catalog, with which a member that is behind tells new names from invented names.
//!
//! A name is listed whether or not its instances are available, because overrides change that without the instances.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashSet},
    iter,
    net::IpAddr,
};

use quorate_consul_mapping::{attributes::ServiceId, names};
use quorate_model::{ResolvedInstance, Revision, ServiceKey};
use quorate_registry::ReadableCatalog;
use xxhash_rust::xxh3::xxh3_64;

use super::{labels::labels_of, name::NAME_LEN_MAX};

/// The names that one text stands for: enough for a host name, while each costs the time of a hash.
const PARENTS_MAX: usize = 8;

/// A name, or a part of a name. The letter case has no effect.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ListedName<'a> {
    /// A namespace and a service.
    Service(&'a str, &'a str),
    /// A tag, version, zone, protocol or origin of a service.
    Label(&'a ServiceKey, &'a str),
    /// A node or an address.
    Host(&'a str),
    Origin(&'a str),
    /// The name or the id of a prepared query.
    Query(&'a str),
    /// The prefix of a template.
    Template(&'a str),
}

/// The team of a service. Without roles, a namespace counts as a team.
pub(crate) fn team_of(catalog: &ReadableCatalog, key: &ServiceKey) -> u64 {
    let namespace = || xxh3_64(key.namespace.as_str().as_bytes());
    catalog.team_of(key).unwrap_or_else(namespace)
}

/// The names that may be newer than the revision `after`. Above `len_max`, the teams with the most names lose the last
/// names of their largest services. Visits all instances, and so needs a worker.
pub(crate) fn list(catalog: &ReadableCatalog, after: Revision, len_max: usize) -> Vec<u32> {
    let mut teams = BTreeMap::<Option<u64>, Vec<Vec<u32>>>::new();
    for key in catalog.all_services() {
        let mut changed = catalog.instances_changed_after(key, after);
        changed.sort_by_key(|instance| Reverse(instance.modify_revision()));
        if !changed.is_empty() {
            let team = teams.entry(Some(team_of(catalog, key))).or_default();
            team.push(names_of_service(key, &changed, after, len_max));
        }
    }
    for query in catalog
        .all_queries()
        .after(None)
        .filter(|it| it.modify_revision > after)
    {
        let (name, id) = (&query.definition.name, query.id.to_string());
        let template = name.is_prefix().then(|| ListedName::Template(name.as_str()));
        let exact = with_parents(name.as_str()).chain([id.as_str()]).map(ListedName::Query);
        let team = query.definition.service_key().map(|key| team_of(catalog, &key));
        let hashes = template.into_iter().chain(exact).map(ListedName::digest);
        teams.entry(team).or_default().push(hashes.collect());
    }
    interleave(teams.into_values().map(|lists| interleave(lists, len_max)), len_max)
}

/// The service first, then its labels, then its hosts.
fn names_of_service(key: &ServiceKey, changed: &[ResolvedInstance], after: Revision, len_max: usize) -> Vec<u32> {
    let (mut seen, mut hashes) = (HashSet::new(), Vec::new());
    let mut add = |name: ListedName<'_>| {
        if hashes.len() < len_max {
            hashes.extend(Some(name.digest()).filter(|hash| seen.insert(*hash)));
        }
    };
    if changed.iter().all(|it| it.instance.create_revision() > after) {
        let decoded = names::decode(key.service.as_str());
        for name in with_parents(key.service.as_str()).chain(with_parents(&decoded)) {
            add(ListedName::Service(key.namespace.as_str(), name));
        }
    }
    for instance in changed {
        if let Some(origin) = instance.origin() {
            add(ListedName::Origin(origin.name.as_str()));
        }
        for label in labels_of(instance).iter().flat_map(|label| with_parents(label)) {
            add(ListedName::Label(key, label));
        }
    }
    for instance in changed {
        let node = ServiceId::of(instance).node;
        // The node of an address always exists.
        if node.parse::<IpAddr>().is_err() {
            with_parents(&node).map(ListedName::Host).for_each(&mut add);
        }
        for address in instance.spec().endpoints().iter().filter_map(|it| it.address.ip()) {
            add(ListedName::Host(&address.to_string()));
        }
    }
    hashes
}

/// A name, and the names above it. Resolvers that minimise queries ask for these first (RFC 9156).
fn with_parents(name: &str) -> impl Iterator<Item = &str> {
    let name = (name.len() < NAME_LEN_MAX).then_some(name);
    iter::successors(name, |name| Some(name.split_once('.')?.1)).take(PARENTS_MAX)
}

/// Takes hashes from the lists in turns, and omits duplicates.
fn interleave(lists: impl IntoIterator<Item = Vec<u32>>, len_max: usize) -> Vec<u32> {
    let mut lists: Vec<_> = lists.into_iter().map(Vec::into_iter).collect();
    let (mut seen, mut hashes) = (HashSet::new(), Vec::new());
    while !lists.is_empty() && hashes.len() < len_max {
        hashes.extend(lists.iter_mut().filter_map(|list| list.find(|hash| seen.insert(*hash))));
        lists.retain(|list| !list.as_slice().is_empty());
    }
    hashes.truncate(len_max);
    hashes
}

impl ListedName<'_> {
    /// Part of the protocol between members. A collision only lets an invented name count as an existing name.
    #[expect(clippy::cast_possible_truncation, reason = "any 32 bits of a hash will do")]
    pub(crate) fn digest(self) -> u32 {
        let text = match self {
            Self::Service(namespace, service) => format!("s{namespace}/{service}"),
            Self::Label(key, label) => format!("l{}/{}/{label}", key.namespace, key.service),
            Self::Host(host) => format!("h{host}"),
            Self::Origin(origin) => format!("o{origin}"),
            Self::Query(name) => format!("q{name}"),
            Self::Template(prefix) => format!("t{prefix}"),
        };
        xxh3_64(text.to_lowercase().as_bytes()) as u32
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_longest_list_loses_hashes() {
        let lists = [(10..99).collect(), vec![10, 1], vec![], vec![2, 3]];
        assert_eq!(interleave(lists, 7), [10, 1, 2, 11, 3, 12, 13]);
    }
}
