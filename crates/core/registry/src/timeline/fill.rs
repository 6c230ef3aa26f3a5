//! Fills the gaps in the timeline from other members, and serves their requests.
//!
//! A pass visits the gaps from the newest to the oldest. Pages ascend, so it divides a long gap into windows.

use std::{ops::RangeInclusive, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;
use quorate_consensus::{Consensus, runtime::sleep_to_tick};
use quorate_model::{Counter, MemberId, Revision};
use quorate_peers::PeerClient;
use quorate_peers::{TimelineHandler, TimelineRange};
use quorate_timeline::{Position, Store};
use tokio::{
    sync::{Semaphore, oneshot},
    time::{Instant, sleep, timeout},
};

use crate::{Registry, TaskPolicy, Tasks};

/// The time between two checks for gaps, and before the first retry.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The longest time between passes while a member fails: it may have the events when it returns.
const RETRY_FAILED_MAX: Duration = Duration::from_secs(4);

/// The same if all members lack the events. This is normal for the revisions before a restore or an upgrade.
const RETRY_LACKING_MAX: Duration = Duration::from_secs(60);

/// Enough for a page of 2 MiB at 2 Mbit/s.
const RESPONSE_TIME_MAX: Duration = Duration::from_secs(10);

/// 8 MB/s, at which a timeline of the default size takes about 40 s.
const BYTES_PER_MICROSECOND: u64 = 8;

/// Limits the rate of requests for short or unfillable gaps.
const PAUSE_MIN: Duration = Duration::from_millis(10);

/// The revisions of the smallest window: a few pages of ordinary entries.
const WINDOW_MIN: u64 = 8_192;

/// The pages that a member reads for others at the same time. Each peer requests one at a time.
const EXPORTS_MAX: usize = 4;

/// The other members.
trait Peers: Send + Sync {
    /// Their ids, in the order in which to ask them.
    fn ids(&self) -> Vec<MemberId>;

    /// Also fails for older versions, and if the timeline of the member is off.
    fn page(&self, member: MemberId, range: TimelineRange) -> BoxFuture<'_, Result<Bytes, String>>;
}

struct Filler<P> {
    store: Store,
    peers: P,
    fetched_bytes: Counter,
}

struct Exporter {
    store: Store,
    tasks: Tasks,
    permits: Arc<Semaphore>,
}

/// Starts the task that fills the gaps of `store`.
pub(crate) fn start(store: &Store, consensus: &Consensus, tasks: &Tasks) {
    let filler = Filler {
        store: store.clone(),
        peers: consensus.clone(),
        fetched_bytes: consensus.counters().declare(
            "quorate_timeline_fetched_bytes_total",
            "Bytes received from other members to fill gaps in the timeline",
        ),
    };
    tasks.spawn("timeline-filler", TaskPolicy::Expendable, filler.run());
}

impl Peers for Consensus {
    fn ids(&self) -> Vec<MemberId> {
        let status = self.status();
        let own = self.identity().member_id;
        let mut ids: Vec<_> = status.members.iter().map(|it| it.id).filter(|id| *id != own).collect();
        // The leader is last, because every write needs its disk and its network.
        ids.sort_by_key(|id| Some(*id) == status.leader);
        ids
    }

    fn page(&self, member: MemberId, range: TimelineRange) -> BoxFuture<'_, Result<Bytes, String>> {
        PeerClient::new(self).request_timeline(member, range)
    }
}

// === impl Filler ===

impl<P: Peers> Filler<P> {
    async fn run(self) {
        let mut tried = None;
        let mut delay = CHECK_INTERVAL;
        let mut retry_at = Instant::now();
        loop {
            sleep_to_tick(CHECK_INTERVAL).await;
            let gaps = self.gaps();
            let Some(newest) = gaps.first().map(|gap| *gap.end()) else {
                tried = None;
                continue;
            };
            let situation = Some((gaps, self.peers.ids()));
            if situation != tried {
                tried = situation;
                delay = CHECK_INTERVAL;
            } else if Instant::now() < retry_at {
                continue;
            }
            let have_all_responded = self.pass(newest).await;
            delay = delay.min(if have_all_responded {
                RETRY_LACKING_MAX
            } else {
                RETRY_FAILED_MAX
            });
            retry_at = Instant::now() + delay;
            delay *= 2;
        }
    }

