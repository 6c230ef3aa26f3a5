//! Limits that are enforced when a command is applied.

use quorate_model::{
    FeatureLevel, InstancePatch, Lifetime, Metadata, SpecParts, Tags,
    limits::{INSTANCES_PER_SERVICE_MAX, LARGE_INSTANCE_LEN_MAX},
    old_rules,
};
use quorate_state::{Limit, MutationOutcome, Outcome, RegistrationChange, Rejection};

use crate::samples::{
    Node, deregister, grant, key, parts, register, register_with_lifetime, snapshot_round_trip, spec, spec_of, update,
    web,
};

fn over(limit: Limit) -> Outcome {
    Outcome::Rejected(Rejection::LimitExceeded { limit })
}

fn is_registered(outcome: &Outcome, expected: RegistrationChange) -> bool {
    matches!(outcome, Outcome::Mutated(MutationOutcome::Registered { change, .. }) if *change == expected)
}

#[test]
fn service_over_10_000_instances_is_rejected() {
    let mut node = Node::bootstrapped();
    for number in 0..INSTANCES_PER_SERVICE_MAX {
        let (outcome, _) = node.apply(&register(&format!("i{number}"), spec_of(80, "", 0)));
        assert!(
            is_registered(&outcome, RegistrationChange::Created),
            "{number}: {outcome:?}"
        );
    }
    let one_more = register("one-more", spec_of(80, "", 0));
    assert_eq!(node.apply_unchanged(&one_more), over(Limit::InstancesPerService));
    assert_eq!(node.state.service(&web()).unwrap().len(), INSTANCES_PER_SERVICE_MAX);

    // The check before a registration returns the same.
    let limit = Limit::InstancesPerService;
    let rejected = Err(Rejection::LimitExceeded { limit });
    assert_eq!(node.state.check_capacity(&key("one-more")), rejected);
    assert_eq!(node.state.check_capacity(&key("i7")), Ok(()));

    // Existing instances can still change, and removing one frees capacity.
    assert!(is_registered(
        &node.apply(&register("i7", spec_of(81, "", 0))).0,
        RegistrationChange::Updated
    ));
    assert!(is_registered(
        &node.apply(&register("i7", spec_of(81, "", 1))).0,
        RegistrationChange::Restarted
    ));
    node.apply(&deregister("i9", None));
    assert!(is_registered(&node.apply(&one_more).0, RegistrationChange::Created));
    assert_eq!(node.state.hash(), node.state.recomputed_hash());
}

#[test]
fn update_over_16_kib_is_rejected_below_level_4() {
    // Each part is within its limit, but the total size is not.
    let tags = Tags::parse((0..40).map(|number| format!("{number:0256}"))).unwrap();
    let metadata = Metadata::parse([("k", "v".repeat(8_000))]).unwrap();
    let tagged = SpecParts { tags, ..parts(80) };
    let both = SpecParts {
        metadata: metadata.clone(),
        ..tagged.clone()
    };
    assert!(spec(both).is_large());

    let mut node = Node::at_level(FeatureLevel::new(3));
    node.apply(&register("a", spec(tagged)));
    let patch = InstancePatch {
        metadata: Some(metadata),
        ..InstancePatch::default()
    };
    assert_eq!(
        node.apply_unchanged(&update("a", None, patch)),
        over(Limit::InstanceLen)
    );
}

/// Parts whose tags make the spec exactly `len` bytes long.
fn parts_of_len(len: usize) -> SpecParts {
    let room = len - spec(parts(80)).encoded_len();
    let tags = (0..room / 260).map(|number| format!("{number:0256}"));
    let tags = Tags::parse(tags.chain(["x".repeat(room % 260 - 4)])).expect("few enough");
    SpecParts { tags, ..parts(80) }
}

#[test]
fn owner_of_a_lease_makes_no_instance_large_below_level_4() {
    let mut node = Node::at_level(FeatureLevel::new(3));
    node.apply(&grant("owner", 1));
    let lease = Lifetime::Lease(node.state.revision().into());
    let command = register_with_lifetime("a", spec(parts_of_len(16_384)), lease);
    assert_eq!(node.apply_unchanged(&command), over(Limit::InstanceLen));
}

#[test]
fn largest_instance_needs_level_4_survives_a_snapshot_and_cannot_grow() {
    let largest = spec(parts_of_len(LARGE_INSTANCE_LEN_MAX));
    let mut patch = InstancePatch {
        tags: Some(largest.tags().clone()),
        ..InstancePatch::default()
    };
    let mut node = Node::at_level(old_rules::LARGE_INSTANCES);
    for command in [register("a", largest.clone()), update("a", None, patch.clone())] {
        assert_eq!(command.properties().level, old_rules::LARGE_INSTANCES);
        assert!(matches!(node.apply(&command).0, Outcome::Mutated(_)));
    }
    let restored = snapshot_round_trip(&node.state);
    assert_eq!(*restored.instance(&key("a")).unwrap().spec(), largest);
    patch.metadata = Some(Metadata::parse([("k", "v")]).unwrap());
    assert_eq!(
        node.apply_unchanged(&update("a", None, patch)),
        over(Limit::LargeInstanceLen)
    );
}
