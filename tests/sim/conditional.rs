//! Clients of atomic batches, of checks with deadlines and of a minimum, which check what they read. These are errors:
//!
//! - a read shows a part of an atomic batch;
//! - two batches with a condition on the same revision succeed, or a successful one is lost;
//! - a check becomes critical within its TTL after an answered report was sent, or removes its instance too early;
//! - a check that is no longer reported does not remove its instance, although no guard is raised;
//! - concurrent drains leave fewer instances than the minimum of their service.

mod minimum;

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::future::join4;
use quorate_client::{Client, Write};
use quorate_model::{
    Check, CheckOptions, CheckOutput, Checks, Consistency, Filter, Health, Include, Probe, RemoveAfter,
    ResolvedInstance, Verdict,
};
use quorate_tests::{id, parts, registration, service};
use tokio::time::sleep;

/// The pause between two steps of a client.
const INTERVAL: Duration = Duration::from_millis(250);

/// The time for which the check is critical before it removes its instance.
const REMOVE_AFTER: Duration = Duration::from_secs(2);

/// The part of a time that has passed for certain, although clocks run at different rates.
const CERTAIN: f64 = 0.9;

/// The observations of the clients. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct ConditionalClients(Arc<Mutex<Observations>>);

#[derive(Debug, Default)]
struct Observations {
    /// The values that successful batches have written.
    written: BTreeSet<u16>,
    is_removal_settled: bool,
    has_refused_drain: bool,
    problems: BTreeSet<String>,
}

fn now() -> Duration {
    turmoil::sim_elapsed().unwrap_or_default()
}

/// All instances of a service, and whether a guard is raised.
async fn read(client: &Client, name: &str) -> Option<(Vec<ResolvedInstance>, bool)> {
    let all = Filter {
        include: Include::All,
        ..Filter::default()
    };
    let client = client.with_consistency(Consistency::Linearizable);
    let response = client.resolve(&service(name), all).await.ok()?;
    Some((response.value.instances, response.header.guards_raised > 0))
}

impl ConditionalClients {
    /// Runs the clients. The check is reported until `abandon_at`.
    pub(crate) async fn run(self, client: Client, ttl: Duration, abandon_at: Duration, stop: Arc<AtomicBool>) {
        let counting = || self.count(&client, &stop);
        let (reporting, draining) = (self.report(&client, ttl, abandon_at), self.drain(&client, &stop));
        Box::pin(join4(counting(), counting(), reporting, draining)).await;
    }

    /// Increments a counter that is stored twice: as the ports of two instances.
    async fn count(&self, client: &Client, stop: &AtomicBool) {
        while !stop.load(Ordering::Relaxed) {
            sleep(INTERVAL).await;
            let acknowledged = self.lock().written.last().copied().unwrap_or_default();
            let Some((instances, _)) = read(client, "counter").await else {
                continue;
            };
            let ports: Vec<u16> = instances
                .iter()
                .map(|it| it.spec().endpoints().as_slice()[0].port.get())
                .collect();
            let value = ports.first().copied().unwrap_or_default();
            self.check(
                ports.is_empty() || ports == [value; 2],
                format!("a part of a batch is visible: {ports:?}"),
            );
            self.check(
                value >= acknowledged,
                format!("the batch that wrote {acknowledged} is lost"),
            );
            let writes = ["a", "b"].into_iter().enumerate().map(|(index, name)| {
                let write = Write::register(service("counter"), id(name), registration(parts(value + 1)));
                match instances.get(index) {
                    Some(before) => write.if_revision(before.modify_revision()),
                    None => write.if_absent(),
                }
            });
            if client.write_atomic(writes.collect()).await.is_ok() {
                let is_first = self.lock().written.insert(value + 1);
                self.check(is_first, format!("two batches have replaced the value {value}"));
            }
        }
    }

    /// Reports a check, then abandons it, and observes its deadlines.
    async fn report(&self, client: &Client, ttl: Duration, abandon_at: Duration) {
        let check = Check::new("alive".parse().expect("the name is valid"), Probe::Reported);
        let mut options = CheckOptions::default();
        options.ttl = ttl.try_into().ok();
        options.remove_after = RemoveAfter::try_from(REMOVE_AFTER).ok();
        let mut spec = parts(80);
        spec.checks = Checks::with_options(vec![(check.clone(), options)]).expect("the options are valid");
        let (name, instance) = (service("reported"), id("a"));
        while client
            .register(&name, &instance, registration(spec.clone()))
            .await
            .is_err()
        {
            sleep(INTERVAL).await;
        }
        let mut answered = None;
        loop {
            let (sent, result) = (now(), (Verdict::Passing, CheckOutput::default()));
            if sent < abandon_at
                && client
                    .report_check(&name, &instance, None, &check.name, result)
                    .await
                    .is_ok()
            {
                answered = Some(sent);
            }
            if let Some((instances, is_guarded)) = read(client, "reported").await {
                let (health, silence) = (
                    instances.first().map(ResolvedInstance::health),
                    answered.map(|at| now().saturating_sub(at)),
                );
                let earliest = match health {
                    None => ttl + REMOVE_AFTER,
                    Some(Health::Critical) => ttl,
                    Some(Health::Passing | Health::Warning | Health::Unknown) => Duration::ZERO,
                };
                let is_due = silence.is_none_or(|silence| silence >= earliest.mul_f64(CERTAIN));
                self.check(
                    is_due,
                    format!("a check with the TTL {ttl:?} is {health:?} {silence:?} after a report"),
                );
                self.lock().is_removal_settled = health.is_none() || is_guarded;
                if health.is_none() {
                    return;
                }
            }
            sleep(2 * INTERVAL).await;
        }
    }

    /// Whether the instance of the abandoned check was removed, or a guard protects it.
    pub(crate) fn is_removal_settled(&self) -> bool {
        self.lock().is_removal_settled
    }

    pub(crate) fn problems(&self) -> Vec<String> {
        let observations = self.lock();
        let idle = observations
            .written
            .is_empty()
            .then(|| "no atomic batch has succeeded".to_owned());
        let untested = (!observations.has_refused_drain).then(|| "the minimum has refused no drain".to_owned());
        (observations.problems.iter().cloned().chain(idle).chain(untested)).collect()
    }

    fn check(&self, holds: bool, problem: String) {
        self.lock().problems.extend((!holds).then_some(problem));
    }

    fn lock(&self) -> MutexGuard<'_, Observations> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
