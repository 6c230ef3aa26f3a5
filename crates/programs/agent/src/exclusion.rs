//! Excludes a second agent for one directory on one host, without writing a file.
//!
//! Any user can bind the socket, so the second agent verifies the credentials of its peer. A file lock would also
//! exclude other containers that mount the directory.

use std::{io, path::Path, time::Duration};

use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use crate::Log;

/// The wait for a predecessor that is exiting.
const WAIT_MAX: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// The tasks that hold a directory until they are dropped.
pub(crate) type Claim = JoinSet<()>;

/// Claims a directory. Fails with `ResourceBusy` if another agent has it.
pub(crate) async fn claim(directory: &Path, log: Log) -> io::Result<Claim> {
    let started = Instant::now();
    while started.elapsed() < WAIT_MAX {
        match try_claim(directory) {
            Err(error) if matches!(error.kind(), io::ErrorKind::AddrInUse | io::ErrorKind::WouldBlock) => {}
            // A sandbox that forbids the claim does not stop the agent.
            claimed => return Ok(claimed.unwrap_or_default()),
        }
        sleep(RETRY_INTERVAL).await;
    }
    #[cfg(target_os = "linux")]
    let is_agent = sockets::is_held_by(directory, &sockets::trusted_users(directory)).await;
    #[cfg(not(target_os = "linux"))]
    let is_agent = true;
    let shown = directory.display();
    if is_agent {
        let message = format!("another agent on this host already uses {shown}; stop it, or use another directory");
        return Err(io::Error::new(io::ErrorKind::ResourceBusy, message));
    }
    Ok(try_claim(directory).unwrap_or_else(|_| {
        log(&format!(
            "ignoring the claim of an untrusted process on {shown}: a second agent would not be refused"
        ));
        Claim::new()
    }))
}

#[cfg(target_os = "linux")]
use sockets::try_claim;

#[cfg(not(target_os = "linux"))]
fn try_claim(directory: &Path) -> io::Result<Claim> {
    let file = std::fs::File::open(directory)?;
    rustix::fs::flock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive)?;
    let mut claim = Claim::new();
    claim.spawn(async move {
        let _file = file;
        std::future::pending::<()>().await;
    });
    Ok(claim)
}

/// Abstract sockets. A lock on the directory would also exclude other containers that mount it.
#[cfg(target_os = "linux")]
mod sockets {
    use std::{collections::BTreeSet, fs, io, os::unix::fs::MetadataExt as _, path::Path};

    use tokio::net::{UnixListener, UnixStream};
    use xxhash_rust::xxh3::xxh3_64;

    use super::{Claim, RETRY_INTERVAL, sleep};

    fn names(directory: &Path) -> BTreeSet<String> {
        // A deployment may give a link another target.
        let paths = directory.canonicalize().into_iter().chain([directory.to_owned()]);
        let hashes = paths.map(|path| xxh3_64(path.as_os_str().as_encoded_bytes()));
        // Another mount has another path. The time tells directories apart that have had the same inode.
        let inode = directory.metadata().ok().and_then(|it| {
            let identity = format!("{} {} {:?}", it.dev(), it.ino(), it.created().ok()?);
            Some(xxh3_64(identity.as_bytes()))
        });
        hashes
            .chain(inode)
            .map(|hash| format!("\0quorate-agent:{}:{hash:016x}", crate::Host::name()))
            .collect()
    }

    pub(super) fn try_claim(directory: &Path) -> io::Result<Claim> {
        let listeners: io::Result<Vec<UnixListener>> = names(directory).into_iter().map(UnixListener::bind).collect();
        let mut claim = Claim::new();
        for listener in listeners? {
            // A full backlog would hide the user of this process from a second agent.
            claim.spawn(async move {
                loop {
                    drop(listener.accept().await);
                    sleep(RETRY_INTERVAL).await;
                }
            });
        }
        Ok(claim)
    }

    /// Root, this user, the owner of the directory, and the user of the packaged unit. Any user can bind any name.
    pub(super) fn trusted_users(directory: &Path) -> Vec<u32> {
        let accounts = fs::read_to_string("/etc/passwd").unwrap_or_default();
        let packaged = accounts.lines().find_map(|line| line.strip_prefix("quorate-agent:"));
        let mut users = vec![0, rustix::process::geteuid().as_raw()];
        users.extend(directory.metadata().map(|it| it.uid()));
        users.extend(packaged.and_then(|fields| fields.split(':').nth(1)?.parse::<u32>().ok()));
        users
    }

    pub(super) async fn is_held_by(directory: &Path, users: &[u32]) -> bool {
        for name in names(directory) {
            let peer = UnixStream::connect(name).await.and_then(|stream| stream.peer_cred());
            if peer.is_ok_and(|peer| users.contains(&peer.uid())) {
                return true;
            }
        }
        false
    }

    #[cfg(test)]
    mod tests {
        use super::*;

        #[tokio::test]
        async fn claim_counts_only_if_its_user_is_trusted() {
            let directory = tempfile::tempdir().unwrap();
            let (path, own) = (directory.path(), rustix::process::geteuid().as_raw());
            assert!(!is_held_by(path, &[own]).await);
            let _claim = try_claim(path).unwrap();
            assert!(is_held_by(path, &trusted_users(path)).await);
            assert!(!is_held_by(path, &[own + 1]).await);
        }
    }
}
