//! Readiness of this member: a quorum confirms its leader, and it has caught up.

mod leader_requests;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use quorate_model::Clock;
use quorate_state::State;
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::timeout,
};

use crate::AccessPolicy;
pub(crate) use leader_requests::LeaderRequests;

/// A ready member stays ready for this time without a confirmed leader. This is longer than an election takes, so that
/// clients do not switch members during an election.
const UNCONFIRMED_MAX: Duration = Duration::from_secs(5);

/// Readiness is updated after this time even without a measurement: a blocked raft runtime measures nothing.
const UNMEASURED_MAX: Duration = Duration::from_secs(1);

/// The longest time for which an index delays the readiness. The Consul API needs about 2 s for 400,000 services.
const PREPARATION_MAX: Duration = Duration::from_secs(10);

/// Asks an index to catch up, because the member is about to become ready. The index drops it when it has caught up.
pub type Preparation = oneshot::Sender<()>;

/// The readiness of this member. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Readiness {
    ready: watch::Sender<bool>,
    /// The time at which the member was up to date, according to the last measurement.
    fresh_as_of: watch::Sender<Option<Duration>>,
    /// The index that has to catch up before the member becomes ready.
    index: Option<mpsc::Sender<Preparation>>,
    is_preparing: Arc<AtomicBool>,
    /// A member is not ready while this policy keeps it from serving.
    access_policy: AccessPolicy,
}

// === impl Readiness ===

impl Readiness {
    pub(crate) fn after(index: mpsc::Sender<Preparation>, access_policy: AccessPolicy) -> Self {
        Self {
            access_policy,
            index: Some(index),
            ..Self::default()
        }
    }

    /// Whether this member may serve clients in this state.
    pub(crate) fn may_serve(&self, state: &State) -> bool {
        !state.needs_upgrade() && self.access_policy.obstacle(state).is_none()
    }

    pub(crate) fn is_ready(&self) -> bool {
        *self.ready.borrow()
    }

    /// Whether only the index keeps this member from being ready.
    pub(crate) fn is_preparing(&self) -> bool {
        self.is_preparing.load(Ordering::Relaxed)
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<bool> {
        self.ready.subscribe()
    }

    /// Records the result of a measurement: the last time at which this member was up to date.
    pub(crate) fn record_measurement(&self, fresh_as_of: Option<Duration>) {
        self.fresh_as_of.send_if_modified(|last| {
            // A ready member only stays ready by a newer measurement, which is not worth waking another thread.
            let is_newer = std::mem::replace(last, fresh_as_of) < fresh_as_of;
            !(is_newer && self.is_ready())
        });
    }

    /// Updates the readiness continuously. Runs on another runtime than raft, so that readiness ends when the raft
    /// runtime is blocked.
    pub(crate) async fn run(self, clock: Arc<dyn Clock>) {
        let mut measured = self.fresh_as_of.subscribe();
        loop {
            // After a timeout, the last measurement is only older.
            let _ = timeout(UNMEASURED_MAX, measured.changed()).await;
            let mut fresh_as_of = *measured.borrow_and_update();
            if !self.is_ready() && is_fresh(fresh_as_of, clock.now()) {
                self.is_preparing.store(true, Ordering::Relaxed);
                let _ = timeout(PREPARATION_MAX, self.prepare_index()).await;
                self.is_preparing.store(false, Ordering::Relaxed);
                fresh_as_of = *measured.borrow_and_update();
            }
            self.update(fresh_as_of, clock.now());
        }
    }

    async fn prepare_index(&self) {
        let Some(index) = &self.index else { return };
        let (preparation, ended) = oneshot::channel();
        drop(index.send(preparation).await);
        let _is_dropped = ended.await;
    }

    /// Updates the readiness from the last time at which this member was up to date.
    fn update(&self, fresh_as_of: Option<Duration>, now: Duration) {
        let ready = is_fresh(fresh_as_of, now);
        let changed = self
            .ready
            .send_if_modified(|before| std::mem::replace(before, ready) != ready);
        match (changed, ready) {
            (true, true) => tracing::info!("ready: this member has caught up with the leader"),
            (true, false) => tracing::warn!(
                unconfirmed_ms = UNCONFIRMED_MAX.as_millis(),
                "not ready: no quorum has confirmed a leader for some time; stale reads still work"
            ),
            (false, _) => {}
        }
    }
}

fn is_fresh(fresh_as_of: Option<Duration>, now: Duration) -> bool {
    fresh_as_of.is_some_and(|as_of| now.saturating_sub(as_of) <= UNCONFIRMED_MAX)
}

#[cfg(test)]
mod tests {
    use tokio::{runtime::Handle, time::sleep};

    use super::*;
    use crate::{TaskPolicy, Tasks, testing::TokioClock};

    const T0: Duration = Duration::from_secs(100);

    #[test]
    fn member_is_ready_after_it_has_caught_up() {
        let readiness = Readiness::default();
        readiness.update(None, T0);
        assert!(!readiness.is_ready());
        readiness.update(Some(T0), T0);
        assert!(readiness.is_ready());
    }

    #[test]
    fn member_stays_ready_during_an_election_but_not_without_a_quorum() {
        let readiness = Readiness::default();
        readiness.update(Some(T0), T0 + UNCONFIRMED_MAX);
        assert!(readiness.is_ready());
        readiness.update(Some(T0), T0 + UNCONFIRMED_MAX + Duration::from_millis(1));
        assert!(!readiness.is_ready());
    }

    #[tokio::test(start_paused = true)]
    async fn member_becomes_ready_when_its_index_has_caught_up_or_has_taken_too_long() {
        for has_caught_up in [true, false] {
            let (index, mut preparations) = mpsc::channel(1);
            let (readiness, clock) = (
                Readiness::after(index, AccessPolicy::Open),
                Arc::new(TokioClock::default()),
            );
            let updates = readiness.clone().run(clock.clone());
            Tasks::new(Handle::current()).spawn("test", TaskPolicy::Expendable, updates);
            let measure_for = async |time: Duration| {
                sleep(time).await;
                readiness.record_measurement(Some(clock.now()));
            };
            measure_for(Duration::ZERO).await;
            let preparation = preparations.recv().await;
            measure_for(PREPARATION_MAX * 9 / 10).await;
            assert!(readiness.is_preparing() && !readiness.is_ready());

            let _unfinished = preparation.filter(|_| !has_caught_up);
            measure_for(PREPARATION_MAX / 20).await;
            assert_eq!(readiness.is_ready(), has_caught_up);
            measure_for(PREPARATION_MAX / 10).await;
            assert!(readiness.is_ready() && !readiness.is_preparing());
        }
    }

    #[tokio::test]
    async fn subscribers_are_notified_of_changes_only() {
        let readiness = Readiness::default();
        let mut watcher = readiness.subscribe();
        readiness.update(None, T0);
        assert!(!watcher.has_changed().unwrap());
        readiness.update(Some(T0), T0);
        assert!(*watcher.wait_for(|ready| *ready).await.unwrap());
    }
}
