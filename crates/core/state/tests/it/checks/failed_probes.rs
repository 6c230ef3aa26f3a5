//! Initial results of probes that have failed in an earlier registration.

use quorate_model::old_rules;

use super::*;

/// Registers the instance `a` with one check, and returns its health.
fn start(node: &mut Node, check: Check, initial: Option<Verdict>, port: u16, incarnation: u64) -> Health {
    let (mut parts, mut options) = (spec_of(port, "pod", incarnation).into_parts(), CheckOptions::default());
    options.initial = initial;
    parts.checks = Checks::with_options(vec![(check, options)]).expect("few");
    assert_eq!(node.apply(&register("a", spec(parts))).1.len(), 1);
    health(node, "a")
}

#[test]
fn initial_result_does_not_revive_a_failed_probe_from_level_4_on() {
    for (level, initial, expected) in [
        (old_rules::FAILED_PROBES, Verdict::Passing, Health::Unknown),
        (old_rules::FAILED_PROBES, Verdict::Warning, Health::Unknown),
        (old_rules::FAILED_PROBES, Verdict::Critical, Health::Critical),
        (old_rules::ATOMIC, Verdict::Passing, Health::Passing),
    ] {
        let mut node = Node::at_level(level);
        node.apply(&set_probers(&[1]));
        let probers = node.state.revision();
        let probe = |node: &mut Node, verdict| {
            let result = report(node, "a", "alive", verdict);
            node.apply(&report_checks(probers, 1, vec![result]));
            assert_eq!(health(node, "a"), Health::from(verdict));
        };
        assert_eq!(start(&mut node, alive(), Some(initial), 80, 1), Health::from(initial));
        probe(&mut node, Verdict::Critical);
        // Two restarts, an update, and a restart on another port.
        for (port, incarnation) in [(80, 2), (80, 3), (81, 3), (82, 4)] {
            assert_eq!(start(&mut node, alive(), Some(initial), port, incarnation), expected);
        }
        probe(&mut node, Verdict::Passing);
        assert_eq!(start(&mut node, alive(), Some(initial), 82, 5), Health::from(initial));
    }
}

#[test]
fn failure_outlasts_a_removal_and_other_registrations_until_the_probe_passes() {
    let remove = |node: &mut Node| assert_eq!(node.apply(&deregister("a", None)).1.len(), 1);
    let interruptions: [fn(&mut Node); 4] = [
        remove,
        |node| assert_eq!(start(node, alive(), None, 80, 2), Health::Unknown),
        |node| assert_eq!(node.apply(&register("a", spec_of(80, "pod", 2))).1.len(), 1),
        |node| {
            let reported = check("alive", Probe::Reported);
            assert_eq!(start(node, reported, Some(Verdict::Passing), 80, 2), Health::Passing);
        },
    ];
    for (level, expected) in [
        (old_rules::FAILED_PROBES, Health::Unknown),
        (old_rules::ATOMIC, Health::Passing),
    ] {
        let mut node = Node::at_level(level);
        node.apply(&set_probers(&[1]));
        let probers = node.state.revision();
        let probe = |node: &mut Node, verdict| {
            let result = report(node, "a", "alive", verdict);
            node.apply(&report_checks(probers, 1, vec![result]));
        };
        for interrupt in interruptions {
            assert_eq!(
                start(&mut node, alive(), Some(Verdict::Passing), 80, 1),
                Health::Passing
            );
            probe(&mut node, Verdict::Critical);
            for _ in 0..2 {
                interrupt(&mut node);
                assert_eq!(snapshot_round_trip(&node.state), node.state);
                assert_eq!(start(&mut node, alive(), Some(Verdict::Passing), 80, 3), expected);
            }
            probe(&mut node, Verdict::Passing);
            remove(&mut node);
        }
    }
}

#[test]
fn failures_of_another_team_do_not_evict_a_failed_probe() {
    let mut node = Node::at_level(old_rules::FAILED_PROBES);
    node.apply(&set_role("web", &[&format!("register {}", web())]));
    start(&mut node, alive(), Some(Verdict::Critical), 80, 1);
    let failed = node.state.instance(&key("a")).expect("registered").spec().clone();
    node.apply(&deregister("a", None));
    // With two records each, these fill the cluster.
    for number in 0..30_001 {
        for mut command in [register("a", failed.clone()), deregister("a", None)] {
            if let Command::Mutate(Mutation::Register { key, .. } | Mutation::Deregister { key, .. }) = &mut command {
                key.service = format!("job-{number}").parse().expect("valid");
            }
            assert_eq!(node.apply(&command).1.len(), 1);
        }
    }
    assert_eq!(
        start(&mut node, alive(), Some(Verdict::Passing), 80, 2),
        Health::Unknown
    );
}

