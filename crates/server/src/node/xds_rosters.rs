//! Exchanges the rosters of xDS clients with the other members, and keeps the copies across a restart.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io,
    path::Path,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use futures::{StreamExt as _, stream::FuturesUnordered};
use quorate_consensus::{Consensus, decode_rosters, encode_rosters};
use quorate_model::{Clock, MemberId, RunId};
use quorate_registry::{TaskPolicy, Tasks};
use quorate_storage::replace_file;
use quorate_watch::{ABSENCE_MAX, Rosters};
use tokio::{
    task::spawn_blocking,
    time::{MissedTickBehavior, interval, sleep},
};

use super::{disk::DiskHandle, xds_outage};

/// Beside the file of [`xds_outage`], for the same reasons.
const FILE: &str = "snapshots/xds-rosters";

/// How often the rosters are read. A copy lacks the clients of this time.
const READ_INTERVAL: Duration = Duration::from_secs(1);

/// Leaves the hub to the streams between two pages.
const PAGE_PAUSE: Duration = Duration::from_millis(50);

/// How often an unchanged file gets the current time.
const MARK_INTERVAL: Duration = Duration::from_secs(10);

/// The bytes per second that the file may take from the disk of the log.
const WRITE_RATE: usize = 256 << 10;

/// Starts the task for a process with its address for clients. `tasks` must stop together with the streams.
pub(super) fn start(
    disk: &DiskHandle,
    consensus: &Consensus,
    (run, address): (RunId, String),
    clock: &Arc<dyn Clock>,
    tasks: &Tasks,
) {
    let DiskHandle::Directory(directory) = disk else {
        return;
    };
    let (path, rosters, consensus) = (
        directory.path().join(FILE),
        Rosters::of(consensus.hub()),
        consensus.clone(),
    );
    let clock = Arc::clone(clock);
    let now = move || UNIX_EPOCH + Duration::from_millis(clock.wall_ms());
    if let Err(error) = load(&path, &rosters, now()) {
        warn(&path, &error);
    }
    tasks.spawn("xds-rosters", TaskPolicy::Expendable, async move {
        tokio::join!(
            rosters.serve(run, &address),
            read_all(&consensus, &rosters),
            store(&path, &rosters),
            mark_current(&path, now)
        );
    });
}

/// Never returns. A member that hangs does not delay the other members.
async fn read_all(consensus: &Consensus, rosters: &Rosters) {
    let (mut reads, mut skipped) = (
        FuturesUnordered::new(),
        BTreeSet::from([consensus.identity().member_id]),
    );
    let mut ticks = interval(READ_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            Some(member) = reads.next() => {
                skipped.remove(&member);
            }
            _ = ticks.tick() => {
                let members: Vec<_> = consensus.status().members.iter().map(|member| member.id).collect();
                rosters.update(&members);
                let due = members.into_iter().filter(|member| skipped.insert(*member));
                reads.extend(due.map(|member| read(consensus, rosters, member)));
            }
        }
    }
}

async fn read(consensus: &Consensus, rosters: &Rosters, member: MemberId) -> MemberId {
    loop {
        let after = rosters.position(member);
        let page = consensus.read_roster(member, after).await;
        // A copy that has lost clients in the meantime needs the whole roster.
        let page = page.filter(|_| rosters.position(member) == after);
        let has_more = page.as_ref().is_some_and(|page| page.has_more);
        rosters.record(member, page);
        if !has_more {
            return member;
        }
        sleep(PAGE_PAUSE).await;
    }
}

/// Removes a file that is damaged, or so old that its clients are no longer expected.
fn load(path: &Path, rosters: &Rosters, now: SystemTime) -> io::Result<()> {
    if !fs::exists(path)? || fs::metadata(path)?.modified()? + ABSENCE_MAX < now {
        return xds_outage::remove(path);
    }
    let Some(copies) = decode_rosters(&fs::read(path)?) else {
        return xds_outage::remove(path).and(Err(io::ErrorKind::InvalidData.into()));
    };
    for (member, page) in copies {
        rosters.record(member, Some(page));
    }
    Ok(())
}

/// Never returns.
async fn mark_current(path: &Path, now: impl Fn() -> SystemTime) {
    loop {
        let (file, now) = (path.to_owned(), now());
        // Without xDS clients, there is no file.
        drop(spawn_blocking(move || File::open(file)?.set_modified(now)).await);
        sleep(MARK_INTERVAL).await;
    }
}

/// Keeps the file current, and removes it while the copies have no clients. Never returns.
async fn store(path: &Path, rosters: &Rosters) {
    let mut unsaved = None;
    loop {
        sleep(READ_INTERVAL).await;
        let has_failed = unsaved.is_some();
        let Some(copies) = rosters.take_changed().or(unsaved.take()) else {
            continue;
        };
        let file = path.to_owned();
        let writing = spawn_blocking(move || {
            let bytes = encode_rosters(&copies);
            let result = if bytes.is_empty() {
                xds_outage::remove(&file)
            } else {
                replace_file(&file, &bytes)
            };
            (copies, bytes.len(), result)
        });
        let Ok((copies, len, result)) = writing.await else {
            continue;
        };
        if let Err(error) = result {
            unsaved = Some(copies);
            if !has_failed {
                warn(path, &error);
            }
        }
        sleep(Duration::from_secs((len / WRITE_RATE) as u64)).await;
    }
}

fn warn(path: &Path, error: &io::Error) {
    tracing::warn!(
        %error,
        path = %path.display(),
        "cannot keep the xDS clients of other members across a restart: --wait may miss those of a removed member"
    );
}

#[cfg(test)]
mod tests {
    use quorate_watch::{Hub, Limits, RosterPage, RosterPosition};

    use super::*;

    #[test]
    fn file_is_loaded_unless_it_is_too_old_or_damaged() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        let position = RosterPosition {
            run: 7.try_into().unwrap(),
            sequence: 3,
        };
        let page = RosterPage {
            position,
            address: String::new(),
            has_more: false,
            changed: Vec::new(),
            arrived: Vec::new(),
            streams: Vec::new(),
        };
        let bytes = encode_rosters(&[(MemberId::FIRST, page)]);
        for (len, age_s, expected) in [
            (bytes.len(), 599, Some(position)),
            (bytes.len(), 601, None),
            (3, 0, None),
        ] {
            fs::write(&path, &bytes[..len]).unwrap();
            let now = fs::metadata(&path).unwrap().modified().unwrap() + Duration::from_secs(age_s);
            let rosters = Rosters::of(&Hub::new(Limits::default(), Arc::new(crate::SystemClock)));
            assert_eq!(load(&path, &rosters, now).is_ok(), len == bytes.len());
            assert_eq!(
                (rosters.position(MemberId::FIRST), path.exists()),
                (expected, expected.is_some())
            );
        }
    }
}
