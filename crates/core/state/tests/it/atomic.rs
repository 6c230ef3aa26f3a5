//! Atomic batches, and the deadlines of checks.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use quorate_model::{
    Check, CheckOptions, CheckOutput, Checks, Health, LeaseId, Precondition, Probe, RemoveAfter, Revision, SpecParts,
    Verdict, old_rules,
};
use quorate_state::{
    AtomicBatch, Command, Condition, InstanceSet, LeaseGrant, Mutation, Operation, Outcome, Rejection,
};

use crate::samples::{
    Node, bearer, create_token, deregister, drop_guard, grant, key, lapse, parts, raise_guard, register,
    register_with_lease, register_with_ttl, request_key, revoke, set_enforcement, set_role, snapshot_round_trip, spec,
    ttl, web_scope,
};

fn node() -> Node {
    Node::at_level(old_rules::ATOMIC)
}

fn plain(id: &str) -> Command {
    register(id, spec(parts(80)))
}

fn batch(conditions: Vec<Condition>, commands: Vec<Command>) -> AtomicBatch {
    let operations = commands.into_iter().map(|command| {
        let Command::Mutate(mutation) = command else {
            panic!("{command:?} is no mutation");
        };
        Operation::Mutate(mutation)
    });
    AtomicBatch {
        key: None,
        conditions,
        operations: operations.collect(),
    }
}

/// Applies a batch from its bytes, and returns the rejection of each mutation.
fn apply(node: &mut Node, batch: &AtomicBatch) -> Vec<Option<Rejection>> {
    let command = Command::Atomic(Box::new(batch.clone()));
    assert_eq!(Command::decode(&command.encode().unwrap()).unwrap(), command);
    let outcome = node.apply(&command).0;
    assert_eq!(Outcome::decode(&outcome.encode().unwrap()).unwrap(), outcome);
    assert_restorable(node);
    let Outcome::Batch(items) = outcome else {
        panic!("{outcome:?}");
    };
    items.into_iter().map(Result::err).collect()
}

fn assert_restorable(node: &Node) {
    assert_eq!(node.state.hash(), node.state.recomputed_hash());
    assert_eq!(snapshot_round_trip(&node.state), node.state);
}

#[test]
fn rejected_mutation_undoes_the_whole_batch() {
    let mut node = node();
    node.apply(&plain("old"));
    let before = node.state.hash();
    let writes = vec![
        deregister("old", None),
        register_with_ttl("a", 5_000),
        register_with_lease("b", 99),
    ];
    let aborted = Some(Rejection::Aborted);
    assert_eq!(
        apply(&mut node, &batch(vec![], writes)),
        [aborted.clone(), aborted, Some(Rejection::LeaseNotFound)]
    );
    assert_eq!(node.state.hash(), before);
}

#[test]
fn batch_takes_effect_only_if_its_condition_holds() {
    let since = |revision| Precondition::UnchangedSince(Revision::new(revision));
    for (id, required, holds) in [
        ("old", Precondition::Exists, true),
        ("old", Precondition::Absent, false),
        ("none", Precondition::Absent, true),
        ("none", Precondition::Exists, false),
        ("none", since(2), false),
        ("old", since(1), false),
        ("old", since(2), true),
        ("old", since(3), false),
    ] {
        let mut node = node();
        node.apply(&plain("old"));
        let rejections = apply(
            &mut node,
            &batch(vec![Condition::Instance(key(id), required)], vec![plain("new")]),
        );
        assert_eq!(
            rejections,
            [(!holds).then_some(Rejection::ConditionFailed { index: 0 })],
            "{id} {required:?}"
        );
        assert_eq!(node.state.instance(&key("new")).is_some(), holds);
    }
}

#[test]
fn set_condition_fails_only_for_new_members_that_the_sender_may_register() {
    let mut node = node();
    for (id, name) in [(1, "web"), (2, "ads")] {
        node.apply(&set_role(name, &[&format!("register default/{name}")]));
        node.apply(&create_token(id, &[name], 0));
    }
    node.apply(&plain("n1:old"));
    let read = node.state.revision();
    node.apply(&plain("n2:new"));
    node.apply(&set_enforcement(true));
    for (token, host, id, holds) in [
        (1, Some("n1"), None, true),
        (1, Some("n2"), None, false),
        (1, None, Some("old"), true),
        (1, None, Some("new"), false),
        (2, Some("n2"), None, true),
    ] {
        let set = InstanceSet {
            node: host.map(str::to_owned),
            id: id.map(str::to_owned),
            ..InstanceSet::default()
        };
        let batch = batch(vec![Condition::NoneAdded(set, read)], vec![deregister("none", None)]);
        let outcome = node.apply_from(bearer(token), &Command::Atomic(Box::new(batch)));
        let failed = Outcome::Batch(vec![Err(Rejection::ConditionFailed { index: 0 })]);
        assert_eq!(outcome != failed, holds, "{token} {host:?} {id:?}");
    }
}

#[test]
fn retry_with_a_request_key_returns_the_first_outcome() {
    let mut node = node();
    node.apply(&grant("pod", 1));
    let mut once = batch(
        vec![Condition::Instance(key("a"), Precondition::Absent)],
        vec![plain("a"), plain("b")],
    );
    once.key = Some(request_key(2, 1, 1));
    assert_eq!(apply(&mut node, &once), [None, None]);
    node.apply(&deregister("b", None));
    assert_eq!(apply(&mut node, &once), [None, None]);
    assert_eq!(node.state.instance_count(), 1);
    once.conditions.clear();
    assert_eq!(
        node.apply_unchanged(&Command::Atomic(Box::new(once))),
        Outcome::Rejected(Rejection::KeyReused)
    );
}

