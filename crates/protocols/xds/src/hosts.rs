//! Replaces host names by their addresses: clients accept only IP addresses as endpoints.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use quorate_model::{Address, limits::INSTANCES_PER_SERVICE_MAX};
use quorate_registry::{CallerRegistry, ReadableCatalog, domain_name::Selection};
use tokio::time::Instant;

use crate::{endpoints::Target, localities::Weighted};

/// How long a list with host names is used before their addresses are read again.
const LIFETIME: Duration = Duration::from_secs(1);

/// The same during the first [`LIFETIME`] of a lookup that clients wait for.
const PENDING_LIFETIME: Duration = Duration::from_millis(100);

/// The sum up to which weights are scaled. That of the largest service is smaller, and clients accept twice as much.
const WEIGHT_SUM_MAX: u64 = 1 << 30;

/// Finds the addresses of host names.
pub trait HostResolver: fmt::Debug + Send + Sync {
    /// The known addresses of `names`, which are hosts of the selected instances. Starts lookups, and does not wait.
    fn resolve(
        &self,
        registry: &CallerRegistry,
        catalog: &ReadableCatalog,
        selection: &Selection,
        names: &BTreeSet<&Address>,
    ) -> ResolvedHosts;
}

/// The addresses of the host names of a service.
#[derive(Debug, Default)]
pub struct ResolvedHosts {
    /// By name, each in ascending order.
    pub addresses: BTreeMap<Address, Vec<IpAddr>>,
    /// The start of the latest lookup of a name that has no result yet.
    pub pending_since: Option<Instant>,
    /// Whether some names were read from the catalog, so that the result depends on the caller's permissions.
    pub uses_catalog: bool,
}

impl ResolvedHosts {
    /// How long a list with these addresses is used.
    pub(crate) fn lifetime(&self) -> Duration {
        match self.pending_since {
            Some(since) if since.elapsed() < LIFETIME => PENDING_LIFETIME,
            _ => LIFETIME,
        }
    }

    /// Divides the weight of each instance among its addresses. All weights are scaled, so that they stay integers.
    pub(crate) fn endpoints<'a>(&self, targets: &'a [Target<'a>]) -> Weighted<'a> {
        // No list is longer than that of the largest service: gRPC accepts responses of 4 MiB.
        let count_max = (INSTANCES_PER_SERVICE_MAX / targets.len().max(1)).max(1);
        let addresses: Vec<_> = targets
            .iter()
            .map(|target| self.usable(target.host, count_max))
            .collect();
        let sum: u64 = targets.iter().map(|target| u64::from(target.weight)).sum();
        let scale_max = (WEIGHT_SUM_MAX / sum.max(1)).max(1);
        let counts = addresses.iter().map(|ips| ips.len() as u64);
        let scale = counts.fold(1, |scale: u64, count| {
            let mut multiples = (1..=count).map(|factor| scale * factor);
            let common = multiples.find(|multiple| multiple.is_multiple_of(count));
            common.unwrap_or(scale).min(scale_max)
        });
        let mut endpoints = Weighted::new();
        for (target, ips) in targets.iter().zip(&addresses) {
            for ip in ips {
                let part = (u64::from(target.weight) * scale).div_ceil(ips.len() as u64);
                let (_, weight) = endpoints
                    .entry(SocketAddr::new(*ip, target.port))
                    .or_insert((target, 0));
                *weight += u32::try_from(part).expect("the scale keeps the sum of the weights in range");
            }
        }
        endpoints
    }

    /// The IPv4 addresses of a host, or else its IPv6 addresses. Envoy would fail requests to a family that the
    /// instance does not listen on.
    fn usable(&self, host: &Address, count_max: usize) -> Vec<IpAddr> {
        if let Some(ip) = host.ip() {
            return vec![ip.to_canonical()];
        }
        let all = self.addresses.get(host).into_iter().flatten().map(IpAddr::to_canonical);
        let all = all.filter(|ip| Address::from(*ip).check_destination().is_ok());
        let has_ipv4 = all.clone().any(|ip| ip.is_ipv4());
        all.filter(|ip| ip.is_ipv4() == has_ipv4).take(count_max).collect()
    }
}
