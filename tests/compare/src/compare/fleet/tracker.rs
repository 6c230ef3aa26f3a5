//! Compares the instances that each watcher has with those that should exist.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem::take,
    time::Duration,
};

use tokio::time::Instant;

/// The age from which a watch counts for latencies. etcd sends the first state before the watch exists, and lets new
/// watches catch up only every 100 ms.
const WATCH_AGE_MIN: Duration = Duration::from_millis(250);

/// An update of a watch, with the numbers of instances.
pub(super) enum Update {
    /// The complete state.
    Reset(BTreeSet<u32>),
    /// An instance, and whether it is live now.
    Change(u32, bool),
}

/// The state of all watchers, and the figures of the current phase.
pub(super) struct Tracker {
    services: Vec<Service>,
    last_update: Instant,
    /// Instances that have lapsed although their clients run.
    lapsed: BTreeSet<u32>,
    retries: u32,
    /// The reason for the latest retry.
    pub(super) problem: Option<String>,
}

#[derive(Default)]
struct Service {
    expected: BTreeSet<u32>,
    /// By the number of the client.
    views: BTreeMap<u32, View>,
    /// By instance, and whether it becomes live.
    changes: BTreeMap<(u32, bool), Change>,
}

#[derive(Default)]
struct View {
    /// When the first state arrived.
    since: Option<Instant>,
    instances: BTreeSet<u32>,
}

struct Change {
    requested: Instant,
    /// The time until the latest delivery to a client that already watched at the time of the request.
    latency: Option<Duration>,
}

// === impl Tracker ===

impl Tracker {
    pub(super) fn new(services: u32) -> Self {
        Self {
            services: (0..services).map(|_| Service::default()).collect(),
            last_update: Instant::now(),
            lapsed: BTreeSet::new(),
            retries: 0,
            problem: None,
        }
    }

    /// Records whether an instance should exist.
    pub(super) fn plan(&mut self, service: u32, instance: u32, is_live: bool) {
        set(&mut self.services[service as usize].expected, instance, is_live);
    }

    /// Records the request for a change. A retry keeps the time of the first attempt.
    pub(super) fn request(&mut self, service: u32, instance: u32, is_live: bool) {
        let change = self.services[service as usize].changes.entry((instance, is_live));
        change.or_insert(Change {
            requested: Instant::now(),
            latency: None,
        });
    }

    pub(super) fn add_watcher(&mut self, service: u32, client: u32) {
        self.services[service as usize].views.insert(client, View::default());
    }

    pub(super) fn remove_watcher(&mut self, service: u32, client: u32) {
        self.services[service as usize].views.remove(&client);
    }

    pub(super) fn update(&mut self, service: u32, client: u32, update: Update) {
        let (service, now) = (&mut self.services[service as usize], Instant::now());
        let view = service.views.get_mut(&client).expect("the watcher was added");
        let since = *view.since.get_or_insert(now);
        let changes = match update {
            Update::Change(instance, is_live) => vec![(instance, is_live)],
            Update::Reset(all) => {
                let changed = all.symmetric_difference(&view.instances);
                changed.map(|instance| (*instance, all.contains(instance))).collect()
            }
        };
        for (instance, is_live) in changes {
            // A retried put of etcd causes a second event.
            if !set(&mut view.instances, instance, is_live) {
                continue;
            }
            self.last_update = now;
            if !is_live && service.expected.contains(&instance) {
                self.lapsed.insert(instance);
            }
            if let Some(change) = service.changes.get_mut(&(instance, is_live))
                && since + WATCH_AGE_MIN <= change.requested
            {
                change.latency = Some(now - change.requested);
            }
        }
    }

    pub(super) fn lapse(&mut self, instances: &[u32]) {
        self.lapsed.extend(instances);
    }

    pub(super) fn retry(&mut self, reason: &str) {
        if self.retries == 0 {
            eprintln!("first failure of the phase: {reason}");
        }
        self.retries += 1;
        self.problem = Some(format!("last failure: {reason}"));
    }

    /// The time of the last update, if each watcher has exactly the instances that should exist.
    pub(super) fn current_since(&self) -> Option<Instant> {
        let is_current = |service: &Service| service.views.values().all(|view| view.instances == service.expected);
        self.services.iter().all(is_current).then_some(self.last_update)
    }

    /// Returns the figures of a phase, and begins the next one.
    #[expect(clippy::cast_precision_loss, reason = "the counts are small")]
    pub(super) fn take_figures(&mut self) -> [(&'static str, f64); 4] {
        let changes = self.services.iter_mut().flat_map(|service| take(&mut service.changes));
        let mut latencies: Vec<Duration> = changes.filter_map(|(_, change)| change.latency).collect();
        latencies.sort_unstable();
        let p99 = latencies.get(latencies.len() * 99 / 100).copied().unwrap_or_default();
        [
            ("changes", latencies.len() as f64),
            ("p99", p99.as_secs_f64() * 1_000.0),
            ("lapses", take(&mut self.lapsed).len() as f64),
            ("retries", take(&mut self.retries).into()),
        ]
    }
}

/// Returns whether the set has changed.
fn set(instances: &mut BTreeSet<u32>, instance: u32, is_live: bool) -> bool {
    if is_live {
        instances.insert(instance)
    } else {
        instances.remove(&instance)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Instance 7 is requested, and the clients 0 and 1 watch its service.
    fn requested() -> Tracker {
        let mut tracker = Tracker::new(1);
        for client in 0..2 {
            tracker.add_watcher(0, client);
            tracker.update(0, client, Update::Reset([].into()));
            tracker.services[0].views.get_mut(&client).unwrap().since = Instant::now().checked_sub(WATCH_AGE_MIN);
        }
        tracker.plan(0, 7, true);
        tracker.request(0, 7, true);
        tracker
    }

    #[test]
    fn latency_ends_at_the_last_watcher_and_ignores_repetitions_and_new_watchers() {
        let mut tracker = requested();
        tracker.update(0, 0, Update::Change(7, true));
        assert_eq!(tracker.current_since(), None);
        tracker.update(0, 1, Update::Reset([7].into()));
        let delivered = tracker.current_since().unwrap();
        tracker.update(0, 0, Update::Change(7, true));
        tracker.add_watcher(0, 2);
        assert_eq!(tracker.current_since(), None);
        tracker.update(0, 2, Update::Reset([7].into()));
        let change = &tracker.services[0].changes[&(7, true)];
        assert_eq!(change.latency, Some(delivered - change.requested));
    }

    #[test]
    fn latency_ignores_a_watch_that_has_just_started() {
        let mut tracker = requested();
        let service = &mut tracker.services[0];
        service.views.get_mut(&0).unwrap().since = Some(service.changes[&(7, true)].requested);
        tracker.update(0, 0, Update::Change(7, true));
        assert_eq!(tracker.services[0].changes[&(7, true)].latency, None);
    }

    #[test]
    fn only_an_unplanned_removal_is_a_lapse() {
        for (is_expected, lapses) in [(true, 1.0), (false, 0.0)] {
            for removal in [Update::Change(7, false), Update::Reset([].into())] {
                let mut tracker = requested();
                tracker.update(0, 0, Update::Change(7, true));
                tracker.plan(0, 7, is_expected);
                tracker.update(0, 0, removal);
                assert_eq!(tracker.take_figures()[2], ("lapses", lapses));
            }
        }
    }
}
