//! Keeps barriers incomplete after a restart, while xDS clients may still be backing off.
//!
//! The backoff grows with the length of the outage. A member therefore records in a file when it last had xDS clients,
//! and for which services.
//!
//! Returning clients do not end the wait: the file does not list the clients.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::Path,
    sync::Arc,
    time::Duration,
};

use quorate_model::{Clock, ServiceKey};
use quorate_registry::{Registry, TaskPolicy, Tasks};
use quorate_watch::{Hub, ProxyPresence, UsedServices};
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep},
};

use super::disk::DiskHandle;

/// The file in the data directory. All versions ignore it among the snapshots, and set it aside with them. At the top
/// level, it would make a directory foreign once the data of its removed member is set aside.
const FILE: &str = "snapshots/xds-clients";

/// How often the time is recorded. An outage appears longer by up to this time.
const RECORD_INTERVAL: Duration = Duration::from_secs(1);

/// The shortest time between two writes, so that changing subscriptions leave the disk to the log.
const RECORD_PAUSE: Duration = Duration::from_millis(250);

/// Follows the last service. Without it, the list is incomplete.
const END: &str = "\nend\n";

/// A service stays in the file for at least this time without a stream. Clients of a running member reconnect sooner.
const IDLE_TIME: Duration = Duration::from_secs(10);

/// The longest backoff of gRPC, 120 s with 20 % of jitter, and time to connect.
const GRPC_BACKOFF_MAX: Duration = Duration::from_secs(150);

/// The first backoff of gRPC, 1 s with jitter, and time to connect.
const BACKOFF_MIN: Duration = Duration::from_secs(2);

/// The content of the file: a line with the time, and a line for each service.
#[derive(Debug, PartialEq, Eq)]
struct Record {
    seen_at_ms: u64,
    services: UsedServices,
}

/// Starts the task. Call it before the member answers the queries of barriers. `tasks` must stop together with the
/// streams, so that a slow shutdown does not remove the file.
pub(super) fn start(disk: &DiskHandle, hub: &Hub, registry: &Registry, clock: &Arc<dyn Clock>, tasks: &Tasks) {
    let DiskHandle::Directory(directory) = disk else {
        return;
    };
    let path = directory.path().join(FILE);
    let (presence, mut ready, clock) = (ProxyPresence::of(hub), registry.readiness(), Arc::clone(clock));
    let earlier = read(&path);
    presence.set_stored(UsedServices::NONE);
    if let Some(earlier) = &earlier {
        presence.set_awaited(earlier.services.clone());
    }
    tasks.spawn("xds-outage", TaskPolicy::Expendable, async move {
        if let Some(earlier) = earlier {
            let reconnects = async {
                // Until then, the member may refuse streams, and the backoff keeps growing.
                drop(ready.wait_for(|ready| *ready).await);
                let wait = reconnect_time(earlier.seen_at_ms, clock.wall_ms(), uptime());
                tracing::info!(
                    wait_ms = wait.as_millis(),
                    "xDS clients may be backing off: writes that wait for them list this member for this time"
                );
                sleep(wait).await;
            };
            tokio::select! {
                () = reconnects => presence.set_awaited(UsedServices::NONE),
                // The file keeps its time and its services: another restart would continue the outage for these clients.
                () = record_presence(&path, &presence, &earlier.services, || earlier.seen_at_ms) => {}
            }
        }
        record_presence(&path, &presence, &UsedServices::NONE, || clock.wall_ms()).await;
    });
}

/// The time that clients need to reconnect after an outage between these times.
fn reconnect_time(began_at_ms: u64, ended_at_ms: u64, uptime: Duration) -> Duration {
    // If the clock was set back, the length is unknown.
    let outage = ended_at_ms.checked_sub(began_at_ms);
    // A host that has lost power has closed no connections. gRPC notices that only with its next ping, after 5 minutes.
    let outage = outage.map(Duration::from_millis).filter(|outage| *outage < uptime);
    let outage = outage.unwrap_or(GRPC_BACKOFF_MAX);
    // With a factor of 1.6 and 20 % of jitter, a pause is at most the first one plus 0.9 times all earlier ones.
    let pause_after = |time: Duration| (time + BACKOFF_MIN).min(GRPC_BACKOFF_MAX);
    // grpc-go backs off twice: for its connection, and then for its stream. The sum also covers the pauses of Envoy.
    pause_after(outage) + pause_after(outage + pause_after(outage))
}

/// The time since the start of the host, or the longest time if the system does not report it.
fn uptime() -> Duration {
    let text = fs::read_to_string("/proc/uptime").unwrap_or_default();
    let seconds = text.split_once('.').and_then(|(seconds, _)| seconds.parse().ok());
    seconds.map_or(Duration::MAX, Duration::from_secs)
}

