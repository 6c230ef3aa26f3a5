//! Undoing the events of instances yields the responses of earlier revisions.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use quorate_model::{
    Availability, FeatureLevel, GuardScope, Health, InstanceId, InstanceKey, Lifetime, ResolvedInstance, Resync,
    ServiceKey, Verdict, Version,
};
use quorate_state::{Command, Mutation, State, Takeover, applied_entry::AppliedEntry};

use super::{
    apply_at, checked, derive, events_of, line, new_state, of_consul, placed,
    samples::{self, Node, key, register, set_override, zone_out_target},
    write_copy,
};
use crate::record::{Category, Event, Subject, Target};

type Targets = BTreeMap<(ServiceKey, InstanceId), Target>;

/// A linear congruential generator.
struct Random(u64);

impl Random {
    fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        usize::try_from(self.0 >> 33).unwrap() % end
    }

    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())].clone()
    }
}

fn resolve_all(state: &State) -> Vec<ResolvedInstance> {
    let mut all = Vec::new();
    for service in state.all_services() {
        let effective = state.effective_states(service.key());
        all.extend(service.instances().map(|instance| ResolvedInstance {
            standing: effective.effective_state(instance),
            instance: Arc::clone(instance),
        }));
    }
    all
}

fn targets(state: &State) -> Targets {
    let entry = |it: ResolvedInstance| Some(((it.key().service_key(), it.key().id.clone()), Target::of(&it)?));
    resolve_all(state).into_iter().filter_map(entry).collect()
}

fn undo(targets: &mut Targets, events: &[Event]) {
    for event in events.iter().filter(|event| event.category == Category::Instance) {
        let Subject::Service(service) = &event.subject else {
            panic!("not of a service: {event:?}");
        };
        let instance = (service.clone(), event.id.clone().unwrap());
        assert_eq!(targets.remove(&instance), event.after, "{event:?}");
        targets.extend(event.before.clone().map(|target| (instance, target)));
    }
}

