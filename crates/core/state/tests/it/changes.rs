//! Changes for watchers: a watcher that applies them always has the same instances as a read.

use std::{collections::BTreeMap, sync::Arc};

use proptest::{prelude::*, test_runner::Config};
use quorate_model::{
    Changes, EffectiveState, GuardScope, Instance, InstanceChange, InstanceKey, LeaseId, Lifetime, ResolvedInstance,
};
use quorate_state::{Command, Mutation, State, Takeover};

use crate::{
    arbitrary::{Step, steps, steps_of_leases},
    naive::Naive,
    samples::{
        Node, batch, drop_guard, grant_with_remove_after, key, lapse, namespace_scope, raise_guard,
        register_with_lease, spec_of, web_scope,
    },
};

type Instances = BTreeMap<InstanceKey, ResolvedInstance>;

/// All instances as a read returns them.
pub(crate) fn all_instances(state: &State) -> Instances {
    let mut instances = Instances::new();
    for service in state.all_services() {
        let effective_states = state.effective_states(service.key());
        for instance in service.instances() {
            let standing = effective_states.effective_state(instance);
            let instance = instance.clone();
            instances.insert(
                instance.key().clone(),
                as_watched(&ResolvedInstance { instance, standing }),
            );
        }
    }
    instances
}

/// Removes the fields that no client sees change: the remaining time of drains, and the votes of members.
fn as_watched(resolved: &ResolvedInstance) -> ResolvedInstance {
    let mut parts = (*resolved.instance).clone().into_parts();
    for check in &mut parts.checks {
        check.votes.clear();
    }
    ResolvedInstance {
        instance: Arc::new(Instance::new(parts).with_traffic(resolved.instance.traffic().clone())),
        standing: EffectiveState {
            drain_remaining_ms: None,
            ..resolved.standing
        },
    }
}

pub(crate) fn apply_changes(watched: &mut Instances, changes: &Changes) {
    assert!(
        changes.anew.is_empty(),
        "these tests have too few instances for a resync: {:?}",
        changes.anew
    );
    let keys: Vec<&InstanceKey> = changes.instances.iter().map(InstanceChange::key).collect();
    assert!(
        keys.is_sorted_by(|one, next| one < next),
        "keys are sorted and unique: {keys:?}"
    );
    for change in &changes.instances {
        assert!(change.has_changed(), "{change:?}");
        let before = change.before.as_ref().map(as_watched);
        assert_eq!(watched.get(change.key()), before.as_ref());
        match &change.after {
            Some(after) => watched.insert(change.key().clone(), as_watched(after)),
            None => watched.remove(change.key()),
        };
    }
}

fn run(steps: &[Step]) {
    let (mut state, mut naive, mut watched) = (State::new(), Naive::default(), Instances::new());
    for (index, step) in (1..).zip(steps) {
        let command = step.resolve(&naive);
        naive.apply(index, step.stamp_ms(), &command);
        let bytes = command.encode().expect("it is small");
        let mut same = state.clone();
        let (outcome, changes, _) = state
            .apply_with_changes(step.at(index), &bytes)
            .expect("it can be read");
        let expected = same.apply_encoded(step.at(index), &bytes).expect("it can be read");
        assert_eq!((&outcome, &state), (&expected.0, &same));
        apply_changes(&mut watched, &changes);
        assert_eq!(watched, all_instances(&state), "entry {index}, {command:?}");
        let guards: Vec<_> = state.raised_guards().map(|raised| raised.scope).collect();
        for guard in &changes.guards {
            assert_eq!(guards.contains(&guard.scope), guard.raised.is_some(), "{guard:?}");
        }
    }
}

proptest! {
    // These sequences are long, so that a quarter of the cases is enough.
    #![proptest_config(Config { cases: (Config::default().cases / 4).max(1), ..Config::default() })]

    #[test]
    fn changes_lead_to_the_instances_of_a_read(steps in steps()) {
        run(&steps);
    }

    #[test]
    fn changes_include_the_effects_of_leases_and_guards(steps in steps_of_leases()) {
        run(&steps);
    }
}

#[test]
fn rejected_command_has_no_changes() {
    let mut state = State::new();
    let bytes = Command::PassTime.encode().expect("it is small");
    let (_, changes, _) = state
        .apply_with_changes(crate::samples::position(1), &bytes)
        .expect("it can be read");
    assert!(changes.is_empty(), "the cluster is not bootstrapped");
}

/// Registers `instances` with each of `leases` leases, in other services than `web`, and lapses all of them.
fn lapse_elsewhere(node: &mut Node, leases: usize, instances: usize) {
    for number in 0..leases {
        let (_, events) = node.apply(&grant_with_remove_after(&format!("p{number}"), 30_000));
        assert_eq!(events, vec![]);
        let lease = node.state.revision().get();
        let register = |index: usize| {
            let key = InstanceKey {
                service: format!("other-{number}").parse().expect("valid"),
                ..key(&format!("i{index}"))
            };
            Command::Mutate(Mutation::Register {
                key,
                spec: spec_of(80, "", 0),
                takeover: Takeover::Forbidden,
                lifetime: Lifetime::Lease(LeaseId::new(lease)),
                registered_at_ms: 0,
            })
        };
        node.apply(&batch(None, (0..instances).map(register).collect()));
        let (_, events) = node.apply(&lapse(&[(lease, lease)]));
        assert!(events.len() >= instances, "not all instances have lapsed");
    }
}

#[test]
fn service_guard_needs_no_resync_with_many_lapses_elsewhere() {
    let mut node = Node::bootstrapped();
    node.apply(&grant_with_remove_after("it", 30_000));
    let lease = node.state.revision().get();
    node.apply(&register_with_lease("a", lease));
    node.apply(&lapse(&[(lease, lease)]));
    lapse_elsewhere(&mut node, 65, 256);
    for scope in [namespace_scope(), GuardScope::Cluster, web_scope()] {
        node.apply(&drop_guard(scope));
    }
    let bytes = raise_guard(web_scope(), 1_000).encode().expect("it is small");
    let at = crate::samples::position(node.state.applied().get() + 1);
    let (_, changes, _) = node.state.apply_with_changes(at, &bytes).expect("it can be read");
    assert_eq!(changes.anew, []);
    let keys: Vec<_> = changes.instances.iter().map(InstanceChange::key).collect();
    assert_eq!(keys, [&key("a")]);
    assert_eq!(changes.guards.len(), 1);
}
