//! Watchers in a simulated cluster. They reconnect to random members and record all events.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::Duration,
};

use quorate_client::{Builder, Connector};
use quorate_model::{Filter, InstanceKey, NamespaceName, WatchTarget};
use quorate_tests::{
    id,
    record::Clock,
    service,
    watching::{
        CatalogReader, ReconnectingWatcher, WatchRecorder, WatcherBehavior, WatcherControl, filters,
        record::{Cause, EpochRevision},
        scopes,
    },
};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng, seq::IndexedRandom as _};
use tokio::time::sleep;

use crate::plan::Plan;

/// Number of clients that watch.
pub(crate) const WATCHERS: u64 = 4;

/// Subscriptions of each client, in addition to the one for the drained instance.
const SUBSCRIPTIONS: usize = 2;

/// Interval between two reads of watched services.
const READ_INTERVAL: Duration = Duration::from_millis(60);

/// All watchers, and the reader of the watched services. Clones share the state.
#[derive(Debug, Clone)]
pub(crate) struct Watchers {
    pub(crate) recorder: WatchRecorder,
    pub(crate) control: Arc<WatcherControl>,
    /// Number of running watchers.
    pub(crate) running: Arc<AtomicU32>,
    /// Stops the reader.
    pub(crate) stop: Arc<AtomicBool>,
    clients: u32,
    seed: u64,
}

/// The instance that is drained after the faults.
pub(crate) fn drained_instance() -> InstanceKey {
    InstanceKey {
        namespace: NamespaceName::default(),
        service: service("drained"),
        id: id("one"),
    }
}

// === impl Watchers ===

impl Watchers {
    pub(crate) fn new(plan: &Plan, clock: Clock) -> Self {
        let recorder = WatchRecorder::new(clock);
        // Members restart, and connections break and stall.
        recorder.add_cause(Cause::Compaction);
        recorder.add_cause(Cause::SlowReaders);
        Self {
            recorder,
            control: Arc::default(),
            running: Arc::default(),
            stop: Arc::default(),
            // One more client runs during the lasting fault.
            clients: plan.clients + 1,
            seed: plan.seed,
        }
    }

    /// Watches until stopped.
    pub(crate) async fn run(self, connector: Arc<dyn Connector>, builder: Builder) {
        let mut rng = SmallRng::seed_from_u64(self.seed ^ 0x3A7C);
        let watchers: Vec<_> = (1..=WATCHERS)
            .map(|session| self.watcher(session, &connector, &mut rng))
            .collect();
        let reader = self.reader(builder);
        futures::future::join(futures::future::join_all(watchers), reader.run()).await;
    }

    fn watcher(
        &self,
        session: u64,
        connector: &Arc<dyn Connector>,
        rng: &mut SmallRng,
    ) -> impl Future<Output = ()> + use<> {
        let watcher = ReconnectingWatcher {
            connector: Arc::clone(connector),
            watched: self.watched(session, rng),
            session,
            seed: self.seed,
            behavior: WatcherBehavior {
                stay_ms: 300..5_000,
                disconnect_percent: 40,
                stalls: (10, 300..2_500),
                // A client that resumes at an older state would take back its acknowledgements.
                rewind_percent: 0,
            },
            recorder: self.recorder.clone(),
            control: Arc::clone(&self.control),
        };
        let running = Arc::clone(&self.running);
        running.fetch_add(1, Ordering::Relaxed);
        async move {
            // Spread the first connections.
            sleep(Duration::from_millis(37 * session)).await;
            watcher.run().await;
            running.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Half of the clients watch everything, the others a random selection.
    fn watched(&self, session: u64, rng: &mut SmallRng) -> Vec<WatchTarget> {
        let (scopes, filters) = (scopes(self.clients), filters());
        let mut watched: Vec<WatchTarget> = (0..SUBSCRIPTIONS)
            .map(|_| WatchTarget {
                scope: scopes.choose(rng).expect("not empty").clone(),
                filter: filters.choose(rng).expect("not empty").clone(),
            })
            .collect();
        if session <= WATCHERS / 2 {
            watched[0] = WatchTarget {
                scope: scopes[0].clone(),
                filter: filters[0].clone(),
            };
        }
        watched.push(WatchTarget {
            scope: quorate_model::WatchScope::Service(drained_instance().service_key()),
            filter: Filter::default(),
        });
        watched
    }

    /// Creates the reader of the watched services.
    pub(crate) fn reader(&self, builder: Builder) -> CatalogReader {
        CatalogReader {
            builder,
            clients: self.clients,
            seed: self.seed,
            interval: READ_INTERVAL,
            recorder: self.recorder.clone(),
            stop: Arc::clone(&self.stop),
        }
    }

    /// Selects the client that disconnects before the drain.
    pub(crate) fn choose_session(rng: &mut SmallRng) -> u64 {
        rng.random_range(1..=WATCHERS)
    }

    /// Stops each watcher once it has received everything up to this revision.
    pub(crate) fn finish_at(&self, at: EpochRevision) {
        self.recorder.set_final_revision(at);
        self.control.finish_at(at.revision);
    }
}
