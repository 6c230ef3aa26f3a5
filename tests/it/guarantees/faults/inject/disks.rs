//! Disks of one member that fail and stall.

use quorate_tests::{Injection, Load, Tracer, ensure, eventually};
use rand::rngs::SmallRng;

use super::{EFFECT_TIMEOUT, WRITES_MIN, WRITES_TIMEOUT, random_duration};
use crate::guarantees::faults::testbed::Testbed;

/// Syncs that must be delayed.
const SLOW_SYNCS: usize = 2;

/// One sync fails: the member exits, and the others continue.
pub(super) async fn sync_fails(testbed: &Testbed, load: &Load, number: u64) -> String {
    let member = testbed.cluster.member(number);
    let tracer = Tracer::attach(member, Injection::SyncFails).await;
    let code = member.wait_for_exit().await;
    assert_eq!(code, Some(1), "a member exits after a failed sync: {}", member.log());
    let failed = tracer.injected();
    assert!(failed > 0, "no sync failed");
    drop(tracer);
    load.wait_for_acknowledged(WRITES_MIN, WRITES_TIMEOUT).await;
    member.start();
    format!("{failed} sync of member {number} failed, and it ended")
}

/// Syncs are delayed: writes continue, or another member takes over the leadership.
pub(super) async fn sync_slow(testbed: &Testbed, load: &Load, number: u64, rng: &mut SmallRng) -> String {
    let member = testbed.cluster.member(number);
    let takes = random_duration(rng, 300, 3_000);
    let tracer = Tracer::attach(member, Injection::SyncTakes(takes)).await;
    let slow = eventually(EFFECT_TIMEOUT, "syncs are delayed", async || {
        let slow = tracer.injected();
        ensure(slow >= SLOW_SYNCS, format!("{slow} syncs were delayed"))
    });
    tokio::join!(slow, load.wait_for_acknowledged(WRITES_MIN, WRITES_TIMEOUT));
    let (slow, leader) = (tracer.injected(), testbed.cluster.leader().await.number());
    drop(tracer);
    format!("{slow} syncs of member {number} took {takes:?} longer, and member {leader} led at the end")
}
