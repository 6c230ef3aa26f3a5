//! How the cluster finds out that an instance is dead.

#[cfg(feature = "long")]
mod keep_alive;
mod leases;
#[cfg(feature = "long")]
mod probes;
