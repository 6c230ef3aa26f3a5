//! Writes. A handler reads the catalog, and turns its request into a plan: an atomic batch, with conditions on what it
//! has read. If one of them fails, the handler runs again.
//!
//! As single writes, two requests through different members could undo each other. A set is protected by conditions on
//! its members, and by one that none was added: a digest of a node would make all registrations on a host conflict.
//!
//! A write finds only the registrations that its caller may change, or a client could block another service by using
//! its ids. It reaches a service on another node only if that has an `Address` of its own, and its id was never on two
//! nodes: programs behind NAT change their address, and many use the same id on all hosts.

pub(crate) mod checks;
mod early_renewal;
mod edit;
pub(crate) mod external;
pub(crate) mod maintenance;
mod plan;
pub(crate) mod services;
mod shared_ids;
mod store;
