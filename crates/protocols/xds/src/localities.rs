//! Groups endpoints into localities and priorities.
//!
//! gRPC ignores the weights of endpoints, and follows those of localities. So endpoints are in the same locality only if
//! they have the same weight, and all kinds of client distribute alike.
//!
//! gRPC also retains a locality or a priority for 15 minutes after it has left the list, and keeps connecting to its old
//! endpoints, with a growing backoff. An instance that returns at such an address is unusable until the backoff ends.
//! So the localities for gRPC are only numbered, and a locality that is no longer needed is first sent as a spare.
//!
//! The C core and grpc-js skip empty localities, so their spares have a loopback address with the port 0. They also
//! keep their empty priorities, which grpc-go would not update. The user agent selects the form. Weights of localities
//! rule out ring hash, for which gRPC would count each weight twice.

use std::{
    collections::BTreeMap,
    iter,
    net::{Ipv4Addr, SocketAddr},
};

use envoy_types::pb::envoy::config::{
    core::v3::{self as core, address, socket_address::PortSpecifier},
    endpoint::v3::{self as wire, LbEndpoint, LocalityLbEndpoints, lb_endpoint::HostIdentifier},
};
use prost::Message;
use quorate_model::Locality;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{
    endpoints::Target,
    message,
    resources::uint32,
    slots::{ClientSlots, DISTANCES, Group},
};

/// The number of a spare locality that each priority always has: gRPC identifies a priority by its localities.
const ANCHOR: u32 = 0;

/// The endpoints of a name, each with its first instance and its weight. gRPC rejects a list that has an address twice.
pub(crate) type Weighted<'a> = BTreeMap<SocketAddr, (&'a Target<'a>, u32)>;

/// The localities of a name, which all clients with one layout share.
#[derive(Debug, Default)]
pub(crate) struct Localities {
    encoded: Vec<Vec<u8>>,
    /// For gRPC, the group of each locality, from which each stream derives its name.
    groups: Option<Vec<Group>>,
}

/// A `ClusterLoadAssignment` whose localities are encoded already.
#[derive(Message)]
struct Assignment {
    #[prost(string, tag = "1")]
    cluster_name: String,
    #[prost(bytes = "vec", repeated, tag = "2")]
    endpoints: Vec<Vec<u8>>,
}

/// The properties of a client that its localities depend on.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Layout {
    pub(crate) program: Program,
    pub(crate) preferred: Option<Locality>,
}

/// A kind of client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Program {
    /// Envoy, and unknown clients.
    Proxy,
    Grpc,
    /// The C core, grpc-js and grpc-java, which retain the old endpoints of an empty locality too.
    RetainingGrpc,
}

// === impl Program ===

impl Program {
    pub(crate) fn of_user_agent(name: &[u8]) -> Self {
        let retaining: [&[u8]; 3] = [b"gRPC C-core", b"gRPC Node", b"gRPC Java"];
        if retaining.iter().any(|start| name.starts_with(start)) {
            Self::RetainingGrpc
        } else if name.starts_with(b"gRPC") {
            Self::Grpc
        } else {
            Self::Proxy
        }
    }
}

// === impl Localities ===

impl Localities {
    pub(crate) fn hash(&self) -> u64 {
        let groups = self.groups.iter().flatten();
        let distances = groups.fold(u64::from(self.groups.is_some()), |bits, group| {
            bits | (2 << group.distance)
        });
        (self.encoded.iter()).fold(distances, |hash, locality| xxh3_64_with_seed(locality, hash))
    }

    pub(crate) fn encoded_len(&self) -> usize {
        self.encoded.iter().map(Vec::len).sum()
    }

    /// The approximate memory in bytes. The addresses of a group are about as long as its encoding.
    pub(crate) fn memory(&self) -> usize {
        self.encoded
            .iter()
            .map(|locality| 2 * locality.len() + size_of::<(Group, Vec<u8>)>())
            .sum()
    }
}

// === impl Layout ===

impl Layout {
    pub(crate) fn localities(&self, endpoints: Weighted<'_>) -> Localities {
        let mut by_distance: BTreeMap<u8, Weighted<'_>> = BTreeMap::new();
        for (address, (target, weight)) in endpoints {
            let distance = distance(target.locality, self.preferred.as_ref());
            by_distance
                .entry(distance)
                .or_default()
                .insert(address, (target, weight));
        }
        if self.program != Program::Proxy {
            let priorities = (0..DISTANCES).zip(self.distances(|distance| by_distance.contains_key(&distance)));
            let groups = priorities.flat_map(|(priority, distance)| {
                by_weight(priority, distance, by_distance.remove(&distance).unwrap_or_default())
            });
            let (groups, encoded) = groups.unzip();
            return Localities {
                groups: Some(groups),
                encoded,
            };
        }
        let priorities = (0..DISTANCES).zip(by_distance.into_values());
        let named = priorities.flat_map(|(priority, endpoints)| named(priority, endpoints));
        Localities {
            groups: None,
            encoded: named.map(|locality| locality.encode_to_vec()).collect(),
        }
    }

