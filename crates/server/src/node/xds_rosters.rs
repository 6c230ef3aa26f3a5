//! Exchanges the rosters of xDS clients with the other members, and keeps the copies across a restart.

use std::{collections::BTreeSet, fs, io, path::Path, time::Duration};

use futures::{StreamExt as _, stream::FuturesUnordered};
use quorate_consensus::{Consensus, decode_rosters, encode_rosters};
use quorate_model::{MemberId, RunId};
use quorate_registry::{TaskPolicy, Tasks};
use quorate_storage::replace_file;
use quorate_watch::Rosters;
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

/// The bytes per second that the file may take from the disk of the log.
const WRITE_RATE: usize = 256 << 10;

/// Starts the task. `tasks` must stop together with the streams.
pub(super) fn start(disk: &DiskHandle, consensus: &Consensus, run: RunId, tasks: &Tasks) {
    let DiskHandle::Directory(directory) = disk else {
        return;
    };
    let (path, rosters, consensus) = (
        directory.path().join(FILE),
        Rosters::of(consensus.hub()),
        consensus.clone(),
    );
    if let Err(error) = load(&path, &rosters) {
        warn(&path, &error);
    }
    tasks.spawn("xds-rosters", TaskPolicy::Expendable, async move {
        tokio::join!(
            rosters.serve(run),
            read_all(&consensus, &rosters),
            store(&path, &rosters)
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

fn load(path: &Path, rosters: &Rosters) -> io::Result<()> {
    if fs::exists(path)? {
        for (member, page) in decode_rosters(&fs::read(path)?).ok_or(io::ErrorKind::InvalidData)? {
            rosters.record(member, Some(page));
        }
    }
    Ok(())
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
