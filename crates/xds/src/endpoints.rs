//! The endpoints of a name, as a `ClusterLoadAssignment`.
//!
//! gRPC ignores the weights of endpoints, and follows those of localities. So instances are in the same locality only if
//! they have the same weight, and both kinds of client distribute alike.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    net::SocketAddr,
    sync::{Arc, Mutex, PoisonError},
};

use envoy_types::pb::{
    envoy::config::{
        core::v3::{self as core, address, socket_address::PortSpecifier},
        endpoint::v3::{
            self as wire, ClusterLoadAssignment, LbEndpoint, LocalityLbEndpoints, lb_endpoint::HostIdentifier,
        },
    },
    google::protobuf::UInt32Value,
};
use prost::Message as _;
use quorate_consul_mapping::attributes::Attributes;
use quorate_gateway::ResponseCache;
use quorate_model::{Endpoint, Filter, Locality, ResolvedInstance, Revision, ServiceKey};
use quorate_registry::{InstancesVersion, ReadableCatalog, domain_name::Selection};
use xxhash_rust::xxh3::xxh3_64;

use crate::name::{NAME_LEN_MAX, Name};

/// The memory of the cached lists: enough for a million endpoints.
const CACHE_LEN_MAX: usize = 32 << 20;

/// The most memory of a key in the cache, which may have many short tags.
const KEY_LEN_MAX: usize = 6 * NAME_LEN_MAX;

/// A service, a selection of its instances, and the preferred locality.
type CacheKey = (ServiceKey, Selection, Option<Locality>);

/// The lists of all streams. Each is encoded once after a change.
#[derive(Debug)]
pub(crate) struct EndpointLists {
    cache: ResponseCache<CacheKey, (InstancesVersion, Revision), Arc<EndpointList>>,
    /// A change wakes many streams at once. One of them encodes the list.
    encoding: Mutex<()>,
}

/// The endpoints of a name.
#[derive(Debug, Default)]
pub(crate) struct EndpointList {
    /// The encoded resource without its name.
    localities: Vec<u8>,
    pub(crate) hash: u64,
    /// The revision at which it was built.
    pub(crate) revision: Revision,
}

// === impl EndpointLists ===

impl Default for EndpointLists {
    fn default() -> Self {
        Self {
            cache: ResponseCache::new(CACHE_LEN_MAX),
            encoding: Mutex::default(),
        }
    }
}

impl EndpointLists {
    /// The endpoints of a name in `catalog`, or in a newer state. If they had to be encoded, also returns the number of
    /// instances that were examined.
    pub(crate) fn get(
        &self,
        catalog: &ReadableCatalog,
        name: &Name,
        preferred: Option<&Locality>,
    ) -> (Arc<EndpointList>, Option<usize>) {
        let Some((service, selection)) = name.resolve(catalog) else {
            return (Arc::new(EndpointList::new(Vec::new(), Revision::ZERO)), None);
        };
        let (version, revision) = (catalog.version(&service), catalog.revision());
        let key = (service, selection, preferred.cloned());
        let cached = || (self.cache).get(&key, |(cached, at)| *at >= revision || *cached == version);
        if let Some(list) = cached() {
            return (list, None);
        }
        let _encoding = self.encoding.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(list) = cached() {
            return (list, None);
        }
        let instances = catalog.instances(&key.0);
        let list = Arc::new(EndpointList::new(localities(&instances, &key.1, preferred), revision));
        let len = list.localities.len() + KEY_LEN_MAX;
        self.cache.insert(key, (version, revision), Arc::clone(&list), len);
        (list, Some(instances.len()))
    }
}

// === impl EndpointList ===

impl EndpointList {
    fn new(endpoints: Vec<LocalityLbEndpoints>, revision: Revision) -> Self {
        let assignment = ClusterLoadAssignment {
            endpoints,
            ..ClusterLoadAssignment::default()
        };
        let localities = assignment.encode_to_vec();
        Self {
            hash: xxh3_64(&localities),
            localities,
            revision,
        }
    }

    /// The encoded resource. Protobuf merges messages that follow each other.
    pub(crate) fn resource(&self, name: &str) -> Vec<u8> {
        let named = ClusterLoadAssignment {
            cluster_name: name.to_owned(),
            ..ClusterLoadAssignment::default()
        };
        [&named.encode_to_vec()[..], &self.localities].concat()
    }
}