#[test]
fn initial_result_applies_unless_a_probe_follows_a_critical_probe() {
    let critical = Some(Verdict::Critical);
    for (before, initial, after) in [
        (alive(), None, alive()),
        (alive(), critical, check("alive", Probe::Reported)),
        (check("alive", Probe::Reported), critical, alive()),
        (reported_check(), critical, reported_check()),
    ] {
        let mut node = Node::at_level(old_rules::FAILED_PROBES);
        start(&mut node, before, initial, 80, 1);
        assert_eq!(start(&mut node, after, Some(Verdict::Passing), 80, 2), Health::Passing);
    }
}

/// Registers `NAMESPACE/SERVICE/ID` anew with probes that are declared to pass, and returns their health.
fn declare(node: &mut Node, name: &str, port: u16, checks: &[Check]) -> Vec<Health> {
    let names: Vec<_> = name.split('/').collect();
    let mut target = key(names[2]);
    if !names[0].is_empty() {
        target.namespace = names[0].parse().expect("valid");
    }
    target.service = names[1].parse().expect("valid");
    let mut parts = spec_of(port, "pod", node.state.revision().get()).into_parts();
    let mut options = CheckOptions::default();
    options.initial = Some(Verdict::Passing);
    parts.checks = Checks::with_options(checks.iter().map(|it| (it.clone(), options.clone())).collect()).expect("few");
    let mut command = register("a", spec(parts));
    if let Command::Mutate(Mutation::Register { key, .. }) = &mut command {
        key.clone_from(&target);
    }
    assert_eq!(node.apply(&command).1.len(), 1);
    assert_eq!(snapshot_round_trip(&node.state), node.state);
    let instance = node.state.instance(&target).expect("registered");
    for state in instance.check_states() {
        assert_eq!(
            state.output.as_str().contains("earlier probe"),
            state.health == Health::Unknown
        );
    }
    instance.check_states().iter().map(|state| state.health).collect()
}

fn vote(node: &mut Node, id: &str, check: &str, verdict: Verdict) {
    node.apply(&set_probers(&[1]));
    let (probers, result) = (
        node.state.probers().expect("set").revision(),
        report(node, id, check, verdict),
    );
    assert_eq!(node.apply(&report_checks(probers, 1, vec![result])).1.len(), 1);
}

fn grpc() -> Check {
    check(
        "grpc",
        Probe::Grpc(quorate_model::GrpcProbe {
            service: None,
            tls: None,
        }),
    )
}

#[test]
fn failure_follows_the_instance_id_and_the_request_within_a_team() {
    for (name, port, probe, expected) in [
        ("/web/a", 81, grpc(), Health::Unknown),
        ("/web/b", 80, alive(), Health::Unknown),
        ("/web-2/a", 80, alive(), Health::Unknown),
        ("/web-2/b", 80, check("other", Probe::Tcp), Health::Unknown),
        ("/web/b", 81, alive(), Health::Passing),
        ("/web/b", 80, grpc(), Health::Passing),
        ("/web-2/a", 81, alive(), Health::Passing),
        ("/other-team/a", 80, alive(), Health::Passing),
        ("other/web/a", 80, alive(), Health::Passing),
    ] {
        for is_removed in [false, true] {
            for (level, expected) in [
                (old_rules::FAILED_PROBES, expected),
                (old_rules::ATOMIC, Health::Passing),
            ] {
                let mut node = Node::at_level(level);
                node.apply(&set_role("web", &["register */web*"]));
                declare(&mut node, "/web/a", 80, &[alive()]);
                vote(&mut node, "a", "alive", Verdict::Critical);
                if is_removed {
                    node.apply(&deregister("a", None));
                }
                let found = declare(&mut node, name, port, std::slice::from_ref(&probe));
                assert_eq!(found, [expected], "{name} {port} {is_removed}");
            }
        }
    }
}

#[test]
fn failure_follows_ports_and_ids_that_change_in_turn() {
    let mut node = Node::at_level(old_rules::FAILED_PROBES);
    declare(&mut node, "/web/a", 80, &[alive()]);
    vote(&mut node, "a", "alive", Verdict::Critical);
    for (name, port) in [("/web/a", 81), ("/web/b", 81), ("/web/b", 82), ("/web/c", 82)] {
        assert_eq!(
            declare(&mut node, name, port, &[alive()]),
            [Health::Unknown],
            "{name} {port}"
        );
    }
}

#[test]
fn instance_that_is_created_or_moved_while_critical_has_a_failed_request() {
    let mut node = Node::at_level(old_rules::FAILED_PROBES);
    for (name, port) in [("/web/b", 80), ("/web/c", 81)] {
        start(&mut node, alive(), Some(Verdict::Critical), port, 1);
        assert_eq!(declare(&mut node, name, port, &[alive()]), [Health::Unknown], "{port}");
    }
}

#[test]
fn healthy_instance_can_rename_a_probe_that_has_failed_for_another_instance() {
    let mut node = Node::at_level(old_rules::FAILED_PROBES);
    for name in ["/web/a", "/web/b"] {
        declare(&mut node, name, 80, &[alive()]);
    }
    vote(&mut node, "a", "alive", Verdict::Critical);
    assert_eq!(
        declare(&mut node, "/web/b", 80, &[check("other", Probe::Tcp)]),
        [Health::Passing]
    );
}

