//! The addresses of the host names of a service, for xDS.

use super::{
    hosts::Hosts,
    name::{self, Domain, Subject},
    reader::{Endpoint, LONG_BUDGET, Reader},
};
use quorate_model::Address;
use quorate_registry::{CallerRegistry, ReadableCatalog, domain_name::Selection};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};
use tokio::time::Instant;

/// The addresses of the host names of a service.
#[derive(Debug)]
pub struct ServiceHosts {
    /// By name, each in ascending order.
    pub addresses: BTreeMap<Address, Vec<IpAddr>>,
    /// The start of the latest lookup of a name that has no recent result.
    pub pending_since: Option<Instant>,
    /// Whether some names are in our domains, so that the result depends on the caller's permissions.
    pub uses_catalog: bool,
}

impl Hosts {
    /// The known addresses of `names`, which are hosts of the selected instances. Starts lookups, and does not wait.
    pub fn of_service(
        &self,
        (registry, catalog): (&CallerRegistry, &ReadableCatalog),
        datacenter: &str,
        selection: &Selection,
        names: &BTreeSet<&Address>,
    ) -> ServiceHosts {
        let mut reader = Reader::new(registry, catalog, datacenter, LONG_BUDGET);
        let mut texts = names.iter().filter_map(|host| host.host());
        let uses_catalog = texts.any(|text| name::parse(text, datacenter).is_some());
        if uses_catalog {
            let service = Subject::Service {
                selections: vec![selection.clone()],
                is_above: false,
                origin: None,
            };
            // The reader records the targets of the names in our domains.
            reader.read(Domain::Quorate, &service);
        }
        let endpoints: Vec<_> = names.iter().map(|host| Endpoint::new(host, 0, 0)).collect();
        let foreign = reader.foreign_names(&endpoints);
        self.refresh_for(|| catalog.team_of(&selection.key()), &foreign);
        // Read before the addresses, because a lookup may end in between.
        let pending_since = foreign.iter().filter_map(|name| self.awaited_since(name)).max();
        let keeping = self.keeping_addresses();
        let addresses = names
            .iter()
            .map(|&host| (host.clone(), reader.addresses(host, &keeping)));
        ServiceHosts {
            addresses: addresses.collect(),
            pending_since,
            uses_catalog,
        }
    }
}
