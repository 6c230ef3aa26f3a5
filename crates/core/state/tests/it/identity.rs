//! Identity of registrations: owner, incarnation, takeover and generation.

use quorate_model::{Availability, Generation, Instance, InstancePatch, Metadata, Patch, Revision, Weight};
use quorate_state::{Effect, Event, MutationOutcome, Outcome, RegistrationChange, Rejection};

use crate::samples::{Node, deregister, key, register, set_availability, spec_of, take_over, update};

fn registered(generation: u64, revision: u64, change: RegistrationChange) -> Outcome {
    Outcome::Mutated(MutationOutcome::Registered {
        generation: Generation::new(generation),
        revision: Revision::new(revision),
        change,
        lease: None,
    })
}

fn stale(current: u64) -> Outcome {
    Outcome::Rejected(Rejection::StaleGeneration {
        current: Generation::new(current),
    })
}

fn weight(weight: u16) -> InstancePatch {
    InstancePatch {
        weight: Some(Weight::new(weight)),
        ..InstancePatch::default()
    }
}

/// The instance of the only event, which must be a `Put`.
fn put(events: &[Event]) -> &Instance {
    match events {
        [Event::Put { instance, .. }] => instance,
        other => panic!("expected one Put, found {other:?}"),
    }
}

#[test]
fn registration_of_a_free_id_starts_a_generation() {
    let mut node = Node::bootstrapped();
    let (outcome, events) = node.apply(&register("a", spec_of(80, "pod", 1)));
    assert_eq!(outcome, registered(2, 2, RegistrationChange::Created));
    let instance = put(&events);
    assert_eq!(instance.availability(), Availability::Enabled);
    assert_eq!(instance.create_revision(), Revision::new(2));
    assert_eq!(instance.modify_revision(), Revision::new(2));
    assert_eq!(instance.registered_at_ms(), 1_000);
    assert_eq!(node.state.instance(&key("a")).as_deref(), Some(instance));
}

#[test]
fn registration_result_depends_on_the_current_holder() {
    let same = Some(RegistrationChange::Unchanged);
    let restarted = Some(RegistrationChange::Restarted);
    for (current, new, expected) in [
        (("pod", 1), ("pod", 1), same),
        (("pod", 0), ("pod", 0), same),
        (("", 1), ("", 1), same),
        (("", 0), ("", 0), same),
        (("pod", 1), ("pod", 2), restarted),
        (("pod", 2), ("pod", 1), restarted),
        (("pod", 0), ("pod", 1), restarted),
        (("pod", 1), ("pod", 0), restarted),
        (("", 0), ("", 1), restarted),
        (("pod", 1), ("other", 1), None),
        (("pod", 1), ("", 1), None),
        (("", 1), ("pod", 1), None),
        (("", 0), ("pod", 0), None),
    ] {
        let case = format!("{current:?} then {new:?}");
        let mut node = Node::bootstrapped();
        node.apply(&register("a", spec_of(80, current.0, current.1)));
        let again = register("a", spec_of(80, new.0, new.1));
        match expected {
            Some(RegistrationChange::Unchanged) => {
                assert_eq!(
                    node.apply_unchanged(&again),
                    registered(2, 2, RegistrationChange::Unchanged),
                    "{case}"
                );
            }
            Some(change) => assert_eq!(node.apply(&again).0, registered(3, 3, change), "{case}"),
            None => {
                let owner = (!current.0.is_empty()).then(|| current.0.parse().unwrap());
                let rejected = Outcome::Rejected(Rejection::AlreadyExists { owner });
                assert_eq!(node.apply_unchanged(&again), rejected, "{case}");
            }
        }
    }
}

