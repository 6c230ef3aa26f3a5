//! Exchanges the rosters of xDS clients with the other members, and keeps the copies across a restart.

use std::{
    collections::BTreeSet,
    fs, io, mem,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use futures::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use quorate_consensus::{Consensus, Member, MemberRole, RosterResponse, SavedState, decode_rosters, encode_rosters};
use quorate_model::{FeatureLevel, MemberId, RunId};
use quorate_registry::{TaskPolicy, Tasks};
use quorate_storage::replace_file;
use quorate_watch::{Rosters, StoredRosters};
use tokio::{
    net::{TcpStream, lookup_host},
    task::spawn_blocking,
    time::{Instant, MissedTickBehavior, interval, sleep, timeout},
};

use super::disk::DiskHandle;
use crate::Config;

/// Beside the file of [`super::xds_outage`], for the same reasons.
const FILE: &str = "snapshots/xds-rosters";

/// How often the rosters are read. A copy lacks the clients of this time.
const READ_INTERVAL: Duration = Duration::from_secs(1);

/// Leaves the hub to the streams between two pages.
const PAGE_PAUSE: Duration = Duration::from_millis(50);

/// The shortest time between two syncs for new mirrors.
const ADMISSION_PAUSE: Duration = Duration::from_millis(200);

/// A member without a roster has unknown clients if its port is not closed within this time.
const UNOBSERVED_MAX: Duration = Duration::from_secs(3);

/// How long the stop of a removed member is awaited. A member notices its removal within 5 s.
const REMOVAL_NOTICED_WITHIN: Duration = Duration::from_secs(15);

/// The bytes per second that the file may take from the disk of the log.
const WRITE_RATE: usize = 256 << 10;

/// The same while new mirrors wait for their records, or the file lacks a missing client.
const URGENT_WRITE_RATE: usize = 4 << 20;

/// How long a stopping member responds to the other members, and waits for its clients to confirm the end.
const STOP_TIME: Duration = Duration::from_millis(2_500);

/// The rosters of a member, with their file.
#[derive(Clone)]
pub(super) struct RosterKeeper {
    rosters: Rosters,
    run: RunId,
    address: String,
    path: PathBuf,
    /// The content that a write has failed to store. Locked during each write.
    unsaved: Arc<Mutex<Option<StoredRosters>>>,
}

impl RosterKeeper {
    /// Starts the task. `tasks` must stop together with the streams.
    pub(super) fn start(
        disk: &DiskHandle,
        consensus: &Consensus,
        run: RunId,
        config: &Config,
        tasks: &Tasks,
    ) -> Option<Self> {
        let rosters = Rosters::of(consensus.hub());
        rosters.set_member(consensus.identity().member_id);
        let DiskHandle::Directory(directory) = disk else {
            return None;
        };
        let keeper = Self {
            rosters,
            run,
            address: config.listeners().client().advertise().to_string(),
            path: directory.path().join(FILE),
            unsaved: Arc::default(),
        };
        if let Err(error) = keeper.load(consensus) {
            warn(&keeper.path, &error);
        }
        keeper.rosters.hold_new_mirrors();
        let (this, consensus) = (keeper.clone(), consensus.clone());
        tasks.spawn("xds-rosters", TaskPolicy::Expendable, async move {
            tokio::join!(
                this.rosters.serve(run, &this.address),
                follow_all(&consensus, &this.rosters),
                record_use(&consensus, &this.rosters),
                this.record_new_mirrors(&consensus),
                this.keep_stored()
            );
        });
        Some(keeper)
    }

    /// Call it before the streams end.
    pub(super) fn begin_stop(&self) {
        self.rosters.begin_stop(self.run);
    }

    /// Runs while the streams end.
    pub(super) async fn stop(&self, consensus: &Consensus) {
        let (end, is_read) = (
            Instant::now() + STOP_TIME,
            self.rosters.uses_xds() && has_peers(consensus),
        );
        while (is_read || self.rosters.has_streams()) && Instant::now() < end {
            sleep(PAGE_PAUSE).await;
        }
        self.rosters.close();
        let _has_timed_out = timeout(STOP_TIME, self.store()).await;
    }

    fn load(&self, consensus: &Consensus) -> io::Result<()> {
        if !fs::exists(&self.path)? {
            return Ok(());
        }
        let stored = decode_rosters(&fs::read(&self.path)?).ok_or(io::ErrorKind::InvalidData)?;
        self.rosters
            .restore(stored, consensus.identity().member_id, has_peers(consensus));
        Ok(())
    }

    /// Never returns. The wait after a restart covers only the short backoff of a client that was just refused, so
    /// missing clients are stored sooner than other changes.
    async fn keep_stored(&self) {
        let mut was_current = true;
        loop {
            let (len, is_current) = self.store().await;
            let due_at = Instant::now() + READ_INTERVAL + write_time(len, WRITE_RATE);
            sleep(READ_INTERVAL + write_time(len, URGENT_WRITE_RATE)).await;
            // The content that a write has failed to store may have missing clients too.
            let is_first_failure = mem::replace(&mut was_current, is_current) && !is_current;
            while !is_first_failure && Instant::now() < due_at && !self.rosters.has_new_missing() {
                sleep(PAGE_PAUSE).await;
            }
        }
    }

    /// Never returns. Admits each new mirror once its record is in the file, and at another member.
    async fn record_new_mirrors(&self, consensus: &Consensus) {
        loop {
            let mirrors = self.rosters.wait_for_new_mirrors().await;
            let (len, is_current) = self.store().await;
            if is_current {
                self.rosters.admit_mirrors(&mirrors, voters_copy_roster(consensus));
                sleep(ADMISSION_PAUSE + write_time(len, URGENT_WRITE_RATE)).await;
            } else {
                sleep(READ_INTERVAL + write_time(len, WRITE_RATE)).await;
            }
        }
    }

    /// Writes the file if it is outdated. Returns the number of bytes, and whether the file is current.
    async fn store(&self) -> (usize, bool) {
        let (this, summarized) = (self.clone(), self.rosters.summarized_services());
        let writing = spawn_blocking(move || {
            let mut unsaved = this.unsaved.lock().unwrap_or_else(PoisonError::into_inner);
            let has_failed = unsaved.is_some();
            let stored = this.rosters.take_changed().or(unsaved.take())?;
            let bytes = encode_rosters(&stored);
            if let Err(error) = replace_file(&this.path, &bytes) {
                *unsaved = Some(stored);
                if !has_failed {
                    warn(&this.path, &error);
                }
            }
            Some((bytes.len(), unsaved.is_none()))
        });
        let (len, is_current) = writing.await.map_or((0, false), |written| written.unwrap_or((0, true)));
        if is_current {
            self.rosters.confirm_summarized(&summarized);
        }
        (len, is_current)
    }
}

fn write_time(len: usize, rate: usize) -> Duration {
    Duration::from_millis((len / (rate / 1_000)) as u64)
}

/// Whether a quorum has another member that copies rosters, which released versions do not.
fn voters_copy_roster(consensus: &Consensus) -> bool {
    let is_other_voter = |it: &Member| it.id != consensus.identity().member_id && it.role == MemberRole::Voter;
    consensus.view().feature_level() >= FeatureLevel::TRAFFIC && consensus.status().members.iter().any(is_other_voter)
}

fn has_peers(consensus: &Consensus) -> bool {
    (consensus.status().members.iter()).any(|member| member.id != consensus.identity().member_id)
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

/// Copies the roster of a member, which may have unknown clients unless it is seen to stop. Returns after its removal.
async fn follow(consensus: &Consensus, rosters: &Rosters, mut member: Member) -> MemberId {
    let id = member.id;
    // A learner that has never responded may never have joined.
    let mut has_stopped = member.role == MemberRole::Learner && rosters.position(id).is_none();
    let (mut observed_at, mut listed_at, mut was_unobserved) = (Instant::now(), Instant::now(), false);
    loop {
        let address = member.info.client_address.to_string();
        let is_closed = if let Some(is_stopping) = read(consensus, rosters, &member).await {
            (observed_at, has_stopped) = (Instant::now(), is_stopping);
            was_unobserved &= is_stopping;
            is_stopping
        } else if has_stopped && rosters.responds_at(&address) {
            // The port has been that of its successor.
            was_unobserved = false;
            true
        } else {
            if consensus.view().uses_xds() {
                rosters.set_uses_xds();
            }
            // A stopped voter may start again out of reach. A shrink demotes members, and then deletes their hosts.
            let stays_closed = has_stopped && member.role == MemberRole::Learner;
            !rosters.uses_xds() || is_port_closed(&address).await.unwrap_or(stays_closed)
        };
        let current = consensus.member(id);
        if is_closed && !was_unobserved {
            (observed_at, has_stopped) = (Instant::now(), true);
            rosters.remove_unknown_clients(id, current.is_none());
        } else if current.is_some() && id != consensus.identity().member_id {
            was_unobserved |= observed_at.elapsed() >= UNOBSERVED_MAX;
            rosters.add_unknown_clients(id, &address);
        }
        match current {
            Some(current) => (member, listed_at) = (current, Instant::now()),
            None if is_closed || listed_at.elapsed() >= REMOVAL_NOTICED_WITHIN => return id,
            None => {}
        }
        sleep(READ_INTERVAL).await;
    }
}

/// Never returns. Records the mirrors in the replicated state, and the xDS clients that came below feature level 4.
async fn record_use(consensus: &Consensus, rosters: &Rosters) {
    loop {
        if consensus.view().uses_xds() {
            rosters.set_uses_xds();
        } else if rosters.uses_xds() {
            consensus.propose_xds_use().await;
        }
        sleep(READ_INTERVAL).await;
        consensus.propose_mirrors().await;
    }
}

/// Lets the member in a restored data directory wait for the xDS clients and mirrors of the former members.
pub(crate) fn await_former_clients(directory: &Path, saved: &SavedState) -> io::Result<()> {
    let summary = saved.summary();
    let members: Vec<_> = summary
        .members
        .iter()
        .map(|it| (it.id, it.info.client_address.to_string()))
        .collect();
    let stored = StoredRosters::after_restore(&members, saved.uses_xds(), &saved.recorded_mirrors());
    if stored.missing.is_empty() {
        return Ok(());
    }
    replace_file(&directory.join(FILE), &encode_rosters(&stored))
}

/// Returns whether the member is stopping, if it has responded. The own roster is copied too, for the file.
async fn read(consensus: &Consensus, rosters: &Rosters, target: &Member) -> Option<bool> {
    let (member, mut may_confirm) = (target.id, true);
    loop {
        let after = rosters.position(member);
        let response = if member == consensus.identity().member_id {
            rosters.page(after).await.map(RosterResponse::Page)
        } else {
            consensus.read_roster(target, after).await
        };
        let (page, is_stopping) = match response {
            // A removed member that still serves has not learned of its removal.
            Some(RosterResponse::Page(page)) if consensus.member(member).is_some() => (Some(page), Some(false)),
            Some(RosterResponse::Stopping(last)) => {
                rosters.record_stop(member, &last);
                (None, Some(true))
            }
            Some(RosterResponse::Page(_)) | None => (None, None),
        };
        // A copy that has lost clients in the meantime needs the whole roster.
        let page = page.filter(|_| rosters.position(member) == after);
        let has_more = page.as_ref().is_some_and(|page| page.has_more);
        let has_mirror = page.iter().flat_map(|page| &page.changed).any(|it| it.mirror.is_some());
        rosters.record(member, page);
        // A new mirror waits until a further request confirms the copy of its record.
        if !(has_more || (has_mirror && mem::take(&mut may_confirm))) {
            return is_stopping;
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

fn warn(path: &Path, error: &io::Error) {
    tracing::warn!(
        %error,
        path = %path.display(),
        "cannot keep the list of xDS clients across a restart: --wait may not name missing clients, and new mirrors \
         need another member"
    );
}
