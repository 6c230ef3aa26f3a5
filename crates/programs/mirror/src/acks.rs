//! Decides which markers of the source may be acknowledged, and which propagation barriers that needs. No I/O.
//!
//! Writes have increasing numbers. A marker may be acknowledged when all writes up to its number have propagated at the
//! target. A service with laggards gets a [hold](quorate_client::follower::Holds), so that it does not block the others.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorate_model::ServiceName;

/// The concurrent barriers at the target: a quarter of what a member permits.
pub(crate) const BARRIERS_MAX: usize = 16;

/// Repeated barriers usually wait for their whole time, so they get only some of the slots.
const RETRIES_MAX: usize = 4;

/// Beyond this number, a marker replaces the previous one, which only delays the acknowledgement of that one.
const MARKERS_MAX: usize = 64;

/// `C` is a checkpoint of the source, and `R` a revision of the target.
#[derive(Debug)]
pub(crate) struct Acks<C, R> {
    /// The markers whose changes are written, each with the number of the last write that it needs.
    markers: VecDeque<(u64, C)>,
    /// That number of the last acknowledged marker.
    acknowledged: u64,
    /// The services with writes that are not known to have propagated.
    services: BTreeMap<ServiceName, Service<R>>,
    /// Those without a hold, by their oldest write.
    blocking: BTreeSet<(u64, ServiceName)>,
    /// Those that wait for their first barrier, by their oldest write.
    queued: BTreeSet<(u64, ServiceName)>,
    /// Those that wait for a repeated barrier.
    lagging: VecDeque<ServiceName>,
    running: usize,
    running_retries: usize,
}

#[derive(Debug)]
struct Service<R> {
    /// The first write that is not known to have propagated.
    oldest: u64,
    /// The revision of its barrier. It stays the same in repetitions, so that a slow watcher can reach it.
    revision: Option<R>,
    /// The first write after that revision.
    later: Option<u64>,
    is_retry: bool,
    is_held: bool,
}

/// The result of a barrier.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Barrier {
    Propagated,
    Lagging,
    Failed,
}

/// What to do with the hold of a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Hold {
    Keep,
    Release,
}

impl<C, R: Clone> Acks<C, R> {
    pub(crate) fn new() -> Self {
        Self {
            markers: VecDeque::new(),
            acknowledged: 0,
            services: BTreeMap::new(),
            blocking: BTreeSet::new(),
            queued: BTreeSet::new(),
            lagging: VecDeque::new(),
            running: 0,
            running_retries: 0,
        }
    }

    /// Records that a write has changed a service.
    pub(crate) fn add_write(&mut self, name: &ServiceName, number: u64) {
        if let Some(service) = self.services.get_mut(name) {
            if service.revision.is_some() {
                service.later.get_or_insert(number);
            }
            return;
        }
        let service = Service {
            oldest: number,
            revision: None,
            later: None,
            is_retry: false,
            is_held: false,
        };
        self.services.insert(name.clone(), service);
        self.blocking.insert((number, name.clone()));
        self.queued.insert((number, name.clone()));
    }

    /// Adds a marker. All writes up to `number` are complete.
    pub(crate) fn add_marker(&mut self, number: u64, checkpoint: C) {
        if self.markers.len() >= MARKERS_MAX || self.markers.back().is_some_and(|last| last.0 == number) {
            self.markers.pop_back();
        }
        self.markers.push_back((number, checkpoint));
    }

    /// Returns the next barrier to run. `newest` is a revision that contains all writes.
    pub(crate) fn start_barrier(&mut self, newest: &R) -> Option<(ServiceName, R)> {
        if self.running >= BARRIERS_MAX {
            return None;
        }
        let is_retry = self.running_retries < RETRIES_MAX && !self.lagging.is_empty();
        let name = if is_retry {
            self.lagging.pop_front()?
        } else if self.queued.first()?.0 <= self.markers.back()?.0 {
            self.queued.pop_first()?.1
        } else {
            return None;
        };
        let service = self.services.get_mut(&name)?;
        service.is_retry = is_retry;
        self.running += 1;
        self.running_retries += usize::from(is_retry);
        Some((name, service.revision.get_or_insert_with(|| newest.clone()).clone()))
    }

