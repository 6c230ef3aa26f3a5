//! Excludes a second agent for one directory on one host, without writing a file.

use std::{io, os::fd::OwnedFd, path::Path, time::Duration};

use tokio::time::{Instant, sleep};

/// The wait for a predecessor that is exiting.
const WAIT_MAX: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Claims a directory until the descriptors are closed. Fails with `ResourceBusy` if another agent has it.
pub(crate) async fn claim(directory: &Path) -> io::Result<Vec<OwnedFd>> {
    let started = Instant::now();
    while started.elapsed() < WAIT_MAX {
        match try_claim(directory) {
            Err(error) if matches!(error.kind(), io::ErrorKind::AddrInUse | io::ErrorKind::WouldBlock) => {}
            // A sandbox that forbids the claim does not stop the agent.
            claimed => return Ok(claimed.unwrap_or_default()),
        }
        sleep(RETRY_INTERVAL).await;
    }
    let message = format!(
        "another agent on this host already uses {}; stop it, or use another directory",
        directory.display()
    );
    Err(io::Error::new(io::ErrorKind::ResourceBusy, message))
}

/// Binds abstract sockets. A lock on the directory would also exclude other containers that mount it.
#[cfg(target_os = "linux")]
fn try_claim(directory: &Path) -> io::Result<Vec<OwnedFd>> {
    use std::{
        collections::BTreeSet,
        os::{
            linux::net::SocketAddrExt as _,
            unix::net::{SocketAddr, UnixDatagram},
        },
    };

    let mut sockets = Vec::new();
    // A deployment may give a link another target.
    for path in BTreeSet::from([directory.to_owned(), directory.canonicalize()?]) {
        let hash = xxhash_rust::xxh3::xxh3_64(path.as_os_str().as_encoded_bytes());
        let name = format!("quorate-agent:{}:{hash:016x}", crate::Host::name());
        sockets.push(UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(name)?)?.into());
    }
    Ok(sockets)
}

#[cfg(not(target_os = "linux"))]
fn try_claim(directory: &Path) -> io::Result<Vec<OwnedFd>> {
    let file = std::fs::File::open(directory)?;
    rustix::fs::flock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive)?;
    Ok(vec![file.into()])
}
