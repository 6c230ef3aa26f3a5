//! Lists the hashes of the names in a catalog, with which a member that is behind tells new names from invented names.
//!
//! A name is listed whether or not its instances are available, because overrides change that without the instances.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashSet, VecDeque},
    iter,
    net::IpAddr,
};

use quorate_consul_mapping::{attributes::ServiceId, names};
use quorate_model::{ResolvedInstance, Revision, ServiceKey};
use quorate_registry::{DnsNameRange, DnsNames, ReadableCatalog};
use xxhash_rust::xxh3::xxh3_64;

use super::{labels::labels_of, name::NAME_LEN_MAX, name_pattern::word_digests};

/// The names in a list: 8 KiB, so that even a slow link carries a list each second.
const LIST_LEN_MAX: usize = 2_048;

/// The names in a page: 32 KiB, half of the longest response to a query.
const PAGE_LEN_MAX: usize = 8_192;

/// The hashes that are computed for each place in a list. The instances of a service mostly repeat its labels.
const WORK_FACTOR: usize = 16;

/// The names that are read from a catalog. A member keeps up to twice as many, in 5 MiB.
pub(crate) const NAMES_MAX: usize = 400_000;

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
    /// The same for a template that has changed after the state of the member that is behind.
    NewTemplate(&'a str),
}

/// The team of a service. Without roles, a namespace counts as a team.
pub(crate) fn team_of(catalog: &ReadableCatalog, key: &ServiceKey) -> u64 {
    let namespace = || xxh3_64(key.namespace.as_str().as_bytes());
    catalog.team_of(key).unwrap_or_else(namespace)
}

pub(crate) fn list_for_peer(catalog: &ReadableCatalog, range: DnsNameRange) -> DnsNames {
    let Some(first) = range.first_hash else {
        return list(catalog, range.after, LIST_LEN_MAX);
    };
    let mut page = list(catalog, range.after, NAMES_MAX);
    page.hashes.retain(|hash| *hash >= first);
    page.hashes.sort_unstable();
    page.has_more = page.hashes.len() > PAGE_LEN_MAX;
    page.hashes.truncate(PAGE_LEN_MAX);
    page
}

/// The names that may be newer than the revision `after`. Above `len_max`, the teams with the most names lose the last
/// names of their largest services. Visits all instances, and so needs a worker.
pub(crate) fn list(catalog: &ReadableCatalog, after: Revision, len_max: usize) -> DnsNames {
    let changed = catalog
        .all_services()
        .map(|key| (key, catalog.instances_changed_after(key, after)));
    let mut changed: Vec<_> = changed.filter(|(_, instances)| !instances.is_empty()).collect();
    let mut teams = BTreeMap::<Option<u64>, VecDeque<Box<dyn Iterator<Item = u32>>>>::new();
    for (key, instances) in &mut changed {
        instances.sort_by_cached_key(|instance| Reverse(instance.modify_revision()));
        let team = teams.entry(Some(team_of(catalog, key))).or_default();
        team.push_back(Box::new(names_of_service(key, instances, after)));
    }
    for query in catalog
        .all_queries()
        .after(None)
        .filter(|it| it.modify_revision > after)
    {
        let name = &query.definition.name;
        let template = name.is_prefix().then(|| ListedName::Template(name.as_str()));
        let new = (name.is_prefix() && after.get() > 0).then(|| ListedName::NewTemplate(name.as_str()));
        let names = new
            .into_iter()
            .chain(template)
            .chain(with_parents(name.as_str()).map(ListedName::Query));
        let hashes = names
            .map(ListedName::digest)
            .chain([ListedName::Query(&query.id.to_string()).digest()])
            .chain(word_digests(&format!("{}.{}", name.as_str(), query.id)));
        let team = query.definition.service_key().map(|key| team_of(catalog, &key));
        teams.entry(team).or_default().push_back(Box::new(hashes));
    }
    let (mut all, mut seen) = (
        interleave(teams.into_values().map(interleave).collect()),
        HashSet::new(),
    );
    let distinct = all
        .by_ref()
        .take(WORK_FACTOR * len_max)
        .filter(|hash| seen.insert(*hash));
    DnsNames {
        hashes: distinct.take(len_max).collect(),
        has_more: all.next().is_some(),
        revision: catalog.revision(),
    }
}

/// The service first, then its labels, then its hosts, each with its words.
fn names_of_service(key: &ServiceKey, changed: &[ResolvedInstance], after: Revision) -> impl Iterator<Item = u32> {
    let is_new = changed.iter().all(|it| it.instance.create_revision() > after);
    let decoded = names::decode(key.service.as_str());
    let spellings = with_parents(key.service.as_str())
        .chain(with_parents(&decoded))
        .filter(|_| is_new);
    let service: Vec<_> = spellings
        .map(|name| ListedName::Service(key.namespace.as_str(), name).digest())
        .chain(
            [key.namespace.as_str(), key.service.as_str(), &decoded]
                .into_iter()
                .filter(|_| is_new)
                .flat_map(word_digests),
        )
        .collect();
    let labels = changed.iter().flat_map(move |instance| {
        let origin = instance
            .origin()
            .map(|it| ListedName::Origin(it.name.as_str()).digest());
        origin
            .into_iter()
            .chain(labels_of(instance).into_iter().flat_map(move |label| {
                with_parents(&label)
                    .map(|name| ListedName::Label(key, name).digest())
                    .chain(word_digests(&label))
                    .collect::<Vec<_>>()
            }))
    });
    service
        .into_iter()
        .chain(labels)
        .chain(changed.iter().flat_map(hosts_of))
}

fn hosts_of(instance: &ResolvedInstance) -> Vec<u32> {
    let (node, digest) = (ServiceId::of(instance).node, |host: &str| {
        ListedName::Host(host).digest()
    });
    // The node of an address always exists.
    let named = node.parse::<IpAddr>().is_err().then_some(&node);
    let nodes = named
        .into_iter()
        .flat_map(|node| with_parents(node).map(digest).chain(word_digests(node)));
    let addresses = instance.spec().endpoints().iter().filter_map(|it| it.address.ip());
    nodes
        .chain(addresses.map(|address| digest(&address.to_string())))
        .collect()
}

/// A name, and the names above it. Resolvers that minimise queries ask for these first (RFC 9156).
fn with_parents(name: &str) -> impl Iterator<Item = &str> {
    let name = (name.len() < NAME_LEN_MAX).then_some(name);
    iter::successors(name, |name| Some(name.split_once('.')?.1)).take(PARENTS_MAX)
}

/// Takes hashes from the lists in turns.
fn interleave(mut lists: VecDeque<impl Iterator<Item = u32>>) -> impl Iterator<Item = u32> {
    iter::from_fn(move || {
        loop {
            let mut list = lists.pop_front()?;
            if let Some(hash) = list.next() {
                lists.push_back(list);
                return Some(hash);
            }
        }
    })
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
            Self::NewTemplate(prefix) => format!("n{prefix}"),
        };
        xxh3_64(text.to_lowercase().as_bytes()) as u32
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_longest_list_loses_hashes() {
        let first: Vec<_> = interleave([10..99, 1..2, 0..0, 2..4].into()).take(7).collect();
        assert_eq!(first, [10, 1, 2, 11, 3, 12, 13]);
    }
}