#[test]
fn lease_is_granted_revived_and_released_with_its_instance() {
    let mut node = node();
    let mut granting = batch(vec![], vec![register_with_lease("a", AtomicBatch::GRANTED.get())]);
    let lease = LeaseGrant {
        owner: None,
        incarnation: 7.try_into().unwrap(),
        ttl: ttl(5_000),
        remove_after: RemoveAfter::default_for(ttl(5_000)),
        granted_at_ms: 0,
    };
    granting.operations.insert(0, Operation::Grant(lease));
    assert_eq!(apply(&mut node, &granting), [None]);
    node.apply(&lapse(&[(2, 2)]));
    for (removed, leases) in [("none", 1), ("a", 0)] {
        let mut writes = batch(vec![], vec![deregister(removed, None)]);
        writes
            .operations
            .extend([Operation::Revive(LeaseId::new(2)), Operation::Release(LeaseId::new(2))]);
        apply(&mut node, &writes);
        assert_eq!((node.state.lease_count(), node.state.lapsed_lease_count()), (leases, 0));
    }
}

#[test]
fn batches_and_options_are_rejected_below_their_level() {
    let mut node = Node::at_level(old_rules::ACCESS);
    for command in [
        Command::Atomic(Box::new(batch(vec![], vec![plain("a")]))),
        with_deadlines("a"),
    ] {
        assert!(matches!(
            node.apply_unchanged(&command),
            Outcome::Rejected(Rejection::Invalid { .. })
        ));
    }
}

/// A registration with two passing checks, whose TTL is 5 s, and which remove it after 10 s.
fn with_deadlines(id: &str) -> Command {
    let mut options = CheckOptions::default();
    (options.ttl, options.remove_after) = (Some(ttl(5_000)), RemoveAfter::from_ms(10_000).ok());
    options.initial = Some(Verdict::Passing);
    let checks = ["one", "two"].map(|name| (Check::new(name.parse().unwrap(), Probe::Reported), options.clone()));
    register(
        id,
        spec(SpecParts {
            checks: Checks::with_options(checks.into()).unwrap(),
            ..parts(80)
        }),
    )
}

fn timer(node: &Node) -> Option<LeaseId> {
    node.state.check_timer(&key("a"), &"one".parse().unwrap())
}

fn lapse_timer(node: &Node) -> Command {
    let timer = timer(node).unwrap();
    lapse(&[(timer.get(), node.state.lease(timer).unwrap().changed_at().get())])
}

fn pass() -> Command {
    Command::Mutate(Mutation::ReportCheck {
        key: key("a"),
        generation: None,
        check: "one".parse().unwrap(),
        verdict: Verdict::Passing,
        output: CheckOutput::default(),
    })
}

fn health_at(node: &mut Node, ms: u64, command: &Command) -> Option<Health> {
    node.apply_stamped(ms, command);
    assert_restorable(node);
    node.state.instance(&key("a")).map(|instance| instance.health())
}

#[test]
fn check_expires_and_removes_its_instance_unless_it_is_reported() {
    let mut node = node();
    assert_eq!(
        apply(
            &mut node,
            &batch(vec![], vec![with_deadlines("a"), with_deadlines("b")])
        ),
        [None, None]
    );
    assert_eq!(node.state.lease_count(), 4);
    node.apply(&deregister("b", None));
    let outdated = lapse_timer(&node);
    node.apply(&pass());
    assert_eq!(health_at(&mut node, 0, &outdated), Some(Health::Passing));
    for at in [5_000, 30_000] {
        let lapse = lapse_timer(&node);
        assert_eq!(health_at(&mut node, at, &lapse), Some(Health::Critical));
        assert_eq!(
            health_at(&mut node, at + 9_999, &Command::PassTime),
            Some(Health::Critical)
        );
        if at == 5_000 {
            node.apply(&pass());
            assert_eq!(health_at(&mut node, 25_000, &Command::PassTime), Some(Health::Passing));
        }
    }
    assert_eq!(health_at(&mut node, 40_000, &Command::PassTime), None);
    assert_eq!((node.state.lease_count(), node.state.next_due()), (0, None));
}

#[test]
fn guard_postpones_the_expiry_of_a_check_and_the_removal() {
    let mut node = node();
    node.apply(&with_deadlines("a"));
    node.apply(&raise_guard(web_scope(), 3_600_000));
    let lapse = lapse_timer(&node);
    assert_eq!(health_at(&mut node, 5_000, &lapse), Some(Health::Passing));
    assert_eq!(health_at(&mut node, 10_000, &Command::PassTime), Some(Health::Passing));
    node.apply(&drop_guard(web_scope()));
    assert_eq!(health_at(&mut node, 15_000, &Command::PassTime), Some(Health::Critical));
    node.apply(&raise_guard(web_scope(), 3_600_000));
    assert_eq!(health_at(&mut node, 25_000, &Command::PassTime), Some(Health::Critical));
    node.apply(&drop_guard(web_scope()));
    assert_eq!(health_at(&mut node, 35_000, &Command::PassTime), None);
}

#[test]
fn clients_cannot_revoke_or_use_a_timer() {
    let mut node = node();
    node.apply(&with_deadlines("a"));
    let timer = timer(&node).unwrap().get();
    node.apply_unchanged(&revoke(timer));
    assert_eq!(
        node.apply_unchanged(&register_with_lease("b", timer)),
        Outcome::Rejected(Rejection::LeaseNotFound)
    );
}
