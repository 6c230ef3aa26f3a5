//! Properties that hold for any log.

use std::{collections::BTreeMap, sync::Arc};

use proptest::{collection, prelude::*};
use quorate_model::{
    AnyOverrideTarget, Filter, GuardScope, Instance, InstanceKey, LeaseId, LogIndex, LogTime, NamespaceName, Override,
    Revision, ServiceName, old_rules,
};
use quorate_state::{
    Command, EntryPosition, Event, Guard, LeaseRecord, Mutation, MutationOutcome, Outcome, RaisedGuard,
    RegistrationChange, Rejection, State,
};

use crate::{
    arbitrary::{Step, command, sender, steps, steps_of_senders},
    canonical,
    naive::Naive,
    samples::{authorize_from, batch, position, register, snapshot_round_trip, spec_of},
};

type Entry = (EntryPosition, Command);

/// Applies the steps to the state and the naive model, and compares them after each.
fn run(steps: &[Step]) -> (State, Naive, Vec<Entry>) {
    run_with_gaps(steps, 1)
}

/// The same, with gaps between the log indexes.
fn run_with_gaps(steps: &[Step], distance: usize) -> (State, Naive, Vec<Entry>) {
    run_with((State::new(), Naive::default()), steps, distance)
}

/// The same, with a low limit of retained outcomes.
fn run_with_few_outcomes(steps: &[Step], outcomes_max: usize) -> (State, Naive, Vec<Entry>) {
    let empty = (
        State::with_retained_outcomes_max(outcomes_max),
        Naive::with_outcomes_max(outcomes_max),
    );
    run_with(empty, steps, 1)
}

fn run_with((mut state, mut naive): (State, Naive), steps: &[Step], distance: usize) -> (State, Naive, Vec<Entry>) {
    let mut log = Vec::new();
    for (index, step) in (1..).step_by(distance).zip(steps) {
        let command = step.resolve(&naive);
        let expected = naive.apply(index, step.stamp_ms(), &command);
        let found = state.apply(step.at(index), &command);
        assert_eq!(found, expected, "entry {index}, {command:?}");
        assert_eq!(state.hash(), canonical::hash(&naive), "entry {index}, {command:?}");
        log.push((step.at(index), command));
    }
    (state, naive, log)
}

fn apply_all(state: &mut State, log: &[Entry]) -> Vec<(Outcome, Vec<Event>)> {
    log.iter().map(|(at, command)| state.apply(*at, command)).collect()
}

