//! Interface of clusters that grant and renew leases.

use quorate_model::LeaseTtl;
use tokio::{sync::mpsc, task::JoinSet};

use crate::Error;

/// A cluster that grants and renews leases.
pub trait LeaseTarget: Send + Sync + 'static {
    /// Version of the product.
    fn version(&self) -> impl Future<Output = Result<String, Error>> + Send;

    /// Number of servers. The parameter `server` of all methods is an index below it.
    fn server_count(&self) -> usize;

    /// Grants a lease.
    fn grant(&self, server: usize, ttl: LeaseTtl) -> impl Future<Output = Result<u64, String>> + Send;

    /// Registers an instance with each lease. `offset` is the number of leases before the first one.
    fn register(&self, server: usize, offset: usize, leases: &[u64])
    -> impl Future<Output = Result<(), String>> + Send;

    /// Revokes a lease. Errors are ignored: the lease expires anyway.
    fn revoke(&self, server: usize, lease: u64) -> impl Future<Output = ()> + Send;

    /// Opens a stream of renewals. If the server cannot be reached, the results are closed.
    fn renew(&self, server: usize) -> RenewalStream;

    /// Index of the last log entry.
    fn log_index(&self) -> impl Future<Output = Result<u64, String>> + Send;

    /// Number of these leases that have lapsed. `leases` is sorted.
    fn lapsed(&self, leases: &[u64]) -> impl Future<Output = Result<u64, String>> + Send;
}

/// A stream of renewals to one server.
pub struct RenewalStream {
    /// Frames: a number, and the leases to renew. Unbounded, because the sender follows a schedule and stops if
    /// responses are missing.
    pub frames: mpsc::UnboundedSender<(u64, Vec<u64>)>,
    /// Results of the frames. Closed when the stream ends.
    pub results: mpsc::Receiver<FrameResult>,
    /// Ends the stream when it is dropped.
    pub tasks: JoinSet<()>,
}

/// Result of a frame or of a part of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FrameResult {
    /// Number of the frame.
    pub frame: u64,
    /// Leases that were renewed.
    pub renewed: u64,
    /// Leases that had lapsed or did not exist.
    pub lapsed: u64,
}
