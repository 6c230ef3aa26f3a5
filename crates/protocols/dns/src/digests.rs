//! Summarizes a catalog in a short table, with which a member that is behind finds the services that have changed.
//!
//! Each service and each prepared query adds a digest of its state to one bucket. The hashes are part of the protocol
//! between members.

use std::collections::HashSet;

use quorate_consul_mapping::attributes::{self, ServiceId};
use quorate_model::{NamespaceName, ResolvedInstance, Revision, ServiceName};
use quorate_registry::{DnsNameRange, DnsNames, ReadableCatalog};
use xxhash_rust::xxh3::xxh3_64;

use super::name_list::team_of;

/// Requests the table instead of a list of names. No name is newer than this revision.
pub(crate) const TABLE_RANGE: DnsNameRange = DnsNameRange {
    after: Revision::new(u64::MAX),
    first_hash: None,
};

/// The buckets of the longest table: 8 KiB, like a list of names.
const BUCKETS_MAX: usize = 2_048;

/// The buckets for each source of a small catalog, so that few sources share a bucket.
const BUCKETS_PER_SOURCE: usize = 32;

/// A team uses only one in this many buckets, so that its changes leave most buckets of other teams equal.
const TEAM_DIVISOR: u64 = 4;

/// A service or a prepared query that records depend on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Source(u64);

#[derive(Debug)]
struct Entry {
    source: Source,
    team: u64,
    digest: u64,
}

/// Visits all instances, and so needs a worker.
pub(crate) fn table_for_peer(catalog: &ReadableCatalog) -> DnsNames {
    let entries = entries(catalog);
    DnsNames {
        hashes: table(&entries, (entries.len() * BUCKETS_PER_SOURCE).clamp(1, BUCKETS_MAX)),
        has_more: false,
        revision: catalog.revision(),
    }
}

/// The sources that may differ at the member with the table `other`; none for an empty table. Visits all instances.
pub(crate) fn changed_sources(own: &ReadableCatalog, other: &[u32]) -> Option<HashSet<Source>> {
    (!other.is_empty()).then(|| compare(&entries(own), other))
}

fn compare(entries: &[Entry], other: &[u32]) -> HashSet<Source> {
    let own = table(entries, other.len());
    let changed = entries.iter().filter(|entry| {
        let bucket = entry.bucket(other.len());
        own[bucket] != other[bucket]
    });
    changed.map(|entry| entry.source).collect()
}

#[expect(clippy::cast_possible_truncation, reason = "any 32 bits of a hash will do")]
fn table(entries: &[Entry], len: usize) -> Vec<u32> {
    let mut buckets = vec![0_u32; len];
    for entry in entries {
        let bucket = &mut buckets[entry.bucket(len)];
        *bucket = bucket.wrapping_add(hash([entry.source.0, entry.digest]) as u32);
    }
    buckets
}

fn entries(catalog: &ReadableCatalog) -> Vec<Entry> {
    let has_nodes = catalog.instance_count(&attributes::records()) > 0;
    let node_digest = |instance: &ResolvedInstance| {
        let key = has_nodes.then(|| attributes::node_key(&ServiceId::of(instance).node))?;
        Some(instance_digest(&catalog.referenced_instance(&key.ok()?)?))
    };
    let add = |digest, instance: &ResolvedInstance| {
        hash([digest, instance_digest(instance), node_digest(instance).unwrap_or(0)])
    };
    let services = catalog.all_services().map(|key| Entry {
        source: Source::service(&key.namespace, &key.service),
        team: team_of(catalog, key),
        digest: catalog.instances(key).iter().fold(0, add),
    });
    let queries = catalog.all_queries().after(None).map(|query| Entry {
        source: Source::query(query.modify_revision),
        team: query.definition.service_key().map_or(0, |key| team_of(catalog, &key)),
        digest: 0,
    });
    services.chain(queries).collect()
}

/// Overrides and guards change the effective state without a new revision of the instance.
fn instance_digest(instance: &ResolvedInstance) -> u64 {
    hash([
        instance.modify_revision().get(),
        instance.is_available().into(),
        instance.is_idle().into(),
        instance.health() as u64,
        instance.weight().get().into(),
    ])
}

fn hash<const N: usize>(numbers: [u64; N]) -> u64 {
    xxh3_64(numbers.map(u64::to_le_bytes).as_flattened())
}

// === impl Source ===

impl Source {
    /// The letter case has no effect.
    pub(crate) fn service(namespace: &NamespaceName, service: &ServiceName) -> Self {
        Self(xxh3_64(format!("{namespace}/{service}").to_lowercase().as_bytes()))
    }

    pub(crate) fn query(modify_revision: Revision) -> Self {
        Self(hash([modify_revision.get()]))
    }
}

// === impl Entry ===

impl Entry {
    #[expect(clippy::cast_possible_truncation, reason = "the result is below `len`")]
    fn bucket(&self, len: usize) -> usize {
        let len = len as u64;
        (hash([self.team, self.source.0 % len.div_ceil(TEAM_DIVISOR)]) % len) as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn services(team: u64, count: u64) -> impl Iterator<Item = Entry> {
        (0..count).map(move |number| Entry {
            source: Source(hash([team, number])),
            team,
            digest: 0,
        })
    }

    #[test]
    fn changed_and_removed_services_are_found() {
        let [own, mut other] = [1_000, 999].map(|count| services(1, count).collect::<Vec<_>>());
        other[0].digest = 1;
        let changed = compare(&own, &table(&other, BUCKETS_MAX));
        assert!(changed.contains(&own[0].source) && changed.contains(&own[999].source));
        assert!(changed.len() < 20, "{} services", changed.len());
    }

    #[test]
    fn changes_of_one_team_leave_most_services_of_another_team_confirmed() {
        let own: Vec<_> = services(1, 1_000).collect();
        let other: Vec<_> = services(1, 1_000).chain(services(2, 20_000)).collect();
        let changed = compare(&own, &table(&other, BUCKETS_MAX));
        assert!(changed.len() < 300, "{} services", changed.len());
    }
}