proptest! {
    #[test]
    fn state_matches_the_naive_model(steps in steps()) {
        let (state, naive, _) = run(&steps);
        prop_assert_eq!(state.recomputed_hash(), state.hash());
        prop_assert_eq!(state.instance_count(), naive.instances.len());
        for instance in &naive.instances {
            let found = state.instance(&instance.key).map(|found| (*found).clone().into_parts());
            prop_assert_eq!(found.as_ref(), Some(instance));
        }
        let mut keys: Vec<_> = naive.instances.iter().map(|instance| &instance.key).collect();
        keys.sort();
        let services = state.all_services();
        let seen: Vec<_> = services.flat_map(|service| service.instances()).map(|instance| instance.key()).collect();
        prop_assert_eq!(&seen, &keys);
        check_views(&state, &naive);
        for namespace in namespaces() {
            let services = state.services(&namespace);
            let seen: Vec<_> = services.flat_map(|service| service.instances()).map(|instance| instance.key()).collect();
            let keys: Vec<_> = keys.iter().copied().filter(|key| key.namespace == namespace).collect();
            prop_assert_eq!(seen, keys);
        }
    }

    #[test]
    fn state_matches_the_naive_model_at_the_outcome_limit(steps in steps(), outcomes_max in 1_usize..6) {
        let (state, naive, _) = run_with_few_outcomes(&steps, outcomes_max);
        prop_assert_eq!(state.recomputed_hash(), state.hash());
        prop_assert!(state.retained_outcome_count() <= outcomes_max);
        check_views(&state, &naive);
        // Writes below the window are rejected as too old, and not applied again.
        let mut again = state.clone();
        let end = u64::try_from(steps.len()).unwrap();
        for expected in &naive.leases {
            let lease = expected.lease.id.get();
            for sequence in 1..expected.window_start.min(20) {
                let write = batch(Some((lease, sequence)), vec![register("late", spec_of(80, "", 0))]);
                let (outcome, events) = again.apply(position(end + 1), &write);
                let is_too_old = matches!(outcome, Outcome::Rejected(Rejection::SequenceTooOld { .. }));
                prop_assert!(is_too_old && events.is_empty(), "{:?}", outcome);
            }
        }
    }

    #[test]
    fn snapshot_and_remaining_log_lead_to_the_same_state(steps in steps(), cut in any::<prop::sample::Index>()) {
        let (whole, _, log) = run(&steps);
        let (first, rest) = log.split_at(cut.index(log.len() + 1));

        let mut original = State::new();
        apply_all(&mut original, first);
        let mut restored = snapshot_round_trip(&original);
        prop_assert_eq!(&restored, &original);

        let expected = apply_all(&mut original, rest);
        let found = apply_all(&mut restored, rest);
        prop_assert_eq!(found, expected);
        prop_assert_eq!(&restored, &whole);
        prop_assert_eq!(restored.revision(), whole.revision());
    }

    #[test]
    fn encoded_commands_have_the_same_effect(steps in steps(), sender in sender()) {
        let (_, _, log) = run(&steps);
        let (mut state, mut expected) = (State::new(), State::new());
        for (at, command) in log {
            let sender = (state.feature_level() >= old_rules::SENDERS).then_some(&sender);
            let bytes = authorize_from(&state, &command, sender.cloned());
            expected.apply_from(at, &command, sender);
            prop_assert_eq!(Command::decode(&bytes), Ok(command));
            let (outcome, _) = state.apply_encoded(at, &bytes).unwrap();
            prop_assert_eq!(Outcome::decode(&outcome.encode().unwrap()), Ok(outcome));
        }
        prop_assert_eq!(state, expected);
    }

    #[test]
    fn state_matches_the_naive_model_for_commands_with_senders(steps in steps_of_senders()) {
        let (mut state, mut naive) = (State::new(), Naive::default());
        for (index, (step, sender)) in (1..).zip(steps) {
            let command = step.resolve(&naive);
            let expected = naive.apply_from(index, step.stamp_ms(), &command, &sender);
            let found = state.apply_from(step.at(index), &command, Some(&sender));
            prop_assert_eq!(found, expected, "entry {}, {:?}", index, command);
            prop_assert_eq!(state.hash(), canonical::hash(&naive), "entry {}, {:?}", index, command);
        }
        prop_assert_eq!(state.recomputed_hash(), state.hash());
        prop_assert_eq!(snapshot_round_trip(&state), state);
    }

    #[test]
    fn repeated_registration_changes_nothing(steps in steps(), again in command()) {
        let (mut state, ..) = run(&steps);
        let at = position(steps.len() as u64 + 1);
        let (first, _) = state.apply(at, &again);
        if let Outcome::Mutated(MutationOutcome::Registered { generation, .. }) = first {
            let before = state.clone();
            let (second, events) = state.apply(at, &again);
            let is_same = matches!(
                second,
                Outcome::Mutated(MutationOutcome::Registered { generation: same, change: RegistrationChange::Unchanged, .. }) if same == generation
            );
            prop_assert!(is_same, "{:?}", second);
            prop_assert_eq!(events, vec![]);
            prop_assert_eq!(state, before);
        }
    }

    #[test]
    fn events_describe_all_changes(steps in steps(), next in command()) {
        let (before, ..) = run(&steps);
        let mut after = before.clone();
        let (_, events) = after.apply(position(steps.len() as u64 + 1), &next);
        let mut replica = Replica::of(&before);
        for event in events {
            replica.follow(event, after.revision());
        }
        prop_assert_eq!(replica, Replica::of(&after));
    }

    #[test]
    fn write_with_a_request_key_takes_effect_once(steps in steps(), repeats in repeats()) {
        let (_, _, log) = run_with_gaps(&steps, 100);
        let (mut once, mut often) = (State::new(), State::new());
        let mut keyed = Vec::new();
        for (number, (at, command)) in log.iter().enumerate() {
            let index = at.index.get();
            let at = |nth| EntryPosition { index: LogIndex::new(index + nth), ..*at };
            let first = once.apply(at(0), command);
            prop_assert_eq!(&often.apply(at(0), command), &first);
            // A write that was rejected for its feature level has no retained outcome. A retry after the raise may be
            // applied.
            let is_supported = command.properties().level <= once.feature_level();
            if matches!(command, Command::Batch { key: Some(_), .. }) && is_supported {
                keyed.push((command, first.0));
            }
            let here = repeats.iter().filter(|(after, _)| after.index(log.len()) == number);
            for (nth, (_, which)) in (1..).zip(here).filter(|_| !keyed.is_empty()) {
                let (command, before) = which.get(&keyed);
                let (outcome, events) = often.apply(at(nth), &late(command));
                prop_assert_eq!(events, vec![]);
                check_repeated(&outcome, before);
            }
            often.advance(once.applied());
            prop_assert_eq!(&often, &once);
        }
    }
}

