//! Translates the catalog, as `quorate_consul_mapping` stores it, to the nodes, services and checks of Consul.

pub(crate) mod checks;
pub(crate) mod entities;
pub(crate) mod members;
pub(crate) mod shapes;
pub(crate) mod ttl;
pub(crate) mod view;
pub(crate) mod weights;
