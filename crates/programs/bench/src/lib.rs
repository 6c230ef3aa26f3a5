//! The load generator.
//!
//! [`load()`] measures throughput and latency of calls. [`hold()`] keeps many leases alive and measures lapses, renewal
//! latency and server load. [`watch()`] measures when watchers receive changes and whether they miss any.
//!
//! With an [`adapter`], the same code measures another product.

pub mod adapter;
mod deliveries;
mod error;
mod files;
mod hold;
mod latencies;
mod load;
mod processes;
mod targets;
mod watch;
mod workload;

pub use error::Error;
pub use hold::{Figures, FindMax, HoldPlan, LEASES_MAX, find_max, hold};
pub use load::{CALLERS_MAX, LoadFigures, load};
pub use watch::{WATCHERS_MAX, WatchFigures, WatchPlan, watch};
pub use workload::{LoadPlan, Workload};
