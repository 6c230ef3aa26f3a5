//! Upgrades from the binaries and the data of each release.

mod old_clusters;
#[cfg(feature = "long")]
mod programs;
#[cfg(feature = "long")]
mod release_data;
#[cfg(feature = "long")]
pub(crate) mod rolling;
