//! Checks: their assignment to members, and the effects of results.

mod failed_probes;

use quorate_model::{
    Check, CheckOptions, CheckOutput, Checks, Endpoint, Endpoints, Generation, Health, Include, Instance,
    InstancePatch, LogIndex, MemberId, Probe, Revision, SpecParts, Vantage, Verdict, old_rules,
};
use quorate_state::{CheckReport, Command, Effect, Event, Mutation, MutationOutcome, Outcome, Rejection};

use crate::samples::{Node, deregister, key, parts, register, set_role, snapshot_round_trip, spec, spec_of, web};

/// The parts of an instance with these checks.
fn checked(checks: Vec<Check>) -> SpecParts {
    SpecParts {
        checks: checks.try_into().expect("few"),
        ..parts(80)
    }
}

fn check(name: &str, probe: Probe) -> Check {
    Check::new(name.parse().expect("valid"), probe)
}

fn alive() -> Check {
    check("alive", Probe::Tcp)
}

fn reported_check() -> Check {
    check("reported_check", Probe::Reported)
}

fn member(id: u64) -> MemberId {
    id.try_into().expect("not 0")
}

fn set_probers(ids: &[u64]) -> Command {
    Command::SetProbers {
        members: ids.iter().copied().map(member).collect(),
    }
}

fn report(node: &Node, id: &str, check: &str, verdict: Verdict) -> CheckReport {
    CheckReport {
        key: key(id),
        generation: instance(node, id).generation(),
        check: check.parse().expect("valid"),
        verdict,
        output: CheckOutput::from_lossy(&format!("{verdict:?}")),
    }
}

fn report_checks(probers: Revision, reporter: u64, items: Vec<CheckReport>) -> Command {
    Command::ReportChecks {
        probers,
        reporter: member(reporter),
        items,
    }
}

fn report_check(id: &str, generation: Option<Generation>, check: &str, verdict: Verdict) -> Command {
    Command::Mutate(Mutation::ReportCheck {
        key: key(id),
        generation,
        check: check.parse().expect("valid"),
        verdict,
        output: CheckOutput::from_lossy("reported by the client"),
    })
}

fn instance(node: &Node, id: &str) -> Instance {
    Instance::clone(&node.state.instance(&key(id)).expect("it exists"))
}

fn health(node: &Node, id: &str) -> Health {
    instance(node, id).health()
}

/// Three members that run checks, with these instances. Also returns the revision of the prober set.
fn cluster(instances: &[(&str, Vec<Check>)]) -> (Node, Revision) {
    let mut node = Node::bootstrapped();
    node.apply(&set_probers(&[1, 2, 3]));
    let probers_revision = node.state.revision();
    for (id, checks) in instances {
        node.apply(&register(id, spec(checked(checks.clone()))));
    }
    (node, probers_revision)
}

/// The members that run a check, the first one first.
fn assigned_members(node: &Node, id: &str, check: &Check) -> Vec<u64> {
    let probers = node.state.probers().expect("the probers are set");
    let assigned_members = probers.of(&key(id), &check.name, check.vantage);
    assigned_members.into_iter().map(MemberId::get).collect()
}

fn reported(count: u32) -> Outcome {
    Outcome::ChecksReported { count }
}

#[test]
fn result_of_the_assigned_member_sets_the_health() {
    let (mut node, probers_revision) = cluster(&[("a", vec![alive()])]);
    let assigned_member = assigned_members(&node, "a", &alive())[0];
    let passing = report(&node, "a", "alive", Verdict::Passing);
    let (outcome, events) = node.apply(&report_checks(probers_revision, assigned_member, vec![passing.clone()]));
    assert_eq!(outcome, reported(1));
    let [
        Event::Put {
            instance: put,
            previous,
        },
    ] = &events[..]
    else {
        panic!("expected one event, found {events:?}");
    };
    assert_eq!(
        (put.health(), put.modify_revision()),
        (Health::Passing, node.state.revision())
    );
    assert_eq!(previous.as_ref().map(|before| before.health()), Some(Health::Unknown));
    assert_eq!(put.check_states()[0].output.as_str(), "Passing");
    assert_eq!(
        node.apply_unchanged(&report_checks(probers_revision, assigned_member, vec![passing])),
        reported(0)
    );
}

