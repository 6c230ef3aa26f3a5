//! Processes that are killed and paused.

use std::fs;

use quorate_tests::{Load, Member, ensure, eventually};
use rand::{RngExt as _, rngs::SmallRng};

use super::{EFFECT_TIMEOUT, WRITES_MIN, WRITES_TIMEOUT, any_member, hold_fault, pick_member, random_duration};
use crate::guarantees::faults::{
    kind::MemberRole,
    testbed::{Testbed, WRITERS},
};

/// A part of the log line that a member writes when it has started.
const STARTED: &str = "started identity=";

/// The file that a process keeps open while it uses a data directory.
const LOCK: &str = "LOCK";

/// One member is killed, and the others continue without it.
pub(super) async fn kill(testbed: &Testbed, load: &Load, number: u64) -> String {
    let member = testbed.cluster.member(number);
    member.kill();
    assert!(!member.is_started());
    load.wait_for_acknowledged(WRITES_MIN, WRITES_TIMEOUT).await;
    let leader = testbed.cluster.leader().await.number();
    assert_ne!(leader, number, "a member that is down does not lead");
    member.start();
    format!("member {number} was killed, and member {leader} led meanwhile")
}

/// All members are killed at once.
pub(super) fn kill_all(testbed: &Testbed) -> String {
    let members: Vec<&Member> = running_members(testbed);
    testbed.cluster.kill_all();
    assert!(members.iter().all(|member| !member.is_started()));
    for member in &members {
        member.start();
    }
    format!("{} members were killed", members.len())
}

/// A member is killed repeatedly while it opens its data.
pub(super) async fn kill_while_opening(testbed: &Testbed, rng: &mut SmallRng) -> String {
    let number = any_member(testbed, rng).await;
    let member = testbed.cluster.member(number);
    let times = rng.random_range(2..=4);
    member.kill();
    let mut while_opening = 0;
    for _ in 0..times {
        let starts = member.log().matches(STARTED).count();
        member.start();
        eventually(EFFECT_TIMEOUT, "the member has locked its data directory", async || {
            ensure(holds_open(member, LOCK), "the lock file is not open")
        })
        .await;
        member.kill();
        if member.log().matches(STARTED).count() == starts {
            while_opening += 1;
        }
    }
    assert!(
        while_opening > 0,
        "member {number} was never killed while it opened its data"
    );
    member.start();
    format!("member {number} was killed {while_opening} of {times} times before it had started")
}

fn holds_open(member: &Member, name: &str) -> bool {
    let files = fs::read_dir(format!("/proc/{}/fd", member.process_id()));
    let mut files = files.into_iter().flatten().flatten();
    files.any(|file| fs::read_link(file.path()).is_ok_and(|target| target.ends_with(name)))
}

/// One member is paused for a while.
pub(super) async fn pause(testbed: &Testbed, load: &Load, role: MemberRole, rng: &mut SmallRng) -> String {
    let number = pick_member(role, testbed, rng).await;
    let hangs = random_duration(rng, 1_000, 5_000);
    let member = testbed.cluster.member(number);
    member.pause_and_wait().await;
    match role {
        // The other members may need longer than this to notice.
        MemberRole::Leader => hold_fault(hangs).await,
        MemberRole::Follower => {
            tokio::join!(
                hold_fault(hangs),
                load.wait_for_acknowledged(WRITES_MIN, WRITES_TIMEOUT)
            );
        }
    }
    member.resume();
    format!("member {number} was stopped for {hangs:?}")
}

/// Two of three members are paused for a while: no write may be acknowledged meanwhile.
pub(super) async fn pause_majority(testbed: &Testbed, load: &Load, rng: &mut SmallRng) -> String {
    let mut numbers = testbed.leader_first().await;
    numbers.remove(rng.random_range(0..numbers.len()));
    let hangs = random_duration(rng, 1_000, 5_000);
    for number in &numbers {
        testbed.cluster.member(*number).pause_and_wait().await;
    }
    let before = load.acknowledged();
    hold_fault(hangs).await;
    let meanwhile = load.acknowledged() - before;
    // The last member may still have to send responses.
    assert!(meanwhile <= WRITERS, "{meanwhile} writes acknowledged by a minority");
    for number in &numbers {
        testbed.cluster.member(*number).resume();
    }
    format!("members {numbers:?} were stopped for {hangs:?}, {meanwhile} writes acknowledged meanwhile")
}

fn running_members(testbed: &Testbed) -> Vec<&Member> {
    let members = testbed.cluster.members().iter();
    members.filter(|member| member.is_started()).collect()
}