#[test]
fn takeover_by_the_same_owner_is_a_normal_registration() {
    for (owner, incarnation, expected) in [
        ("other", 1, registered(3, 3, RegistrationChange::TakenOver)),
        ("", 1, registered(3, 3, RegistrationChange::TakenOver)),
        ("pod", 2, registered(3, 3, RegistrationChange::Restarted)),
        ("pod", 1, registered(2, 2, RegistrationChange::Unchanged)),
    ] {
        let mut node = Node::bootstrapped();
        node.apply(&register("a", spec_of(80, "pod", 1)));
        let (outcome, _) = node.apply(&take_over("a", spec_of(80, owner, incarnation)));
        assert_eq!(outcome, expected, "{owner} {incarnation}");
    }
}

#[test]
fn registration_with_new_spec_updates_the_same_generation() {
    let mut node = Node::bootstrapped();
    node.apply(&register("a", spec_of(80, "pod", 1)));
    let (outcome, events) = node.apply(&register("a", spec_of(81, "pod", 1)));
    assert_eq!(outcome, registered(2, 3, RegistrationChange::Updated));
    let instance = put(&events);
    assert_eq!(instance.generation(), Generation::new(2));
    assert_eq!(instance.create_revision(), Revision::new(2));
    assert_eq!(instance.modify_revision(), Revision::new(3));
}

#[test]
fn new_registration_time_alone_is_not_a_change() {
    let mut node = Node::bootstrapped();
    node.apply(&register("a", spec_of(80, "pod", 1)));
    // `take_over` uses another timestamp.
    let later = take_over("a", spec_of(80, "pod", 1));
    assert_eq!(
        node.apply_unchanged(&later),
        registered(2, 2, RegistrationChange::Unchanged)
    );
    let (_, events) = node.apply(&take_over("a", spec_of(81, "pod", 1)));
    assert_eq!(put(&events).registered_at_ms(), 1_000);
    let (_, events) = node.apply(&take_over("a", spec_of(81, "pod", 2)));
    assert_eq!(put(&events).registered_at_ms(), 2_000);
}

#[test]
fn new_generation_keeps_the_create_revision() {
    let mut node = Node::bootstrapped();
    node.apply(&register("a", spec_of(80, "pod", 1)));
    let before = node.state.instance(&key("a"));
    let (_, events) = node.apply(&take_over("a", spec_of(80, "other", 1)));
    let [Event::Put { instance, previous }] = events.as_slice() else {
        panic!("expected one Put, found {events:?}");
    };
    assert_eq!(*previous, before);
    assert_eq!(instance.create_revision(), Revision::new(2));
    assert_eq!(instance.generation(), Generation::new(3));
}

#[test]
fn registration_keeps_draining_and_disabled() {
    for intent in [Availability::Draining, Availability::Disabled] {
        for again in [
            register("a", spec_of(80, "pod", 1)),
            register("a", spec_of(81, "pod", 1)),
            register("a", spec_of(80, "pod", 2)),
            take_over("a", spec_of(80, "other", 1)),
        ] {
            let mut node = Node::bootstrapped();
            node.apply(&register("a", spec_of(80, "pod", 1)));
            node.apply(&set_availability("a", intent, None));
            node.apply(&again);
            let instance = node.state.instance(&key("a")).unwrap();
            assert_eq!(instance.availability(), intent, "{again:?}");
        }
    }
}

#[test]
fn deregistration_resets_the_availability() {
    let mut node = Node::bootstrapped();
    node.apply(&register("a", spec_of(80, "pod", 1)));
    node.apply(&set_availability("a", Availability::Disabled, None));
    node.apply(&deregister("a", None));
    let (_, events) = node.apply(&register("a", spec_of(80, "pod", 1)));
    assert_eq!(put(&events).availability(), Availability::Enabled);
}

#[test]
fn writes_with_a_stale_generation_are_rejected() {
    let mut node = Node::bootstrapped();
    node.apply(&register("a", spec_of(80, "pod", 1)));
    node.apply(&register("a", spec_of(80, "pod", 2)));
    for generation in [0, 2, 4, u64::MAX] {
        let generation = Some(generation);
        for command in [
            update("a", generation, weight(1)),
            deregister("a", generation),
            set_availability("a", Availability::Disabled, generation),
        ] {
            assert_eq!(node.apply_unchanged(&command), stale(3), "{command:?}");
        }
    }
}

