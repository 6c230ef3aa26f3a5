//! Resource usage of server processes on this machine.

#[cfg_attr(target_os = "linux", path = "processes/linux.rs")]
#[cfg_attr(not(target_os = "linux"), path = "processes/unsupported.rs")]
mod platform;

use std::collections::HashSet;

use quorate_model::MemberAddress;
use tokio::{net::lookup_host, time::Instant};

use crate::Error;

const BYTES_PER_MIB: f64 = 1_048_576.0;

/// Processor time that processes have used so far.
#[derive(Debug)]
pub(crate) struct Usage {
    at: Instant,
    seconds: f64,
}

/// The resource usage of a process.
struct Stat {
    processor_seconds: f64,
    resident_bytes: u64,
}

// === impl Usage ===

impl Usage {
    /// Reads the processor time of these processes.
    pub(crate) fn of(pids: &[u32]) -> Result<Self, Error> {
        let mut seconds = 0.0;
        for &pid in pids {
            seconds += platform::stat(pid)?.processor_seconds;
        }
        Ok(Self {
            at: Instant::now(),
            seconds,
        })
    }

    /// Average number of processors they kept busy since `before`.
    pub(crate) fn cores_since(&self, before: &Self) -> f64 {
        let seconds = self.at.duration_since(before.at).as_secs_f64();
        self.seconds_since(before) / seconds.max(f64::EPSILON)
    }

    /// Processor time they used since `before`, in seconds.
    pub(crate) fn seconds_since(&self, before: &Self) -> f64 {
        (self.seconds - before.seconds).max(0.0)
    }
}

/// Resident memory of these processes, in MiB.
#[expect(clippy::cast_precision_loss, reason = "a rounded result")]
pub(crate) fn rss_mib(pids: &[u32]) -> Result<f64, Error> {
    Ok(rss_bytes(pids)? as f64 / BYTES_PER_MIB)
}

/// Resident memory of these processes, in bytes.
pub(crate) fn rss_bytes(pids: &[u32]) -> Result<u64, Error> {
    let mut bytes = 0;
    for &pid in pids {
        bytes += platform::stat(pid)?.resident_bytes;
    }
    Ok(bytes)
}

/// Returns the processes on this machine that listen at these addresses. Processes of other users may be missing.
pub async fn listening_at(addresses: &[MemberAddress]) -> Vec<u32> {
    let mut resolved = HashSet::new();
    for address in addresses {
        if let Ok(found) = lookup_host(address.to_string()).await {
            resolved.extend(found);
        }
    }
    platform::listening_at(&resolved)
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn usage_of_a_missing_process_is_an_error() {
        let own = std::process::id();
        let before = Usage::of(&[own]).unwrap();
        assert!(Usage::of(&[own]).unwrap().cores_since(&before) >= 0.0);
        assert!(rss_mib(&[own]).unwrap() > 1.0);
        for missing in [0, u32::MAX] {
            assert!(matches!(Usage::of(&[missing]), Err(Error::Process { pid, .. }) if pid == missing));
        }
    }

    #[tokio::test]
    async fn listening_processes_are_found() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address: MemberAddress = listener.local_addr().unwrap().to_string().parse().unwrap();
        assert_eq!(listening_at(std::slice::from_ref(&address)).await, [std::process::id()]);
        drop(listener);
        assert_eq!(listening_at(&[address]).await, [0_u32; 0]);
    }
}
