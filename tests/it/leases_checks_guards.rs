//! How the cluster finds out that an instance is dead.

mod keep_alive;
mod leases;
mod probes;
