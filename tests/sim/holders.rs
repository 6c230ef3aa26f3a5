//! Lease holders, and an observer that checks their leases.
//!
//! Each holder renews its leases on time, except for one that it abandons during the run. The observer continuously
//! reads which leases have lapsed and which instances a default read returns. These are errors:
//!
//! - a lease lapses within its TTL after an answered renewal was sent;
//! - a lease lapses although it is renewed on time, even if members have faults;
//! - an abandoned lease does not lapse within the bound;
//! - default reads lose instances when most holders of a zone stop, or one of these holders has to register again.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use quorate_client::{Builder, Client, Error, LeaseOptions, Lifetime, RegisterOptions};
use quorate_model::{
    Consistency, Filter, LeaseId, LeaseTtl, MinAvailable, NamespaceName, RemoveAfter, Renewal, ResolvedInstance,
    ServiceKey, ServiceName,
};
use quorate_tests::{id, parts, registration, service};

/// Number of holders, and of leases that each of them keeps alive.
const HOLDERS: u32 = 5;
const LEASES_PER_HOLDER: u32 = 5;

/// Holders in the zone that is paused: 60 % of all.
const ZONE_HOLDERS: u32 = 3;

/// The minimum of the fleet, and so the fewest instances that a default read may return. A few lapses, below the
/// threshold of the guard, may be missing.
const RESOLVED_MIN: usize = (HOLDERS * LEASES_PER_HOLDER) as usize - 4;

/// Interval between two checks of the observer.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// How long lapsed leases are retained: longer than a run.
const REMOVE_AFTER_MS: u64 = 120_000;

/// State of all leases. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct LeaseHolders {
    table: Arc<Mutex<LeaseTable>>,
    /// Whether the holders of the zone are paused.
    zone_paused: Arc<AtomicBool>,
    /// Whether all holders are suspended.
    holders_suspended: Arc<AtomicBool>,
}

#[derive(Debug, Default)]
struct LeaseTable {
    leases: BTreeMap<LeaseId, Entry>,
    /// When the zone was paused for the first time.
    paused_since: Option<Duration>,
    /// Time that the commit of a lapse may take because of the lasting fault.
    commit_delay: Duration,
    /// Whether a fault may delay renewals beyond the TTL.
    are_renewals_late: bool,
    problems: BTreeSet<String>,
    renewals: u64,
    checks: u64,
    lapses: u64,
    longest_delay_ms: u64,
}

/// State of one lease.
#[derive(Debug, Clone, Copy)]
struct Entry {
    holder: u32,
    ttl: Duration,
    /// When the last answered renewal was sent, and when it was answered.
    answered: (Duration, Duration),
    /// When the last renewal was answered or timed out, if the lease is abandoned.
    abandoned_at: Option<Duration>,
    lapsed: bool,
}

/// The longest grace after an outage. It follows the wall clocks, which are arbitrary in the simulation.
const GRACE_MAX: Duration = Duration::from_secs(150);

/// Time that members report as not counting towards the TTL of leases, since some moment.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct LapseAllowance {
    /// Uncounted time of all members together.
    pub(crate) uncounted: Duration,
    /// Time in which no leader could let leases lapse.
    pub(crate) unarmed: Duration,
    /// How often leases were reset to their full TTL, and restarts that may hide a reset.
    pub(crate) resets: u32,
    /// Whether a leader has reported a reset, with which the grace after an outage begins.
    pub(crate) has_grace: bool,
}

// === impl LeaseHolders ===

impl LeaseHolders {
    /// Numbers of all holders.
    pub(crate) fn numbers() -> impl Iterator<Item = u32> {
        1..=HOLDERS
    }

    /// Pauses or resumes the holders of the zone.
    pub(crate) fn set_zone_paused(&self, paused: bool) {
        self.zone_paused.store(paused, Ordering::Relaxed);
        if paused {
            self.lock().paused_since.get_or_insert(now());
        }
    }

    /// Suspends or resumes all holders.
    pub(crate) fn set_suspended(&self, suspended: bool) {
        self.holders_suspended.store(suspended, Ordering::Relaxed);
    }

    /// A lapse is a write, so a fault that delays writes also delays the lapse of abandoned leases.
    pub(crate) fn allow_commit_delay(&self, delay: Duration) {
        self.lock().commit_delay = delay;
    }

    /// Without a healthy majority for `time`, a lease may lapse before its next renewal arrives.
    pub(crate) fn allow_late_renewals(&self, time: Duration) {
        self.allow_commit_delay(time);
        self.lock().are_renewals_late = true;
    }

    fn are_suspended(&self) -> bool {
        self.holders_suspended.load(Ordering::Relaxed)
    }

