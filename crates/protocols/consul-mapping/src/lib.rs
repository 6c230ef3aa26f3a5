//! How the nodes, services and checks of Consul are stored in the catalog.
//!
//! A service is an instance in the default namespace. A node with checks or attributes has a *record*: an instance of
//! `consul/nodes`. This is a stored format, which the Consul API writes and DNS reads as well.

pub mod attributes;
pub mod copies;
pub mod discovery;
pub mod duration;
pub mod names;
pub mod queries;
pub mod tags;