#[test]
fn removal_of_the_failed_probe_does_not_end_the_failure_of_the_instance() {
    let mut node = Node::at_level(old_rules::FAILED_PROBES);
    declare(&mut node, "/web/a", 80, &[alive(), grpc()]);
    vote(&mut node, "a", "alive", Verdict::Critical);
    assert_eq!(declare(&mut node, "/web/a", 80, &[grpc()]), [Health::Passing]);
    let added = [grpc(), check("added", Probe::Tcp)];
    assert_eq!(declare(&mut node, "/web/a", 81, &added), [Health::Passing; 2]);
    node.apply(&deregister("a", None));
    assert_eq!(
        declare(&mut node, "/web/a", 82, &[check("new", Probe::Tcp)]),
        [Health::Unknown]
    );
}

#[test]
fn success_under_a_new_name_ends_the_failure() {
    let mut node = Node::at_level(old_rules::FAILED_PROBES);
    declare(&mut node, "/web/a", 80, &[alive()]);
    vote(&mut node, "a", "alive", Verdict::Critical);
    declare(&mut node, "/web/a", 80, &[check("other", Probe::Tcp)]);
    vote(&mut node, "a", "other", Verdict::Passing);
    assert_eq!(declare(&mut node, "/web/a", 81, &[grpc()]), [Health::Passing]);
    assert_eq!(declare(&mut node, "/web/b", 80, &[alive()]), [Health::Passing]);
}

#[test]
fn healthy_probe_neither_shares_nor_ends_the_failure_of_another_probe() {
    let (mut node, both) = (Node::at_level(old_rules::FAILED_PROBES), [alive(), grpc()]);
    declare(&mut node, "/web/a", 80, &both);
    vote(&mut node, "a", "alive", Verdict::Critical);
    assert_eq!(
        declare(&mut node, "/web/a", 80, &both),
        [Health::Unknown, Health::Passing]
    );
    assert_eq!(declare(&mut node, "/web/a", 81, &[grpc()]), [Health::Passing]);
    assert_eq!(
        declare(&mut node, "/web/a", 81, &both),
        [Health::Unknown, Health::Passing]
    );
    // The failed probe takes the name of the healthy probe.
    assert_eq!(
        declare(&mut node, "/web/a", 80, &[check("grpc", Probe::Tcp)]),
        [Health::Unknown]
    );
}

#[test]
fn only_the_first_two_failed_probes_of_an_instance_get_records() {
    let mut node = Node::at_level(old_rules::FAILED_PROBES);
    let checks = ["x", "y", "z"].map(|name| {
        let service = Some(name.parse().expect("valid"));
        check(name, Probe::Grpc(quorate_model::GrpcProbe { service, tls: None }))
    });
    let name = |id| format!("/{}/{id}", key("a").service);
    declare(&mut node, &name("a"), 80, &checks);
    for check in ["x", "y", "z"] {
        vote(&mut node, "a", check, Verdict::Critical);
    }
    let withheld = [Health::Unknown, Health::Unknown, Health::Passing];
    assert_eq!(declare(&mut node, &name("b"), 80, &checks), withheld);
    assert_eq!(declare(&mut node, &name("a"), 80, &checks), [Health::Unknown; 3]);
}

#[test]
fn team_consists_of_the_roles_with_a_matching_pattern() {
    let names = ["a", "aa", "ab", "a-b", "abc", "b"];
    let parts: Vec<String> = names
        .iter()
        .flat_map(|it| [(*it).to_owned(), format!("{it}*")])
        .chain(["*".into()])
        .collect();
    let mut node = Node::at_level(old_rules::FAILED_PROBES);
    let rule = |number: usize| format!("register {}/{}", parts[number % 13], parts[number / 13 % 13]);
    for step in 0..400 {
        node.apply(&set_role(
            &format!("role-{}", step % 23),
            &[&rule(step * 7), &rule(step * 31 + 1)],
        ));
        let access = node.state.access();
        assert_eq!(access.roles().count(), 23.min(step + 1));
        for (namespace, service) in names.iter().flat_map(|it| names.map(|service| (it, service))) {
            let mut key = web();
            (key.namespace, key.service) = (namespace.parse().expect("valid"), service.parse().expect("valid"));
            let roles = access.roles().filter(|role| {
                let mut patterns = role.service_patterns(quorate_model::ServiceAction::Register);
                patterns.any(|it| it.matches(&key) && !it.covers_all())
            });
            let hashes = roles.map(|role| xxhash_rust::xxh3::xxh3_64(role.name().as_str().as_bytes()));
            assert_eq!(
                access.team_of(&key),
                hashes.reduce(u64::wrapping_add),
                "{key} in step {step}"
            );
        }
    }
    assert_eq!(snapshot_round_trip(&node.state), node.state);
}
