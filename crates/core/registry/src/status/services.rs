//! The services that have lost their instances, as problems in the status.

use std::time::Duration;

use parking_lot::Mutex;
use quorate_consensus::{Problem, ProblemKind};
use quorate_model::{Availability, Health, NamespaceName, Revision, ServiceKey, ServiceName};
use quorate_state::{Service, State};

use crate::CatalogReads;

/// The services that are kept, and those that a status names.
const KEPT_MAX: usize = 1_000;
const NAMED_MAX: usize = 10;

/// A search reads all services. The next one waits for this multiple of its duration, because clients request the status
/// to test their connections.
const PAUSE_PER_SEARCH_TIME: u32 = 200;

/// The result of the last search.
#[derive(Debug, Default)]
pub(crate) struct DownServices(Mutex<Search>);

#[derive(Debug, Default)]
struct Search {
    revision: Revision,
    /// On the clock of this member.
    paused_until: Duration,
    /// Each with its fault.
    found: Vec<(ServiceKey, String)>,
}

impl CatalogReads<'_> {
    /// The problems of the services that the caller may read.
    pub(crate) fn service_problems(self) -> Vec<Problem> {
        let state = self.registry.shared.consensus.view();
        let clock = &self.registry.shared.clock;
        let mut search = self.registry.shared.down_services.0.lock();
        let started_at = clock.now();
        if search.revision != state.revision() && search.paused_until <= started_at {
            search.found = find(&state);
            search.revision = state.revision();
            search.paused_until = started_at + clock.now().saturating_sub(started_at) * PAUSE_PER_SEARCH_TIME;
        }
        let readable = self.registry.grants(&state).readable();
        let named = search.found.iter().filter(|(key, _)| readable.contains(key));
        let problems = named.take(NAMED_MAX).map(|(key, fault)| Problem {
            kind: ProblemKind::ServiceDown,
            member: None,
            message: format!("the service {key} {fault}"),
            advice: format!(
                "run `quorate events {} -n {}` for the cause",
                key.service, key.namespace
            ),
        });
        problems.collect()
    }
}

fn find(state: &State) -> Vec<(ServiceKey, String)> {
    let first = ServiceKey {
        namespace: NamespaceName::lowest(),
        service: ServiceName::lowest(),
    };
    let short = state.configured_services_from(first).filter_map(|key| {
        let minimum = Some(usize::from(state.min_available(key).get())).filter(|minimum| *minimum > 0)?;
        let available = state.counted_available(key);
        (available < minimum).then(|| {
            (
                key.clone(),
                format!("has {available} of its minimum of {minimum} instances"),
            )
        })
    });
    let without_minimum = state
        .all_services()
        .filter(|it| !state.min_available(it.key()).is_set());
    let lost = without_minimum.filter(|service| has_lost_all(state, service));
    let lost = lost.map(|service| (service.key().clone(), "has lost all its instances".to_owned()));
    short.chain(lost).take(KEPT_MAX).collect()
}

/// Whether no live instance gets traffic, and one that should has lapsed or failed. Drains and overrides are deliberate.
fn has_lost_all(state: &State, service: &Service) -> bool {
    let states = state.effective_states(service.key());
    let mut has_failed = false;
    for instance in service.instances().filter(|it| !State::is_node_record(it.key())) {
        let effective = states.effective_state(instance);
        if instance.lapse().is_none() && effective.gets_traffic(instance) {
            return false;
        }
        let is_down = instance.lapse().is_some() || instance.health() == Health::Critical;
        has_failed |= is_down && effective.availability == Availability::Enabled;
    }
    has_failed
}
