//! Leases, and writes with request keys.

use quorate_model::{Availability, Generation, JoinNonce, LeaseId, LeaseTtl, Lifetime, RemoveAfter, Revision, limits};
use quorate_state::{
    Command, Effect, ItemOutcome, Limit, Mutation, MutationOutcome, Outcome, RegistrationChange, Rejection, State,
};

use crate::samples::{
    Node, batch, bootstrap, deregister, drain, drop_guard, grant, key, lapse, raise_guard, register,
    register_with_lease, register_with_ttl, request_key, revive, revoke, set_availability, snapshot_round_trip,
    spec_of, take_over, web_scope,
};

fn granted(id: u64, effect: Effect) -> Outcome {
    Outcome::LeaseGranted {
        id: LeaseId::new(id),
        ttl: LeaseTtl::default(),
        remove_after: RemoveAfter::default_for(LeaseTtl::default()),
        effect,
    }
}

fn registered(revision: u64, change: RegistrationChange) -> MutationOutcome {
    MutationOutcome::Registered {
        generation: Generation::new(revision),
        revision: Revision::new(revision),
        change,
        lease: None,
    }
}

/// A node with lease 2. The next command is at revision 3.
fn leased() -> Node {
    let mut node = Node::bootstrapped();
    assert_eq!(node.apply(&grant("pod", 1)).0, granted(2, Effect::Changed));
    node
}

/// A batch with a single write of lease 2.
fn write(sequence: u64, command: Command) -> Command {
    batch(Some((2, sequence)), vec![command])
}

/// The same, with all writes below `acked_below` acknowledged.
fn write_with_ack(sequence: u64, acked_below: u64, command: Command) -> Command {
    let Command::Batch { items, .. } = write(sequence, command) else {
        panic!("not a batch");
    };
    let key = Some(request_key(2, sequence, acked_below));
    Command::Batch { key, items }
}

fn one(outcome: ItemOutcome) -> Outcome {
    Outcome::Batch(vec![outcome])
}

fn too_old(window_start: u64) -> Outcome {
    let window_start = window_start.try_into().expect("not 0");
    Outcome::Rejected(Rejection::SequenceTooOld { window_start })
}

#[test]
fn each_incarnation_of_an_owner_gets_one_lease() {
    let mut node = leased();
    assert_eq!(node.apply_unchanged(&grant("pod", 1)), granted(2, Effect::Unchanged));
    assert_eq!(node.apply(&grant("pod", 2)).0, granted(4, Effect::Changed));
    assert_eq!(node.apply(&grant("", 1)).0, granted(5, Effect::Changed));
    assert_eq!(node.apply_unchanged(&grant("", 1)), granted(5, Effect::Unchanged));
    assert_eq!(node.state.lease_count(), 3);
}

#[test]
fn granting_a_lease_again_does_not_change_it() {
    let mut node = leased();
    let again = Command::GrantLease {
        owner: Some("pod".parse().unwrap()),
        incarnation: 1.try_into().unwrap(),
        ttl: LeaseTtl::from_ms(60_000).unwrap(),
        remove_after: RemoveAfter::from_ms(1_000).unwrap(),
        granted_at_ms: 9_000,
    };
    assert_eq!(node.apply_unchanged(&again), granted(2, Effect::Unchanged));
    let lease = node.state.lease(LeaseId::new(2)).unwrap().lease();
    assert_eq!((lease.ttl, lease.granted_at_ms), (LeaseTtl::default(), 1_000));
    assert_eq!(lease.remove_after, RemoveAfter::default_for(LeaseTtl::default()));
}

#[test]
fn writes_of_a_revoked_lease_are_rejected() {
    let mut node = leased();
    node.apply(&write(1, register("a", spec_of(80, "", 0))));
    assert_eq!(node.apply(&revoke(2)).0, Outcome::LeaseRevoked { existed: true });
    assert_eq!((node.state.lease_count(), node.state.retained_outcome_count()), (0, 0));
    assert_eq!(
        node.apply_unchanged(&revoke(2)),
        Outcome::LeaseRevoked { existed: false }
    );
    let not_found = Outcome::Rejected(Rejection::LeaseNotFound);
    for sequence in [1, 2] {
        assert_eq!(node.apply_unchanged(&write(sequence, deregister("a", None))), not_found);
    }
    // The same holder gets a new lease.
    let at = node.state.revision().get() + 1;
    assert_eq!(node.apply(&grant("pod", 1)).0, granted(at, Effect::Changed));
}