#[test]
fn results_of_unassigned_members_are_ignored() {
    let (mut node, probers_revision) = cluster(&[("a", vec![alive(), reported_check()])]);
    let assigned_member = assigned_members(&node, "a", &alive())[0];
    let critical = || vec![report(&node, "a", "alive", Verdict::Critical)];
    let ignored = [
        report_checks(probers_revision, assigned_member % 3 + 1, critical()),
        report_checks(probers_revision, 9, critical()),
        report_checks(Revision::new(probers_revision.get() - 1), assigned_member, critical()),
        report_checks(node.state.revision(), assigned_member, critical()),
        report_checks(
            probers_revision,
            assigned_member,
            vec![report(&node, "a", "other", Verdict::Critical)],
        ),
        report_checks(
            probers_revision,
            assigned_member,
            vec![report(&node, "a", "reported_check", Verdict::Critical)],
        ),
    ];
    for command in ignored {
        assert_eq!(node.apply_unchanged(&command), reported(0), "{command:?}");
    }
}

#[test]
fn results_for_an_earlier_generation_are_ignored() {
    let (mut node, probers_revision) = cluster(&[]);
    let owned = |incarnation| {
        let checks = checked(vec![alive()]).checks;
        let mut parts = spec_of(80, "pod", incarnation).into_parts();
        parts.checks = checks;
        register("a", spec(parts))
    };
    node.apply(&owned(1));
    let assigned_member = assigned_members(&node, "a", &alive())[0];
    let old = report(&node, "a", "alive", Verdict::Passing);
    node.apply(&report_checks(probers_revision, assigned_member, vec![old.clone()]));
    node.apply(&owned(2));
    assert_eq!(
        health(&node, "a"),
        Health::Unknown,
        "the new generation has no check result yet"
    );
    assert_eq!(
        node.apply_unchanged(&report_checks(probers_revision, assigned_member, vec![old])),
        reported(0)
    );
}

#[test]
fn reports_are_accepted_or_ignored_separately() {
    let ids = ["a", "b", "c", "d", "e", "f"];
    let instances: Vec<_> = ids.iter().map(|id| (*id, vec![alive()])).collect();
    let (mut node, probers_revision) = cluster(&instances);
    let all: Vec<_> = ids
        .iter()
        .map(|id| report(&node, id, "alive", Verdict::Critical))
        .collect();
    let own_count = ids
        .iter()
        .filter(|id| assigned_members(&node, id, &alive())[0] == 2)
        .count();
    assert!(own_count > 0 && own_count < ids.len(), "{own_count}");
    let (outcome, events) = node.apply(&report_checks(probers_revision, 2, all));
    assert_eq!(
        (outcome, events.len()),
        (reported(u32::try_from(own_count).unwrap()), own_count)
    );
}

#[test]
fn only_other_members_start_a_new_assignment() {
    let (mut node, probers_revision) = cluster(&[("a", vec![alive()])]);
    let assigned_member = assigned_members(&node, "a", &alive())[0];
    let unchanged = Outcome::ProbersSet {
        effect: Effect::Unchanged,
    };
    assert_eq!(node.apply_unchanged(&set_probers(&[3, 1, 2, 2])), unchanged);
    let passing = report(&node, "a", "alive", Verdict::Passing);
    node.apply(&report_checks(probers_revision, assigned_member, vec![passing]));

    let others: Vec<u64> = (1..=3).filter(|id| *id != assigned_member).collect();
    let (outcome, events) = node.apply(&set_probers(&others));
    let effect = Effect::Changed;
    assert_eq!((outcome, events), (Outcome::ProbersSet { effect }, vec![]));
    assert_eq!(
        health(&node, "a"),
        Health::Passing,
        "the health stays until a new result"
    );
    let critical = report(&node, "a", "alive", Verdict::Critical);
    assert_eq!(
        node.apply_unchanged(&report_checks(
            probers_revision,
            assigned_member,
            vec![critical.clone()]
        )),
        reported(0)
    );
    let next = assigned_members(&node, "a", &alive())[0];
    let now = node.state.probers().unwrap().revision();
    node.apply(&report_checks(now, next, vec![critical]));
    assert_eq!(health(&node, "a"), Health::Critical);
}

