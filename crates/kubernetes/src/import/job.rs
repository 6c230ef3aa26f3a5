//! Sends the planned writes of one service to Quorate.

use std::{collections::BTreeMap, time::Duration};

use futures::future::join_all;
use quorate_client::{
    Client, Error, LeaseOptions, Reason, RegisterOptions, Write, Written,
    model::{Availability, Incarnation, InstanceId, LeaseId, Lifetime, Revision, ServiceName, Takeover},
};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

use super::plan::{Hidden, Plan, substitute};
use crate::{problem::Problem, worker::Done};

/// Leases are renewed at least this often, so that instances survive an outage of almost a whole TTL.
const RENEW_INTERVAL_MAX: Duration = Duration::from_mins(1);

/// How long a job waits until the feed contains its writes. Without them, the next plan only repeats writes.
const FEED_WAIT: Duration = Duration::from_secs(3);

/// The atomic writes of a job that are in flight. All jobs together stay within a caller's share of a member.
const ATOMIC_WRITES_MAX: usize = 4;

pub(super) struct Job {
    pub(super) client: Client,
    pub(super) service: ServiceName,
    pub(super) lease: LeaseOptions,
    pub(super) must_renew: bool,
    /// The revision of the feed.
    pub(super) seen: watch::Receiver<Revision>,
}

#[derive(Default)]
pub(crate) struct Effect {
    /// The time of the next renewal, if the job has renewed the leases.
    pub(super) renew_at: Option<Instant>,
    /// Empty after a failure, which leaves the availabilities unknown.
    pub(super) hidden: Hidden,
}

#[derive(Default)]
struct Progress {
    done: Done<Effect>,
    /// The revision of the last change.
    revision: Option<Revision>,
}

impl Job {
    pub(super) async fn run(mut self, mut plan: Plan) -> Done<Effect> {
        let hidden = std::mem::take(&mut plan.hidden);
        let mut progress = Progress::default();
        self.withdraw(&plan, &mut progress).await;
        // A renewal would keep the instances that should be gone.
        if progress.done.failures.is_empty() {
            match self.prepare_leases(&plan, &mut progress).await {
                Ok(leases) => self.publish(plan, &leases, &mut progress).await,
                Err(error) => progress.fail("grant, renew or revoke a lease", &error),
            }
        }
        if progress.done.failures.is_empty() {
            progress.done.effect.hidden = hidden;
        }
        if let Some(revision) = progress.revision {
            let _ = timeout(FEED_WAIT, self.seen.wait_for(|seen| *seen >= revision)).await;
        }
        progress.done
    }

    /// Takes instances out of responses.
    async fn withdraw(&self, plan: &Plan, progress: &mut Progress) {
        let removals = plan.removals.iter();
        let removals =
            removals.map(|(id, generation)| Write::deregister(self.service.clone(), id.clone(), Some(*generation)));
        let stopped = plan
            .availabilities
            .iter()
            .filter(|(_, availability)| *availability != Availability::Enabled);
        let stopped = stopped.map(|(id, availability)| self.set_availability(id, *availability));
        for result in self.client.write_batch(removals.chain(stopped).collect()).await {
            progress.count("deregister or disable an instance", result);
        }
    }

    async fn prepare_leases(
        &self,
        plan: &Plan,
        progress: &mut Progress,
    ) -> Result<BTreeMap<Incarnation, LeaseId>, Error> {
        let mut leases = BTreeMap::new();
        for (incarnation, known) in &plan.leases {
            let request = |incarnation| self.client.grant_unguarded_lease(self.lease.clone(), incarnation);
            let id = match known {
                Some(id) => *id,
                None => grant(*incarnation, request).await?.value.lease,
            };
            leases.insert(*incarnation, id);
        }
        // A grant can return an earlier lease that has lapsed.
        if self.must_renew || plan.leases.values().any(Option::is_none) {
            let started = Instant::now();
            let renewed = self.client.renew(leases.values().copied().collect()).await?.value;
            let intervals = renewed
                .iter()
                .filter(|lease| lease.ttl.is_some())
                .map(|lease| lease.renew_after);
            progress.done.effect.renew_at = Some(started + intervals.fold(RENEW_INTERVAL_MAX, Duration::min));
        }
        for lease in &plan.emptied {
            self.client.revoke_lease(*lease).await?;
        }
        Ok(leases)
    }

    /// Registers and enables instances.
    async fn publish(&self, plan: Plan, leases: &BTreeMap<Incarnation, LeaseId>, progress: &mut Progress) {
        let mut writes = Vec::new();
        let mut unready = Vec::new();
        for registration in plan.registrations {
            let options = RegisterOptions {
                spec: registration.spec,
                takeover: Takeover::Forbidden,
                lifetime: Lifetime::Lease(leases[&registration.lease]),
            };
            let write = Write::register(self.service.clone(), registration.id.clone(), options);
            match registration
                .initial
                .filter(|availability| *availability != Availability::Enabled)
            {
                // A new instance is enabled, so an unready pod needs both writes in one revision.
                Some(availability) => unready.push(vec![write, self.set_availability(&registration.id, availability)]),
                None => writes.push(write),
            }
        }
        let enabled = plan
            .availabilities
            .iter()
            .filter(|(_, availability)| *availability == Availability::Enabled);
        writes.extend(enabled.map(|(id, availability)| self.set_availability(id, *availability)));
        for result in self.client.write_batch(writes).await {
            progress.count("register an instance", result);
        }
        for pods in unready.chunks(ATOMIC_WRITES_MAX) {
            let results = join_all(pods.iter().map(|writes| self.client.write_atomic(writes.clone()))).await;
            let is_unavailable = results
                .iter()
                .any(|result| result.as_ref().is_err_and(Error::is_retryable));
            for result in results {
                match result {
                    Ok(response) => progress.count_change(response.header.revision),
                    Err(error) => progress.fail("register an instance", &error),
                }
            }
            if is_unavailable {
                break;
            }
        }
    }

    /// Kubernetes has already stopped the pod, so the minimum of available instances must not refuse the write.
    fn set_availability(&self, id: &InstanceId, availability: Availability) -> Write {
        Write::set_availability(self.service.clone(), id.clone(), None, availability).forced()
    }
}

/// Any token that may register can take a predictable incarnation first, which must not block the import.
pub(super) async fn grant<T, F: Future<Output = Result<T, Error>>>(
    incarnation: Incarnation,
    request: impl Fn(Incarnation) -> F,
) -> Result<T, Error> {
    match request(incarnation).await {
        Err(error) if matches!(error.reason(), Some(Reason::PermissionDenied | Reason::InvalidArgument)) => {
            request(substitute(incarnation)).await
        }
        result => result,
    }
}

impl Progress {
    fn count(&mut self, action: &str, result: Result<Written, Error>) {
        match result {
            Ok(written) if written.changed => self.count_change(written.revision),
            Ok(_) => {}
            Err(error) => self.fail(action, &error),
        }
    }

    fn count_change(&mut self, revision: Revision) {
        self.done.writes += 1;
        self.revision = self.revision.max(Some(revision));
    }

    /// Keeps one problem of each reason: all items of a batch usually fail together.
    fn fail(&mut self, action: &str, error: &Error) {
        let problem = Problem::of_quorate(action, error);
        if !self.done.failures.iter().any(|known| known.reason == problem.reason) {
            self.done.failures.push(problem);
        }
    }
}