#[test]
fn retried_write_gets_the_first_outcome() {
    let mut node = leased();
    let first = write(1, register("a", spec_of(80, "pod", 1)));
    assert_eq!(
        node.apply(&first).0,
        one(Ok(registered(3, RegistrationChange::Created)))
    );
    // Meanwhile another owner takes over the id.
    node.apply(&take_over("a", spec_of(81, "other", 1)));
    assert_eq!(
        node.apply_unchanged(&first),
        one(Ok(registered(3, RegistrationChange::Created)))
    );
    let instance = node.state.instance(&key("a")).unwrap();
    assert_eq!(instance.generation(), Generation::new(4));
}

#[test]
fn rejections_are_retained() {
    let mut node = leased();
    let drain = write(1, set_availability("a", Availability::Draining, None));
    let not_found = one(Err(Rejection::NotFound));
    assert_eq!(node.apply(&drain).0, not_found);
    node.apply(&register("a", spec_of(80, "", 0)));
    assert_eq!(node.apply_unchanged(&drain), not_found);
    let instance = node.state.instance(&key("a")).unwrap();
    assert_eq!(instance.availability(), Availability::Enabled);
}

#[test]
fn retry_with_another_timestamp_is_recognized() {
    let mut node = leased();
    let at = |registered_at_ms| {
        let mutation = Mutation::Register {
            key: key("a"),
            spec: spec_of(80, "", 0),
            takeover: quorate_state::Takeover::Forbidden,
            lifetime: Lifetime::Persistent,
            registered_at_ms,
        };
        write(1, Command::Mutate(mutation))
    };
    node.apply(&at(5));
    assert_eq!(
        node.apply_unchanged(&at(9)),
        one(Ok(registered(3, RegistrationChange::Created)))
    );
}

#[test]
fn request_key_cannot_be_reused_for_another_write() {
    let mut node = leased();
    let reused = one(Err(Rejection::KeyReused));
    node.apply(&write(1, register("a", spec_of(80, "", 0))));
    for other in [
        register("b", spec_of(80, "", 0)),
        register("a", spec_of(81, "", 0)),
        take_over("a", spec_of(80, "", 0)),
        register_with_lease("a", 2),
        register_with_ttl("a", 10_000),
        deregister("a", None),
    ] {
        assert_eq!(node.apply_unchanged(&write(1, other)), reused);
    }
    // This rejection is not retained. The original write still gets its outcome.
    let first = write(1, register("a", spec_of(80, "", 0)));
    assert_eq!(
        node.apply_unchanged(&first),
        one(Ok(registered(3, RegistrationChange::Created)))
    );
}

#[test]
fn items_are_recognized_by_index_across_batches() {
    let mut node = leased();
    let (a, b) = (register("a", spec_of(80, "", 0)), register("b", spec_of(80, "", 0)));
    let both = batch(Some((2, 1)), vec![a.clone(), b.clone()]);
    let Command::Batch {
        key: request_key_of_both,
        items,
    } = &both
    else {
        panic!("not a batch");
    };
    let half = |index: usize| Command::Batch {
        key: *request_key_of_both,
        items: vec![items[index].clone()],
    };
    assert_eq!(
        node.apply(&half(1)).0,
        one(Ok(registered(3, RegistrationChange::Created)))
    );
    // When the whole request is retried, only the missing item is applied.
    let (outcome, events) = node.apply(&both);
    let expected = vec![
        Ok(registered(4, RegistrationChange::Created)),
        Ok(registered(3, RegistrationChange::Created)),
    ];
    assert_eq!((outcome, events.len()), (Outcome::Batch(expected), 1));
    assert_eq!(
        node.apply_unchanged(&half(0)),
        one(Ok(registered(4, RegistrationChange::Created)))
    );
}

