//! The recent filters of the majority. They apply to all own answers, however many questions the link can carry.

use std::{
    collections::VecDeque,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use quorate_model::{ReadableServices, Revision};
use quorate_registry::{CallerRegistry, DnsNames, ReadableCatalog};
use tokio::time::Instant;

use super::{TIMEOUT, WAIT_MAX};
use crate::instance_filter::InstanceFilter;

/// After this time without contact to a voter, the updates end, and the next filter replaces all filters.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// Together, these filters show 99 % of the removals even among 100,000 entries.
const FILTERS_MAX: usize = 4;

#[derive(Debug, Default)]
pub(crate) struct Removals {
    /// Changes with the filters.
    generation: AtomicU64,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The newest filter first.
    filters: VecDeque<(Revision, Arc<InstanceFilter>)>,
    /// The services that the filters were requested for.
    readable: Option<ReadableServices>,
    /// The time of the last response.
    confirmed_at: Option<Instant>,
    task: Option<Task>,
}

/// Identifies the task for the updates by its start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct TaskId(Instant);

#[derive(Debug)]
struct Task {
    id: TaskId,
    last_contact: (CallerRegistry, Instant),
    /// The latest end of the next request; none until the first request has ended.
    due_at: Option<Instant>,
}

impl Removals {
    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// The filters for the services of `own` that are newer than a revision.
    pub(crate) fn filters_after(&self, revision: Revision, own: &ReadableCatalog) -> Vec<Arc<InstanceFilter>> {
        let state = self.state();
        let newer =
            (state.filters.iter()).filter(|it| it.0 > revision && state.readable.as_ref() == Some(own.readable()));
        newer.map(|(_, filter)| Arc::clone(filter)).collect()
    }

    /// Returns an id if the caller has to start a task. A task that is overdue, or from before a pause, is replaced.
    pub(super) fn note_contact(&self, registry: &CallerRegistry, pause_end: Option<Instant>) -> Option<TaskId> {
        let (mut state, now) = (self.state(), Instant::now());
        let (id, last_contact) = (TaskId(now), (registry.clone(), now));
        if let Some(task) = state.task.as_mut().filter(|it| it.due_at.is_none_or(|at| now < at))
            && pause_end.is_none_or(|end| end <= task.id.0)
        {
            task.last_contact = last_contact;
            return None;
        }
        state.task = Some(Task {
            id,
            last_contact,
            due_at: None,
        });
        Some(id)
    }

    pub(super) fn expects_first_filter(&self) -> bool {
        (self.state().task.as_ref()).is_some_and(|it| it.due_at.is_none() && it.id.0.elapsed() < WAIT_MAX)
    }

    /// The last caller, which has the current token; none if the task has to end.
    pub(super) fn next_caller(&self, id: TaskId) -> Option<CallerRegistry> {
        let task = &mut self.state().task;
        let (registry, contact_at) = task.as_ref().filter(|it| it.id == id)?.last_contact.clone();
        if registry.is_ready() || contact_at.elapsed() > IDLE_MAX {
            *task = None;
            return None;
        }
        Some(registry)
    }

    /// The checksum of the instances of which a further filter would show nothing new.
    pub(super) fn known_checksum(&self, own: &ReadableCatalog) -> Option<u32> {
        let filters = self.filters_after(own.revision(), own);
        let oldest = filters.get(FILTERS_MAX - 1)?.checksum;
        filters.iter().all(|it| it.checksum == oldest).then_some(oldest)
    }

    /// Records the end of a request. The next request follows after `pause`.
    pub(super) fn update(
        &self,
        id: TaskId,
        response: Option<DnsNames>,
        readable: Option<ReadableServices>,
        pause: Duration,
    ) {
        let mut state = self.state();
        let Some(task) = state.task.as_mut().filter(|it| it.id == id) else {
            return;
        };
        task.due_at = Some(Instant::now() + pause + TIMEOUT + WAIT_MAX);
        // Old filters may lack instances that have long returned.
        let is_outdated = state.confirmed_at.is_none_or(|at| at.elapsed() > IDLE_MAX);
        if response.is_some() {
            state.confirmed_at = Some(Instant::now());
        }
        let Some(filter) = response.and_then(|it| Some((it.revision, Arc::new(InstanceFilter::decode(&it.hashes)?))))
        else {
            return;
        };
        // Another voter may be some seconds behind the last voter.
        if state.readable == readable && state.filters.front().is_some_and(|newest| newest.0 > filter.0) {
            return;
        }
        let kept = if is_outdated || state.readable != readable {
            0
        } else {
            FILTERS_MAX - 1
        };
        state.filters.truncate(kept);
        // Filters of other states lack the instances that have returned since.
        state
            .filters
            .retain(|it| filter.1.is_dense() || it.1.checksum == filter.1.checksum);
        state.filters.push_front(filter);
        state.readable = readable;
        self.generation.fetch_add(1, Ordering::Release);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
