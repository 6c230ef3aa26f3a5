//! Clients that use the whole API while faults occur, and the check of their recorded histories.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use quorate_client::Builder;
use quorate_model::MemberAddress;
use quorate_tests::{
    KeyClients,
    checker::{CheckReport, check_all},
    record::Recorder,
    report_figure,
    workload::{Worker, final_reads},
};
use tokio::{task::JoinSet, time::Instant};

use super::testbed::Testbed;

/// Concurrent clients: few, so that the check can decide about objects that they contend for.
const CLIENTS: u32 = 6;

/// The average time between two operations of a client.
const INTERVAL: Duration = Duration::from_millis(40);

/// Clients that come and go, and their recorded histories.
pub(super) struct RecordedClients {
    seed: u64,
    recorder: Recorder,
    key_clients: KeyClients,
    /// The number of clients so far.
    count: u32,
}

/// Clients that are running.
pub(super) struct RunningClients {
    stop: Arc<AtomicBool>,
    workers: JoinSet<()>,
}

// === impl RecordedClients ===

impl RecordedClients {
    /// A recorder without any clients yet.
    pub(super) fn new(seed: u64) -> Self {
        let started = Instant::now();
        Self {
            seed,
            recorder: Recorder::new(Arc::new(move || started.elapsed())),
            key_clients: KeyClients::default(),
            count: 0,
        }
    }

    /// Starts some clients, which use the proxies of the testbed if there are any.
    pub(super) fn start(&mut self, testbed: &Testbed) -> RunningClients {
        let mut running = RunningClients {
            stop: Arc::default(),
            workers: JoinSet::new(),
        };
        for number in self.count..self.count + CLIENTS {
            let worker = Worker {
                builder: builder(testbed),
                addresses: addresses(testbed),
                number,
                seed: self.seed,
                interval: INTERVAL,
                recorder: self.recorder.clone(),
                stop: Arc::clone(&running.stop),
            };
            running.workers.spawn(worker.run());
        }
        let clients = (0..2).map(|_| builder(testbed).build().expect("a cluster with members"));
        let keys = self
            .key_clients
            .clone()
            .run(clients.collect(), Arc::clone(&running.stop));
        running.workers.spawn(keys);
        self.count += CLIENTS;
        running
    }

    /// Reads all that the clients have written, and checks their histories. Panics if no correct registry could have
    /// produced them.
    pub(super) async fn check(self, testbed: &Testbed) -> CheckReport {
        let read = final_reads(
            &builder(testbed),
            &addresses(testbed),
            self.seed,
            INTERVAL,
            &self.recorder,
        )
        .await;
        read.expect("all members are ready");
        let (problems, counts) = self.key_clients.results();
        assert!(problems.is_empty(), "{problems:#?}");
        report_figure(format_args!("checked: {counts:?}"));
        let report = check_all(&self.recorder.record());
        assert!(report.is_ok(), "{report}");
        report
    }
}

// === impl RunningClients ===

impl RunningClients {
    /// Stops the clients after their current operations.
    pub(super) async fn stop_and_wait(self) {
        self.stop.store(true, Ordering::Relaxed);
        self.workers.join_all().await;
    }
}

fn builder(testbed: &Testbed) -> Builder {
    let address = |member: &quorate_tests::Member| testbed.client_address(member);
    testbed.cluster.client_builder_through(0, address)
}

fn addresses(testbed: &Testbed) -> Vec<MemberAddress> {
    let address = |address: SocketAddr| address.try_into().expect("a port that is not 0");
    testbed.client_addresses().into_iter().map(address).collect()
}