#[test]
fn writes_with_the_current_or_no_generation_are_accepted() {
    let changed = |revision| {
        Outcome::Mutated(MutationOutcome::Updated {
            generation: Generation::new(2),
            revision: Revision::new(revision),
            effect: Effect::Changed,
        })
    };
    let mut node = Node::bootstrapped();
    node.apply(&register("a", spec_of(80, "pod", 1)));
    assert_eq!(node.apply(&update("a", Some(2), weight(1))).0, changed(3));
    assert_eq!(node.apply(&update("a", None, weight(2))).0, changed(4));

    let set = |revision| {
        Outcome::Mutated(MutationOutcome::AvailabilitySet {
            generation: Generation::new(2),
            revision: Revision::new(revision),
            effect: Effect::Changed,
        })
    };
    let owner = set_availability("a", Availability::Draining, Some(2));
    assert_eq!(node.apply(&owner).0, set(5));
    let operator = set_availability("a", Availability::Enabled, None);
    assert_eq!(node.apply(&operator).0, set(6));

    let (outcome, events) = node.apply(&deregister("a", Some(2)));
    assert_eq!(
        outcome,
        Outcome::Mutated(MutationOutcome::Deregistered { existed: true })
    );
    assert!(matches!(events.as_slice(), [Event::Delete { previous }] if *previous.key() == key("a")));
    assert_eq!(node.state.instance(&key("a")), None);
}

#[test]
fn write_without_a_change_has_no_event() {
    let mut node = Node::bootstrapped();
    node.apply(&register("a", spec_of(80, "pod", 1)));
    let unchanged = Outcome::Mutated(MutationOutcome::Updated {
        generation: Generation::new(2),
        revision: Revision::new(2),
        effect: Effect::Unchanged,
    });
    let same = node.state.instance(&key("a")).unwrap().spec().weight();
    for patch in [
        InstancePatch::default(),
        weight(same.get()),
        InstancePatch {
            version: Patch::Clear,
            metadata: Some(Metadata::default()),
            ..InstancePatch::default()
        },
    ] {
        assert_eq!(node.apply_unchanged(&update("a", None, patch)), unchanged);
    }
    let enable = set_availability("a", Availability::Enabled, Some(2));
    let unchanged = Outcome::Mutated(MutationOutcome::AvailabilitySet {
        generation: Generation::new(2),
        revision: Revision::new(2),
        effect: Effect::Unchanged,
    });
    assert_eq!(node.apply_unchanged(&enable), unchanged);
}

#[test]
fn patch_keeps_the_holder() {
    let mut node = Node::bootstrapped();
    node.apply(&register("a", spec_of(80, "pod", 1)));
    node.apply(&update("a", None, weight(1)));
    let instance = node.state.instance(&key("a")).unwrap();
    assert_eq!(instance.spec().holder(), spec_of(80, "pod", 1).holder());
}

#[test]
fn missing_instance_can_only_be_deregistered() {
    let not_found = Outcome::Rejected(Rejection::NotFound);
    let deregistered = Outcome::Mutated(MutationOutcome::Deregistered { existed: false });
    for generation in [None, Some(2)] {
        let mut node = Node::bootstrapped();
        assert_eq!(node.apply_unchanged(&update("a", generation, weight(1))), not_found);
        let disable = set_availability("a", Availability::Disabled, generation);
        assert_eq!(node.apply_unchanged(&disable), not_found);
        assert_eq!(node.apply_unchanged(&deregister("a", generation)), deregistered);
    }
}

#[test]
fn restarted_instance_is_not_removed_by_its_predecessor() {
    let mut node = Node::bootstrapped();
    node.apply(&register("a", spec_of(80, "pod", 1)));
    node.apply(&register("a", spec_of(80, "pod", 2)));
    assert_eq!(node.apply_unchanged(&deregister("a", Some(2))), stale(3));
    assert!(node.state.instance(&key("a")).is_some());
}