    /// The encoded resource of a name. Protobuf merges messages that follow each other.
    pub(crate) fn resource(&self, name: &str, localities: &Localities, slots: &mut ClientSlots) -> Vec<u8> {
        let mut resource = Assignment {
            cluster_name: name.to_owned(),
            endpoints: Vec::new(),
        };
        let Some(groups) = &localities.groups else {
            resource.endpoints.clone_from(&localities.encoded);
            return resource.encode_to_vec();
        };
        let slots = slots.assign(name, groups);
        let distances = self.distances(|distance| groups.iter().any(|group| group.distance == distance));
        for (priority, distance) in (0..DISTANCES).zip(distances) {
            let used = groups.iter().zip(&slots.numbers).zip(&localities.encoded);
            for ((_, number), encoded) in used.filter(|((group, _), _)| group.distance == distance) {
                resource.endpoints.push(with_name(distance, *number, encoded));
            }
            let retired = slots.retired.iter().filter(|(old, _)| *old == distance);
            for (index, number) in (0..).zip(retired.map(|(_, number)| *number).chain(iter::once(ANCHOR))) {
                let encoded = self.spare(priority, index).encode_to_vec();
                resource.endpoints.push(with_name(distance, number, &encoded));
            }
        }
        resource.encode_to_vec()
    }

    /// The distance of each priority of gRPC. grpc-go does not update a priority that it is not using, so spare
    /// localities would not clear it. But it starts anew with a priority that has left the list.
    fn distances(&self, has_endpoints: impl Fn(u8) -> bool) -> Vec<u8> {
        let keeps_empty = self.program == Program::RetainingGrpc && self.preferred.is_some();
        let distances: Vec<u8> = (0..DISTANCES)
            .filter(|distance| keeps_empty || has_endpoints(*distance))
            .collect();
        if distances.is_empty() { vec![0] } else { distances }
    }

    fn spare(&self, priority: u8, index: u32) -> LocalityLbEndpoints {
        // Nothing can listen on port 0, and gRPC calls only localities to which it is connected.
        let placeholder = SocketAddr::from((
            Ipv4Addr::from_bits(Ipv4Addr::new(127, priority, 0, 1).to_bits() + index),
            0,
        ));
        locality(
            None,
            priority,
            1,
            (self.program == Program::RetainingGrpc)
                .then_some(placeholder)
                .as_slice(),
        )
    }
}

fn with_name(distance: u8, number: u32, encoded: &[u8]) -> Vec<u8> {
    let name = message!(LocalityLbEndpoints {
        locality: Some(message!(core::Locality {
            sub_zone: format!("{distance}.{number}"),
        })),
    });
    [&name.encode_to_vec(), encoded].concat()
}

/// One locality for each region, zone, version and weight.
fn named(priority: u8, endpoints: Weighted<'_>) -> Vec<LocalityLbEndpoints> {
    let mut groups: BTreeMap<_, Vec<SocketAddr>> = BTreeMap::new();
    for (address, (target, weight)) in endpoints {
        let group = (&target.locality.region, &target.locality.zone, &target.version, weight);
        groups.entry(group).or_default().push(address);
    }
    let localities = groups.into_iter().map(|((region, zone, version, weight), addresses)| {
        let name = message!(core::Locality {
            region: text(region.as_ref()),
            zone: text(zone.as_ref()),
            sub_zone: format!("{version}/{weight}"),
        });
        locality(Some(name), priority, weight, &addresses)
    });
    localities.collect()
}

/// One encoded locality without a name for each weight, the highest weight first.
fn by_weight(priority: u8, distance: u8, endpoints: Weighted<'_>) -> Vec<(Group, Vec<u8>)> {
    let mut groups: BTreeMap<u32, Vec<SocketAddr>> = BTreeMap::new();
    for (address, (_, weight)) in endpoints {
        groups.entry(weight).or_default().push(address);
    }
    let localities = groups.into_iter().rev().map(|(weight, addresses)| {
        let encoded = locality(None, priority, weight, &addresses).encode_to_vec();
        let group = Group {
            distance,
            weight,
            addresses,
        };
        (group, encoded)
    });
    localities.collect()
}

fn locality(name: Option<core::Locality>, priority: u8, weight: u32, addresses: &[SocketAddr]) -> LocalityLbEndpoints {
    let sum: u32 = addresses.iter().map(|_| weight).sum();
    message!(LocalityLbEndpoints {
        locality: name,
        // gRPC ignores a locality with the weight 0.
        load_balancing_weight: Some(uint32(sum.max(1))),
        priority: priority.into(),
        lb_endpoints: addresses.iter().map(|address| lb_endpoint(*address, weight)).collect(),
    })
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
    let socket = message!(core::SocketAddress {
        address: address.ip().to_string(),
        port_specifier: Some(PortSpecifier::PortValue(address.port().into())),
    });
    message!(LbEndpoint {
        load_balancing_weight: Some(uint32(weight)),
        host_identifier: Some(HostIdentifier::Endpoint(message!(wire::Endpoint {
            address: Some(message!(core::Address {
                address: Some(address::Address::SocketAddress(socket)),
            })),
        }))),
    })
}

fn text(value: Option<&impl ToString>) -> String {
    value.map_or_default(ToString::to_string)
}
