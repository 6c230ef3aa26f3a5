//! Keeps barriers incomplete after a restart, while xDS clients may still be backing off.
//!
//! The backoff grows with the length of the outage. A member therefore records in a file when it last had xDS clients.
//! Returning clients do not end the wait: several processes may share the id of a node, so they cannot be identified.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use quorate_model::Clock;
use quorate_registry::{Registry, TaskPolicy, Tasks};
use quorate_watch::{Hub, ProxyPresence};
use tokio::{
    task::spawn_blocking,
    time::{sleep, timeout},
};

use super::disk::DiskHandle;

/// The file in the data directory. All versions ignore it among the snapshots, and set it aside with them. At the top
/// level, it would make a directory foreign once the data of its removed member is set aside.
const FILE: &str = "snapshots/xds-clients";

/// How often the time is recorded. An outage appears longer by up to this time.
const RECORD_INTERVAL: Duration = Duration::from_secs(1);

/// The file is removed after this time without a stream. Clients of a running member reconnect sooner.
const IDLE_TIME: Duration = Duration::from_secs(10);

/// The longest backoff of gRPC, 120 s with 20 % of jitter, and time to connect.
const GRPC_BACKOFF_MAX: Duration = Duration::from_secs(150);

/// The longest backoff of Envoy, 30 s, and time to connect.
const ENVOY_BACKOFF_MAX: Duration = Duration::from_secs(32);

/// The first backoff of gRPC, 1 s with jitter, and time to connect.
const BACKOFF_MIN: Duration = Duration::from_secs(2);

/// Starts the task. Call it before the member answers the queries of barriers. `tasks` must stop together with the
/// streams, so that a slow shutdown does not remove the file.
pub(super) fn start(disk: &DiskHandle, hub: &Hub, registry: &Registry, clock: &Arc<dyn Clock>, tasks: &Tasks) {
    let DiskHandle::Directory(directory) = disk else {
        return;
    };
    let path = directory.path().join(FILE);
    let (presence, mut ready, clock) = (ProxyPresence::of(hub), registry.readiness(), Arc::clone(clock));
    let seen_at_ms = read(&path);
    presence.set_awaits_reconnects(seen_at_ms.is_some());
    tasks.spawn("xds-outage", TaskPolicy::Expendable, async move {
        if let Some(seen_at_ms) = seen_at_ms {
            // Until then, the member may refuse streams, and the backoff keeps growing.
            if ready.wait_for(|ready| *ready).await.is_err() {
                return;
            }
            let wait = reconnect_time(seen_at_ms, clock.wall_ms());
            tracing::info!(
                wait_ms = wait.as_millis(),
                "xDS clients may be backing off: writes that wait for propagation list this member for this time"
            );
            // The file keeps its time, because another restart would continue the outage for these clients.
            sleep(wait).await;
            presence.set_awaits_reconnects(false);
        }
        record_presence(path, &presence, &*clock).await;
    });
}

/// The time that clients need to reconnect after an outage between these times.
fn reconnect_time(began_at_ms: u64, ended_at_ms: u64) -> Duration {
    // If the clock was set back, the length is unknown.
    let outage = ended_at_ms.checked_sub(began_at_ms);
    let outage = outage.map_or(GRPC_BACKOFF_MAX, Duration::from_millis);
    // With a factor of 1.6 and 20 % of jitter, a pause is at most the first one plus 0.9 times all earlier ones.
    let grpc = (outage + BACKOFF_MIN).min(GRPC_BACKOFF_MAX);
    // Envoy draws each pause between 0 and a limit that doubles, so this is an estimate below its maximum.
    grpc.max((outage * 3).min(ENVOY_BACKOFF_MAX))
}

/// Keeps the time in the file current while there are streams, and removes the file otherwise. Never returns.
async fn record_presence(path: PathBuf, presence: &ProxyPresence, clock: &dyn Clock) {
    let mut has_failed = false;
    loop {
        let has_stream = timeout(IDLE_TIME, presence.wait_for_stream()).await.is_ok();
        let (file, now_ms) = (path.clone(), clock.wall_ms());
        let stored = spawn_blocking(move || {
            if has_stream {
                write(&file, now_ms)
            } else {
                remove(&file)
            }
        });
        let error = stored.await.ok().and_then(Result::err);
        if let Some(error) = error.as_ref().filter(|_| !has_failed) {
            tracing::warn!(
                %error,
                path = %path.display(),
                "cannot record whether this member has xDS clients: after a restart, --wait may not wait for them"
            );
        }
        has_failed = error.is_some();
        if has_stream {
            sleep(RECORD_INTERVAL).await;
        } else {
            presence.wait_for_stream().await;
        }
    }
}

/// The recorded time. A damaged file counts as the longest outage.
fn read(path: &Path) -> Option<u64> {
    match fs::read_to_string(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        text => Some(text.unwrap_or_default().trim().parse().unwrap_or(0)),
    }
}

/// Overwrites the time in place. Only the existence of the file is durable: a lost update lengthens the wait.
fn write(path: &Path, now_ms: u64) -> io::Result<()> {
    let is_new = !path.exists();
    let mut file = File::options().write(true).create(true).truncate(false).open(path)?;
    file.write_all(format!("{now_ms:020}\n").as_bytes())?;
    match path.parent() {
        Some(directory) if is_new => File::open(directory)?.sync_all(),
        Some(_) | None => Ok(()),
    }
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reconnect_time_grows_with_the_outage_up_to_the_longest_backoff() {
        let times = [0, 5, 20, 47, 3_600].map(|outage_s| reconnect_time(0, outage_s * 1_000).as_secs());
        assert_eq!(times, [2, 15, 32, 49, 150]);
        assert_eq!(reconnect_time(2, 1), GRPC_BACKOFF_MAX);
    }

    #[test]
    fn damaged_file_counts_as_the_longest_outage_and_a_missing_one_as_none() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        fs::write(&path, "").unwrap();
        assert_eq!(read(&path), Some(0));
        for now_ms in [1_000, 7] {
            write(&path, now_ms).unwrap();
            assert_eq!(read(&path), Some(now_ms));
        }
        remove(&path).unwrap();
        assert_eq!(read(&path), None);
    }
}