#[test]
fn vote_without_effect_on_the_health_has_no_event() {
    let two_of_three = Check {
        vantage: Vantage::new(3, Some(2)).unwrap(),
        ..alive()
    };
    let (mut node, probers_revision) = cluster(&[("a", vec![two_of_three])]);
    let before = instance(&node, "a");
    let critical = report(&node, "a", "alive", Verdict::Critical);
    let (outcome, events) = node.apply(&report_checks(probers_revision, 1, vec![critical.clone()]));
    assert_eq!((outcome, events), (reported(1), vec![]));
    let after = instance(&node, "a");
    assert_eq!(
        (after.health(), after.modify_revision()),
        (Health::Unknown, before.modify_revision())
    );
    assert_eq!(node.state.recomputed_hash(), node.state.hash());
    let (_, events) = node.apply(&report_checks(probers_revision, 3, vec![critical]));
    assert_eq!((health(&node, "a"), events.len()), (Health::Critical, 1));
}

#[test]
fn client_reports_results_of_reported_checks_only() {
    let (mut node, _) = cluster(&[("a", vec![alive(), reported_check()])]);
    let generation = instance(&node, "a").generation();
    let (outcome, events) = node.apply(&report_check("a", Some(generation), "reported_check", Verdict::Warning));
    let changed = |revision, effect| {
        Outcome::Mutated(MutationOutcome::CheckReported {
            generation,
            revision,
            effect,
        })
    };
    let at = node.state.revision();
    assert_eq!((outcome, events.len()), (changed(at, Effect::Changed), 1));
    assert_eq!(instance(&node, "a").check_states()[1].health, Health::Warning);
    assert_eq!(health(&node, "a"), Health::Unknown, "the other check is worse");
    let again = node.apply_unchanged(&report_check("a", None, "reported_check", Verdict::Warning));
    assert_eq!(again, changed(at, Effect::Unchanged));

    let rejected = |node: &mut Node, command: Command| {
        let outcome = node.apply_unchanged(&command);
        let Outcome::Rejected(rejection) = outcome else {
            panic!("{outcome:?} of {command:?}");
        };
        rejection
    };
    let verdict = Verdict::Critical;
    let rejection = rejected(&mut node, report_check("b", None, "reported_check", verdict));
    assert_eq!(rejection, Rejection::NotFound);
    let rejection = rejected(&mut node, report_check("a", None, "other", verdict));
    assert_eq!(rejection, Rejection::CheckNotFound);
    let stale = rejected(
        &mut node,
        report_check("a", Some(Generation::new(1)), "reported_check", verdict),
    );
    assert_eq!(stale, Rejection::StaleGeneration { current: generation });
    let probed = rejected(&mut node, report_check("a", None, "alive", verdict));
    assert!(matches!(probed, Rejection::Invalid { .. }), "{probed:?}");
}

#[test]
fn repeated_result_replaces_only_the_output_of_a_failure_from_level_4_on() {
    for (level, verdict, expected) in [
        (old_rules::FAILURE_OUTPUTS, Verdict::Critical, "second"),
        (old_rules::FAILURE_OUTPUTS, Verdict::Passing, "first"),
        (old_rules::ATOMIC, Verdict::Critical, "first"),
    ] {
        let mut node = Node::at_level(level);
        node.apply(&register("a", spec(checked(vec![reported_check()]))));
        for output in ["first", "second"] {
            node.apply(&Command::Mutate(Mutation::ReportCheck {
                key: key("a"),
                generation: None,
                check: reported_check().name,
                verdict,
                output: CheckOutput::from_lossy(output),
            }));
        }
        assert_eq!(instance(&node, "a").check_states()[0].output.as_str(), expected);
    }
}

