//! Lease holders that renew each lease every third of its TTL, through any available member.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use quorate_client::{Client, LeaseOptions, Lifetime, RegisterOptions};
use quorate_model::{Generation, LeaseId, LeaseTtl, Renewal};
use tokio::{task::JoinSet, time::Instant};

use crate::{Cluster, SETTLED_WITHIN, id, parts, registration, service};

/// The most concurrent grants and registrations.
const CONCURRENCY_MAX: usize = 64;

/// Leases with one instance each. They are renewed until this is dropped.
#[derive(Debug)]
pub struct LeaseHolders {
    held: Vec<HeldLease>,
    shared: Arc<Shared>,
    /// Tasks that renew the leases, aborted when dropped.
    _renewing: JoinSet<()>,
}

/// A lease and its instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HeldLease {
    /// The lease.
    pub lease: LeaseId,
    /// Generation of its instance.
    pub generation: Generation,
}

#[derive(Debug, Default)]
struct Shared {
    /// The leases that are granted so far, with their indexes.
    granted: Mutex<Vec<(usize, LeaseId)>>,
    /// Indexes of the leases that are not renewed.
    paused: Mutex<BTreeSet<usize>>,
    counts: Mutex<RenewalCounts>,
}

/// Results of the renewals.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RenewalCounts {
    /// Answered renewals.
    pub answered: u64,
    /// Renewals that revived a lapsed lease.
    pub revived: u64,
    /// Renewals of leases that did not exist.
    pub unknown: u64,
}

// === impl LeaseHolders ===

impl LeaseHolders {
    /// Grants `count` leases, and registers an instance with each: `holder-0`, `holder-1` and so on. Renews them
    /// through all members.
    pub async fn start(cluster: &Cluster, of: &str, count: usize, ttl: Duration) -> Self {
        let shared = Arc::new(Shared::default());
        let mut renewing = JoinSet::new();
        let members = cluster.members().len();
        for client_number in 0..members {
            let client = cluster.client_builder(client_number).deadline(ttl / 4);
            let client = client.build().expect("a cluster with members");
            let is_own = move |index| index % members == client_number;
            renewing.spawn(renew(client, is_own, ttl, Arc::clone(&shared)));
        }
        // Renewals run already: on a busy machine, the grants can take longer than the TTL.
        let held = grant_all(cluster, of, count, ttl, &shared).await;
        Self {
            held,
            shared,
            _renewing: renewing,
        }
    }

    /// All leases, ordered by instance.
    pub fn held(&self) -> &[HeldLease] {
        &self.held
    }

    /// Stops renewing the leases with these indexes.
    pub fn pause(&self, indexes: impl IntoIterator<Item = usize>) {
        self.paused().extend(indexes);
    }

    /// Renews all leases again.
    pub fn resume(&self) {
        self.paused().clear();
    }

    /// Results of all renewals so far.
    pub fn renewal_counts(&self) -> RenewalCounts {
        self.shared
            .counts
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    fn paused(&self) -> MutexGuard<'_, BTreeSet<usize>> {
        self.shared.paused.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn grant_all(cluster: &Cluster, of: &str, count: usize, ttl: Duration, shared: &Arc<Shared>) -> Vec<HeldLease> {
    let client = cluster.client_builder(0).deadline(SETTLED_WITHIN);
    let client = client.build().expect("a cluster with members");
    // Concurrent grants delay each other and the renewals, so only large numbers of leases get many.
    let concurrency = (count / 16).clamp(4, CONCURRENCY_MAX);
    let mut held: Vec<Option<HeldLease>> = vec![None; count];
    let mut tasks = JoinSet::new();
    for index in 0..count {
        if tasks.len() >= concurrency
            && let Some(granted) = tasks.join_next().await
        {
            let (index, one) = granted.expect("no task panics");
            held[index] = Some(one);
        }
        let (client, of, shared) = (client.clone(), of.to_owned(), Arc::clone(shared));
        tasks.spawn(async move { (index, grant_one(&client, &of, index, ttl, &shared).await) });
    }
    while let Some(granted) = tasks.join_next().await {
        let (index, one) = granted.expect("no task panics");
        held[index] = Some(one);
    }
    held.into_iter()
        .map(|one| one.expect("all leases are granted"))
        .collect()
}

async fn grant_one(client: &Client, of: &str, index: usize, ttl: Duration, shared: &Shared) -> HeldLease {
    let options = LeaseOptions {
        ttl: LeaseTtl::try_from(ttl).expect("a valid TTL"),
        ..LeaseOptions::default()
    };
    let granted = client.grant_lease(options).await.expect("a lease is granted");
    let lease = granted.value.lease;
    (shared.granted.lock().unwrap_or_else(PoisonError::into_inner)).push((index, lease));
    let registration_options = RegisterOptions {
        lifetime: Lifetime::Lease(lease),
        ..registration(parts(80))
    };
    let registered = client
        .register(&service(of), &id(&format!("holder-{index}")), registration_options)
        .await;
    let generation = registered.expect("an instance is registered").value.generation;
    HeldLease { lease, generation }
}

async fn renew(client: Client, is_own: impl Fn(usize) -> bool, ttl: Duration, shared: Arc<Shared>) {
    loop {
        let started_at = Instant::now();
        let active: Vec<LeaseId> = {
            let paused = shared.paused.lock().unwrap_or_else(PoisonError::into_inner);
            let granted = shared.granted.lock().unwrap_or_else(PoisonError::into_inner);
            let active = granted
                .iter()
                .filter(|(index, _)| is_own(*index) && !paused.contains(index));
            active.map(|(_, lease)| *lease).collect()
        };
        if !active.is_empty() {
            while started_at.elapsed() < ttl / 3 {
                if let Ok(response) = client.renew(active.clone()).await {
                    let mut counts = shared.counts.lock().unwrap_or_else(PoisonError::into_inner);
                    for renewed in response.value {
                        counts.answered += 1;
                        counts.revived += u64::from(renewed.renewal == Renewal::Revived);
                        counts.unknown += u64::from(renewed.renewal == Renewal::Unknown);
                    }
                    break;
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
        tokio::time::sleep_until(started_at + ttl / 3).await;
    }
}
