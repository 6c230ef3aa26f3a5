//! Upgrades from the binaries and the data of each release.

mod programs;
mod release_data;
pub(crate) mod rolling;
