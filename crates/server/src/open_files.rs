//! The limit of open files, and its distribution among connections and other uses.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::listener::{HANDSHAKES_MAX, SURPLUS_MAX};

/// Files that are reserved for other uses than accepted connections: the log, snapshots, connections to peers, 256
/// health checks and 32 name lookups.
const OWN_FILES: u64 = 512;

/// Files for connections from peers. Each peer has a few, which leaves enough for 768 probes on their behalf.
const PEER_CONNECTIONS: u64 = 1_024;

/// Files for DNS connections, however low the limit is. They reduce no other limit.
const DNS_CONNECTIONS_MIN: u64 = 256;

/// The maximum number of files for DNS connections: enough for proxies that ask for 10,000 names at once.
const DNS_CONNECTIONS_MAX: u64 = 4_096;

/// The limit of open files of this process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct OpenFiles {
    max: u64,
}

// === impl OpenFiles ===

impl OpenFiles {
    /// Raises the soft limit to the hard limit, and returns it.
    pub(crate) fn raise() -> Self {
        let limit = getrlimit(Resource::Nofile);
        let raised = Rlimit {
            current: limit.maximum,
            ..limit
        };
        let current = match setrlimit(Resource::Nofile, raised) {
            Ok(()) => limit.maximum,
            // Some systems reject a limit above what their kernel supports, even if it is the hard limit.
            Err(_) => limit.current,
        };
        Self {
            max: current.unwrap_or(u64::MAX),
        }
    }

    /// The limit.
    pub(crate) fn max(self) -> u64 {
        self.max
    }

    /// The limit of client connections: three eighths of a low limit of open files; with a high limit, all files that
    /// are not reserved. Surplus connections, and with TLS connections during the handshake, are not included.
    pub(crate) fn client_connections_max(self, with_tls: bool) -> usize {
        // Twice the number of handshakes: those of clients, and the fewer ones of peers and refused connections.
        let handshakes = if with_tls { 2 * HANDSHAKES_MAX as u64 } else { 0 };
        let left = self
            .max
            .saturating_sub(OWN_FILES + PEER_CONNECTIONS + SURPLUS_MAX as u64 + handshakes);
        to_usize(left.max(self.max / 8 * 3))
    }

    /// The same for each of several listeners. Each further one needs files for its surplus connections and handshakes.
    pub(crate) fn shared_client_connections_max(self, listeners: usize, with_tls: bool) -> usize {
        let all = self.client_connections_max(with_tls);
        let reserved = (listeners - 1) * (SURPLUS_MAX + if with_tls { HANDSHAKES_MAX } else { 0 });
        (all.saturating_sub(reserved).max(all / listeners) / listeners).max(1)
    }

    /// The limit of DNS connections: a sixteenth of a usual limit of open files.
    pub(crate) fn dns_connections_max(self) -> usize {
        to_usize((self.max / 16).clamp(DNS_CONNECTIONS_MIN, DNS_CONNECTIONS_MAX))
    }

    /// The files that remain beside a DNS server.
    pub(crate) fn without_dns(self) -> Self {
        Self {
            max: self.max - (self.dns_connections_max() as u64 - DNS_CONNECTIONS_MIN),
        }
    }

    /// The limit of peer connections: an eighth of a low limit of open files.
    pub(crate) fn peer_connections_max(self) -> usize {
        to_usize(PEER_CONNECTIONS.min(self.max / 8))
    }
}

/// At least one, so that the listener works with any limit.
fn to_usize(connections: u64) -> usize {
    usize::try_from(connections).unwrap_or(usize::MAX).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_is_raised_to_the_hard_limit() {
        let hard = getrlimit(Resource::Nofile).maximum;
        let raised = OpenFiles::raise();
        assert_eq!(raised.max(), hard.unwrap_or(u64::MAX));
        assert_eq!(getrlimit(Resource::Nofile).current, hard);
    }

    #[test]
    fn connections_leave_files_for_storage_and_probes() {
        for max in (1_024..20_000).chain([65_536, 1 << 20]) {
            let files = OpenFiles { max };
            let connections = files.client_connections_max(false) + files.peer_connections_max() + SURPLUS_MAX;
            let left = max - connections as u64;
            assert!(left >= OWN_FILES.min(max * 3 / 8), "{left} of {max} files are left");
            for listeners in 1..=3 {
                let each = files.shared_client_connections_max(listeners, false);
                let shared = listeners * each + (listeners - 1) * SURPLUS_MAX;
                assert!(
                    shared <= files.client_connections_max(false),
                    "{listeners} listeners use {shared} of {max} files"
                );
            }
        }
        assert_eq!(OpenFiles { max: 1_024 }.client_connections_max(false), 384);
        assert_eq!(OpenFiles { max: 65_536 }.client_connections_max(false), 63_872);
        assert_eq!(OpenFiles { max: 65_536 }.client_connections_max(true), 61_824);
        for (max, dns, left) in [(200, 256, 200), (8_192, 512, 7_936), (100_000, 4_096, 96_160)] {
            let files = OpenFiles { max };
            assert_eq!((files.dns_connections_max(), files.without_dns().max()), (dns, left));
        }
    }
}
