//! The services that are the same at this member and at the majority. One table of digests confirms all of them.

use std::{
    collections::HashSet,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use quorate_registry::{CallerRegistry, ReadableCatalog};
use tokio::{task::spawn_blocking, time::Instant};

use super::WAIT_MAX;
use crate::{
    digests::{Source, changed_sources},
    records::Records,
};

/// The updates continue for this time after a query, so that the next burst of a polling client finds a result.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// Has a state while a task updates the result.
#[derive(Debug, Default)]
pub(super) struct Comparison(Mutex<Option<State>>);

/// Identifies the task for the updates by its start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Run(Instant);

#[derive(Debug)]
struct State {
    run: Run,
    last_query: (CallerRegistry, Instant),
    /// The time at which the next table is overdue.
    usable_until: Instant,
    /// The own state, and its sources that may have changed.
    result: Option<(ReadableCatalog, HashSet<Source>)>,
}

impl Comparison {
    /// Returns a run if the caller has to start a task. An expired result, as after a pause, replaces the current task.
    pub(super) fn note_query(&self, registry: &CallerRegistry) -> Option<Run> {
        let (mut state, now) = (self.state(), Instant::now());
        let (run, last_query) = (Run(now), (registry.clone(), now));
        if let Some(state) = state.as_mut().filter(|it| it.result.is_none() || now < it.usable_until) {
            state.last_query = last_query;
            return None;
        }
        *state = Some(State {
            run,
            last_query,
            usable_until: now + WAIT_MAX,
            result: None,
        });
        Some(run)
    }

    /// The last caller, which has the current token; none if the task has to end.
    pub(super) fn caller_for_update(
        &self,
        run: Run,
        has_peer: impl FnOnce(&CallerRegistry) -> bool,
    ) -> Option<CallerRegistry> {
        let mut state = self.state();
        let (registry, queried_at) = state.as_ref().filter(|it| it.run == run)?.last_query.clone();
        if !has_peer(&registry) || queried_at.elapsed() > IDLE_MAX {
            *state = None;
            return None;
        }
        Some(registry)
    }

    /// `table` is empty if the request has failed.
    pub(super) async fn update(&self, run: Run, registry: CallerRegistry, table: Vec<u32>, usable_for: Duration) {
        let arrived_at = Instant::now();
        let compare = move || {
            let own = registry.catalog().ok()?;
            changed_sources(&own, &table).map(|changed| (own, changed))
        };
        let result = spawn_blocking(compare).await.unwrap_or_default();
        match self.state().as_mut().filter(|it| it.run == run) {
            Some(state) if result.is_some() => (state.result, state.usable_until) = (result, arrived_at + usable_for),
            Some(state) if state.result.is_none() => state.usable_until = arrived_at,
            _ => {}
        }
    }

    pub(super) fn expects_first_table(&self) -> bool {
        (self.state().as_ref()).is_some_and(|it| it.result.is_none() && Instant::now() < it.usable_until)
    }

    pub(super) fn has_table(&self) -> bool {
        (self.state().as_ref()).is_some_and(|it| it.result.is_some() && Instant::now() < it.usable_until)
    }

    /// Whether the majority has lately had the instances that these records are from.
    pub(super) fn confirms(&self, registry: &CallerRegistry, records: &Records) -> bool {
        let state = self.state();
        let usable = state.as_ref().filter(|state| Instant::now() < state.usable_until);
        let (Some((compared, changed)), Some(key)) = (usable.and_then(|it| it.result.as_ref()), &records.service)
        else {
            return false;
        };
        !records.sources.iter().any(|source| changed.contains(source))
            && (registry.catalog()).is_ok_and(|own| own.version(key) == compared.version(key))
    }

    fn state(&self) -> MutexGuard<'_, Option<State>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
