//! Integration tests with raft nodes in one process: gRPC over in-memory pipes, and the production log over a disk in
//! memory.
#![expect(
    clippy::disallowed_methods,
    reason = "tests use the real clock, and their tasks end with them"
)]
#![expect(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

mod backup;
mod cluster;
mod full_disk;
mod leader_failover;
mod log_time;
mod lost_entries;
mod network;
mod observer;
mod quorum_loss;
mod read_only;
mod reads;
mod replication;
mod rounds;
mod sick_members;
mod slow_network;
mod snapshots;