    /// The missing revisions, the newest first.
    fn gaps(&self) -> Vec<RangeInclusive<u64>> {
        let gaps = self.store.missing().into_iter();
        gaps.map(|gap| gap.first.get()..=gap.last.get()).collect()
    }

    /// Requests the gaps up to `newest`, until a newer one appears. Returns false if a member has failed.
    async fn pass(&self, newest: u64) -> bool {
        let members = self.peers.ids();
        let mut failed = Vec::new();
        let mut next = Some(newest);
        let mut window = WINDOW_MIN;
        while let Some(end) = next.filter(|_| failed.len() < members.len()) {
            let gaps = self.gaps();
            let has_newer = gaps.first().is_some_and(|gap| *gap.end() > newest);
            let Some(gap) = gaps.iter().find(|gap| *gap.start() <= end).filter(|_| !has_newer) else {
                break;
            };
            let last = end.min(*gap.end());
            let first = last.saturating_sub(window - 1).max(*gap.start());
            let mut is_sparse = first > *gap.start();
            for &member in &members {
                let is_missing = |gap: &RangeInclusive<u64>| *gap.start() <= last && *gap.end() >= first;
                if failed.contains(&member) || !self.gaps().iter().any(is_missing) {
                    continue;
                }
                match self.fetch(member, Revision::new(first), Revision::new(last)).await {
                    Ok(pages) => is_sparse &= pages == 1,
                    Err(problem) => {
                        tracing::debug!(%member, %problem, "cannot fill a gap in the timeline from a member");
                        failed.push(member);
                    }
                }
            }
            // Billions of revisions without events take a few requests.
            window = if is_sparse {
                window.saturating_mul(4)
            } else {
                WINDOW_MIN
            };
            next = first.checked_sub(1);
        }
        failed.is_empty()
    }

    /// Imports the events that `member` has of these revisions. Returns the number of pages.
    async fn fetch(&self, member: MemberId, first: Revision, last: Revision) -> Result<u64, String> {
        let mut from = Position::first_of(first);
        let mut pages = 0;
        while from.revision <= last {
            let range = TimelineRange {
                first: from.revision,
                first_index: from.index,
                last,
            };
            let started = Instant::now();
            let response = timeout(RESPONSE_TIME_MAX, self.peers.page(member, range)).await;
            let page = response.map_err(|_| "no response in time".to_owned())??;
            self.fetched_bytes.add(page.len());
            pages += 1;
            let imported = self.store.import(&page).await;
            // A slow network or disk is left to raft for half of the time.
            let by_rate = Duration::from_micros(page.len() as u64 / BYTES_PER_MICROSECOND);
            sleep(by_rate.max(started.elapsed()).max(PAUSE_MIN)).await;
            match imported.map_err(|error| error.to_string())? {
                Some(next) if next > from => from = next,
                Some(_) => return Err("its pages do not advance".to_owned()),
                None => break,
            }
        }
        Ok(pages)
    }
}

// === impl Exporter ===

impl Registry {
    /// The handler for requests of other members for the timeline, unless that is off.
    pub fn timeline_handler(&self) -> Option<Arc<dyn TimelineHandler>> {
        Some(Arc::new(Exporter {
            store: self.shared.timeline.clone()?,
            tasks: self.shared.tasks.clone(),
            permits: Arc::new(Semaphore::new(EXPORTS_MAX)),
        }))
    }
}

impl TimelineHandler for Exporter {
    fn export(&self, range: TimelineRange) -> BoxFuture<'static, Option<Bytes>> {
        let (mut sender, receiver) = oneshot::channel::<Bytes>();
        if let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() {
            let store = self.store.clone();
            self.tasks.spawn("timeline-export", TaskPolicy::Expendable, async move {
                let _permit = permit;
                let page = tokio::select! {
                    biased;
                    () = sender.closed() => return,
                    page = export(&store, range) => page,
                };
                drop(sender.send(page));
            });
        }
        Box::pin(async move { receiver.await.ok() })
    }
}

async fn export(store: &Store, range: TimelineRange) -> Bytes {
    let from = Position {
        revision: range.first,
        index: range.first_index,
    };
    store.export(from, range.last).await.into()
}

#[cfg(test)]
mod tests;
