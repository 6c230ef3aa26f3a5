//! Exchanges the rosters of xDS clients with the other members, and keeps the copies across a restart.

use std::{collections::BTreeSet, fs, io, path::Path, time::Duration};

use futures::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use quorate_consensus::{Consensus, Member, MemberRole, decode_rosters, encode_rosters};
use quorate_model::{MemberId, RunId};
use quorate_registry::{TaskPolicy, Tasks};
use quorate_storage::replace_file;
use quorate_watch::Rosters;
use tokio::{
    net::{TcpStream, lookup_host},
    task::spawn_blocking,
    time::{Instant, MissedTickBehavior, interval, sleep, timeout},
};

use super::disk::DiskHandle;

/// Beside the file of [`super::xds_outage`], for the same reasons.
const FILE: &str = "snapshots/xds-rosters";

/// How often the rosters are read. A copy lacks the clients of this time.
const READ_INTERVAL: Duration = Duration::from_secs(1);

/// Leaves the hub to the streams between two pages.
const PAGE_PAUSE: Duration = Duration::from_millis(50);

/// A member without a roster has unknown clients if its port is not closed within this time, which covers its start
/// or its stop. Barriers wait longer than this for any removed member.
const UNOBSERVED_MAX: Duration = Duration::from_secs(3);

/// The bytes per second that the file may take from the disk of the log.
const WRITE_RATE: usize = 256 << 10;

/// Starts the task for a process with its address for clients. `tasks` must stop together with the streams.
pub(super) fn start(disk: &DiskHandle, consensus: &Consensus, (run, address): (RunId, String), tasks: &Tasks) {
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
            rosters.serve(consensus.identity().member_id, run, &address),
            follow_all(&consensus, &rosters),
            store(&path, &rosters),
        );
    });
}

/// Never returns. A member that hangs does not delay the other members.
async fn follow_all(consensus: &Consensus, rosters: &Rosters) {
    let (mut following, mut followed) = (FuturesUnordered::new(), BTreeSet::new());
    let mut ticks = interval(READ_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            Some(member) = following.next() => {
                followed.remove(&member);
            }
            _ = ticks.tick() => {
                let members = consensus.status().members;
                rosters.update(&members.iter().map(|member| member.id).collect::<Vec<_>>());
                let new = members.into_iter().filter(|member| followed.insert(member.id));
                following.extend(new.map(|member| follow(consensus, rosters, member)));
            }
        }
    }
}

/// Copies the roster of a member. Returns after its removal, once it is clear whether the member has unknown clients.
async fn follow(consensus: &Consensus, rosters: &Rosters, mut member: Member) -> MemberId {
    // A learner that has never responded may never have joined.
    let mut is_closed = member.role == MemberRole::Learner && rosters.position(member.id).is_none();
    let (mut observed_at, mut is_recorded) = (Instant::now(), false);
    loop {
        let current = consensus.member(member.id);
        let is_removed = current.is_none();
        member = current.unwrap_or(member);
        if read(consensus, rosters, member.id).await {
            (observed_at, is_closed, is_recorded) = (Instant::now(), false, false);
        } else if !is_recorded {
            let address = member.info.client_address.to_string();
            // The host of a stopped member may be switched off afterwards.
            is_closed = is_port_closed(&address).await.unwrap_or(is_closed);
            if is_closed {
                observed_at = Instant::now();
            } else if observed_at.elapsed() >= UNOBSERVED_MAX {
                is_recorded = rosters.add_unknown_clients(member.id, &address) || is_removed;
            }
        }
        if is_removed && (is_closed || is_recorded) {
            return member.id;
        }
        sleep(READ_INTERVAL).await;
    }
}

/// Returns whether the member has responded. The own roster is copied too, so that it outlasts a restart.
async fn read(consensus: &Consensus, rosters: &Rosters, member: MemberId) -> bool {
    loop {
        let after = rosters.position(member);
        let page = if member == consensus.identity().member_id {
            rosters.page(after).await
        } else {
            consensus.read_roster(member, after).await
        };
        let has_responded = page.is_some();
        // A copy that has lost clients in the meantime needs the whole roster.
        let page = page.filter(|_| rosters.position(member) == after);
        let has_more = page.as_ref().is_some_and(|page| page.has_more);
        rosters.record(member, page);
        if !has_more {
            return has_responded;
        }
        sleep(PAGE_PAUSE).await;
    }
}

/// Whether the address refuses connections. `None` if its host does not respond.
async fn is_port_closed(address: &str) -> Option<bool> {
    let addresses = timeout(READ_INTERVAL, lookup_host(address)).await.ok()?.ok()?;
    let attempts = addresses.map(|address| timeout(READ_INTERVAL, TcpStream::connect(address)));
    let results = join_all(attempts).await.into_iter().flatten();
    let is_closed = results.filter_map(|result| match result {
        Ok(_) => Some(false),
        Err(error) => (error.kind() == io::ErrorKind::ConnectionRefused).then_some(true),
    });
    is_closed.min()
}

fn load(path: &Path, rosters: &Rosters) -> io::Result<()> {
    if fs::exists(path)? {
        rosters.restore(decode_rosters(&fs::read(path)?).ok_or(io::ErrorKind::InvalidData)?);
    }
    Ok(())
}

/// Keeps the file current. Never returns.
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
            (copies, bytes.len(), replace_file(&file, &bytes))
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
        "cannot keep the list of xDS clients across a restart: --wait may not name missing clients"
    );
}
