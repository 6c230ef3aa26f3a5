//! Requests about services and their instances: writes, reads, overrides and copies.

pub(crate) mod address_index;
pub(crate) mod available;
mod explain;
pub(crate) mod feed;
pub(crate) mod follower;
pub(crate) mod hosts;
mod known_origins;
pub(crate) mod mirrors;
pub(crate) mod names;
pub(crate) mod operator;
pub(crate) mod pick_state;
mod queries;
pub(crate) mod readable;
pub(crate) mod reads;
pub(crate) mod search;
pub(crate) mod selection;
pub(crate) mod service_changes;
pub(crate) mod service_metrics;
mod team;
pub(crate) mod writes;
