//! Long sequences of commands about leases, with invariants that are checked after each command.

use std::{collections::BTreeMap, sync::Arc};

use proptest::{prelude::*, test_runner::Config};
use quorate_model::{
    Availability, EffectiveState, FeatureLevel, Filter, GuardCause, GuardScope, Instance, InstanceKey, Lapse, LeaseId,
    Liveness, Revision, ServiceKey, ZoneName, limits,
};
use quorate_state::{Command, Event, LeaseRecord, MutationOutcome, Outcome, Service, State};

use crate::{
    arbitrary::{Step, steps_of_leases},
    canonical,
    naive::Naive,
    properties::check_views,
    samples::snapshot_round_trip,
};

fn is_unguarded(state: &State, instance: &Instance) -> bool {
    let record = instance.lease().and_then(|id| state.lease(id));
    record.is_some_and(LeaseRecord::is_unguarded)
}

/// Number of instances of each service in a default response, without those of unguarded leases.
fn usable_counts(state: &State) -> BTreeMap<ServiceKey, usize> {
    let services = state.all_services().map(|service| {
        let effective_states = state.effective_states(service.key());
        let is_returned = |instance: &&Arc<Instance>| {
            Filter::default().matches(instance, &effective_states.effective_state(instance))
                && !is_unguarded(state, instance)
        };
        (service.key().clone(), service.instances().filter(is_returned).count())
    });
    services.collect()
}

fn lapses(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::LeasesLapsed { count } if *count > 0)
}

/// A lapse never takes the number of returned instances below the protected minimum. At level 0, it also never empties
/// a service that had several.
fn check_minimum_after_lapses(before: &State, after: &State) {
    let usable_after = usable_counts(after);
    for (service, count_before) in usable_counts(before) {
        let count_after = usable_after[&service];
        let minimum = usize::from(after.settings(&service).protect_minimum.get());
        let is_implicit = after.feature_level() == FeatureLevel::ZERO && count_before >= 2;
        let required = if is_implicit { minimum.max(1) } else { minimum };
        assert!(
            count_after >= required.min(count_before),
            "{service}: {count_after} usable instances are left of {count_before}"
        );
    }
}

/// The revisions at which the guards of services were last dropped. Earlier lapses are not protected any more.
type Drops = BTreeMap<ServiceKey, Revision>;

fn record_drops(drops: &mut Drops, at: Revision, events: &[Event]) {
    for event in events {
        if let Event::GuardDropped {
            scope: GuardScope::Service(service),
        } = event
        {
            drops.insert(service.clone(), at);
        }
    }
}

/// At level 0, a service is not empty if several of its instances have lapsed within one TTL, even one by one.
fn check_no_service_is_emptied_one_by_one(state: &State, drops: &Drops, events: &[Event]) {
    if state.feature_level() > FeatureLevel::ZERO {
        return;
    }
    let usable_counts = usable_counts(state);
    let lapsed = events.iter().filter_map(Event::instance_key);
    for key in lapsed.map(InstanceKey::service_key) {
        let (service, effective_states) = (state.service(&key).expect("it exists"), state.effective_states(&key));
        let lapsed_recently = |instance: &&Arc<Instance>| {
            let if_live = EffectiveState {
                liveness: Liveness::Live,
                ..effective_states.effective_state(instance)
            };
            let since = drops.get(&key).copied().unwrap_or_default();
            let is_recent = |lapse: &Lapse| lapse.recent_until > state.log_time() && lapse.revision > since;
            instance.lapse().is_some_and(is_recent) && Filter::default().matches(instance, &if_live)
        };
        let lapsed_count = service.instances().filter(lapsed_recently).count();
        assert!(
            lapsed_count < 2 || usable_counts[&key] > 0,
            "{key} is empty since {lapsed_count} lapsed"
        );
    }
}

/// An instance is lapsed exactly if its lease is, and only lapsed instances are suspect.
fn check_liveness(state: &State) {
    for service in state.all_services() {
        let effective_states = state.effective_states(service.key());
        for instance in service.instances() {
            let lapsed = instance.lease().map(|id| {
                let record = state.lease(id).expect("a lease exists as long as its instances");
                assert!(state.lease_instances(id).any(|key| key == *instance.key()));
                record.lapsed().map(|lapsed| lapsed.lapse)
            });
            assert_eq!(lapsed.flatten().as_ref(), instance.lapse());
            match (lapsed, effective_states.effective_state(instance).liveness) {
                (None, Liveness::Persistent)
                | (Some(None), Liveness::Live)
                | (Some(Some(_)), Liveness::Suspect | Liveness::Lapsed) => {}
                (lapsed, liveness) => panic!("{liveness}, and the lease: {lapsed:?}"),
            }
            if instance.drains_until().is_some() {
                assert_eq!(instance.availability(), Availability::Draining);
            }
        }
    }
}

