//! Keeps the public keys of issuers current. Only the leader fetches them, and writes changes to the log.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
    time::Duration,
};

use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use quorate_consensus::{Consensus, runtime::sleep_to_tick};
use quorate_model::{Issuer, IssuerName, KeyOrigin, Revision};
use quorate_peers::PeerClient;
use quorate_state::{Command, LoginCommand, StoredIssuer};
use tokio::{sync::watch, time::timeout};

use super::jwt::usable_keys;
use crate::{TaskPolicy, Tasks};

/// The interval of the task, and so the shortest one between two requests of a follower to its leader.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// A key that an issuer has withdrawn stays valid for this time at most.
const REFRESH_INTERVAL: Duration = Duration::from_mins(5);

/// The interval after a failed fetch.
const RETRY_INTERVAL: Duration = Duration::from_secs(15);

/// JWTs with unknown keys cause one fetch in this time.
const ON_DEMAND_INTERVAL: Duration = Duration::from_mins(1);

/// The timeout of a proposal, and of a request to the leader.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The characters of a problem that the state stores.
const PROBLEM_LEN_MAX: usize = 400;

/// Returns the key set of an issuer within a few seconds, or the reason why that has failed.
pub type FetchKeys = fn(Issuer) -> BoxFuture<'static, Result<String, String>>;

#[derive(Debug)]
pub(crate) struct KeyRefresh {
    consensus: Consensus,
    fetch: FetchKeys,
    wanted: Mutex<Wanted>,
}

/// The issuers for which requests wait.
#[derive(Debug, Default)]
struct Wanted {
    issuers: BTreeSet<IssuerName>,
    /// Dropped when they are refreshed.
    done: watch::Sender<()>,
}

/// When this leader may fetch the keys of one definition of an issuer again, on the clock of the node.
#[derive(Debug, Clone, Copy, Default)]
struct Schedule {
    regular_at: Duration,
    on_demand_at: Duration,
}

// === impl Schedule ===

impl Schedule {
    /// Whether a fetch begins now. A regular one does not count as one on demand, which a new key may need next.
    fn begin(&mut self, is_wanted: bool, now: Duration) -> bool {
        if now >= self.regular_at {
            return true;
        }
        let is_allowed = is_wanted && now >= self.on_demand_at;
        if is_allowed {
            self.on_demand_at = now + ON_DEMAND_INTERVAL;
        }
        is_allowed
    }
}

// === impl KeyRefresh ===

impl KeyRefresh {
    pub(crate) fn start(consensus: &Consensus, fetch: FetchKeys, tasks: &Tasks) -> Arc<Self> {
        let refresh = Arc::new(Self {
            consensus: consensus.clone(),
            fetch,
            wanted: Mutex::default(),
        });
        tasks.spawn("issuer-keys", TaskPolicy::Essential, Arc::clone(&refresh).run());
        refresh
    }

    /// Asks for the keys of these issuers. The result waits until the leader has fetched those that it may.
    pub(crate) fn request(&self, mut issuers: Vec<IssuerName>) -> impl Future<Output = ()> + use<> {
        let state = self.consensus.view();
        issuers.retain(|name| state.access().logins().issuers().contains_key(name));
        let mut wanted = self.wanted.lock();
        wanted.issuers.extend(issuers);
        let mut done = wanted.done.subscribe();
        async move { while done.changed().await.is_ok() {} }
    }

    async fn run(self: Arc<Self>) {
        let mut schedules = BTreeMap::new();
        loop {
            sleep_to_tick(CHECK_INTERVAL).await;
            let Wanted { issuers, done } = mem::take(&mut *self.wanted.lock());
            let leader = self.consensus.leader();
            if leader == Some(self.consensus.identity().member_id) {
                schedules = self.lead(&schedules, &issuers).await;
            } else if let Some(leader) = leader.filter(|_| !issuers.is_empty()) {
                let asking = PeerClient::new(&self.consensus).refresh_keys(leader, issuers.into_iter().collect());
                let _ = timeout(TIMEOUT, asking).await;
            }
            drop(done);
        }
    }

    /// Fetches the keys that are due. The schedules are by the revisions of the definitions.
    async fn lead(
        &self,
        schedules: &BTreeMap<Revision, Schedule>,
        wanted: &BTreeSet<IssuerName>,
    ) -> BTreeMap<Revision, Schedule> {
        let issuers = Arc::clone(self.consensus.view().access().logins().issuers());
        let now = self.consensus.clock().now();
        let fetched = issuers.values();
        let fetched = fetched.filter(|it| !matches!(it.issuer.key_origin(), KeyOrigin::Listed(_)));
        let updates = fetched.map(|stored| async move {
            let mut schedule = schedules.get(&stored.set_at).copied().unwrap_or_default();
            if schedule.begin(wanted.contains(&stored.name), now) {
                let has_succeeded = self.refresh(stored).await;
                schedule.regular_at = now
                    + if has_succeeded {
                        REFRESH_INTERVAL
                    } else {
                        RETRY_INTERVAL
                    };
            }
            (stored.set_at, schedule)
        });
        join_all(updates.collect::<Vec<_>>()).await.into_iter().collect()
    }

    /// Returns whether the state has the current keys afterwards.
    async fn refresh(&self, stored: &StoredIssuer) -> bool {
        let fetched = (self.fetch)(stored.issuer.clone()).await;
        let fetched = fetched.and_then(|key_set| usable_keys(&key_set));
        let fetched = fetched.map_err(|problem| problem.chars().take(PROBLEM_LEN_MAX).collect::<String>());
        let has_keys = fetched.is_ok();
        match &fetched {
            Ok(keys) if *keys == stored.fetched_keys && stored.problem.is_empty() => return true,
            Err(problem) if without_digits(problem).eq(without_digits(&stored.problem)) => return false,
            Ok(keys) => tracing::info!(issuer = %stored.name, keys = keys.len(), "fetched the keys of an issuer"),
            Err(problem) => tracing::warn!(issuer = %stored.name, problem, "cannot fetch the keys of an issuer"),
        }
        let command = LoginCommand::SetKeys(stored.name.clone(), stored.set_at, fetched);
        let Ok(encoded) = Command::Login(Box::new(command)).encode() else {
            return false;
        };
        let own_id = self.consensus.identity().member_id;
        self.consensus.propose(own_id, encoded, TIMEOUT).await.is_ok() && has_keys
    }
}

/// Problems contain times and addresses, which must not cause a log entry for each attempt.
fn without_digits(problem: &str) -> impl Iterator<Item = char> {
    problem.chars().filter(|c| !c.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_keys_cause_one_fetch_a_minute() {
        let mut schedule = Schedule::default();
        assert!(schedule.begin(true, Duration::ZERO));
        schedule.regular_at = REFRESH_INTERVAL;
        assert!(!schedule.begin(false, Duration::from_secs(1)));
        let fetches = (2..150).filter(|second| schedule.begin(true, Duration::from_secs(*second)));
        assert_eq!(fetches.collect::<Vec<_>>(), [2, 62, 122]);
    }
}
