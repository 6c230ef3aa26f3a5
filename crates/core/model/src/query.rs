//! Queries of the catalog: filters and consistency.

mod consistency;
mod explanation;
mod filter;
mod sets;

pub use consistency::{Consistency, MaxStaleness};
pub use explanation::{Cause, ExplainedInstance, ResolveRule};
pub use filter::{Filter, Include, Mismatch};
pub use sets::{AvailabilitySet, HealthSet};
