//! The recorded histories of clients, checked as a whole.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use quorate_tests::{
    Cluster, Member, READY_WITHIN, SETTLED_WITHIN, checker, ensure, eventually,
    record::Recorder,
    report_figure, seed,
    workload::{Worker, final_reads},
};
use tokio::{task::JoinSet, time::Instant};

/// Concurrent clients, half of them with sessions.
const WORKERS: u32 = 8;

/// The average time between two requests of a client.
const INTERVAL: Duration = Duration::from_millis(10);

/// Writes that are acknowledged before and after each fault.
const WRITES: usize = 150;

/// Leaders that are killed, and as many that are paused.
const FAULTS: usize = 2;

#[tokio::test]
#[ignore = "long: storms"]
async fn client_histories_are_consistent_while_leaders_die_and_hang() {
    let cluster = Cluster::start(3).await;
    let seed = seed();
    let began = Instant::now();
    let recorder = Recorder::new(Arc::new(move || began.elapsed()));
    let stop = Arc::new(AtomicBool::new(false));
    let builder = cluster.client_builder(0).discover(true);
    let address = |member: &Member| {
        let address = member.addresses().client.to_string();
        address.parse().expect("a valid address")
    };
    let addresses: Vec<_> = cluster.members().iter().map(address).collect();
    let mut workers = JoinSet::new();
    for number in 0..WORKERS {
        let worker = Worker {
            builder: builder.clone(),
            addresses: addresses.clone(),
            number,
            seed,
            interval: INTERVAL,
            recorder: recorder.clone(),
            stop: Arc::clone(&stop),
        };
        workers.spawn(worker.run());
    }
    for _ in 0..FAULTS {
        wait_for_writes(&recorder).await;
        let leader = cluster.leader().await;
        leader.kill();
        wait_for_writes(&recorder).await;
        leader.start();
        leader.wait_ready().await;
        wait_for_writes(&recorder).await;
        let leader = cluster.leader().await;
        leader.pause();
        wait_for_writes(&recorder).await;
        leader.resume();
        leader
            .wait_until("is ready", READY_WITHIN, |response| response.value.ready)
            .await;
    }
    wait_for_writes(&recorder).await;
    stop.store(true, Ordering::Relaxed);
    workers.join_all().await;
    cluster.converge(SETTLED_WITHIN).await;
    let is_read = final_reads(&builder, &addresses, seed, INTERVAL, &recorder).await;
    assert_eq!(is_read, Ok(()));

    let record = recorder.record();
    let report = checker::check_all(&record);
    report_figure(&report);
    assert!(report.is_ok(), "{report}\n{record}");
}

/// Waits until [`WRITES`] more writes are acknowledged.
async fn wait_for_writes(recorder: &Recorder) {
    let wanted = recorder.acknowledged() + WRITES;
    eventually(SETTLED_WITHIN, "writes are acknowledged", async || {
        let now = recorder.acknowledged();
        ensure(now >= wanted, format!("{now} of {wanted}"))
    })
    .await;
}