#[test]
fn check_state_survives_a_change_of_other_checks() {
    let (mut node, _) = cluster(&[("a", vec![reported_check(), check("other", Probe::Reported)])]);
    for name in ["reported_check", "other"] {
        node.apply(&report_check("a", None, name, Verdict::Passing));
    }
    let mut moved = checked(vec![check("new", Probe::Tcp), reported_check()]);
    moved.version = Some("2".parse().unwrap());
    node.apply(&register("a", spec(moved)));
    let found: Vec<Health> = instance(&node, "a")
        .check_states()
        .iter()
        .map(|state| state.health)
        .collect();
    assert_eq!(found, [Health::Unknown, Health::Passing]);
    let without = register("a", spec(parts(80)));
    node.apply(&without);
    assert_eq!(
        health(&node, "a"),
        Health::Passing,
        "the instance has no checks any more"
    );
}

#[test]
fn patch_that_removes_a_checked_endpoint_is_rejected() {
    let endpoint = |port: u16| Endpoint {
        address: "10.0.0.1".parse().unwrap(),
        port: port.try_into().unwrap(),
        protocol: None,
    };
    let second = Check {
        endpoint: 1.try_into().unwrap(),
        ..alive()
    };
    let mut node = Node::bootstrapped();
    let mut two = parts(80);
    two.endpoints = vec![endpoint(80), endpoint(81)].try_into().unwrap();
    two.checks = vec![second].try_into().unwrap();
    node.apply(&register("a", spec(two)));
    let patch = |endpoints: Vec<Endpoint>| {
        let endpoints = Some(Endpoints::try_from(endpoints).unwrap());
        let patch = InstancePatch {
            endpoints,
            ..InstancePatch::default()
        };
        crate::samples::update("a", None, patch)
    };
    let one = node.apply_unchanged(&patch(vec![endpoint(80)]));
    assert!(matches!(one, Outcome::Rejected(Rejection::Invalid { .. })), "{one:?}");
    let (other, _) = node.apply(&patch(vec![endpoint(80), endpoint(82)]));
    assert!(
        matches!(other, Outcome::Mutated(MutationOutcome::Updated { .. })),
        "{other:?}"
    );
}

#[test]
fn too_many_reports_or_probers_are_rejected() {
    let (mut node, probers_revision) = cluster(&[("a", vec![alive()])]);
    let item = report(&node, "a", "alive", Verdict::Passing);
    let many = report_checks(probers_revision, 1, vec![item; 1_025]);
    let outcome = node.apply_unchanged(&many);
    assert!(
        matches!(outcome, Outcome::Rejected(Rejection::LimitExceeded { .. })),
        "{outcome:?}"
    );
    let ids: Vec<u64> = (1..=65).collect();
    let outcome = node.apply_unchanged(&set_probers(&ids));
    assert!(
        matches!(outcome, Outcome::Rejected(Rejection::Invalid { .. })),
        "{outcome:?}"
    );
}

#[test]
fn a_restored_cluster_has_no_probers() {
    let (node, _) = cluster(&[("a", vec![alive()])]);
    let cluster = node.state.cluster().unwrap();
    let restored = node.state.into_restored(cluster.id, cluster.epoch, 0);
    assert_eq!((restored.probers(), restored.applied()), (None, LogIndex::ZERO));
    assert_eq!(restored.recomputed_hash(), restored.hash());
}

#[test]
fn default_filter_matches_passing_and_warning_instances() {
    let (mut node, _) = cluster(&[("a", vec![reported_check()])]);
    let is_in = |node: &Node| {
        let instance = instance(node, "a");
        let filter = quorate_model::Filter {
            include: Include::Available,
            ..quorate_model::Filter::default()
        };
        filter.matches(&instance, &quorate_model::EffectiveState::of(&instance))
    };
    assert!(!is_in(&node));
    for (verdict, expected) in [
        (Verdict::Passing, true),
        (Verdict::Warning, true),
        (Verdict::Critical, false),
    ] {
        node.apply(&report_check("a", None, "reported_check", verdict));
        assert_eq!(is_in(&node), expected, "{verdict:?}");
    }
}
