//! Clients that write to a cluster and watch it, and the check of all that the watchers received.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use quorate_client::TcpConnector;
use quorate_model::{MemberAddress, WatchTarget};
use quorate_tests::{
    Cluster, Member, SETTLED_WITHIN, checker, ensure, eventually,
    record::Recorder,
    report_figure,
    watching::{
        CatalogReader, ReconnectingWatcher, WatchRecorder, WatcherBehavior, WatcherControl, filters,
        record::EpochRevision, scopes,
    },
    workload::Worker,
};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng, seq::IndexedRandom as _};
use tokio::{task::JoinSet, time::Instant};

/// Clients that write, half of them with sessions.
pub(super) const WRITERS: u32 = 6;

/// The average time between two requests of a writer.
const WRITE_INTERVAL: Duration = Duration::from_millis(10);

/// The time between two reads of the client that reads the whole catalog.
const READ_INTERVAL: Duration = Duration::from_millis(15);

/// A watch history so short that resuming sometimes fails.
pub(super) const SMALL_HISTORY: &str = "snapshot_every_entries = 100\nlog_keep_entries = 10\n\
    watch_ring_changes_max = 300\n";

/// Writers, watchers, and a client that reads the whole catalog.
pub(super) struct WatchClients {
    pub(super) recorder: WatchRecorder,
    pub(super) control: Arc<WatcherControl>,
    writes: Recorder,
    reader: CatalogReader,
    stop: Arc<AtomicBool>,
    writer_tasks: JoinSet<()>,
    watcher_tasks: JoinSet<()>,
}

/// The address at which clients reach a member.
pub(super) fn client_address(member: &Member) -> MemberAddress {
    let address = member.addresses().client.to_string();
    address.parse().expect("a valid address")
}

// === impl WatchClients ===

impl WatchClients {
    /// Starts clients that watch, each with this number of subscriptions, and clients that write.
    pub(super) fn start(cluster: &Cluster, clients: u64, subscriptions: usize, seed: u64) -> Self {
        let began = Instant::now();
        let clock: quorate_tests::record::Clock = Arc::new(move || began.elapsed());
        let recorder = WatchRecorder::new(Arc::clone(&clock));
        let stop = Arc::<AtomicBool>::default();
        let builder = cluster.client_builder(0).discover(true);
        let reader = CatalogReader {
            builder: builder.clone(),
            clients: WRITERS,
            seed,
            interval: READ_INTERVAL,
            recorder: recorder.clone(),
            stop: Arc::clone(&stop),
        };
        let mut watch_clients = Self {
            recorder,
            control: Arc::default(),
            writes: Recorder::new(clock),
            reader,
            stop,
            writer_tasks: JoinSet::new(),
            watcher_tasks: JoinSet::new(),
        };
        let addresses: Vec<MemberAddress> = cluster.members().iter().map(client_address).collect();
        watch_clients.control.set_addresses(addresses.clone());
        for number in 0..WRITERS {
            let worker = Worker {
                builder: builder.clone(),
                addresses: addresses.clone(),
                number,
                seed,
                interval: WRITE_INTERVAL,
                recorder: watch_clients.writes.clone(),
                stop: Arc::clone(&watch_clients.stop),
            };
            watch_clients.writer_tasks.spawn(worker.run());
        }
        watch_clients.writer_tasks.spawn(watch_clients.reader.clone().run());
        let mut rng = SmallRng::seed_from_u64(seed);
        for session in 1..=clients {
            let watched = watched(session, subscriptions, &mut rng);
            watch_clients.watch(session, watched, seed);
        }
        watch_clients
    }

    fn watch(&mut self, session: u64, watched: Vec<WatchTarget>, seed: u64) {
        let reconnecting = ReconnectingWatcher {
            connector: Arc::new(TcpConnector),
            watched,
            session,
            seed,
            behavior: WatcherBehavior {
                stay_ms: 200..3_000,
                disconnect_percent: 40,
                stalls: (10, 200..1_500),
                rewind_percent: 20,
            },
            recorder: self.recorder.clone(),
            control: Arc::clone(&self.control),
        };
        self.watcher_tasks.spawn(reconnecting.run());
    }

    /// Waits until `count` more writes are acknowledged.
    pub(super) async fn wait_for_writes(&self, count: usize) {
        let wanted = self.writes.acknowledged() + count;
        eventually(SETTLED_WITHIN, "writes are acknowledged", async || {
            let now = self.writes.acknowledged();
            ensure(now >= wanted, format!("{now} of {wanted}"))
        })
        .await;
    }

    /// Stops the writers, and waits until they have ended.
    pub(super) async fn stop_writing(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        while self.writer_tasks.join_next().await.is_some() {}
    }

    /// Reads the whole catalog for the last time, and waits until all watchers have received this state.
    pub(super) async fn wait_until_caught_up(&mut self, cluster: &Cluster) -> EpochRevision {
        self.reader.builder = cluster.client_builder(0);
        let last = self.reader.read_all().await.expect("the cluster is ready");
        self.recorder.set_final_revision(last);
        self.control.finish_at(last.revision);
        let all = self.recorder.record().watchers.len();
        eventually(SETTLED_WITHIN, "all watchers have caught up", async || {
            while self.watcher_tasks.try_join_next().is_some() {}
            let received = self.recorder.caught_up(last);
            ensure(self.watcher_tasks.is_empty(), format!("{received} of {all} have"))
        })
        .await;
        last
    }

    /// Checks all updates that the watchers received. Panics if they violate a guarantee.
    pub(super) fn check(self) -> checker::Stats {
        let (received, record) = (self.recorder.record(), self.writes.record());
        match checker::watches(&received, &record) {
            Ok(stats) => {
                report_figure(format_args!("{stats:?}"));
                stats
            }
            Err(violation) => panic!("{violation}"),
        }
    }
}

/// The subscriptions of one client. Every fourth client has one that includes everything.
fn watched(session: u64, count: usize, rng: &mut SmallRng) -> Vec<WatchTarget> {
    let (scopes, filters) = (scopes(WRITERS), filters());
    let drawn = (0..count).map(|place| {
        let is_all = place == 0 && session.is_multiple_of(4);
        let scope = scopes.choose(rng).expect("the list is not empty");
        let filter = filters.choose(rng).expect("the list is not empty");
        WatchTarget {
            scope: if is_all { &scopes[0] } else { scope }.clone(),
            filter: if is_all || rng.random_range(0..3) == 0 {
                &filters[0]
            } else {
                filter
            }
            .clone(),
        }
    });
    drawn.collect()
}