    /// Records the result of a barrier, and returns whether the service needs a hold.
    pub(crate) fn finish_barrier(&mut self, name: &ServiceName, result: Barrier) -> Hold {
        let Some(service) = self.services.get_mut(name) else {
            return Hold::Release;
        };
        self.running -= 1;
        self.running_retries -= usize::from(service.is_retry);
        match (result, service.later) {
            (Barrier::Lagging, _) => {}
            // The revision is void if the target was restored from a snapshot.
            (Barrier::Failed, _) => (service.revision, service.later) = (None, None),
            // Only the hold protects a later write whose marker is acknowledged.
            (Barrier::Propagated, Some(later)) if service.is_held && later <= self.acknowledged => {
                service.oldest = later;
                service.revision = None;
                service.later = None;
            }
            (Barrier::Propagated, later) => {
                self.blocking.remove(&(service.oldest, name.clone()));
                self.services.remove(name);
                if let Some(later) = later {
                    self.add_write(name, later);
                }
                return Hold::Release;
            }
        }
        self.lagging.push_back(name.clone());
        Hold::Keep
    }

    /// Records whether the source has confirmed the hold of a service.
    pub(crate) fn set_held(&mut self, name: &ServiceName, is_held: bool) {
        let Some(service) = self.services.get_mut(name) else {
            return;
        };
        service.is_held = is_held;
        let entry = (service.oldest, name.clone());
        if is_held {
            self.blocking.remove(&entry);
        } else {
            self.blocking.insert(entry);
        }
    }

    /// Returns the newest marker that may be acknowledged now, once.
    pub(crate) fn take_checkpoint(&mut self) -> Option<C> {
        let limit = self.blocking.first().map_or(u64::MAX, |first| first.0);
        let count = self.markers.partition_point(|marker| marker.0 < limit);
        let (number, checkpoint) = self.markers.drain(..count).next_back()?;
        self.acknowledged = number;
        Some(checkpoint)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> ServiceName {
        text.parse().unwrap()
    }

    #[test]
    fn marker_waits_for_the_barriers_of_earlier_writes_only() {
        let mut acks = Acks::new();
        acks.add_write(&name("a"), 1);
        assert_eq!(acks.start_barrier(&10), None, "no marker needs it");
        acks.add_marker(1, "first");
        assert_eq!(acks.start_barrier(&10), Some((name("a"), 10)));
        acks.add_write(&name("a"), 2);
        acks.add_marker(2, "second");
        assert_eq!(acks.take_checkpoint(), None);
        assert_eq!(acks.finish_barrier(&name("a"), Barrier::Propagated), Hold::Release);
        assert_eq!(acks.take_checkpoint(), Some("first"));
        assert_eq!(acks.start_barrier(&20), Some((name("a"), 20)));
        acks.finish_barrier(&name("a"), Barrier::Propagated);
        assert_eq!(acks.take_checkpoint(), Some("second"));
        assert!(acks.services.is_empty() && acks.blocking.is_empty());
    }

    #[test]
    fn lagging_service_is_held_until_all_its_acknowledged_writes_have_propagated() {
        let (mut acks, a) = (Acks::new(), name("a"));
        acks.add_write(&a, 1);
        acks.add_marker(1, "first");
        acks.start_barrier(&10);
        assert_eq!(acks.finish_barrier(&a, Barrier::Lagging), Hold::Keep);
        assert_eq!(acks.take_checkpoint(), None, "the hold is not confirmed");
        acks.set_held(&a, true);
        acks.add_write(&a, 2);
        acks.add_marker(2, "second");
        assert_eq!(acks.take_checkpoint(), Some("second"));
        assert_eq!(acks.start_barrier(&20), Some((a.clone(), 10)));
        assert_eq!(acks.finish_barrier(&a, Barrier::Propagated), Hold::Keep);
        assert_eq!(acks.start_barrier(&20), Some((a.clone(), 20)));
        assert_eq!(acks.finish_barrier(&a, Barrier::Propagated), Hold::Release);
    }

    #[test]
    fn lagging_services_leave_slots_for_others() {
        let mut acks = Acks::new();
        acks.add_marker(1, ());
        for index in 0..=BARRIERS_MAX {
            acks.add_write(&name(&format!("s{index}")), 1);
        }
        let started: Vec<_> = std::iter::from_fn(|| acks.start_barrier(&1)).collect();
        assert_eq!(started.len(), BARRIERS_MAX);
        for (service, _) in &started {
            acks.finish_barrier(service, Barrier::Lagging);
        }
        assert_eq!(std::iter::from_fn(|| acks.start_barrier(&1)).count(), RETRIES_MAX + 1);
    }
}