/// Pairs of an entry and an earlier one that is retried after it.
fn repeats() -> impl Strategy<Value = Vec<(prop::sample::Index, prop::sample::Index)>> {
    collection::vec(any::<(prop::sample::Index, prop::sample::Index)>(), 0..40)
}

/// The same command with another timestamp.
fn late(command: &Command) -> Command {
    let mut command = command.clone();
    if let Command::Batch { items, .. } = &mut command {
        for (_, mutation) in items {
            if let Mutation::Register { registered_at_ms, .. } = mutation {
                *registered_at_ms += 77;
            }
        }
    }
    command
}

/// A retry gets the same outcome as before, or is rejected as too late.
fn check_repeated(outcome: &Outcome, before: &Outcome) {
    let too_late = matches!(
        outcome,
        Outcome::Rejected(Rejection::LeaseNotFound | Rejection::SequenceTooOld { .. })
    );
    assert!(too_late || outcome == before, "{outcome:?}, before {before:?}");
}

/// The objects that events describe.
#[derive(Debug, Default, PartialEq, Eq)]
struct Replica {
    instances: BTreeMap<InstanceKey, Arc<Instance>>,
    overrides: BTreeMap<AnyOverrideTarget, Arc<Override>>,
    guards: BTreeMap<GuardScope, Guard>,
}

impl Replica {
    fn of(state: &State) -> Self {
        let services = state.all_services();
        let instances = services.flat_map(|service| service.instances());
        let overrides = namespaces().into_iter().flat_map(|namespace| {
            let overrides = state.overrides_in(&namespace, None, None).cloned();
            overrides.collect::<Vec<_>>()
        });
        Self {
            instances: instances
                .map(|instance| (instance.key().clone(), seen(instance)))
                .collect(),
            overrides: overrides
                .map(|expected| (expected.spec.target().clone(), expected))
                .collect(),
            guards: state
                .raised_guards()
                .map(|raised| (raised.scope, raised.guard))
                .collect(),
        }
    }

    fn follow(&mut self, event: Event, revision: Revision) {
        match event {
            Event::Put { instance, previous } => {
                assert_eq!(instance.modify_revision(), revision);
                let previous = previous.as_deref().map(seen);
                assert_eq!(self.instances.insert(instance.key().clone(), seen(&instance)), previous);
            }
            Event::Delete { previous } => {
                assert_eq!(self.instances.remove(previous.key()), Some(seen(&previous)));
            }
            Event::OverrideSet { current, previous } => {
                assert_eq!(current.revision, revision);
                assert_eq!(self.overrides.insert(current.spec.target().clone(), current), previous);
            }
            Event::OverrideCleared { previous } => {
                assert_eq!(self.overrides.remove(previous.spec.target()), Some(previous));
            }
            Event::GuardRaised { scope, guard } => {
                let before = self.guards.insert(scope, guard);
                assert_ne!(before, Some(guard));
            }
            Event::GuardDropped { scope } => {
                assert!(self.guards.remove(&scope).is_some());
            }
            Event::Key(version) => panic!("these commands write no keys: {version:?}"),
        }
    }
}