    /// Waits while the holders are suspended, and then a little longer, so that they do not all continue at once.
    async fn wait_while_suspended(&self, number: u32, ttl: Duration) {
        if !self.are_suspended() {
            return;
        }
        while self.are_suspended() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        tokio::time::sleep(ttl / 6 * number / HOLDERS).await;
    }

    /// Grants leases, and renews them until the end of the run. One of them is abandoned at `abandon_at`.
    pub(crate) async fn hold(
        self,
        number: u32,
        builder: Builder,
        ttl: Duration,
        abandon_at: Duration,
    ) -> turmoil::Result {
        let granting = builder.clone().deadline(Duration::from_secs(20)).build()?;
        let fleet = ServiceKey {
            namespace: NamespaceName::default(),
            service: service("fleet"),
        };
        let minimum = MinAvailable::try_from(u32::try_from(RESOLVED_MIN)?)?;
        while number == 1 && granting.set_min_available(&fleet, minimum).await.is_err() {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        let mut renewed_leases = Vec::new();
        for index in 0..LEASES_PER_HOLDER {
            renewed_leases.push(self.open(&granting, number, &service("fleet"), index, ttl).await?);
        }
        let own = service(&format!("abandoned-{number}"));
        let abandoned = self.open(&granting, number, &own, 0, ttl).await?;
        // A holder retries every third of the TTL, with a timeout of a sixth of it for each attempt.
        let renewing = builder.deadline(ttl / 3).build()?;
        loop {
            self.wait_while_suspended(number, ttl).await;
            let begun = now();
            let is_paused = number <= ZONE_HOLDERS && self.zone_paused.load(Ordering::Relaxed);
            let is_renewed = begun < abandon_at;
            if !is_paused {
                let mut due = renewed_leases.clone();
                due.extend(is_renewed.then_some(abandoned));
                self.renew(&renewing, due).await;
            }
            if !is_renewed {
                self.record_abandoned(abandoned);
            }
            let pause = (begun + ttl / 3).saturating_sub(now());
            tokio::time::sleep(pause.max(Duration::from_millis(5))).await;
        }
    }

    async fn open(
        &self,
        client: &Client,
        holder: u32,
        of: &ServiceName,
        index: u32,
        ttl: Duration,
    ) -> Result<LeaseId, Error> {
        let options = LeaseOptions {
            ttl: LeaseTtl::try_from(ttl).expect("a valid TTL"),
            remove_after: RemoveAfter::from_ms(REMOVE_AFTER_MS).ok(),
            ..LeaseOptions::default()
        };
        loop {
            let begun = now();
            let Ok(granted) = client.grant_lease(options.clone()).await else {
                continue;
            };
            let lease = granted.value.lease;
            let entry = Entry {
                holder,
                ttl,
                // A grant does not renew the lease: the TTL begins with its response.
                answered: (begun, now()),
                abandoned_at: None,
                lapsed: false,
            };
            self.lock().leases.insert(lease, entry);
            let registration_options = RegisterOptions {
                lifetime: Lifetime::Lease(lease),
                ..registration(parts(80))
            };
            let instance = id(&format!("{holder}-{index}"));
            while client
                .register(of, &instance, registration_options.clone())
                .await
                .is_err()
            {
                self.renew(client, vec![lease]).await;
            }
            return Ok(lease);
        }
    }

    /// Renews leases, and retries until a response arrives or the next renewal is due.
    async fn renew(&self, client: &Client, leases: Vec<LeaseId>) {
        let begun = now();
        loop {
            let sent = now();
            if let Ok(response) = client.renew(leases.clone()).await {
                let mut table = self.lock();
                for renewed in response.value {
                    table.record_renewal(renewed.lease, renewed.renewal, sent);
                }
                return;
            }
            if now() >= begun + Duration::from_millis(500) || self.are_suspended() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    fn record_abandoned(&self, lease: LeaseId) {
        if let Some(entry) = self.lock().leases.get_mut(&lease) {
            entry.abandoned_at.get_or_insert(now());
        }
    }

    /// Checks leases until the end of the run. `allowance` returns the time that members do not count.
    pub(crate) async fn observe(
        self,
        builder: Builder,
        allowance: impl Fn(Duration) -> LapseAllowance,
    ) -> turmoil::Result {
        let client = builder.deadline(Duration::from_secs(1)).build()?;
        let client = client.with_consistency(Consistency::Linearizable);
        let mut min = 0;
        loop {
            let requested_at = now();
            if let Ok(response) = client.list_leases(false).await {
                let lapsed = response
                    .value
                    .iter()
                    .filter(|state| state.lapsed)
                    .map(|state| state.lease.id);
                let lapsed: BTreeSet<LeaseId> = lapsed.collect();
                self.lock().record_check(&lapsed, requested_at, now(), &allowance);
            }
            if let Ok(response) = client.resolve(&service("fleet"), Filter::default()).await {
                self.lock().record_instances(&response.value.instances);
                let count = response.value.instances.len();
                min = min.max(count.min(RESOLVED_MIN));
                if count < min && !self.lock().are_renewals_late {
                    self.lock().problems.insert(format!(
                        "a default read of the fleet returned {count} instances, less than {min}"
                    ));
                }
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Errors and counters of the run.
    pub(crate) fn results(&self) -> (Vec<String>, [(&'static str, u64); 4]) {
        let table = self.lock();
        let counts = [
            ("leases/renewals answered", table.renewals),
            ("leases/checks", table.checks),
            ("leases/lapses of abandoned leases", table.lapses),
            ("leases/longest ms after the TTL", table.longest_delay_ms),
        ];
        (table.problems.iter().cloned().collect(), counts)
    }

    /// Whether all abandoned leases have been seen lapsed.
    pub(crate) fn abandoned_have_lapsed(&self) -> bool {
        self.lock()
            .leases
            .values()
            .all(|entry| entry.abandoned_at.is_none() || entry.lapsed)
    }

    fn lock(&self) -> MutexGuard<'_, LeaseTable> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

// === impl LeaseTable ===

impl LeaseTable {
    fn may_lapse(&self, lease: LeaseId) -> bool {
        let is_in_zone = self
            .leases
            .get(&lease)
            .is_some_and(|entry| entry.holder <= ZONE_HOLDERS);
        self.are_renewals_late || is_in_zone && self.paused_since.is_some()
    }

    /// Finds a short lapse by its trace: the response to the renewal that ends the lapse may be lost.
    fn record_instances(&mut self, instances: &[ResolvedInstance]) {
        for instance in instances.iter().map(|resolved| &resolved.instance) {
            let Some(lease) = instance.lease().filter(|lease| !self.may_lapse(*lease)) else {
                continue;
            };
            if instance.modify_revision() > instance.create_revision() {
                self.problems
                    .insert(format!("lease {lease} was renewed on time, but has lapsed in between"));
            }
        }
    }

    fn record_renewal(&mut self, lease: LeaseId, renewal: Renewal, sent: Duration) {
        self.renewals += 1;
        let may_lapse = self.may_lapse(lease);
        let Some(entry) = self.leases.get_mut(&lease) else {
            return;
        };
        entry.answered = (sent, now());
        match renewal {
            Renewal::Live => {}
            Renewal::Revived if may_lapse => {}
            Renewal::Revived | Renewal::Unknown => {
                let problem = format!("lease {lease} was renewed on time, but reported as {renewal}: {entry:?}");
                self.problems.insert(problem);
            }
        }
    }

    /// Checks a response with the lapsed leases, requested at `requested_at` and received at `received_at`.
    fn record_check(
        &mut self,
        lapsed: &BTreeSet<LeaseId>,
        requested_at: Duration,
        received_at: Duration,
        allowance: &impl Fn(Duration) -> LapseAllowance,
    ) {
        self.checks += 1;
        for (lease, entry) in &mut self.leases {
            let (sent, answered) = entry.answered;
            if lapsed.contains(lease) {
                // The response is newer than the renewal only if the renewal was answered before the request.
                if answered <= requested_at && received_at < sent + entry.ttl {
                    self.problems.insert(format!(
                        "lease {lease} lapsed before its TTL was over, as read at {received_at:?}: {entry:?}"
                    ));
                }
                if let Some(abandoned_at) = entry
                    .abandoned_at
                    .filter(|_| !std::mem::replace(&mut entry.lapsed, true))
                {
                    self.lapses += 1;
                    let late = received_at.saturating_sub(abandoned_at + entry.ttl);
                    self.longest_delay_ms = self
                        .longest_delay_ms
                        .max(u64::try_from(late.as_millis()).unwrap_or(u64::MAX));
                }
            } else if let Some(abandoned_at) = entry.abandoned_at.filter(|_| !entry.lapsed) {
                let LapseAllowance {
                    uncounted,
                    unarmed,
                    resets,
                    has_grace,
                } = allowance(abandoned_at);
                let bound = entry.ttl.mul_f64(1.11) + Duration::from_secs(3) + self.commit_delay;
                // Nothing lapses without a leader. A new leader may count up to three seconds of that time again.
                let grace = if has_grace { GRACE_MAX } else { Duration::ZERO };
                let per_reset = entry.ttl.mul_f64(1.06) + Duration::from_secs(2);
                let more = unarmed + (uncounted + grace).mul_f64(1.06) + per_reset * resets;
                if requested_at > abandoned_at + bound + more {
                    self.problems.insert(format!(
                        "abandoned lease {lease} has not lapsed at {requested_at:?}, with allowances of \
                         {uncounted:?} uncounted, {unarmed:?} unarmed and {resets} resets: {entry:?}"
                    ));
                }
            }
        }
    }
}

fn now() -> Duration {
    turmoil::sim_elapsed().unwrap_or_default()
}
