//! Counts the allocations of operations in a client and three members. Everything runs on one thread ([`cluster`]), so
//! that the count is the same on every machine.

mod cluster;
mod memory_network;

use std::time::Duration;

use quorate_tests::{MeasuredOperation, OperationRunner, report_figure};
use tokio::time::{Instant, sleep};

use crate::cluster::Cluster;

/// Measured repetitions of each operation.
const REPETITIONS: u32 = 100;

/// Repetitions before the measurement, which open connections and grow tables.
const WARM_UP_REPETITIONS: u32 = 20;

/// Simulated time in which members finish their work after a response.
const SETTLE_TIME: Duration = Duration::from_secs(1);

/// Allocations for each operation. The test prints the current numbers: copy them here after an
/// improvement or a justified increase.
const EXPECTED: [(MeasuredOperation, u64); 6] = [
    (MeasuredOperation::Register, 339),
    (MeasuredOperation::RegisterBatch, 1_596),
    (MeasuredOperation::Resolve, 211),
    (MeasuredOperation::ResolveLinearizable, 309),
    (MeasuredOperation::Renew, 373),
    (MeasuredOperation::NotifyWatcher, 718),
];

#[test]
fn allocations_do_not_increase() {
    let mut problems = Vec::new();
    for (operation, expected) in EXPECTED {
        let allocations = count(operation);
        report_figure(format_args!("{operation:?}: {allocations} allocations"));
        // Allow a quarter more, for other versions of dependencies.
        if allocations > expected + expected / 4 {
            problems.push(format!(
                "{operation:?}: {allocations} allocations instead of {expected}"
            ));
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

/// Allocations of one operation, without those of an idle cluster in the same time.
fn count(operation: MeasuredOperation) -> u64 {
    let cluster = Cluster::start();
    let prepared = cluster.run(OperationRunner::prepare(cluster.follower_client()));
    let mut runner = prepared.expect("a ready cluster");
    cluster
        .run(runner.repeat(operation, WARM_UP_REPETITIONS))
        .expect("the operations succeed");
    let mut elapsed = Duration::ZERO;
    let busy = allocations(|| {
        cluster.run(async {
            let began = Instant::now();
            runner
                .repeat(operation, REPETITIONS)
                .await
                .expect("the operations succeed");
            sleep(SETTLE_TIME).await;
            elapsed = began.elapsed();
        });
    });
    let idle = allocations(|| {
        cluster.run(async {
            sleep(elapsed).await;
        });
    });
    busy.saturating_sub(idle) / u64::from(REPETITIONS)
}

fn allocations(work: impl FnOnce()) -> u64 {
    allocation_counter::measure(work).count_total
}
