//! Writes. A handler locks a registration (`store`), changes a copy of it (`edit`), and stores the copy.

pub(super) mod checks;
mod edit;
pub(super) mod external;
mod leases;
pub(super) mod maintenance;
pub(super) mod services;
mod store;

pub(super) use store::Locks;