#[test]
fn items_succeed_or_fail_separately() {
    let mut node = leased();
    let (outcome, events) = node.apply(&batch(
        None,
        vec![
            register("a", spec_of(80, "", 0)),
            deregister("b", None),
            set_availability("c", Availability::Draining, None),
            register("d", spec_of(80, "", 0)),
        ],
    ));
    let expected = vec![
        Ok(registered(3, RegistrationChange::Created)),
        Ok(MutationOutcome::Deregistered { existed: false }),
        Err(Rejection::NotFound),
        Ok(registered(3, RegistrationChange::Created)),
    ];
    assert_eq!(outcome, Outcome::Batch(expected));
    let changed: Vec<_> = events.iter().filter_map(|event| event.instance_key()).collect();
    assert_eq!(changed, [&key("a"), &key("d")]);
}

#[test]
fn outcomes_of_the_last_1024_sequences_are_retained() {
    let mut node = leased();
    for sequence in 1..=1_024 {
        node.apply(&write(sequence, deregister("a", None)));
    }
    let not_registered = one(Ok(MutationOutcome::Deregistered { existed: false }));
    assert_eq!(node.apply_unchanged(&write(1, deregister("a", None))), not_registered);
    node.apply(&write(1_025, deregister("a", None)));
    assert_eq!(node.apply_unchanged(&write(1, deregister("a", None))), too_old(2));
    assert_eq!(node.apply_unchanged(&write(2, deregister("a", None))), not_registered);
    assert_eq!(node.state.retained_outcome_count(), 1_024);

    // A jump moves the window past all earlier sequences.
    node.apply(&write(u64::MAX, deregister("a", None)));
    assert_eq!(node.state.retained_outcome_count(), 1);
    let start = u64::MAX - 1_023;
    assert_eq!(
        node.apply_unchanged(&write(start - 1, deregister("a", None))),
        too_old(start)
    );
    assert_eq!(node.state.hash(), node.state.recomputed_hash());
}

#[test]
fn acknowledged_outcomes_are_removed() {
    let mut node = leased();
    for sequence in 1..=5 {
        node.apply(&write(sequence, deregister("a", None)));
    }
    node.apply(&write_with_ack(6, 4, deregister("a", None)));
    let lease = node.state.lease(LeaseId::new(2)).unwrap();
    assert_eq!((lease.window_start().get(), lease.retained_outcome_count()), (4, 3));
    assert_eq!(node.apply_unchanged(&write(3, deregister("a", None))), too_old(4));
    node.apply(&write_with_ack(7, 2, deregister("a", None)));
    assert_eq!(node.apply_unchanged(&write(3, deregister("a", None))), too_old(4));
    assert_eq!(node.state.hash(), node.state.recomputed_hash());
}

#[test]
fn outcomes_survive_a_snapshot() {
    let mut node = leased();
    let writes = [
        write(1, register("a", spec_of(80, "pod", 1))),
        write(2, set_availability("none", Availability::Draining, None)),
        write_with_ack(4, 2, deregister("b", None)),
    ];
    let outcomes = writes.each_ref().map(|write| node.apply(write).0);
    let mut other = Node {
        state: snapshot_round_trip(&node.state),
    };
    assert_eq!(other.apply_unchanged(&writes[0]), too_old(2));
    assert_eq!(other.apply_unchanged(&writes[1]), outcomes[1]);
    assert_eq!(other.apply_unchanged(&writes[2]), outcomes[2]);
    assert_eq!(other.apply_unchanged(&grant("pod", 1)), granted(2, Effect::Unchanged));
}

#[test]
fn batch_over_1024_items_is_rejected() {
    let items = |count: usize| batch(None, vec![deregister("a", None); count]);
    let mut node = Node::bootstrapped();
    let outcome = node.apply(&items(limits::BATCH_ITEMS_MAX)).0;
    assert!(matches!(outcome, Outcome::Batch(items) if items.len() == 1_024));
    let limit = Limit::BatchItems;
    let over = Outcome::Rejected(Rejection::LimitExceeded { limit });
    assert_eq!(node.apply_unchanged(&items(limits::BATCH_ITEMS_MAX + 1)), over);
}

