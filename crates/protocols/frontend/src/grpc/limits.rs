//! The limits of the gRPC front end, each with its reason.

use std::time::Duration;

use quorate_model::limits;

/// Limits on requests, responses and streams.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Limits {
    /// Bytes of one request.
    pub(super) request_len_max: usize,
    /// Bytes of a request for health or reflection, which need no token. It has only names, and responses repeat them.
    pub(super) name_request_len_max: usize,
    /// Bytes of a request about leases, which any token may send: enough for the most renewals with their loads.
    pub(super) lease_request_len_max: usize,
    /// Bytes of one page of a list: far below 4 MiB, the default limit of gRPC clients.
    pub(super) page_len_max: usize,
    /// Bytes of one resolve response without pages: enough for a full service with instances of common size.
    pub(super) resolve_len_max: usize,
    /// Open streams of renewals: one for each client process of this member. Each costs some KiB.
    pub(super) keep_alive_streams_max: usize,
    /// Streams of renewals on one connection: a process needs one, and a proxy combines the streams of many.
    pub(super) keep_alive_streams_per_connection_max: usize,
    /// The time after which a stream of renewals ends without a frame: twelve renewal intervals of the default TTL. A
    /// client with longer intervals opens a new stream each time, which costs little.
    pub(super) keep_alive_idle_max: Duration,
    /// Watch streams on one connection: a process needs one, and a proxy combines the streams of many.
    pub(super) watch_streams_per_connection_max: usize,
    /// The time for the first message of a watch stream to arrive. Clients have it ready when they open the stream.
    pub(super) watch_open_timeout: Duration,
}

// === impl Limits ===

impl Default for Limits {
    fn default() -> Self {
        Self {
            request_len_max: limits::REQUEST_LEN_MAX,
            name_request_len_max: 2 << 10,
            lease_request_len_max: 256 << 10,
            page_len_max: 1 << 20,
            resolve_len_max: 16 << 20,
            keep_alive_streams_max: 50_000,
            keep_alive_streams_per_connection_max: 256,
            keep_alive_idle_max: Duration::from_secs(60),
            watch_streams_per_connection_max: 256,
            watch_open_timeout: Duration::from_secs(10),
        }
    }
}