/// The fields of an instance that watchers see: all but the votes of checks.
fn seen(instance: &Instance) -> Arc<Instance> {
    let mut parts = instance.clone().into_parts();
    for state in &mut parts.checks {
        state.votes.clear();
    }
    Arc::new(Instance::new(parts))
}

fn namespaces() -> [NamespaceName; 2] {
    ["default", "other"].map(|name| NamespaceName::try_from(name).expect("valid"))
}

/// Compares the views of readers with the naive model.
pub(crate) fn check_views(state: &State, naive: &Naive) {
    for service in state.all_services() {
        let states = state.effective_states(service.key());
        let is_available =
            |instance: &&Arc<Instance>| Filter::default().matches(instance, &states.effective_state(instance));
        let available = service.instances().filter(is_available).count();
        assert_eq!(state.available_count(service), available, "{:?}", service.key());
    }
    assert_eq!(state.log_time(), LogTime::from_ms(naive.log_time_ms));
    assert_eq!(
        (state.lease_count(), state.retained_outcome_count()),
        (naive.leases.len(), naive.outcomes.len())
    );
    for id in &naive.granted {
        let expected = naive.leases.iter().find(|expected| expected.lease.id.get() == *id);
        let found = state.lease(LeaseId::new(*id));
        assert_eq!(found.map(LeaseRecord::lease), expected.map(|expected| &expected.lease));
        let (Some(found), Some(expected)) = (found, expected) else {
            continue;
        };
        let retained = naive.outcomes.iter().filter(|retained| retained.lease == *id).count();
        assert_eq!(
            (
                found.window_start().get(),
                found.last_used().get(),
                found.retained_outcome_count()
            ),
            (expected.window_start, expected.last_used, retained)
        );
    }
    assert_eq!(state.settings_count(), naive.settings.len());
    for (service, settings) in &naive.settings {
        assert_eq!(state.settings(service), *settings);
    }
    assert_eq!(state.next_due(), naive.next_due());
    for instance in &naive.instances {
        let effective_states = state.effective_states(&instance.key.service_key());
        let found = state.instance(&instance.key).expect("the model has it");
        assert_eq!(
            effective_states.effective_state(&found),
            naive.effective_state(instance)
        );
    }
    check_override_views(state, naive);
    check_lease_views(state, naive);
    check_guard_views(state, naive);
    check_access_views(state, naive);
}

/// Compares roles, tokens and their enforcement.
fn check_access_views(state: &State, naive: &Naive) {
    let access = state.access();
    assert_eq!(
        (access.is_enforced(), access.narrowed_at().get()),
        (naive.enforced, naive.narrowed_at)
    );
    let authorization = (naive.narrowed_at > 0).then(|| Revision::new(naive.narrowed_at));
    assert_eq!(access.authorization(), authorization);
    let mut roles: Vec<_> = naive.roles.iter().collect();
    roles.sort_by_key(|role| role.name());
    assert_eq!(access.roles().collect::<Vec<_>>(), roles);
    let mut tokens: Vec<_> = naive.tokens.iter().collect();
    tokens.sort_by_key(|token| token.id);
    let found = |after| access.tokens_after(after).map(|token| &**token).collect::<Vec<_>>();
    assert_eq!(found(None), tokens);
    for (index, token) in tokens.iter().enumerate() {
        assert_eq!(access.token(token.id).map(|found| &**found), Some(*token));
        assert_eq!(found(Some(token.id)), tokens[index + 1..]);
    }
    assert_eq!((access.role_count(), access.token_count()), (roles.len(), tokens.len()));
}

