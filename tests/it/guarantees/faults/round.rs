//! One fault under load, and the checks after it.

use std::time::Duration;

use quorate_tests::History;
use rand::{RngExt as _, rngs::SmallRng};
use tokio::time::Instant;

use super::{
    inject::{WRITES_MIN, WRITES_TIMEOUT, inject},
    kind::FaultKind,
    recorded_clients::RecordedClients,
    testbed::Testbed,
};

/// A fault that was injected.
pub(super) struct InjectedFault {
    pub(super) kind: FaultKind,
    /// The observed effect.
    pub(super) effect: String,
    /// Attempted writes, and acknowledged ones.
    pub(super) operations: usize,
    pub(super) acknowledged: usize,
    /// From the fault until all checks had passed.
    pub(super) took: Duration,
}

/// The writes and the client histories of all rounds so far.
pub(super) struct PreviousRounds {
    pub(super) history: History,
    pub(super) clients: RecordedClients,
}

/// Injects a fault under load, waits until the cluster has recovered, and checks that no write of this round is lost.
/// Its writes are added to `past`, and all of those are checked at the end of the storm. The names of the instances
/// contain `number`.
pub(super) async fn run_round(
    kind: FaultKind,
    number: usize,
    testbed: &mut Testbed,
    past: &mut PreviousRounds,
    rng: &mut SmallRng,
) -> InjectedFault {
    let running = past.clients.start(testbed);
    let load = testbed.start_load(&format!("{number}-"), rng.random());
    load.wait_for_acknowledged(WRITES_MIN, WRITES_TIMEOUT).await;
    let injected_at = Instant::now();
    let effect = inject(kind, testbed, &load, rng).await;
    load.wait_for_acknowledged(WRITES_MIN, WRITES_TIMEOUT).await;
    testbed.wait_ready().await;
    let (written, ()) = tokio::join!(load.stop(), running.stop_and_wait());
    let (acknowledged, _, _) = written.counts();
    let operations = written.operations().len();
    testbed.cluster.assert_no_lost_writes(&written).await;
    past.history.append(written);
    InjectedFault {
        kind,
        effect,
        operations,
        acknowledged,
        took: injected_at.elapsed(),
    }
}
