//! Delivery statistics of all watchers.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::{
    ack_times::AckTimes,
    delivery_tracker::{DeliveryTracker, Faults},
};
use crate::{Error, latencies::Latencies};

/// Marker in the watched data that identifies a change.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ChangeMarker {
    /// Sequence number of the change; 0 for the initial state.
    pub sequence: u64,
    /// When the write was sent, in microseconds since the start of the run.
    pub called_us: u64,
}

/// Delivery errors and times of all watchers.
#[derive(Debug, Default)]
pub(crate) struct DeliveryStats {
    pub(crate) faults: Faults,
    /// Time from the acknowledgement of a change to each delivery.
    pub(crate) acknowledged: Latencies,
    /// Time from the sending of a change to each delivery.
    pub(crate) called: Latencies,
}

/// Delivery state of all watchers, shared by their tasks.
#[derive(Debug)]
pub(crate) struct WatchStats {
    pub(crate) ack_times: AckTimes,
    trackers: Vec<Mutex<DeliveryTracker>>,
    opened: AtomicUsize,
    disconnected: AtomicUsize,
    first_problem: Mutex<Option<Error>>,
    /// First change that is measured.
    counts_from: AtomicU64,
    tally: Mutex<DeliveryStats>,
}

/// The receiving side of one watcher.
#[derive(Debug)]
pub struct Watcher {
    stats: Arc<WatchStats>,
    number: usize,
    /// Permit to open a stream, held until the first state has arrived.
    permit: Option<OwnedSemaphorePermit>,
}

// === impl ChangeMarker ===

impl ChangeMarker {
    /// Formats the marker.
    pub fn text(self) -> String {
        format!("{} {}", self.sequence, self.called_us)
    }

    /// Parses a marker; none if the text is something else.
    pub fn parse(text: &str) -> Option<Self> {
        let (sequence, called_us) = text.split_once(' ')?;
        Some(Self {
            sequence: sequence.parse().ok()?,
            called_us: called_us.parse().ok()?,
        })
    }
}

// === impl WatchStats ===

impl WatchStats {
    pub(crate) fn new(watchers: usize, changes: u64) -> Self {
        Self {
            ack_times: AckTimes::new(changes),
            trackers: (0..watchers).map(|_| Mutex::default()).collect(),
            opened: AtomicUsize::new(0),
            disconnected: AtomicUsize::new(0),
            first_problem: Mutex::new(None),
            counts_from: AtomicU64::new(u64::MAX),
            tally: Mutex::default(),
        }
    }

    /// Returns the watcher with this number, once it has a permit to open its stream.
    pub(crate) async fn watcher(self: &Arc<Self>, number: usize, permits: Arc<Semaphore>) -> Watcher {
        Watcher {
            stats: Arc::clone(self),
            number,
            permit: permits.acquire_owned().await.ok(),
        }
    }

    /// Number of watchers that have received their first state.
    pub(crate) fn opened(&self) -> usize {
        self.opened.load(Ordering::Relaxed)
    }

    /// Records that the stream of a watcher has ended.
    pub(crate) fn record_disconnect(&self, problem: Error) {
        self.disconnected.fetch_add(1, Ordering::Relaxed);
        self.first_problem.lock().get_or_insert(problem);
    }

    /// Number of watchers with an ended stream.
    pub(crate) fn disconnected(&self) -> usize {
        self.disconnected.load(Ordering::Relaxed)
    }

    /// Error of the first stream that ended.
    pub(crate) fn first_problem(&self) -> Option<Error> {
        self.first_problem.lock().clone()
    }

    /// Measures delivery times from this change on.
    pub(crate) fn count_from(&self, sequence: u64) {
        self.counts_from.store(sequence, Ordering::Relaxed);
    }

    /// Whether every connected watcher has received this change.
    pub(crate) fn all_received(&self, sequence: u64) -> bool {
        let received =
            |tracker: &&Mutex<DeliveryTracker>| tracker.lock().newest().is_some_and(|newest| newest >= sequence);
        self.trackers.iter().filter(received).count() + self.disconnected() >= self.trackers.len()
    }