/// Compares leases and their instances.
fn check_lease_views(state: &State, naive: &Naive) {
    let mut record: Vec<_> = naive.leases.iter().collect();
    record.sort_by_key(|record| record.lease.id);
    let seen: Vec<_> = state.leases_after(None).map(|found| found.lease().id).collect();
    assert_eq!(seen, record.iter().map(|record| record.lease.id).collect::<Vec<_>>());
    let lapsed = record.iter().filter(|record| record.lapsed.is_some());
    let lapsed: Vec<_> = lapsed.map(|record| record.lease.id).collect();
    assert_eq!(state.lapsed_lease_count(), lapsed.len());
    let some = lapsed.iter().copied().step_by(1 + lapsed.len() / 8);
    for after in std::iter::once(None).chain(some.map(Some)) {
        let behind = lapsed.iter().copied().filter(|id| Some(*id) > after);
        let found = state.lapsed_leases_after(after).map(|found| found.lease().id);
        assert_eq!(found.collect::<Vec<_>>(), behind.collect::<Vec<_>>());
    }
    for record in record {
        let id = record.lease.id;
        let found = state.lease(id).expect("the model has it");
        assert_eq!(
            (found.changed_at().get(), found.lapsed()),
            (record.changed, record.lapsed.as_ref())
        );
        let retained = naive.instances.iter().filter(|instance| instance.lease == Some(id));
        let mut keys: Vec<_> = retained.map(|instance| &instance.key).collect();
        keys.sort();
        let attached: Vec<_> = state.lease_instances(id).collect();
        assert_eq!(attached.iter().collect::<Vec<_>>(), keys);
        assert_eq!(found.instance_count(), keys.len());
    }
}

/// Compares the raised guards and their tallies.
fn check_guard_views(state: &State, naive: &Naive) {
    let mut expected: Vec<_> = naive
        .guards
        .iter()
        .filter_map(|expected| {
            let counted = naive.counted(&expected.scope);
            Some(RaisedGuard {
                scope: expected.scope.clone(),
                guard: naive.raised(&expected.scope)?,
                suspect: counted.counted,
                leased: counted.leased,
            })
        })
        .collect();
    expected.sort_by_key(|expected| expected.scope.clone());
    assert_eq!(state.raised_guard_count(), expected.len());
    assert_eq!(state.raised_guards().collect::<Vec<_>>(), expected);
    for service in state.all_services() {
        let touches = |scope: &GuardScope| match scope {
            GuardScope::Service(key) => key == service.key(),
            GuardScope::Namespace(namespace) => *namespace == service.key().namespace,
            GuardScope::Cluster => true,
            GuardScope::Zone(zone) => {
                let mut zones = service.instances().map(|instance| &instance.spec().locality().zone);
                zones.any(|found| found.as_ref() == Some(zone))
            }
        };
        let expected: Vec<_> = expected
            .iter()
            .filter(|expected| touches(&expected.scope))
            .cloned()
            .collect();
        assert_eq!(state.guards_of(service.key()), expected);
    }
}

fn check_override_views(state: &State, naive: &Naive) {
    assert_eq!(state.override_count(), naive.overrides.len());
    for namespace in namespaces() {
        for service in [None, Some("web"), Some("api"), Some("none")] {
            let service: Option<ServiceName> = service.map(|name| name.parse().expect("valid"));
            let touches = |target: &AnyOverrideTarget| {
                let of = target.service();
                *target.namespace() == namespace && (of.is_none() || service.is_none() || of == service.as_ref())
            };
            let mut expected: Vec<_> = naive
                .overrides
                .iter()
                .filter(|expected| touches(expected.spec.target()))
                .collect();
            expected.sort_by_key(|expected| expected.spec.target());
            let found = |after: Option<&AnyOverrideTarget>| -> Vec<&Override> {
                let found = state.overrides_in(&namespace, service.as_ref(), after);
                found.map(|found| &**found).collect()
            };
            assert_eq!(found(None), expected);
            for (index, after) in expected.iter().enumerate() {
                // Only whole services before the target are skipped.
                assert!(found(Some(after.spec.target())).ends_with(&expected[index..]));
            }
        }
    }
}
