//! The prober over scripted connections, in simulated time.

mod confirmations;
mod harness;
mod requests;

use std::time::Duration;

use quorate_model::{Health, Verdict};
use tokio::time::sleep;

use harness::{
    Behavior::{Accept, Hang, Refuse},
    Rig, Target, seconds,
};

#[tokio::test(start_paused = true)]
async fn new_target_passes_after_enough_good_results() {
    let mut rig = Rig::start(&[Target::new(1, Accept)]);
    let (report, at) = rig.next_report().await;
    assert_eq!(
        (report.verdict, report.output.as_str()),
        (Verdict::Passing, "connected")
    );
    assert_eq!((report.check.as_str(), report.assignment.get()), ("alive", 7));
    assert!(
        at <= seconds(2),
        "the second probe follows one second after the first: {at:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn check_falls_and_rises_after_the_configured_number_of_intervals() {
    let mut rig = Rig::start(&[Target::new(1, Accept).health(Health::Passing)]);
    rig.expect_no_report_for(seconds(60)).await;
    rig.set_behavior(1, Refuse);
    let refused_at = rig.elapsed();
    let (report, at) = rig.next_report().await;
    assert_eq!(report.verdict, Verdict::Critical);
    assert!(
        report.output.as_str().starts_with("cannot connect to 10.0.0.1:80"),
        "{}",
        report.output
    );
    let took = at.saturating_sub(refused_at);
    assert!(took > seconds(20) && took <= seconds(30), "{took:?}");

    rig.set_targets(&[Target::new(1, Accept).health(Health::Critical)]);
    rig.set_behavior(1, Accept);
    let (report, back) = rig.next_report().await;
    assert_eq!(report.verdict, Verdict::Passing);
    assert!(back.saturating_sub(at) <= seconds(20), "two good results are enough");
}

#[tokio::test(start_paused = true)]
async fn single_bad_results_are_not_reported() {
    let mut rig = Rig::start(&[Target::new(1, Accept).health(Health::Passing)]);
    for _ in 0..4 {
        rig.set_behavior(1, Hang);
        rig.wait_for_probes(1, 2).await;
        rig.set_behavior(1, Accept);
        rig.wait_for_probes(1, 1).await;
    }
    rig.expect_no_report_for(seconds(1)).await;
}

#[tokio::test(start_paused = true)]
async fn report_is_repeated_only_until_the_state_contains_it() {
    let mut rig = Rig::start(&[Target::new(1, Accept)]);
    let (first, at) = rig.next_report().await;
    let (repeated, later) = rig.next_report().await;
    let expected = crate::CheckTransition {
        passes_for: first.passes_for + later.saturating_sub(at),
        ..first
    };
    assert_eq!(repeated, expected, "the state does not contain the first report");
    assert!(later.saturating_sub(at) >= seconds(5));
    rig.set_targets(&[Target::new(1, Accept).health(Health::Passing)]);
    rig.expect_no_report_for(seconds(600)).await;
}

#[tokio::test(start_paused = true)]
async fn single_failed_probe_restarts_the_time_for_which_a_check_has_passed() {
    let mut rig = Rig::start(&[Target::new(1, Accept).health(Health::Critical)]);
    while rig.next_report().await.0.passes_for < seconds(60) {}
    rig.set_behavior(1, Refuse);
    rig.wait_for_probes(1, 1).await;
    rig.set_behavior(1, Accept);
    assert_eq!(rig.next_report().await.0.passes_for, seconds(20));
}

#[tokio::test(start_paused = true)]
async fn member_without_a_confirmed_leader_reports_nothing_and_restarts_the_count() {
    let mut rig = Rig::start(&[Target::new(1, Refuse).health(Health::Passing)]);
    rig.wait_for_probes(1, 2).await;
    rig.set_leader_confirmed(false);
    rig.expect_no_report_for(seconds(300)).await;
    rig.set_leader_confirmed(true);
    let since = rig.elapsed();
    let (report, at) = rig.next_report().await;
    assert_eq!(report.verdict, Verdict::Critical);
    let took = at.saturating_sub(since);
    assert!(took > seconds(20), "three new results are needed: {took:?}");
}

#[tokio::test(start_paused = true)]
async fn result_is_discarded_if_the_leader_was_unconfirmed_at_start_or_end() {
    let mut rig = Rig::start(&[Target::new(1, Hang).health(Health::Passing)]);
    for _ in 0..6 {
        // The leader is confirmed when the probe starts, but not when it times out after two seconds.
        rig.wait_for_probes(1, 1).await;
        sleep(seconds(1)).await;
        rig.set_leader_confirmed(false);
        sleep(seconds(2)).await;
        rig.set_leader_confirmed(true);
    }
    for _ in 0..6 {
        rig.set_leader_confirmed(false);
        rig.wait_for_probes(1, 1).await;
        sleep(seconds(1)).await;
        rig.set_leader_confirmed(true);
        sleep(seconds(2)).await;
    }
    rig.set_leader_confirmed(false);
    rig.expect_no_report_for(seconds(1)).await;
}

#[tokio::test(start_paused = true)]
async fn removed_target_is_neither_probed_nor_reported() {
    let mut rig = Rig::start(&[Target::new(1, Hang).health(Health::Passing).fall(1)]);
    rig.wait_for_probes(1, 1).await;
    rig.set_targets(&[]);
    rig.expect_no_report_for(seconds(120)).await;
    assert_eq!(rig.probe_count(1), 1);
    assert_eq!(rig.open_connections(1), 0, "the running probe was not aborted");
}

#[tokio::test(start_paused = true)]
async fn repeated_registrations_do_not_keep_a_dead_instance_healthy() {
    for (behavior, changes_pace) in [(Refuse, false), (Hang, false), (Refuse, true), (Hang, true)] {
        let failing = || Target::new(1, behavior).health(Health::Passing);
        let mut rig = Rig::start(&[failing()]);
        for second in 2..42 {
            sleep(seconds(1)).await;
            rig.set_targets(&[if changes_pace {
                failing().timeout_and_interval(seconds(2), seconds(9 + second % 2))
            } else {
                failing().generation(second)
            }]);
        }
        let (report, at) = rig.next_report().await;
        assert_eq!(report.verdict, Verdict::Critical);
        assert!(at <= seconds(40), "{at:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn removals_do_not_keep_a_dead_instance_healthy() {
    let failing = Target::new(1, Refuse).initial(Verdict::Passing).health(Health::Passing);
    let (mut rig, targets) = (Rig::start(&[]), [failing]);
    // Three failures take 20 to 30 s of registered time.
    for _ in 0..16 {
        rig.set_targets(&targets);
        sleep(seconds(2)).await;
        rig.set_targets(&[]);
        sleep(seconds(8)).await;
    }
    rig.set_targets(&targets);
    let (report, at) = rig.next_report().await;
    assert_eq!(report.verdict, Verdict::Critical);
    assert!((seconds(90)..=seconds(160)).contains(&at), "{at:?}");
}

#[tokio::test(start_paused = true)]
async fn failures_follow_the_instance_id_and_the_request_within_a_team() {
    for (names, port, team, inherits) in [
        (["web", "i-1", "other"], 81, 1, true),
        (["shop", "new", "other"], 80, 1, true),
        (["web", "new", "alive"], 81, 1, false),
        (["shop", "i-1", "alive"], 80, 2, false),
    ] {
        let trusted = |target: Target| [target.initial(Verdict::Passing).health(Health::Passing)];
        let mut rig = Rig::start(&trusted(Target::new(1, Refuse).team(1)));
        rig.wait_for_probes(1, 2).await;
        rig.set_targets(&trusted(Target::new(1, Refuse).named(names).port(port).team(team)));
        rig.next_report().await;
        assert_eq!(rig.probe_count(1), if inherits { 3 } else { 5 }, "{names:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn all_new_instances_with_the_same_request_inherit_its_failures() {
    let trusted = |id: &str| {
        let target = Target::new(1, Refuse).named(["web", id, "alive"]);
        target.initial(Verdict::Passing).health(Health::Passing)
    };
    let mut rig = Rig::start(&[trusted("old")]);
    rig.wait_for_probes(1, 2).await;
    rig.set_targets(&[trusted("first"), trusted("second")]);
    rig.next_report().await;
    rig.next_report().await;
    assert_eq!(rig.probe_count(1), 4);
}

#[tokio::test(start_paused = true)]
async fn success_ends_only_the_failures_of_its_own_request() {
    let trusted = |target: Target| target.initial(Verdict::Passing).health(Health::Passing);
    for (number, healthy, successor, failures) in [(2, "i-1", "i-1", 1), (1, "sibling", "new", 3)] {
        let healthy = |behavior| trusted(Target::new(number, behavior).named(["web", healthy, "other"]));
        let mut targets = vec![trusted(Target::new(1, Refuse))];
        targets.extend((number == 1).then(|| healthy(Refuse)));
        let mut rig = Rig::start(&targets);
        rig.wait_for_probes(1, 2 * targets.len()).await;
        rig.set_targets(&[healthy(Accept)]);
        rig.wait_for_probes(number, 2).await;
        let before = rig.probe_count(1);
        rig.set_targets(&[trusted(Target::new(1, Refuse).named(["web", successor, "alive"]))]);
        rig.next_report().await;
        assert_eq!(rig.probe_count(1) - before, failures, "{successor}");
    }
}

#[tokio::test(start_paused = true)]
async fn aborted_probe_is_no_timeout_of_another_check() {
    let trusted = |target: Target| [target.fall(1).initial(Verdict::Passing).health(Health::Passing)];
    let mut rig = Rig::start(&trusted(Target::new(1, Hang).timeout(seconds(10))));
    rig.wait_for_probes(1, 1).await;
    sleep(seconds(5)).await;
    rig.set_targets(&trusted(Target::new(1, Accept).named(["web", "i-1", "other"])));
    rig.expect_no_report_for(seconds(60)).await;
}

#[tokio::test(start_paused = true)]
async fn removals_by_another_team_do_not_evict_failures() {
    let trusted = |number| {
        Target::new(number, Refuse)
            .initial(Verdict::Passing)
            .health(Health::Passing)
    };
    let mut rig = Rig::start(&[trusted(1)]);
    rig.wait_for_probes(1, 2).await;
    let others: Vec<_> = (2..=20_002).map(|number| trusted(number).team(2)).collect();
    for targets in [&others[..], &[], &[trusted(1)]] {
        sleep(Duration::from_millis(1)).await;
        rig.set_targets(targets);
    }
    rig.next_report().await;
    assert_eq!(rig.probe_count(1), 3);
}

#[tokio::test(start_paused = true)]
async fn registrations_shorter_than_the_timeout_do_not_keep_a_hanging_instance_healthy() {
    let hanging = Target::new(1, Hang).fall(1).timeout(seconds(10));
    let targets = [hanging.initial(Verdict::Passing).health(Health::Passing)];
    let mut rig = Rig::start(&targets);
    for _ in 0..8 {
        sleep(seconds(4)).await;
        rig.set_targets(&[]);
        sleep(seconds(1)).await;
        rig.set_targets(&targets);
    }
    let (report, at) = rig.next_report().await;
    assert!(report.verdict == Verdict::Critical && at <= seconds(40), "{at:?}");
}

#[tokio::test(start_paused = true)]
async fn registration_without_an_initial_result_passes_failures_on() {
    let trusted = [Target::new(1, Refuse).initial(Verdict::Passing).health(Health::Passing)];
    let mut rig = Rig::start(&trusted);
    rig.wait_for_probes(1, 2).await;
    for targets in [&[Target::new(1, Refuse).health(Health::Unknown)][..], &[], &trusted] {
        sleep(Duration::from_millis(1)).await;
        rig.set_targets(targets);
    }
    let since = rig.elapsed();
    assert!(rig.next_report().await.1 <= since + seconds(10));
}

#[tokio::test(start_paused = true)]
async fn failures_do_not_return_with_a_check_that_another_member_has_run() {
    let targets = [Target::new(1, Refuse).initial(Verdict::Passing).health(Health::Passing)];
    let mut rig = Rig::start(&targets);
    rig.wait_for_probes(1, 2).await;
    sleep(seconds(1)).await;
    rig.set_targets_of_assignment(8, &[]);
    sleep(seconds(30)).await;
    rig.set_targets_of_assignment(9, &targets);
    rig.expect_no_report_for(seconds(19)).await;
}

#[tokio::test(start_paused = true)]
async fn failures_of_an_instance_that_was_removed_long_ago_do_not_count() {
    let targets = [Target::new(1, Refuse).initial(Verdict::Passing).health(Health::Passing)];
    let mut rig = Rig::start(&targets);
    rig.wait_for_probes(1, 2).await;
    sleep(seconds(1)).await;
    rig.set_targets(&[]);
    sleep(seconds(601)).await;
    rig.set_targets(&targets);
    rig.expect_no_report_for(seconds(19)).await;
}

#[tokio::test(start_paused = true)]
async fn new_ports_do_not_keep_a_dead_instance_healthy() {
    let failing = || Target::new(1, Refuse).health(Health::Passing);
    let mut rig = Rig::start(&[failing()]);
    for port in 81..87 {
        sleep(seconds(5)).await;
        rig.set_targets(&[failing().port(port)]);
    }
    let (report, at) = rig.next_report().await;
    assert!(report.verdict == Verdict::Critical && at <= seconds(31), "{at:?}");
}

#[tokio::test(start_paused = true)]
async fn restart_after_a_failure_has_the_start_time_of_its_initial_result() {
    let starting = |number| {
        Target::new(number, Refuse)
            .initial(Verdict::Passing)
            .health(Health::Unknown)
    };
    let mut rig = Rig::start(&[]);
    sleep(seconds(100)).await;
    rig.set_targets(&[starting(1), starting(2)]);
    rig.expect_no_report_for(seconds(17)).await;
    rig.set_behavior(1, Accept);
    let (report, at) = rig.next_report().await;
    assert!(report.verdict == Verdict::Passing && at <= seconds(119), "{at:?}");
    rig.set_targets(&[starting(2)]);
    let (report, at) = rig.next_report().await;
    assert!(report.verdict == Verdict::Critical && at <= seconds(130), "{at:?}");
}

#[tokio::test(start_paused = true)]
async fn withheld_initial_results_fail_as_early_as_applied_initial_results() {
    for health in [Health::Passing, Health::Unknown] {
        let target = |number| {
            Target::new(number, Refuse)
                .fall(1)
                .initial(Verdict::Passing)
                .health(health)
        };
        let mut rig = Rig::start(&(1..=100).map(target).collect::<Vec<_>>());
        let mut failed_at = std::collections::BTreeMap::new();
        while failed_at.len() < 100 {
            let (report, at) = rig.next_report().await;
            failed_at.entry(report.key).or_insert(at);
        }
        let count_by = |time| failed_at.values().filter(|at| **at <= seconds(time)).count();
        assert!(
            (30..=70).contains(&count_by(5)) && count_by(10) == 100,
            "{health}: {failed_at:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn restart_that_inherits_failures_passes_soon_after_its_start() {
    let target = |generation, health| Target::new(1, Refuse).health(health).generation(generation);
    let mut rig = Rig::start(&[target(1, Health::Passing)]);
    rig.wait_for_probes(1, 2).await;
    rig.set_targets(&[target(2, Health::Passing)]);
    let (report, failed_at) = rig.next_report().await;
    assert_eq!(report.verdict, Verdict::Critical);
    rig.set_targets(&[target(2, Health::Critical)]);
    rig.set_behavior(1, Accept);
    let (report, at) = rig.next_report().await;
    assert!(
        report.verdict == Verdict::Passing && at < failed_at + seconds(3),
        "{failed_at:?}, {at:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn probe_of_the_previous_generation_does_not_fail_a_healthy_instance() {
    let target = |behavior| Target::new(1, behavior).health(Health::Passing).fall(1);
    let mut rig = Rig::start(&[target(Hang)]);
    rig.wait_for_probes(1, 1).await;
    rig.set_behavior(1, Accept);
    rig.set_targets(&[target(Accept).generation(2)]);
    rig.expect_no_report_for(seconds(60)).await;
}

#[tokio::test(start_paused = true)]
async fn shorter_timeout_applies_to_a_running_probe() {
    let target = |timeout| {
        Target::new(1, Hang)
            .health(Health::Passing)
            .fall(1)
            .timeout(seconds(timeout))
    };
    let mut rig = Rig::start(&[target(20)]);
    rig.wait_for_probes(1, 1).await;
    let since = rig.elapsed();
    for timeout in [19, 2] {
        sleep(seconds(1)).await;
        rig.set_targets(&[target(timeout)]);
    }
    assert!(rig.next_report().await.1 < since + seconds(5));
}

#[tokio::test(start_paused = true)]
async fn critical_vote_is_soon_repeated_for_a_new_generation() {
    let failing = || Target::new(1, Refuse).health(Health::Passing);
    let mut rig = Rig::start(&[failing()]);
    let (_, first_at) = rig.next_report().await;
    rig.set_targets(&[failing().generation(2)]);
    let (report, at) = rig.next_report().await;
    assert_eq!(report.generation.get(), 2);
    assert!(at <= first_at + seconds(1), "{first_at:?}, {at:?}");
}

#[tokio::test(start_paused = true)]
async fn shorter_interval_applies_at_once() {
    let target = |interval| {
        Target::new(1, Accept)
            .health(Health::Passing)
            .timeout_and_interval(seconds(1), seconds(interval))
    };
    let mut rig = Rig::start(&[target(60)]);
    rig.wait_for_probes(1, 1).await;
    sleep(seconds(1)).await;
    rig.set_targets(&[target(2)]);
    rig.expect_no_report_for(seconds(10)).await;
    assert_eq!(rig.probe_count(1), 6);
}

#[tokio::test(start_paused = true)]
async fn failures_count_for_a_generation_that_starts_healthy() {
    let failing = |generation, health| Target::new(1, Refuse).health(health).generation(generation);
    let mut rig = Rig::start(&[Target::new(1, Accept).health(Health::Passing)]);
    rig.wait_for_probes(1, 2).await;
    rig.set_behavior(1, Refuse);
    rig.next_report().await;
    for generation in [2, 3] {
        rig.set_targets(&[failing(generation - 1, Health::Critical)]);
        sleep(seconds(1)).await;
        rig.set_targets(&[failing(generation, Health::Passing)]);
        let since = rig.elapsed();
        let (report, at) = rig.next_report().await;
        assert_eq!(report.generation.get(), generation);
        assert!(at < since + seconds(2), "{since:?}, {at:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn new_assignment_keeps_the_count() {
    let failing = || Target::new(1, Refuse).health(Health::Passing);
    let mut rig = Rig::start(&[failing()]);
    rig.wait_for_probes(1, 2).await;
    rig.set_targets_of_assignment(8, &[failing(), Target::new(2, Accept).health(Health::Passing)]);
    let since = rig.elapsed();
    let (report, at) = rig.next_report().await;
    assert_eq!(report.assignment.get(), 8);
    let took = at.saturating_sub(since);
    assert!(took <= seconds(10), "one more bad result is enough: {took:?}");
}

#[tokio::test(start_paused = true)]
async fn results_are_compared_with_the_own_vote_and_not_with_the_combined_health() {
    let outvoted = Target::new(1, Refuse).health(Health::Passing).vote(Verdict::Critical);
    let mut rig = Rig::start(&[outvoted]);
    rig.expect_no_report_for(seconds(60)).await;
    rig.set_behavior(1, Accept);
    assert_eq!(rig.next_report().await.0.verdict, Verdict::Passing);
}

#[tokio::test(start_paused = true)]
async fn probes_are_spread_over_the_interval() {
    let targets: Vec<Target> = (1..=100)
        .map(|id| Target::new(id, Accept).health(Health::Passing))
        .collect();
    let mut rig = Rig::start(&targets);
    for second in 1..=10 {
        rig.expect_no_report_for(seconds(1)).await;
        let probes = rig.total_probe_count();
        assert!(
            probes >= second * 6 && probes <= second * 14,
            "{probes} probes in {second} s"
        );
    }
    rig.expect_no_report_for(seconds(10)).await;
    assert_eq!(rig.total_probe_count(), 200);
}

#[tokio::test(start_paused = true)]
async fn targets_that_were_added_together_are_spread_once_their_health_is_known() {
    let targets =
        |health: Health| -> Vec<Target> { (1..=200).map(|id| Target::new(id, Accept).health(health)).collect() };
    let mut rig = Rig::start(&targets(Health::Unknown));
    for _ in 0..200 {
        let (report, at) = rig.next_report().await;
        assert!(report.verdict == Verdict::Passing && at <= seconds(2), "{at:?}");
    }
    rig.set_targets(&targets(Health::Passing));
    rig.expect_no_report_for(seconds(12)).await;
    let before = rig.total_probe_count();
    rig.expect_no_report_for(seconds(1)).await;
    let probes = rig.total_probe_count() - before;
    assert!(
        (10..=30).contains(&probes),
        "{probes} of 200 in a tenth of the interval"
    );
}

#[tokio::test(start_paused = true)]
async fn unresponsive_targets_do_not_delay_others() {
    // Far more targets than slots. Each of them occupies a slot for two of every ten seconds.
    let dead = (1..=1_500).map(|id| Target::new(id, Hang).health(Health::Critical));
    let healthy = (2_001..=2_050).map(|id| Target::new(id, Accept).health(Health::Passing));
    let targets: Vec<Target> = dead.chain(healthy).collect();
    let mut rig = Rig::start(&targets);
    rig.expect_no_report_for(seconds(100)).await;
    for id in 2_001..=2_050 {
        let probes = rig.probe_count(id);
        assert!((9..=11).contains(&probes), "{id} was probed {probes} times");
    }
    assert!(rig.max_open_connections() <= 256, "{}", rig.max_open_connections());

    rig.set_behavior(2_001, Refuse);
    let since = rig.elapsed();
    let (report, at) = rig.next_report().await;
    assert_eq!(report.key.id.as_str(), "i-2001");
    let took = at.saturating_sub(since);
    assert!(took <= seconds(31), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn unresponsive_targets_with_short_timeouts_do_not_delay_others() {
    // To be probed every second, they would need twice as many slots as exist.
    let (timeout, interval) = (Duration::from_millis(300), seconds(1));
    let brisk = |id, behavior| Target::new(id, behavior).timeout_and_interval(timeout, interval);
    let dead = (1..=1_800).map(|id| brisk(id, Hang).health(Health::Critical));
    let healthy = (2_001..=2_050).map(|id| brisk(id, Accept).health(Health::Passing));
    let targets: Vec<Target> = dead.chain(healthy).collect();
    let mut rig = Rig::start(&targets);
    rig.expect_no_report_for(seconds(100)).await;
    for id in 2_001..=2_050 {
        let probes = rig.probe_count(id);
        assert!((98..=101).contains(&probes), "{id} was probed {probes} times");
    }
    assert!(rig.max_open_connections() <= 256, "{}", rig.max_open_connections());
}

#[tokio::test(start_paused = true)]
async fn probes_with_a_timeout_of_an_hour_leave_slots_for_others() {
    let long = (1..=300).map(|id| Target::new(id, Hang).timeout(seconds(3_600)));
    let slow = (301..=310).map(|id| Target::new(id, Hang).health(Health::Passing));
    let new = (401..=410).map(|id| Target::new(id, Accept));
    let targets: Vec<Target> = long.chain(slow).chain(new).collect();
    let mut rig = Rig::start(&targets);
    let mut reported = 0;
    while reported < 20 {
        let (_, at) = rig.next_report().await;
        assert!(at <= seconds(60), "{reported} of 20 were reported by {at:?}");
        reported += rig.take_new_reports();
    }
    assert!(rig.max_open_connections() <= 64 + 20, "{}", rig.max_open_connections());
}

#[tokio::test(start_paused = true)]
async fn same_seed_gives_the_same_order_of_probes() {
    let order = || async {
        let targets: Vec<Target> = (1..=50)
            .map(|id| Target::new(id, Accept).health(Health::Passing))
            .collect();
        let mut rig = Rig::start(&targets);
        rig.expect_no_report_for(seconds(30)).await;
        rig.probe_order()
    };
    assert_eq!(order().await, order().await);
}