    /// Returns the totals for all changes up to `last`.
    pub(crate) fn finish(&self, last: u64) -> DeliveryStats {
        let mut tally = std::mem::take(&mut *self.tally.lock());
        for tracker in &self.trackers {
            tally
                .faults
                .add(std::mem::take(&mut *tracker.lock()).finish(last, &self.ack_times));
        }
        tally
    }
}

// === impl Watcher ===

impl Watcher {
    /// Records a full state with its marker.
    pub fn record_state(&mut self, marker: ChangeMarker) {
        let mut tracker = self.stats.trackers[self.number].lock();
        if tracker.newest().is_none() {
            self.permit = None;
            self.stats.opened.fetch_add(1, Ordering::Relaxed);
        }
        let faults = tracker.record_state(marker.sequence);
        if faults != Faults::default() {
            self.stats.tally.lock().faults.add(faults);
        }
    }

    /// Records a change.
    pub fn record_change(&mut self, marker: ChangeMarker) {
        let stats = &self.stats;
        let now_us = self.stats.ack_times.now_us();
        if marker.sequence == 0 || marker.sequence > stats.ack_times.capacity() {
            // The initial state, delivered by a member that had not applied it when the watch began; or a marker of
            // another run.
            return;
        }
        let faults = stats.trackers[self.number]
            .lock()
            .record_change(marker.sequence, &stats.ack_times);
        let mut tally = stats.tally.lock();
        tally.faults.add(faults);
        if faults.repeated == 0 && marker.sequence >= stats.counts_from.load(Ordering::Relaxed) {
            let since = stats.ack_times.since_acknowledged(marker.sequence, now_us);
            tally.acknowledged.record(since, 1);
            let called = Duration::from_micros(now_us.saturating_sub(marker.called_us));
            tally.called.record(called, 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markers_round_trip() {
        let marker = ChangeMarker {
            sequence: 17,
            called_us: 23,
        };
        assert_eq!(ChangeMarker::parse(&marker.text()), Some(marker));
        for other in ["", "17", "17 x", "17 23 4", "-1 2"] {
            assert_eq!(ChangeMarker::parse(other), None, "{other:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn warm_up_and_repeated_deliveries_are_not_measured() {
        let stats = Arc::new(WatchStats::new(2, 2));
        let permits = Arc::new(Semaphore::new(2));
        let mut one = stats.watcher(0, Arc::clone(&permits)).await;
        let mut two = stats.watcher(1, permits).await;
        one.record_state(ChangeMarker::default());
        two.record_state(ChangeMarker::default());
        assert_eq!(stats.opened(), 2);
        stats.ack_times.acknowledged(1, 5);
        one.record_change(marker(1));
        stats.count_from(2);
        stats.ack_times.acknowledged(2, 4_000);
        tokio::time::advance(Duration::from_millis(5)).await;
        one.record_change(marker(2));
        one.record_change(marker(2));
        one.record_change(marker(99));
        two.record_change(marker(0));
        assert!(
            !stats.all_received(1) && !stats.all_received(2),
            "the second watcher has received nothing"
        );
        stats.record_disconnect(Error::Target("gone".to_owned()));
        assert!(stats.all_received(2), "the other watcher is disconnected");
        assert_eq!(stats.first_problem(), Some(Error::Target("gone".to_owned())));
        let tally = stats.finish(2);
        assert_eq!((tally.acknowledged.count(), tally.called.count()), (1, 1));
        assert_eq!(tally.acknowledged.longest().as_micros(), 1_000);
        assert_eq!(tally.called.longest().as_micros(), 4_990);
        assert_eq!((tally.faults.repeated, tally.faults.lost), (1, 2));
    }

    fn marker(sequence: u64) -> ChangeMarker {
        ChangeMarker {
            sequence,
            called_us: 10,
        }
    }
}