/// The reason why xDS clients do not get the main endpoint of an available instance, if there is one.
pub fn omission(instance: &ResolvedInstance) -> Option<&'static str> {
    address(instance, instance.spec().endpoints().iter().next()?).err()
}

fn address(instance: &ResolvedInstance, endpoint: &Endpoint) -> Result<SocketAddr, &'static str> {
    let ip = endpoint.address.ip().ok_or("its address is a host name")?;
    if instance.weight().get() == 0 {
        return Err("its weight is 0");
    }
    if Attributes::of(instance).is_some_and(|attributes| attributes.has_no_port) {
        return Err("it has no port");
    }
    Ok(SocketAddr::new(ip.to_canonical(), endpoint.port.get()))
}

/// One locality for each region, zone, version and weight of the available instances.
fn localities(
    instances: &[ResolvedInstance],
    selection: &Selection,
    preferred: Option<&Locality>,
) -> Vec<LocalityLbEndpoints> {
    // gRPC rejects a list that has an address twice.
    let mut by_address = BTreeMap::new();
    for instance in instances {
        let (spec, weight) = (instance.spec(), u32::from(instance.weight().get()));
        let is_selected = Filter::default().matches(&instance.instance, &instance.standing) && selection.matches(spec);
        let endpoint = spec
            .endpoints()
            .iter()
            .find(|endpoint| selection.matches_endpoint(endpoint));
        if is_selected && let Some(Ok(address)) = endpoint.map(|endpoint| address(instance, endpoint)) {
            match by_address.entry(address) {
                Entry::Vacant(entry) => drop(entry.insert((spec, weight))),
                Entry::Occupied(entry) => entry.into_mut().1 += weight,
            }
        }
    }
    let mut groups: BTreeMap<_, Vec<LbEndpoint>> = BTreeMap::new();
    for (address, (spec, weight)) in by_address {
        let (locality, version) = (spec.locality(), text(spec.version()));
        let group = (
            distance(locality, preferred),
            &locality.region,
            &locality.zone,
            version,
            weight,
        );
        groups.entry(group).or_default().push(lb_endpoint(address, weight));
    }
    // gRPC rejects a gap in the priorities.
    let mut distances: Vec<u8> = groups.keys().map(|(distance, ..)| *distance).collect();
    distances.dedup();
    let localities = groups
        .into_iter()
        .map(|((distance, region, zone, version, weight), lb_endpoints)| {
            LocalityLbEndpoints {
                locality: Some(core::Locality {
                    region: text(region.as_ref()),
                    zone: text(zone.as_ref()),
                    sub_zone: format!("{version}/{weight}"),
                }),
                // The weights of the largest service add up to less than 2^30.
                load_balancing_weight: Some(UInt32Value {
                    value: lb_endpoints.iter().map(|_| weight).sum(),
                }),
                priority: distances.iter().map(|nearer| u32::from(*nearer < distance)).sum(),
                lb_endpoints,
                ..LocalityLbEndpoints::default()
            }
        });
    localities.collect()
}

/// 0 in the preferred zone, 1 in its region, and 2 elsewhere.
fn distance(locality: &Locality, preferred: Option<&Locality>) -> u8 {
    let Some(Locality { region, zone }) = preferred else {
        return 0;
    };
    let is_same_region = region
        .as_ref()
        .zip(locality.region.as_ref())
        .map(|(one, other)| one == other);
    match (is_same_region, zone.is_some() && *zone == locality.zone) {
        (Some(true) | None, true) => 0,
        (Some(true), false) => 1,
        (Some(false), _) | (None, false) => 2,
    }
}

fn lb_endpoint(address: SocketAddr, weight: u32) -> LbEndpoint {
    let socket = core::SocketAddress {
        address: address.ip().to_string(),
        port_specifier: Some(PortSpecifier::PortValue(address.port().into())),
        ..core::SocketAddress::default()
    };
    LbEndpoint {
        load_balancing_weight: Some(UInt32Value { value: weight }),
        host_identifier: Some(HostIdentifier::Endpoint(wire::Endpoint {
            address: Some(core::Address {
                address: Some(address::Address::SocketAddress(socket)),
            }),
            ..wire::Endpoint::default()
        })),
        ..LbEndpoint::default()
    }
}

fn text(value: Option<&impl ToString>) -> String {
    value.map(ToString::to_string).unwrap_or_default()
}
