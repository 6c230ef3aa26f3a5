//! A Bloom filter of the live instances of a catalog, with which a member that is behind omits removed instances.
//!
//! A filter never lacks a live instance. The hashes are part of the protocol between members.

use std::{net::IpAddr, sync::Arc};

use quorate_consul_mapping::{
    attributes::{self, Attributes, ServiceId},
    discovery::{self, MEMBERS_SERVICE},
};
use quorate_model::{Address, AddressKind, ResolvedInstance, Revision, ServiceKey};
use quorate_registry::{DnsNameRange, DnsNames, ReadableCatalog, domain_name::Selection};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{
    name,
    reader::{DEPTH_MAX, Member},
};

/// A request for the names after this revision asks for a filter.
const LAST_REVISION: Revision = Revision::new(u64::MAX);

/// A filter of this size contains one of 1,700 removed entries.
const BITS_PER_ENTRY: usize = 16;

/// The words of a filter: 2 KiB cost little, and 32 KiB are as much as a page of names.
const WORDS_MIN: usize = 512;
const WORDS_MAX: usize = 8_192;

/// The bits that an entry sets. More would cost time, and gain little.
const PROBES_MAX: u32 = 8;

#[derive(Debug)]
pub(crate) struct InstanceFilter {
    /// Equal for filters of the same instances.
    pub(crate) checksum: u32,
    /// Filters with different salts contain different removed instances.
    salt: u32,
    probes: u32,
    /// Not empty.
    words: Vec<u32>,
}

/// Computes the entries of a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ServiceDigests(pub(crate) u64);

/// Asks for a filter, unless its checksum is `known`.
pub(crate) fn request(known: Option<u32>) -> DnsNameRange {
    DnsNameRange {
        after: LAST_REVISION,
        first_hash: known,
    }
}

pub(crate) fn is_request(range: DnsNameRange) -> bool {
    range.after == LAST_REVISION
}

/// Visits all instances, and so needs a worker.
pub(crate) fn respond(catalog: &ReadableCatalog, members: &[Member], range: DnsNameRange, salt: u32) -> DnsNames {
    let mut digests = Vec::new();
    let node_address =
        |node: &str| discovery::node_address(&catalog.referenced_instance(&attributes::node_key(node).ok()?)?).cloned();
    let mut add = |service: ServiceDigests, host: &Address, port| {
        digests.extend(service.endpoint(host, port));
        let follow = |host: &Address| {
            let labels = host.host()?.strip_suffix(".consul")?;
            // A request for a filter names no datacenter.
            let node = (labels.strip_suffix(".node")).or_else(|| labels.rsplit_once('.')?.0.strip_suffix(".node"))?;
            Some((ServiceDigests::of_node(node), node_address(node)?))
        };
        let nodes = std::iter::successors(follow(host), |(_, address)| follow(address)).take(DEPTH_MAX);
        digests.extend(nodes.flat_map(|(node, address)| node.endpoint(&address, 0)));
    };
    let servers = ServiceDigests::of(&Selection::new(MEMBERS_SERVICE).expect("the name is valid").key());
    for member in members.iter().filter(|it| it.is_alive) {
        let address = node_address(&member.host.to_string());
        add(servers, address.as_ref().unwrap_or(&member.host), member.peer_port);
    }
    for key in catalog.all_services() {
        let service = ServiceDigests::of(key);
        for instance in catalog.instances(key).iter().filter(|it| is_live(it)) {
            for endpoint in instance.spec().endpoints() {
                add(service, &endpoint.address, endpoint.port.get());
            }
            if Attributes::of(instance).is_some_and(|it| it.uses_node_address)
                && let Some(address) = node_address(&ServiceId::of(instance).node)
            {
                add(service, &address, discovery::address_and_port(&instance.instance).1);
            }
        }
    }
    digests.sort_unstable();
    digests.dedup();
    let filter = InstanceFilter::new(&digests, salt);
    let is_known = range.first_hash == Some(filter.checksum);
    DnsNames {
        hashes: if is_known { Vec::new() } else { filter.encode() },
        has_more: false,
        revision: catalog.revision(),
    }
}

/// Names with an origin select idle copies too.
pub(crate) fn is_live(instance: &ResolvedInstance) -> bool {
    instance.is_available() || instance.is_idle()
}

/// Whether all filters may contain all digests.
pub(crate) fn may_contain(filters: &[Arc<InstanceFilter>], digests: &[u64]) -> bool {
    filters
        .iter()
        .all(|filter| digests.iter().all(|digest| filter.may_contain(*digest)))
}

