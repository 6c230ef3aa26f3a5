//! Limits that are enforced when a command is applied.

use quorate_model::{InstancePatch, InstanceSpec, Metadata, SpecParts, Tags, limits::INSTANCES_PER_SERVICE_MAX};
use quorate_state::{Limit, MutationOutcome, Outcome, RegistrationChange, Rejection};

use crate::samples::{Node, deregister, key, parts, register, spec, spec_of, update, web};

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
fn update_over_16_kib_is_rejected() {
    // Each part is within its limit, but the total size is not.
    let tags = Tags::parse((0..40).map(|number| format!("{number:0256}"))).unwrap();
    let metadata = Metadata::parse([("k", "v".repeat(8_000))]).unwrap();
    let tagged = SpecParts { tags, ..parts(80) };
    let both = SpecParts {
        metadata: metadata.clone(),
        ..tagged.clone()
    };
    assert!(InstanceSpec::new(both).is_err());

    let mut node = Node::bootstrapped();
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