#[test]
fn encoded_len_is_an_upper_bound() {
    let long = "n".repeat(128);
    for command in [
        register("a", spec_of(80, "", 0)),
        register(&long, spec_of(65_535, &"o".repeat(64), u64::MAX)),
        deregister(&long, Some(u64::MAX)),
        register_with_lease(&long, u64::MAX),
        register_with_ttl(&long, 86_400_000),
        drain(&long, 86_400_000),
    ] {
        let Command::Mutate(mutation) = command else {
            panic!("not a mutation");
        };
        let with = |items| {
            let key = Some(request_key(u64::MAX, u64::MAX, u64::MAX));
            Command::Batch { key, items }.encode().unwrap().len()
        };
        let counted = mutation.encoded_len();
        let len = with(vec![(u32::MAX, mutation)]) - with(vec![]);
        assert!(len <= counted && counted <= len + 4, "{len}, counted {counted}");
    }
}

#[test]
fn grows_is_true_for_commands_that_add_data() {
    for (command, grows) in [
        (register("a", spec_of(80, "", 0)), true),
        (deregister("a", None), false),
        (set_availability("a", Availability::Draining, None), false),
        (batch(None, vec![deregister("a", None)]), false),
        (
            batch(None, vec![deregister("a", None), register("a", spec_of(80, "", 0))]),
            true,
        ),
        (grant("", 1), true),
        (revoke(2), false),
        (register_with_lease("a", 2), true),
        (register_with_ttl("a", 10_000), true),
        (drain("a", 1), false),
        (lapse(&[(2, 2)]), false),
        (revive(&[(2, 2)]), false),
        (Command::PassTime, false),
        (raise_guard(web_scope(), 1), true),
        (drop_guard(web_scope()), false),
        (Command::ExpireOverrides, false),
        (
            Command::AllocateMember {
                nonce: JoinNonce::new(7),
            },
            false,
        ),
    ] {
        assert_eq!(command.properties().grows, grows, "{command:?}");
    }
}

/// A node that retains few outcomes, with leases 2 to 4. The next command is at revision 5.
fn with_capacity(retained_outcomes_max: usize) -> Node {
    let state = State::with_retained_outcomes_max(retained_outcomes_max);
    let mut node = Node { state };
    node.apply(&bootstrap());
    for (id, owner) in [(2, "gone"), (3, "idle"), (4, "busy")] {
        assert_eq!(node.apply(&grant(owner, 1)).0, granted(id, Effect::Changed));
    }
    node
}

fn write_of(lease: u64, sequence: u64, id: &str) -> Command {
    batch(Some((lease, sequence)), vec![register(id, spec_of(80, "", 0))])
}

fn is_applied(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Batch(items) if items.iter().all(Result::is_ok))
}

#[test]
fn outcomes_of_the_least_recently_used_lease_are_evicted() {
    let mut node = with_capacity(4);
    let evicted_writes = [write_of(2, 1, "a"), write_of(2, 7, "b")];
    for write in &evicted_writes {
        assert!(is_applied(&node.apply(write).0));
    }
    assert!(is_applied(&node.apply(&write_of(3, 1, "c")).0));
    assert!(is_applied(&node.apply(&write_of(4, 1, "d")).0));
    assert_eq!(node.state.retained_outcome_count(), 4);

    assert!(is_applied(&node.apply(&write_of(4, 2, "e")).0));
    assert_eq!(node.state.retained_outcome_count(), 3);
    // Late retries are not applied, although they could be.
    node.apply(&deregister("a", None));
    node.apply(&deregister("b", None));
    for late in &evicted_writes {
        assert_eq!(node.apply_unchanged(late), too_old(8));
    }
    // The lease still exists, and accepts new writes.
    let lease = node.state.lease(LeaseId::new(2)).unwrap();
    assert_eq!((lease.window_start().get(), lease.retained_outcome_count()), (8, 0));
    assert!(is_applied(&node.apply(&write_of(2, 8, "f")).0));
    assert!(
        is_applied(&node.apply_unchanged(&write_of(3, 1, "c"))),
        "its outcomes were not evicted"
    );
    assert_eq!(node.state.hash(), node.state.recomputed_hash());
}

