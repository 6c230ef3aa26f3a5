//! Tests with scripted consensus.

use quorate_model::{ExpiresAfter, Incarnation, LeaseTtl, NamespaceName, OverrideSpec, OverrideTarget, RemoveAfter};
use tokio::{
    runtime::Handle,
    time::{Instant, sleep},
};

use super::*;
use crate::testing::{ScriptedConsensus, applied, member};

/// Consensus at log time 0 with an override that expires after 10 s.
fn with_override(leader: u64) -> ScriptedConsensus {
    with_override_for(leader, 10_000)
}

fn with_override_for(leader: u64, expires_after_ms: u64) -> ScriptedConsensus {
    let (script, _) = ScriptedConsensus::new(Some(leader));
    script.bootstrap(1);
    let target = OverrideTarget::ZoneOut {
        namespace: NamespaceName::default(),
        service: None,
        zone: "a".parse().unwrap(),
    };
    let set = Command::SetOverride {
        spec: OverrideSpec::new(target.into(), None, "fire".parse().unwrap()).unwrap(),
        expires_after: Some(ExpiresAfter::from_ms(expires_after_ms).unwrap()),
        set_at_ms: 0,
        force: false,
    };
    script.apply(2, &set);
    assert!(script.view().next_due().is_some());
    script
}

fn start_on(script: &ScriptedConsensus) -> Tasks {
    let tasks = Tasks::new(Handle::current());
    start(member(1), script.clone(), &tasks);
    tasks
}

/// Counts the entries that are proposed within `time`.
async fn proposals_within(script: &ScriptedConsensus, time: Duration) -> usize {
    let before = script.proposed().len();
    sleep(time).await;
    script.proposed().len() - before
}

#[tokio::test(start_paused = true)]
async fn override_expires_at_its_log_time_and_not_before() {
    let script = with_override(1);
    script.set_log_time(9_999);
    let _tasks = start_on(&script);
    assert_eq!(proposals_within(&script, Duration::from_secs(60)).await, 0);

    script.set_log_time(10_000);
    script.set_proposal_results([Ok(applied(3))]);
    let started = Instant::now();
    while script.proposed().is_empty() {
        sleep(Duration::from_millis(1)).await;
    }
    assert!(started.elapsed() <= CHECK_INTERVAL + Duration::from_millis(1));
    assert_eq!(script.proposed()[0], Command::PassTime.encode().unwrap());
    script.apply(3, &Command::PassTime);
    assert_eq!(proposals_within(&script, Duration::from_secs(60)).await, 0);
}

#[tokio::test(start_paused = true)]
async fn log_time_is_recorded_every_minute_while_an_override_is_pending() {
    let script = with_override_for(1, 3_600_000);
    let _tasks = start_on(&script);
    script.set_log_time(60_000);
    assert_eq!(proposals_within(&script, Duration::from_secs(60)).await, 0);

    script.set_log_time(60_001);
    assert!(proposals_within(&script, 2 * CHECK_INTERVAL).await > 0);
    script.apply(3, &Command::PassTime);
    assert!(script.view().next_due().is_some(), "the override is still pending");
    assert_eq!(proposals_within(&script, Duration::from_secs(60)).await, 0);
}

#[tokio::test(start_paused = true)]
async fn log_time_is_not_recorded_without_pending_expirations() {
    let (script, _) = ScriptedConsensus::new(Some(1));
    script.bootstrap(1);
    script.set_log_time(3_600_000);
    let _tasks = start_on(&script);
    assert_eq!(proposals_within(&script, Duration::from_secs(60)).await, 0);
}

#[tokio::test(start_paused = true)]
async fn log_time_is_recorded_for_leases_only_while_no_entry_is_applied() {
    let (script, _) = ScriptedConsensus::new(Some(1));
    script.bootstrap(1);
    let ttl = LeaseTtl::try_from(Duration::from_secs(10)).unwrap();
    let grant = Command::GrantLease {
        owner: None,
        incarnation: Incarnation::try_from(1).unwrap(),
        ttl,
        remove_after: RemoveAfter::default_for(ttl),
        granted_at_ms: 0,
    };
    script.apply(2, &grant);
    let _tasks = start_on(&script);
    // Slow disks: each entry is 20 s old when it is applied.
    for index in 3..10 {
        script.set_log_time(index * 5_000);
        script.apply(index, &Command::PassTime);
        script.set_log_time(index * 5_000 + 20_000);
        assert_eq!(proposals_within(&script, Duration::from_secs(5)).await, 0);
    }
    assert_eq!(proposals_within(&script, 2 * IDLE_MAX).await, 2);
}

#[tokio::test(start_paused = true)]
async fn follower_proposes_nothing() {
    let script = with_override(2);
    script.set_log_time(20_000);
    let _tasks = start_on(&script);
    assert_eq!(proposals_within(&script, Duration::from_secs(60)).await, 0);
    script.set_leader(Some(1));
    assert!(proposals_within(&script, 2 * CHECK_INTERVAL).await > 0);
}

#[tokio::test(start_paused = true)]
async fn failed_proposal_is_retried_at_the_next_check() {
    let script = with_override(1);
    script.set_log_time(20_000);
    let _tasks = start_on(&script);
    let time = 4 * CHECK_INTERVAL + CHECK_INTERVAL / 2;
    assert_eq!(proposals_within(&script, time).await, 4);
}
