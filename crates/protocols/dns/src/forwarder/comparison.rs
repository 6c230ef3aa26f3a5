//! The services that are the same at this member and at the majority. One table of digests confirms all of them.

use std::{
    collections::HashSet,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use quorate_registry::{CallerRegistry, ReadableCatalog};
use tokio::{task::spawn_blocking, time::Instant};

use super::{USABLE_FOR, WAIT_MAX};
use crate::{
    digests::{Source, changed_sources},
    records::Records,
};

/// The updates continue for this time after a query, so that the next burst of a polling client finds a result.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// Has a state while a task updates the result.
#[derive(Debug, Default)]
pub(super) struct Comparison(Mutex<Option<State>>);

#[derive(Debug)]
struct State {
    last_query: (CallerRegistry, Instant),
    /// Until this time, the other member counts as responsive.
    usable_until: Instant,
    /// The own state, and its sources that may have changed.
    result: Option<(ReadableCatalog, HashSet<Source>)>,
}

impl Comparison {
    /// Returns whether the caller has to start the task for the updates.
    pub(super) fn note_query(&self, registry: &CallerRegistry) -> bool {
        let (mut state, now) = (self.state(), Instant::now());
        let last_query = (registry.clone(), now);
        if let Some(state) = &mut *state {
            state.last_query = last_query;
            return false;
        }
        *state = Some(State {
            last_query,
            usable_until: now + WAIT_MAX,
            result: None,
        });
        true
    }

    /// The last caller, which has the current token; none if the task has to end.
    pub(super) fn caller_for_update(&self) -> Option<CallerRegistry> {
        let mut state = self.state();
        let (registry, queried_at) = state.as_ref()?.last_query.clone();
        if registry.is_ready() || queried_at.elapsed() > IDLE_MAX {
            *state = None;
            return None;
        }
        Some(registry)
    }

    /// `table` is empty if the request has failed.
    pub(super) async fn update(&self, registry: CallerRegistry, table: Vec<u32>, requested_at: Instant) {
        let compare = move || {
            let own = registry.catalog().ok()?;
            changed_sources(&own, &table).map(|changed| (own, changed))
        };
        let Ok(result @ Some(_)) = spawn_blocking(compare).await else {
            return self.note_failure();
        };
        if let Some(state) = &mut *self.state() {
            (state.result, state.usable_until) = (result, requested_at + USABLE_FOR);
        }
    }

    /// After a failed request, the first table is no longer expected: the other member may have an earlier version.
    pub(super) fn note_failure(&self) {
        if let Some(state) = self.state().as_mut().filter(|state| state.result.is_none()) {
            state.usable_until = Instant::now();
        }
    }

    /// Whether a recent table has arrived, or the first table is about to arrive.
    pub(super) fn is_peer_responsive(&self) -> bool {
        (self.state().as_ref()).is_some_and(|state| Instant::now() < state.usable_until)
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
