//! The guarantees under faults of processes, disks and networks.

#[cfg(feature = "long")]
mod elections;
mod failover;
mod faults;
#[cfg(feature = "long")]
mod flips;
#[cfg(feature = "long")]
mod full_disk;
#[cfg(feature = "long")]
mod partial;
#[cfg(feature = "long")]
mod power_cut;
#[cfg(feature = "long")]
mod power_images;
#[cfg(feature = "long")]
mod snapshots;
#[cfg(feature = "long")]
mod staleness;