// === impl ServiceDigests ===

impl ServiceDigests {
    /// For the address of a node whose name is the host of an instance.
    pub(crate) fn of_node(name: &str) -> Self {
        Self(xxh3_64_with_seed(name.to_ascii_lowercase().as_bytes(), 1))
    }

    /// The letter case has no effect.
    pub(crate) fn of(key: &ServiceKey) -> Self {
        Self(xxh3_64(
            format!("{}/{}", key.namespace, key.service).to_lowercase().as_bytes(),
        ))
    }

    /// The host alone, and with its port unless that is 0.
    pub(crate) fn endpoint(self, host: &Address, port: u16) -> [u64; 2] {
        // An SRV record does not show whether an instance has registered an address, or the name of that address.
        let named = host.host().and_then(name::address_in).map(Address::from);
        let host = match named.as_ref().unwrap_or(host).kind() {
            AddressKind::Ip(IpAddr::V4(ip)) => xxh3_64_with_seed(&ip.to_ipv6_mapped().octets(), self.0),
            AddressKind::Ip(IpAddr::V6(ip)) => xxh3_64_with_seed(&ip.octets(), self.0),
            AddressKind::Host(name) => xxh3_64_with_seed(name.as_bytes(), self.0),
        };
        [0, port].map(|port| xxh3_64_with_seed(&port.to_le_bytes(), host))
    }
}

// === impl InstanceFilter ===

#[expect(clippy::cast_possible_truncation, reason = "any 32 bits of a hash will do")]
impl InstanceFilter {
    fn new(digests: &[u64], salt: u32) -> Self {
        let len = (digests.len() * BITS_PER_ENTRY / 32).clamp(WORDS_MIN, WORDS_MAX);
        let mut filter = Self {
            checksum: digests.iter().copied().fold(0, u64::wrapping_add) as u32,
            salt,
            // The best number is the bits for an entry times ln 2.
            probes: ((len * 32 * 7 / 10).div_ceil(digests.len().max(1)) as u32).min(PROBES_MAX),
            words: vec![0; len],
        };
        for digest in digests {
            for (word, bit) in filter.positions(*digest) {
                filter.words[word] |= bit;
            }
        }
        filter
    }

    fn encode(&self) -> Vec<u32> {
        [&[self.checksum, self.salt, self.probes][..], &self.words].concat()
    }

    pub(crate) fn decode(encoded: &[u32]) -> Option<Self> {
        let (&[checksum, salt, probes], words) = encoded.split_first_chunk()?;
        (probes <= PROBES_MAX && !words.is_empty()).then(|| Self {
            checksum,
            salt,
            probes,
            words: words.to_vec(),
        })
    }

    /// Whether the filter has so few bits for an entry that it contains about 1 % of the removed entries, or more.
    pub(crate) fn is_dense(&self) -> bool {
        self.probes < PROBES_MAX
    }

    fn may_contain(&self, digest: u64) -> bool {
        self.positions(digest).all(|(word, bit)| self.words[word] & bit != 0)
    }

    fn positions(&self, digest: u64) -> impl Iterator<Item = (usize, u32)> + use<> {
        let (salt, len) = (u64::from(self.salt) << 32, self.words.len());
        (0..self.probes).map(move |probe| {
            let hash = xxh3_64_with_seed(&digest.to_le_bytes(), salt | u64::from(probe));
            ((hash >> 32) as usize % len, 1 << (hash % 32))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_contain_all_live_instances_and_few_removed_instances() {
        for (count, salts, missed_max) in [(0, 1, 0), (10_000, 1, 15), (100_000, 4, 100)] {
            let digests = (0..count + 10_000).map(|number: usize| xxh3_64_with_seed(&number.to_le_bytes(), 0));
            let digests: Vec<_> = digests.collect();
            let (live, removed) = digests.split_at(count);
            let filter = |salt| InstanceFilter::decode(&InstanceFilter::new(live, salt).encode()).unwrap();
            let filters: Vec<_> = (0..salts).map(filter).collect();
            let is_contained = |digest: &&u64| filters.iter().all(|it| it.may_contain(**digest));
            assert_eq!(live.iter().filter(is_contained).count(), count);
            let missed = removed.iter().filter(is_contained).count();
            assert!(missed <= missed_max, "{missed} beside {count} instances");
        }
    }
}
