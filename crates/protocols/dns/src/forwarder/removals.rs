//! The recent filters of the majority. They apply to all own answers, however many questions the link can carry.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use quorate_model::{ReadableServices, Revision};
use quorate_registry::{DnsNames, ReadableCatalog};
use tokio::time::Instant;

use super::WAIT_MAX;
use crate::instance_filter::InstanceFilter;

/// After this time without contact to a voter, the next filter replaces all filters.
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
    /// Whether this member has fallen behind or lost the contact, and has not received a filter since.
    is_awaited: bool,
    /// The first query that has waited for that filter.
    awaited_since: Option<Instant>,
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

    pub(super) fn set_awaited(&self, is_awaited: bool) {
        let mut state = self.state();
        (state.is_awaited, state.awaited_since) = (is_awaited, None);
    }

    pub(super) fn expects_first_filter(&self) -> bool {
        let mut state = self.state();
        state.is_awaited && state.awaited_since.get_or_insert_with(Instant::now).elapsed() < WAIT_MAX
    }

    /// The checksum of the instances of which a further filter would show nothing new.
    pub(super) fn known_checksum(&self, own: &ReadableCatalog) -> Option<u32> {
        let filters = self.filters_after(own.revision(), own);
        let oldest = filters.get(FILTERS_MAX - 1)?.checksum;
        filters.iter().all(|it| it.checksum == oldest).then_some(oldest)
    }

    /// Records the response to a request for these services.
    pub(super) fn update(&self, response: &DnsNames, readable: ReadableServices) {
        let (mut state, readable) = (self.state(), Some(readable));
        // Old filters may lack instances that have long returned.
        let is_outdated = state
            .confirmed_at
            .replace(Instant::now())
            .is_none_or(|at| at.elapsed() > IDLE_MAX);
        let Some(filter) = InstanceFilter::decode(&response.hashes).map(|it| (response.revision, Arc::new(it))) else {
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
        self.state.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn older_filters_stay_only_for_the_same_instances_or_beside_a_dense_filter() {
        let (removals, dense, sparse) = (Removals::default(), 1, 8);
        for (seconds, revision, checksum, probes, kept) in [
            (0, 2, 1, sparse, &[2][..]),
            (0, 3, 1, sparse, &[3, 2]),
            (0, 1, 2, sparse, &[3, 2]),
            (0, 4, 2, sparse, &[4]),
            (30, 5, 3, dense, &[5, 4]),
            (61, 6, 4, dense, &[6]),
        ] {
            tokio::time::advance(Duration::from_secs(seconds)).await;
            let response = DnsNames {
                hashes: vec![checksum, 0, probes, 0],
                has_more: false,
                revision: Revision::new(revision),
            };
            removals.update(&response, ReadableServices::All);
            assert_eq!(
                removals.state().filters.iter().map(|it| it.0.get()).collect::<Vec<_>>(),
                kept
            );
        }
    }
}
