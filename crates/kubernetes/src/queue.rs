//! The services that a worker has to plan, now or later. A service has at most one entry of each kind.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use quorate_client::model::ServiceName;
use tokio::time::Instant;

/// The longest pause before a retry.
const BACKOFF_MAX: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(crate) struct Queue {
    /// The changed services that are not in progress, oldest change first.
    ready: VecDeque<ServiceName>,
    changed: BTreeSet<ServiceName>,
    in_progress: BTreeSet<ServiceName>,
    timers: BTreeSet<(Instant, ServiceName)>,
    timer_of: BTreeMap<ServiceName, Instant>,
}

impl Queue {
    pub(crate) fn push(&mut self, service: ServiceName) {
        if self.changed.insert(service.clone()) && !self.in_progress.contains(&service) {
            self.ready.push_back(service);
        }
    }

    /// Takes the next service. It is not returned again before [`finish`](Self::finish).
    pub(crate) fn start(&mut self) -> Option<ServiceName> {
        let service = self.ready.pop_front()?;
        self.changed.remove(&service);
        if let Some(at) = self.timer_of.remove(&service) {
            self.timers.remove(&(at, service.clone()));
        }
        self.in_progress.insert(service.clone());
        Some(service)
    }

    /// Returns the service to the queue if it has changed meanwhile, or else at `again`.
    pub(crate) fn finish(&mut self, service: ServiceName, again: Option<Instant>) {
        self.in_progress.remove(&service);
        if self.changed.contains(&service) {
            self.ready.push_back(service);
        } else if let Some(at) = again {
            self.timer_of.insert(service.clone(), at);
            self.timers.insert((at, service));
        }
    }

    /// Pushes the services whose time has come, and returns the time of the next one.
    pub(crate) fn push_due(&mut self, now: Instant) -> Option<Instant> {
        while self.timers.first()?.0 <= now {
            let (_, service) = self.timers.pop_first()?;
            self.timer_of.remove(&service);
            self.push(service);
        }
        self.timers.first().map(|(at, _)| *at)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.changed.is_empty() && self.in_progress.is_empty() && self.timers.is_empty()
    }
}

/// The pause after this number of consecutive failures: 250 ms after the first one, and then twice as long each time.
pub(crate) fn backoff(failures: u32) -> Duration {
    (Duration::from_millis(125) * 2_u32.pow(failures.min(8))).min(BACKOFF_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::name;

    #[test]
    fn changes_during_a_job_are_merged_and_wait_behind_other_services() {
        let mut queue = Queue::default();
        queue.push(name("a"));
        assert_eq!(queue.start(), Some(name("a")));
        queue.push(name("a"));
        queue.push(name("a"));
        assert_eq!(queue.start(), None);
        queue.push(name("b"));
        queue.finish(name("a"), None);
        assert_eq!(
            [queue.start(), queue.start(), queue.start()],
            [Some(name("b")), Some(name("a")), None]
        );
    }

    #[test]
    fn a_new_plan_replaces_the_timer() {
        let (mut queue, now) = (Queue::default(), Instant::now());
        for seconds in [1, 5] {
            queue.push(name("a"));
            queue.start();
            queue.finish(name("a"), Some(now + Duration::from_secs(seconds)));
        }
        let due = now + Duration::from_secs(5);
        assert_eq!(
            (queue.push_due(now + Duration::from_secs(2)), queue.start()),
            (Some(due), None)
        );
        assert_eq!((queue.push_due(due), queue.start()), (None, Some(name("a"))));
        queue.finish(name("a"), None);
        assert!(queue.is_empty());
    }
}
