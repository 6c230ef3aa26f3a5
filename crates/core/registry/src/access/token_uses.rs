//! The last use of each token, in the memory of the members.
//!
//! Each member records its own requests, and regularly copies the records of the others. So the records outlast the
//! restart or the removal of a member. They are wall-clock times, which stay the same however often they are copied.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwap;
use futures::future::join_all;
use imbl::OrdMap;
use quorate_consensus::{Consensus, runtime::sleep_to_tick};
use quorate_model::{Clock, TokenId};
use quorate_peers::PeerClient;
use quorate_peers::TokenReport;

use crate::{Caller, CallerKey, TaskPolicy, Tasks, deadline::Deadline};

/// The interval at which a member copies the records of the others.
const COPY_INTERVAL: Duration = Duration::from_secs(5);

/// A member that is down delays a list of tokens by this time.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(1);

/// The uses of tokens that this member knows.
#[derive(Debug)]
pub(crate) struct TokenUses {
    consensus: Consensus,
    clock: Arc<dyn Clock>,
    started: Duration,
    /// Contains only tokens of the state, which limits its size. Only the first use of a token changes the map.
    records: ArcSwap<OrdMap<TokenId, Arc<Record>>>,
}

#[derive(Debug, Default)]
struct Record {
    last_used_ms: AtomicU64,
    /// Each request or stream in progress has a clone.
    calls: Arc<()>,
}

/// Keeps a token in use until it is dropped.
#[derive(Debug, Clone)]
pub(crate) struct OpenCall {
    _calls: Arc<()>,
}

/// What the other members have reported, apart from the uses.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PeerSummary {
    /// The wall-clock time since which all members have been recording. Absent if one of them did not report.
    pub(crate) observed_since_ms: Option<u64>,
    /// Whether another member has an administrator token.
    pub(crate) has_admin_token: bool,
}

// === impl TokenUses ===

impl TokenUses {
    /// Starts the task that copies the records of the other members.
    pub(crate) fn start(consensus: &Consensus, clock: &Arc<dyn Clock>, tasks: &Tasks) -> Arc<Self> {
        let uses = Arc::new(Self {
            consensus: consensus.clone(),
            clock: Arc::clone(clock),
            started: clock.now(),
            records: ArcSwap::default(),
        });
        tasks.spawn("token-uses", TaskPolicy::Essential, Arc::clone(&uses).run());
        uses
    }

    /// Records a request or a stream, if its caller has a valid token of the state.
    pub(crate) fn begin_call(&self, caller: &Caller) -> Option<OpenCall> {
        let (CallerKey::Token(id), None) = (caller.key(), caller.identity()) else {
            return None;
        };
        let record = self.record(id);
        record.last_used_ms.store(self.clock.wall_ms(), Ordering::Relaxed);
        Some(OpenCall {
            _calls: Arc::clone(&record.calls),
        })
    }

    /// The wall-clock time of the last known use.
    pub(crate) fn last_used_ms(&self, id: TokenId) -> Option<u64> {
        Some(self.records.load().get(&id)?.update(self.clock.wall_ms()))
    }

    /// The records for another member.
    pub(crate) fn report(&self, has_admin_token: bool) -> TokenReport {
        let now_ms = self.clock.wall_ms();
        let records = self.records.load_full();
        TokenReport {
            last_used_ms: records.iter().map(|(id, it)| (*id, it.update(now_ms))).collect(),
            started_at_ms: self.started_at_ms(),
            has_admin_token,
        }
    }

    /// Copies the records of all other members that respond in time.
    pub(crate) async fn copy_from_peers(&self, deadline: &Deadline) -> PeerSummary {
        let deadline = deadline.at_most(MEMBER_TIMEOUT);
        let own_id = self.consensus.identity().member_id;
        let members = self.consensus.status().members;
        let peers = members.iter().filter(|member| member.id != own_id);
        let requests = peers.map(|peer| deadline.wait_for(PeerClient::new(&self.consensus).token_report(peer.id)));
        let mut summary = PeerSummary {
            observed_since_ms: Some(self.started_at_ms()),
            has_admin_token: false,
        };
        for response in join_all(requests).await {
            let Ok(Some(report)) = response else {
                summary.observed_since_ms = None;
                continue;
            };
            summary.observed_since_ms = summary.observed_since_ms.map(|ms| ms.max(report.started_at_ms));
            summary.has_admin_token |= report.has_admin_token;
            let state = self.consensus.view();
            for (id, used_ms) in report.last_used_ms {
                if state.access().token(id).is_some() {
                    self.record(id).last_used_ms.fetch_max(used_ms, Ordering::Relaxed);
                }
            }
        }
        summary
    }

    async fn run(self: Arc<Self>) {
        loop {
            sleep_to_tick(COPY_INTERVAL).await;
            self.update_records();
            if self.consensus.view().access().token_count() > 0 {
                let deadline = Deadline::after(Arc::clone(&self.clock), MEMBER_TIMEOUT);
                self.copy_from_peers(&deadline).await;
            }
        }
    }

    /// Counts the open streams as uses, and drops the records of revoked tokens.
    fn update_records(&self) {
        let records = self.records.load_full();
        // Loaded after the records, so that it has the token of each of them unless that was revoked.
        let state = self.consensus.view();
        let now_ms = self.clock.wall_ms();
        for (id, record) in records.iter() {
            record.update(now_ms);
            if state.access().token(*id).is_none() {
                self.records.rcu(|current| current.without(id));
            }
        }
    }

    fn record(&self, id: TokenId) -> Arc<Record> {
        loop {
            if let Some(record) = self.records.load().get(&id) {
                return Arc::clone(record);
            }
            self.records.rcu(|current| {
                let mut next = OrdMap::clone(current);
                next.entry(id).or_default();
                next
            });
        }
    }

    fn started_at_ms(&self) -> u64 {
        let uptime = self.clock.now().saturating_sub(self.started);
        let uptime_ms = u64::try_from(uptime.as_millis()).unwrap_or(u64::MAX);
        self.clock.wall_ms().saturating_sub(uptime_ms)
    }
}

// === impl Record ===

impl Record {
    /// Returns the last use, which is now while a call is open, and never in the future of a corrected clock.
    fn update(&self, now_ms: u64) -> u64 {
        let last_ms = self.last_used_ms.load(Ordering::Relaxed);
        if Arc::strong_count(&self.calls) == 1 && last_ms <= now_ms {
            return last_ms;
        }
        self.last_used_ms.store(now_ms, Ordering::Relaxed);
        now_ms
    }
}
