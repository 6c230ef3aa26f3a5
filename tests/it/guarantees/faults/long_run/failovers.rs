//! How soon writes resume when the leader is lost: the time from the fault to the first acknowledged write that began
//! after it.

use quorate_tests::{History, report_figure};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::guarantees::faults::{
    inject::{WRITES_MIN, WRITES_TIMEOUT},
    kind::{FaultKind, MemberRole, NetworkSetup, PacketLoss},
    testbed::Testbed,
};

/// Failovers in one cluster.
const BATCH: usize = 10;

/// How the leader is lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Failover {
    /// It is killed with SIGKILL.
    Kill,
    /// It is stopped with SIGSTOP.
    Pause,
    /// It and the other members do not reach each other, but clients reach all of them.
    Partition,
}

// === impl Failover ===

impl Failover {
    pub(super) const ALL: [Self; 3] = [Self::Kill, Self::Pause, Self::Partition];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::Pause => "pause",
            Self::Partition => "partition",
        }
    }

    fn network_setup(self) -> NetworkSetup {
        match self {
            Self::Kill | Self::Pause => NetworkSetup::Host,
            Self::Partition => NetworkSetup::Namespaces,
        }
    }

    /// A requirement of this failover that is missing on this machine, if any.
    pub(super) fn missing(self) -> Option<String> {
        match self {
            Self::Kill | Self::Pause => None,
            Self::Partition => FaultKind::Packets(PacketLoss::Partition(MemberRole::Leader)).missing(),
        }
    }

    async fn inject(self, testbed: &Testbed, leader: u64) {
        let member = testbed.cluster.member(leader);
        match self {
            Self::Kill => member.kill(),
            Self::Pause => member.pause_and_wait().await,
            Self::Partition => {
                let others: Vec<u64> = (1..=3).filter(|number| *number != leader).collect();
                testbed.network().deafen(leader, &others);
                testbed.network().mute(leader, &others);
            }
        }
    }

    fn heal(self, testbed: &Testbed, leader: u64) {
        let member = testbed.cluster.member(leader);
        match self {
            Self::Kill => member.start(),
            Self::Pause => member.resume(),
            Self::Partition => testbed.network().heal(),
        }
    }
}

/// Repeatedly makes the leader of a cluster fail, and returns how long each time no write was acknowledged.
pub(super) async fn run(failover: Failover, seed: u64) -> Value {
    let testbed = match Testbed::prepare(failover.network_setup()).await {
        Ok(testbed) => testbed,
        Err(problem) => return json!({ "gaps_ms": [], "skipped": problem }),
    };
    let mut rng = SmallRng::seed_from_u64(seed);
    let (mut history, mut gaps_ms) = (History::default(), Vec::new());
    for number in 0..BATCH {
        let load = testbed.start_load(&format!("{number}-"), rng.random());
        load.wait_for_acknowledged(rng.random_range(WRITES_MIN..5 * WRITES_MIN), WRITES_TIMEOUT)
            .await;
        let leader = testbed.cluster.leader().await.number();
        let failed_at = Instant::now();
        failover.inject(&testbed, leader).await;
        load.wait_for_acknowledged(WRITES_MIN, WRITES_TIMEOUT).await;
        failover.heal(&testbed, leader);
        testbed.wait_ready().await;
        let written = load.stop().await;
        let gap = written.gap_after(failed_at);
        report_figure(format_args!(
            "{}: member {leader}, writes back after {gap:?}",
            failover.name()
        ));
        gaps_ms.push(u64::try_from(gap.as_millis()).unwrap_or(u64::MAX));
        history.append(written);
    }
    testbed.cluster.assert_no_lost_writes(&history).await;
    let (acknowledged, _, _) = history.counts();
    json!({ "gaps_ms": gaps_ms, "operations": history.operations().len(), "acknowledged": acknowledged })
}