/// Keeps the file current, and removes it while no service is used. Never returns.
async fn record_presence(path: &Path, presence: &ProxyPresence, kept: &UsedServices, now_ms: impl Fn() -> u64) {
    // The services of the previous and of the current period of `IDLE_TIME`.
    let (mut previous, mut current, mut began) = (kept.clone(), kept.clone(), Instant::now());
    let (mut stored, mut has_failed) = (None, false);
    loop {
        if began.elapsed() >= IDLE_TIME {
            (previous, current, began) = (current, kept.clone(), Instant::now());
        }
        current = current.union(&presence.services());
        let mut services = presence.with_empty_services(current.union(&previous));
        let has_changed = stored.as_ref() != Some(&services);
        if has_changed {
            presence.retain_stored(&services);
            current = current.union(&presence.services());
            services = services.union(&current);
        }
        let (file, seen_at_ms, is_idle) = (path.to_owned(), now_ms(), services == UsedServices::NONE);
        let result = spawn_blocking(move || {
            let result = if is_idle {
                remove(&file)
            } else {
                write(&file, seen_at_ms, has_changed.then_some(&services))
            };
            match result {
                Ok(()) => (Some(services), None),
                Err(error) => (write_empty(&file).ok().map(|()| UsedServices::Unknown), Some(error)),
            }
        });
        let (written, error) = result.await.unwrap_or_else(|error| (None, Some(error.into())));
        if let Some(error) = error.as_ref().filter(|_| !has_failed) {
            tracing::warn!(
                %error,
                path = %path.display(),
                "cannot record the services of xDS clients: check the disk, or new clients may need another member"
            );
        }
        (has_failed, stored) = (error.is_some(), written);
        if let Some(stored) = stored.as_ref().filter(|_| has_changed) {
            presence.set_stored(stored.clone());
        }
        if !is_idle {
            sleep(RECORD_PAUSE).await;
        }
        tokio::select! {
            () = presence.wait_for_subscription() => {}
            () = sleep(RECORD_INTERVAL.saturating_sub(RECORD_PAUSE)), if !is_idle => {}
        }
    }
}

/// A damaged file counts as the longest outage, and for all services.
fn read(path: &Path) -> Option<Record> {
    let text = match fs::read_to_string(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
        text => text.unwrap_or_default(),
    };
    let (time, list) = text.split_once('\n').unwrap_or_default();
    let key = |line: &str| {
        let (namespace, service) = line.split_once('/')?;
        Some(ServiceKey {
            namespace: namespace.parse().ok()?,
            service: service.parse().ok()?,
        })
    };
    let keys = list.strip_suffix(END).and_then(|list| list.lines().map(key).collect());
    Some(Record {
        seen_at_ms: time.parse().unwrap_or(0),
        services: keys.map_or(UsedServices::Unknown, UsedServices::Listed),
    })
}

/// Overwrites the time in place, and the services if they are given. Only these are durable: an older time lengthens
/// the wait.
fn write(path: &Path, now_ms: u64, services: Option<&UsedServices>) -> io::Result<()> {
    let (is_new, time) = (!path.exists(), format!("{now_ms:020}\n"));
    let mut file = File::options().write(true).create(true).truncate(false).open(path)?;
    file.write_all(time.as_bytes())?;
    if let Some(services) = services {
        file.set_len(time.len() as u64)?;
        if let UsedServices::Listed(keys) = services {
            let lines: Vec<String> = keys.iter().map(ToString::to_string).collect();
            file.write_all((lines.join("\n") + END).as_bytes())?;
        }
        file.sync_data()?;
    }
    if is_new { sync_directory(path) } else { Ok(()) }
}

/// An empty file counts for all services, and needs no space on a full disk.
fn write_empty(path: &Path) -> io::Result<()> {
    File::create(path)?.sync_all()?;
    sync_directory(path)
}

fn sync_directory(file: &Path) -> io::Result<()> {
    file.parent()
        .map_or(Ok(()), |directory| File::open(directory)?.sync_all())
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
        let times = [0, 5, 20, 47, 3_600].map(|outage_s| reconnect_time(0, outage_s * 1_000, Duration::MAX).as_secs());
        assert_eq!(times, [6, 21, 66, 147, 300]);
        assert_eq!(reconnect_time(2, 1, Duration::MAX), 2 * GRPC_BACKOFF_MAX);
        let after_reboot = reconnect_time(0, 20_000, Duration::from_secs(10));
        assert_eq!(after_reboot, 2 * GRPC_BACKOFF_MAX);
    }

    #[test]
    fn damaged_file_counts_as_the_longest_outage_and_a_missing_one_as_none() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        write_empty(&path).unwrap();
        let record = |seen_at_ms, services| Some(Record { seen_at_ms, services });
        assert_eq!(read(&path), record(0, UsedServices::Unknown));
        let key = |name: &str| ServiceKey {
            namespace: "shop".parse().unwrap(),
            service: name.parse().unwrap(),
        };
        let [two, one] = [[key("a"), key("b")].into(), [key("c")].into()].map(UsedServices::Listed);
        for services in [two, one, UsedServices::Unknown] {
            write(&path, 1_000, Some(&services)).unwrap();
            write(&path, 7, None).unwrap();
            assert_eq!(read(&path), record(7, services));
        }
        remove(&path).unwrap();
        assert_eq!(read(&path), None);
    }
}