/// A command for the service `web`, or for the node of some of its instances.
fn random_command(state: &State, random: &mut Random) -> Command {
    let (id, zone) = (random.pick(&["n:1", "n:2", "c"]), random.pick(&["x", "y"]));
    let spec = placed(
        random.pick(&[80, 81]),
        random.pick(&["1", "2", "3"]),
        zone,
        random.pick(&[0, 100, 100, 7]),
    );
    let node = InstanceKey {
        namespace: "consul".parse().unwrap(),
        service: "nodes".parse().unwrap(),
        id: "n".parse().unwrap(),
    };
    let holder = random.pick(&[key(id), key(id), key(id), key("east.1"), key("west.1"), node.clone()]);
    let lease = state.instance(&holder).and_then(|it| state.lease(it.lease()?));
    let lease = Vec::from_iter(lease.map(|it| (it.lease().id.get(), it.changed_at().get())));
    let scope = random.pick(&[
        samples::web_scope(),
        samples::zone_scope(zone),
        samples::namespace_scope(),
        GuardScope::Cluster,
    ]);
    let target = random.pick(&[
        zone_out_target(None, zone),
        samples::disable_target(id),
        samples::weight_target(id),
    ]);
    let lifetime = Lifetime::Ttl(samples::ttl(2_000));
    match random.below(26) {
        0..=3 => samples::register_with_lifetime(id, spec, lifetime),
        4..=6 => {
            let passing = random.pick(&[7_u16, 1_000, 9_000]);
            let attributes = format!(r#"{{"weights": {{"Passing": {passing}, "Warning": 1}}}}"#);
            register(id, of_consul(&attributes, passing.saturating_mul(100)))
        }
        7 | 8 => {
            let verdict = random.pick(&[Verdict::Passing, Verdict::Warning, Verdict::Critical]);
            Command::Mutate(Mutation::Register {
                key: node,
                spec: checked(Health::from(verdict).as_str(), verdict),
                takeover: Takeover::Forbidden,
                lifetime,
                registered_at_ms: 1_000,
            })
        }
        9 | 10 => samples::deregister(id, None),
        11 => write_copy("east", true, random.pick(&["1", "2"]), Some(spec)),
        12 => write_copy("west", false, "1", random.pick(&[None, Some(spec)])),
        13..=15 => samples::lapse(&lease),
        16 => samples::revive(&lease),
        17 => samples::raise_guard(scope, 20_000),
        18 => samples::drop_guard(scope),
        19 | 20 => set_override(target, 5_000),
        21 => samples::clear_override(target),
        22 => samples::drain(id, 2_000),
        23 => samples::set_availability(id, Availability::Enabled, None),
        _ => Command::PassTime,
    }
}

/// Checks the deployments and the failovers against a scan of both states.
fn check_services(events: &[Event], states: [&State; 2]) {
    let count = |start: &str| events.iter().filter(|event| line(event).starts_with(start)).count();
    let all = states.map(resolve_all);
    let [old, new]: [BTreeSet<&Version>; 2] = all
        .each_ref()
        .map(|all| all.iter().filter_map(|it| it.instance.version()).collect());
    assert_eq!(count("deployment started"), new.difference(&old).count());
    assert_eq!(count("deployment ended"), old.difference(&new).count());
    let [old, new] = all
        .each_ref()
        .map(|all| all.iter().any(|it| it.instance.is_standby() && it.gets_traffic()));
    assert_eq!(count("failover started"), usize::from(new && !old));
    assert_eq!(count("failover ended"), usize::from(old && !new));
}

/// The entry as if it had too many changes to list them.
fn without_list(mut entry: AppliedEntry, before: &State, after: &State) -> AppliedEntry {
    entry.changes.instances.clear();
    entry.changes.anew = vec![Resync::All];
    entry.services.clear();
    entry.disabling.clear();
    entry.states = Some(Box::new((before.clone(), after.clone())));
    entry
}

#[test]
fn undone_events_yield_each_earlier_resolve_and_a_snapshot_yields_the_same_records() {
    let mut lines = BTreeSet::<String>::new();
    for seed in 1..=8 {
        println!("seed {seed}");
        let (mut random, mut steps) = (Random(seed), Vec::new());
        let mut state = Node::at_level(FeatureLevel::new(3)).state;
        for step in 0..250 {
            let command = if step == 30 {
                let (by, level) = (samples::LEADERSHIP, FeatureLevel::NEWEST);
                Command::RaiseFeatureLevel { by, level }
            } else {
                random_command(&state, &mut random)
            };
            let (before, now_ms) = (state.clone(), step * 1_500);
            let entry = apply_at(&mut state, now_ms, &command, None);
            let loaded = apply_at(&mut samples::snapshot_round_trip(&before), now_ms, &command, None);
            assert_eq!(derive(&loaded), derive(&entry), "{command:?}");
            let events = events_of(&entry);
            assert_eq!(events_of(&without_list(entry, &before, &state)), events, "{command:?}");
            check_services(&events, [&before, &state]);
            lines.extend(events.iter().map(line));
            steps.push((command, events, targets(&before)));
        }
        let mut current = targets(&state);
        for (command, events, earlier) in steps.iter().rev() {
            undo(&mut current, events);
            assert_eq!(current, *earlier, "{command:?}");
        }
    }
    for case in [
        "a guard keeps it",
        "left: an override disables zone",
        "a new scale",
        "or is in maintenance: check critical is critical",
        "failover ended",
    ] {
        assert!(lines.iter().any(|text| text.contains(case)), "no event has {case:?}");
    }
}

#[test]
fn entry_with_too_many_changes_for_watchers_has_an_event_for_each_instance() {
    let state = &mut new_state();
    // The expiry of each override scans the namespace, until the limit of the entry is reached.
    for zone in 0..200 {
        apply_at(
            state,
            0,
            &set_override(zone_out_target(None, &format!("z{zone}")), 5_000),
            None,
        );
    }
    let instances = (0..400).map(|id| register(&format!("i{id}"), placed(80, "1", &format!("z{}", id % 200), 100)));
    apply_at(state, 0, &samples::batch(None, instances.collect()), None);

    let entry = apply_at(state, 6_000, &Command::PassTime, None);
    assert!(!entry.changes.anew.is_empty() && entry.changes.instances.len() < 400);
    let mut current = targets(state);
    assert_eq!(current.len(), 400);
    undo(&mut current, &events_of(&entry));
    assert_eq!(current, Targets::new());
}