/// Compares the changed leases with a scan of all leases.
fn check_lease_changes(before: &State, after: &State) {
    let ids = before.leases_after(None).chain(after.leases_after(None));
    let mut ids: Vec<LeaseId> = ids.map(|record| record.lease().id).collect();
    ids.sort();
    ids.dedup();
    let both = ids.into_iter().map(|id| (before.lease(id), after.lease(id)));
    let expected: Vec<(Option<&LeaseRecord>, Option<&LeaseRecord>)> = both.filter(|(old, new)| old != new).collect();
    let mut found: Vec<_> = after.lease_changes(before).collect();
    found.sort_by_key(|(old, new)| old.or(*new).map(|record| record.lease().id));
    assert_eq!(found, expected);
}

fn is_same_host(one: &Instance, other: &Instance) -> bool {
    one.spec().holder().owner == other.spec().holder().owner && one.spec().endpoints() == other.spec().endpoints()
}

/// A registration of the same host never makes an instance available again. A guard of an operator is only dropped by an
/// operator or by time.
fn check_events(before: &State, command: &Command, outcome: &Outcome, events: &[Event]) {
    assert!(events.len() <= limits::EVENTS_PER_ENTRY_MAX);
    let registers = matches!(outcome, Outcome::Mutated(MutationOutcome::Registered { .. }));
    for event in events {
        match event {
            Event::Put {
                instance,
                previous: Some(previous),
            } if registers && is_same_host(instance, previous) => assert_eq!(
                (instance.availability(), instance.drains_until()),
                (previous.availability(), previous.drains_until())
            ),
            Event::GuardDropped { scope } => {
                let raised = before.raised_guards().find(|raised| raised.scope == *scope);
                let guard = raised.expect("it was raised before").guard;
                let by_operator = matches!(command, Command::DropGuard { .. });
                let by_time = matches!(command, Command::PassTime);
                assert!(by_operator || by_time || guard.cause != GuardCause::Operator);
            }
            Event::Put { .. }
            | Event::Delete { .. }
            | Event::OverrideSet { .. }
            | Event::OverrideCleared { .. }
            | Event::GuardRaised { .. }
            | Event::Key(_) => {}
        }
    }
}

/// No instance expires unless its lease has lapsed and was retained long enough, and is not covered by a guard.
fn check_expired_instances(before: &State, after: &State, events: &[Event]) {
    let deleted = events.iter().filter_map(|event| match event {
        Event::Delete { previous } => Some(previous),
        Event::Put { .. }
        | Event::OverrideSet { .. }
        | Event::OverrideCleared { .. }
        | Event::GuardRaised { .. }
        | Event::GuardDropped { .. }
        | Event::Key(_) => None,
    });
    for instance in deleted {
        let record = before.lease(instance.lease().expect("only instances with a lease expire"));
        let lapsed = record.and_then(LeaseRecord::lapsed).expect("only lapsed leases expire");
        let remove_after_ms = record.map_or(0, |record| record.lease().remove_after.as_ms());
        assert!(after.log_time().ms_since(lapsed.lapse.at) >= remove_after_ms);
        let service = instance.key().service_key();
        let guards = after.guards_of(&service);
        let is_in_zone = |zone: Option<&ZoneName>| instance.spec().locality().zone.as_ref() == zone;
        for raised in guards {
            let is_other_zone = match &raised.scope {
                GuardScope::Zone(zone) => !is_in_zone(Some(zone)),
                GuardScope::Service(_) | GuardScope::Namespace(_) | GuardScope::Cluster => false,
            };
            assert!(
                is_other_zone || is_unguarded(before, instance),
                "{} expired under the guard of {}",
                instance.key(),
                raised.scope
            );
        }
    }
}

fn run(steps: &[Step]) {
    let (mut state, mut naive, mut drops) = (State::new(), Naive::default(), Drops::new());
    for (index, step) in (1..).zip(steps) {
        let command = step.resolve(&naive);
        let before = state.clone();
        let expected = naive.apply(index, step.stamp_ms(), &command);
        let (outcome, events) = state.apply(step.at(index), &command);
        assert_eq!(
            (&outcome, &events),
            (&expected.0, &expected.1),
            "entry {index}, {command:?}"
        );
        assert_eq!(state.hash(), canonical::hash(&naive), "entry {index}, {command:?}");
        assert_eq!(state.recomputed_hash(), state.hash());
        // A restored state rebuilds everything from the objects: tallies, instances of leases, recent lapses and
        // deadlines.
        assert_eq!(snapshot_round_trip(&state), state, "entry {index}, {command:?}");
        check_views(&state, &naive);
        check_liveness(&state);
        check_lease_changes(&before, &state);
        check_events(&before, &command, &outcome, &events);
        if lapses(&outcome) {
            check_minimum_after_lapses(&before, &state);
            check_no_service_is_emptied_one_by_one(&state, &drops, &events);
        }
        record_drops(&mut drops, state.revision(), &events);
        if matches!(command, Command::PassTime) {
            check_expired_instances(&before, &state, &events);
        }
    }
}

