//! The changes that watchers received, compared with those that were made.
//!
//! Deliveries are timed where this process receives them, and all watchers share one thread. In an unoptimised build,
//! about 7 µs per delivery are therefore part of the figures, for every system.

mod ack_times;
mod delivery_tracker;
mod stats;

pub use stats::{ChangeMarker, Watcher};
pub(crate) use stats::{DeliveryStats, WatchStats};
