//! The guarantees under faults of processes, disks and networks.

mod elections;
mod failover;
mod faults;
mod flips;
mod full_disk;
mod partial;
mod power_cut;
mod power_images;
mod snapshots;
mod staleness;
