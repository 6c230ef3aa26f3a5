//! Groups endpoints into localities and priorities.
//!
//! gRPC ignores the weights of endpoints, and follows those of localities. So endpoints are in the same locality only if
//! they have the same weight, and all kinds of client distribute alike.
//!
//! gRPC also retains a locality or a priority for 15 minutes after it has left the list, and keeps connecting to its old
//! endpoints, with a growing backoff. An instance that returns at such an address is unusable until the backoff ends.
//! So the localities for gRPC are only numbered, and spare ones replace those that are no longer needed.

use std::{collections::BTreeMap, iter, net::SocketAddr};

use envoy_types::pb::{
    envoy::config::{
        core::v3::{self as core, address, socket_address::PortSpecifier},
        endpoint::v3::{self as wire, LbEndpoint, LocalityLbEndpoints, lb_endpoint::HostIdentifier},
    },
    google::protobuf::UInt32Value,
};
use quorate_model::Locality;

use crate::endpoints::Target;

/// The spare localities of a priority, and thus the different weights that can leave it in one response. A rolling
/// restart needs one, and each costs the client a balancer.
const SPARES: u8 = 4;

/// The zone, the region, and the rest.
const DISTANCES: u8 = 3;

/// The endpoints of a name, each with its first instance and its weight. gRPC rejects a list that has an address twice.
pub(crate) type Weighted<'a> = BTreeMap<SocketAddr, (&'a Target<'a>, u32)>;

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
    /// The C core and grpc-js, which retain the old endpoints of an empty locality too.
    RetainingGrpc,
}

// === impl Program ===

impl Program {
    pub(crate) fn of_user_agent(name: &[u8]) -> Self {
        if name.starts_with(b"gRPC C-core") || name.starts_with(b"gRPC Node") {
            Self::RetainingGrpc
        } else if name.starts_with(b"gRPC") {
            Self::Grpc
        } else {
            Self::Proxy
        }
    }
}

// === impl Layout ===

impl Layout {
    pub(crate) fn localities(&self, endpoints: Weighted<'_>) -> Vec<LocalityLbEndpoints> {
        let mut by_distance: BTreeMap<u8, Weighted<'_>> = BTreeMap::new();
        for (address, (target, weight)) in endpoints {
            let distance = distance(target.locality, self.preferred.as_ref());
            by_distance
                .entry(distance)
                .or_default()
                .insert(address, (target, weight));
        }
        // gRPC rejects a gap in the priorities, so the empty ones are last.
        let endpoints = by_distance.into_values().chain(iter::repeat_with(Weighted::new));
        let count = if self.preferred.is_some() { DISTANCES } else { 1 };
        let localities = (0..count)
            .zip(endpoints)
            .flat_map(|(priority, endpoints)| match self.program {
                Program::Proxy => named(priority, endpoints),
                Program::Grpc | Program::RetainingGrpc => numbered(priority, endpoints, self.program),
            });
        localities.collect()
    }
}

/// One locality for each region, zone, version and weight.
fn named(priority: u8, endpoints: Weighted<'_>) -> Vec<LocalityLbEndpoints> {
    let mut groups: BTreeMap<_, Vec<SocketAddr>> = BTreeMap::new();
    for (address, (target, weight)) in endpoints {
        let group = (&target.locality.region, &target.locality.zone, &target.version, weight);
        groups.entry(group).or_default().push(address);
    }
    let localities = groups.into_iter().map(|((region, zone, version, weight), addresses)| {
        let name = core::Locality {
            region: text(region.as_ref()),
            zone: text(zone.as_ref()),
            sub_zone: format!("{version}/{weight}"),
        };
        locality(name, priority, weight, &addresses)
    });
    localities.collect()
}

/// One locality for each weight, and the spare ones. The highest weight is first, so that a canary moves no endpoint.
fn numbered(priority: u8, endpoints: Weighted<'_>, program: Program) -> Vec<LocalityLbEndpoints> {
    let mut groups: BTreeMap<u32, Vec<SocketAddr>> = BTreeMap::new();
    for (address, (_, weight)) in endpoints {
        groups.entry(weight).or_default().push(address);
    }
    let spares = (1..=SPARES).map(|number| {
        // Nothing can listen on port 0, and gRPC calls only localities to which it is connected.
        let placeholder = SocketAddr::from(([127, 0, priority, number], 0));
        (
            1,
            Vec::from_iter((program == Program::RetainingGrpc).then_some(placeholder)),
        )
    });
    let groups = groups.into_iter().rev().chain(spares).enumerate();
    let localities = groups.map(|(number, (weight, addresses))| {
        let name = core::Locality {
            sub_zone: format!("{priority}.{number}"),
            ..core::Locality::default()
        };
        locality(name, priority, weight, &addresses)
    });
    localities.collect()
}

fn locality(name: core::Locality, priority: u8, weight: u32, addresses: &[SocketAddr]) -> LocalityLbEndpoints {
    let sum: u32 = addresses.iter().map(|_| weight).sum();
    LocalityLbEndpoints {
        locality: Some(name),
        // gRPC ignores a locality with the weight 0.
        load_balancing_weight: Some(UInt32Value { value: sum.max(1) }),
        priority: priority.into(),
        lb_endpoints: addresses.iter().map(|address| lb_endpoint(*address, weight)).collect(),
        ..LocalityLbEndpoints::default()
    }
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
