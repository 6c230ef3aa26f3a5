//! `member can-stop` in an idle cluster, in which no write reveals the fault of a follower.

use quorate_tests::{Member, READY_WITHIN, eventually, skip};

use super::testbed::{Fault, Place, Testbed};

/// Starts three members, of which the witness can stop.
async fn start() -> Option<Testbed> {
    let started = Testbed::start(3, Place::Follower).await;
    let testbed = started.inspect_err(|problem| skip(problem)).ok()?;
    wait_for_yes(&testbed, testbed.witness()).await;
    Some(testbed)
}

async fn wait_for_yes(testbed: &Testbed, member: &Member) {
    let id = member.id().to_string();
    testbed.cluster.run_ok(&["member", "can-stop", &id, "--wait"]).await;
}

async fn assert_witness_cannot_stop(testbed: &Testbed, reason: &str) {
    let (id, sick) = (testbed.witness().id().to_string(), testbed.sick().id());
    let refused = testbed.cluster.run(&["member", "can-stop", &id]).await.exited_with(1);
    refused.assert_stderr_line(&[&format!("member {sick}"), reason]);
}

/// Drops the matching packets between the two followers.
fn degrade_link(testbed: &Testbed, condition: &str) {
    let (sick, witness) = (testbed.sick().number(), testbed.witness().number());
    let other = (1..=3).find(|number| ![sick, witness].contains(number)).unwrap();
    testbed.network.drop_received_from(sick, &[other], condition);
    testbed.network.drop_received_from(other, &[sick], condition);
}

#[tokio::test]
#[ignore = "long: faults"]
async fn voter_with_an_idle_slow_or_hanging_disk_does_not_count() {
    for fault in [Fault::SyncMs(1_500), Fault::HangingDisk] {
        let Some(mut testbed) = start().await else { return };
        testbed.inject(fault).await;
        assert_witness_cannot_stop(&testbed, "fails the test of its disk: a sync takes").await;
        wait_for_yes(&testbed, testbed.sick()).await;
    }
}

#[tokio::test]
#[ignore = "long: faults"]
async fn small_mtu_is_noticed_at_once_and_affects_only_its_link() {
    let Some(testbed) = start().await else { return };
    degrade_link(&testbed, "meta length > 1400");
    assert_witness_cannot_stop(&testbed, "has no good link").await;
    let is_known = async || testbed.check_status(testbed.witness(), Fault::SmallMtu).await;
    eventually(READY_WITHIN, "status shows the fault", is_known).await;
    wait_for_yes(&testbed, testbed.sick()).await;
    testbed.network.heal();
    wait_for_yes(&testbed, testbed.witness()).await;
}

#[tokio::test]
#[ignore = "long: faults"]
async fn lossy_link_does_not_pass_by_chance() {
    let Some(testbed) = start().await else { return };
    degrade_link(&testbed, "numgen random mod 100 < 30");
    for _ in 0..20 {
        assert_witness_cannot_stop(&testbed, "has no good link").await;
    }
    wait_for_yes(&testbed, testbed.sick()).await;
}
