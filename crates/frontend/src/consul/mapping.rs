//! The representation of Consul's nodes, services and checks in the catalog.
//!
//! A service is an instance in the default namespace. A node with checks or attributes has a *record*: an instance of
//! `consul/nodes`.

pub(super) mod attributes;
pub(super) mod checks;
pub(super) mod entities;
pub(super) mod members;
pub(super) mod names;
pub(super) mod shapes;
pub(super) mod ttl;
pub(super) mod view;
