//! Upgrades from the binaries and the data of each release.

mod old_clusters;
mod programs;
mod release_data;
pub(crate) mod rolling;
