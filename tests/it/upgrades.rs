//! Upgrades from the binaries and the data of each release.

mod release_data;
mod rolling;