#[test]
fn write_marks_its_lease_as_recently_used() {
    let mut node = with_capacity(3);
    for (lease, sequence) in [(2, 1), (3, 1), (2, 2), (4, 1)] {
        assert!(is_applied(&node.apply(&write_of(lease, sequence, "a")).0));
    }
    let retained_count = |node: &Node, id| node.state.lease(LeaseId::new(id)).unwrap().retained_outcome_count();
    assert_eq!([2, 3, 4].map(|id| retained_count(&node, id)), [2, 0, 1]);
    // A retry does not count as use.
    assert!(is_applied(&node.apply_unchanged(&write_of(2, 1, "a"))));
    assert!(is_applied(&node.apply(&write_of(4, 2, "a")).0));
    assert_eq!([2, 3, 4].map(|id| retained_count(&node, id)), [0, 0, 2]);
}

#[test]
fn write_is_rejected_if_its_lease_uses_the_whole_capacity() {
    let mut node = with_capacity(2);
    assert!(is_applied(&node.apply(&write_of(2, 1, "a")).0));
    let limit = Limit::RetainedOutcomes;
    let rejected = Err(Rejection::LimitExceeded { limit });
    // Evicts the outcomes of the other lease. Items beyond the capacity are not applied.
    let items = ["a", "b", "c"].map(|id| register(id, spec_of(80, "", 0)));
    let Outcome::Batch(outcomes) = node.apply(&batch(Some((3, 1)), items.to_vec())).0 else {
        panic!("not a batch");
    };
    assert_eq!((outcomes[0].is_ok(), outcomes[1].is_ok()), (true, true));
    assert_eq!(outcomes[2], rejected);
    assert!(node.state.instance(&key("c")).is_none());
    assert_eq!(node.apply_unchanged(&write_of(3, 2, "c")), one(rejected));
    // Acknowledging outcomes frees capacity.
    let key = Some(request_key(3, 2, 2));
    let Command::Batch { items, .. } = write_of(3, 2, "c") else {
        panic!("not a batch");
    };
    assert!(is_applied(&node.apply(&Command::Batch { key, items }).0));
}

#[test]
fn lease_at_its_last_sequence_with_instances_is_not_evicted() {
    let mut node = with_capacity(2);
    node.apply(&register_with_lease("kept", 2));
    assert!(is_applied(&node.apply(&write_of(2, u64::MAX, "a")).0));
    assert!(is_applied(&node.apply(&write_of(3, 1, "b")).0));
    // This lease is the least recently used one. But its outcomes could only be evicted by removing it, with its
    // instance.
    assert!(is_applied(&node.apply(&write_of(4, 1, "c")).0));
    let retained_count = |node: &Node, id| node.state.lease(LeaseId::new(id)).unwrap().retained_outcome_count();
    assert_eq!([2, 3, 4].map(|id| retained_count(&node, id)), [1, 0, 1]);
    assert!(is_applied(&node.apply_unchanged(&write_of(2, u64::MAX, "a"))));
    assert!(node.state.instance(&key("kept")).is_some());
    assert_eq!(node.state.hash(), node.state.recomputed_hash());
}

#[test]
fn write_that_removes_its_own_lease_takes_effect_once() {
    let mut node = Node::bootstrapped();
    node.apply(&register_with_ttl("a", 10_000));
    let goodbye = write(1, deregister("a", Some(2)));
    assert_eq!(
        node.apply(&goodbye).0,
        one(Ok(MutationOutcome::Deregistered { existed: true }))
    );
    assert_eq!((node.state.lease_count(), node.state.retained_outcome_count()), (0, 0));
    assert_eq!(
        node.apply_unchanged(&goodbye),
        Outcome::Rejected(Rejection::LeaseNotFound)
    );
}

#[test]
fn lease_at_its_last_sequence_is_removed_with_its_outcomes() {
    let mut node = with_capacity(1);
    let last = write_of(2, u64::MAX, "a");
    assert!(is_applied(&node.apply(&last).0));
    assert!(is_applied(&node.apply(&write_of(3, 1, "b")).0));
    node.apply(&deregister("a", None));
    assert_eq!(node.apply_unchanged(&last), Outcome::Rejected(Rejection::LeaseNotFound));
    assert_eq!(node.state.hash(), node.state.recomputed_hash());
}
