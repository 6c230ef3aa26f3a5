//! Injects one fault, waits for its effect, and removes it.

mod clocks;
mod disks;
mod links;
mod members;
mod network;
mod processes;

use std::time::Duration;

use quorate_tests::Load;
use rand::{RngExt as _, rngs::SmallRng};

use super::{
    kind::{FaultKind, MemberRole},
    testbed::Testbed,
};

/// Writes that must be acknowledged before a fault, after it, and during it if a majority is left.
pub(super) const WRITES_MIN: usize = 40;

/// The time limit for those writes: several elections on a busy machine, and the deadlines of requests that hang.
pub(super) const WRITES_TIMEOUT: Duration = Duration::from_secs(60);

/// The time limit for a fault to take effect.
const EFFECT_TIMEOUT: Duration = Duration::from_secs(30);

/// Injects a fault into `testbed` while `load` writes, and removes it. Returns the observed effect, and panics if there
/// is none.
pub(super) async fn inject(fault_kind: FaultKind, testbed: &mut Testbed, load: &Load, rng: &mut SmallRng) -> String {
    match fault_kind {
        FaultKind::Kill(role) => processes::kill(testbed, load, pick_member(role, testbed, rng).await).await,
        FaultKind::KillAll => processes::kill_all(testbed),
        FaultKind::KillWhileOpening => processes::kill_while_opening(testbed, rng).await,
        FaultKind::Pause(role) => processes::pause(testbed, load, role, rng).await,
        FaultKind::PauseMajority => processes::pause_majority(testbed, load, rng).await,
        FaultKind::Connections(kind, fault) => links::disturb_connections(testbed, load, kind, fault, rng).await,
        FaultKind::Packets(loss) => network::drop_packets(testbed, load, loss, rng).await,
        FaultKind::SyncFails(role) => disks::sync_fails(testbed, load, pick_member(role, testbed, rng).await).await,
        FaultKind::SyncSlow(role) => disks::sync_slow(testbed, load, pick_member(role, testbed, rng).await, rng).await,
        FaultKind::ClockJumps => clocks::set_wrong_clock(testbed, load, rng).await,
        FaultKind::Replace => members::replace(testbed, load, rng).await,
    }
}

/// The number of the leader, or of one of the followers.
async fn pick_member(role: MemberRole, testbed: &Testbed, rng: &mut SmallRng) -> u64 {
    let numbers = testbed.leader_first().await;
    match role {
        MemberRole::Leader => numbers[0],
        MemberRole::Follower => numbers[rng.random_range(1..numbers.len())],
    }
}

/// The number of a random member.
async fn any_member(testbed: &Testbed, rng: &mut SmallRng) -> u64 {
    let numbers = testbed.leader_first().await;
    numbers[rng.random_range(0..numbers.len())]
}

/// A random duration within these limits.
fn random_duration(rng: &mut SmallRng, min_ms: u64, max_ms: u64) -> Duration {
    Duration::from_millis(rng.random_range(min_ms..=max_ms))
}

/// Keeps a fault in place for this time. There is no condition to wait for.
async fn hold_fault(time: Duration) {
    tokio::time::sleep(time).await;
}