proptest! {
    // These sequences are long, so that a quarter of the cases is enough.
    #![proptest_config(Config { cases: (Config::default().cases / 4).max(1), ..Config::default() })]

    #[test]
    fn invariants_hold_after_every_command(steps in steps_of_leases()) {
        run(&steps);
    }

    #[test]
    fn restored_member_applies_commands_like_the_others(steps in steps_of_leases(), cut in any::<prop::sample::Index>()) {
        let (mut naive, mut original, mut restored) = (Naive::default(), State::new(), State::new());
        let cut = cut.index(steps.len() + 1);
        for (number, step) in steps.iter().enumerate() {
            let index = number as u64 + 1;
            let command = step.resolve(&naive);
            naive.apply(index, step.stamp_ms(), &command);
            if number == cut {
                restored = snapshot_round_trip(&original);
            }
            let expected = original.apply(step.at(index), &command);
            prop_assert_eq!(restored.apply(step.at(index), &command), expected);
            prop_assert_eq!(&restored, &original);
        }
    }
}

/// Verifies that the generated sequences reach all relevant cases. Otherwise the tests above would prove nothing.
#[test]
fn generated_histories_reach_all_cases() {
    use proptest::{strategy::ValueTree as _, test_runner::TestRunner};
    let mut runner = TestRunner::deterministic();
    let mut seen = BTreeMap::<&str, usize>::new();
    let cases = [
        "lapsed",
        "revived",
        "expired",
        "disabled",
        "share",
        "floor",
        "operator",
        "recovered",
        "by time",
        "suspect",
        "own lease",
    ];
    for _ in 0..96 {
        let steps = steps_of_leases().new_tree(&mut runner).expect("no filter").current();
        let (mut state, mut naive) = (State::new(), Naive::default());
        for (index, step) in (1..).zip(&steps) {
            let command = step.resolve(&naive);
            naive.apply(index, step.stamp_ms(), &command);
            let (outcome, events) = state.apply(step.at(index), &command);
            record_cases(&mut seen, &command, &outcome, &events);
            let suspect = |service: &Service| {
                let effective_states = state.effective_states(service.key());
                let mut instances = service.instances();
                instances.any(|instance| effective_states.effective_state(instance).liveness == Liveness::Suspect)
            };
            if state.all_services().any(|service| suspect(service)) {
                *seen.entry("suspect").or_default() += 1;
            }
        }
        if cases.iter().all(|case| seen.get(case) >= Some(&5)) {
            return;
        }
    }
    panic!("some of {cases:?} occurred less than 5 times: {seen:?}");
}

fn record_cases(seen: &mut BTreeMap<&str, usize>, command: &Command, outcome: &Outcome, events: &[Event]) {
    let (by_time, by_operator) = (
        matches!(command, Command::PassTime),
        matches!(command, Command::DropGuard { .. }),
    );
    let mut saw = |case| *seen.entry(case).or_default() += 1;
    if lapses(outcome) {
        saw("lapsed");
    }
    if matches!(outcome, Outcome::LeasesRevived { count } if *count > 0) {
        saw("revived");
    }
    if let Outcome::Mutated(MutationOutcome::Registered {
        lease: Some(id),
        revision,
        ..
    }) = outcome
        && id.get() == revision.get()
    {
        saw("own lease");
    }
    for event in events {
        match event {
            Event::GuardRaised { guard, .. } => saw(guard.cause.as_str()),
            Event::GuardDropped { .. } if by_time => saw("by time"),
            Event::GuardDropped { .. } if by_operator => saw("by operator"),
            Event::GuardDropped { .. } => saw("recovered"),
            Event::Delete { .. } if by_time => saw("expired"),
            Event::Put { .. } if by_time => saw("disabled"),
            Event::Delete { .. } | Event::Put { .. } | Event::Key(_) => saw("changed"),
            Event::OverrideSet { .. } | Event::OverrideCleared { .. } => saw("overridden"),
        }
    }
}
