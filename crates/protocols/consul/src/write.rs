//! Writes. A handler reads the catalog, and turns its request into a plan: an atomic batch, with conditions on what it
//! has read. If one of them fails, the handler runs again.

pub(crate) mod checks;
mod early_renewal;
mod edit;
pub(crate) mod external;
pub(crate) mod maintenance;
mod plan;
pub(crate) mod services;
mod shared_ids;
mod store;
