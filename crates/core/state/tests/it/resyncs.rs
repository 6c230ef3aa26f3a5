//! Entries whose changes are too costly to list, so that watchers resync.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use quorate_model::{
    Changes, FeatureLevel, GuardScope, InstanceKey, Lifetime, LogTime, Resync, ServiceKey, Takeover, Verdict,
    WatchScope,
};
use quorate_state::{Command, EntryPosition, Mutation, applied_entry::AppliedEntry};

use crate::{
    changes::all_instances,
    copies,
    samples::{
        Node, batch, deregister, key, lapse, parts, position, raise_guard, register, snapshot_round_trip, spec, web,
    },
    traffic::{node_key, set_node},
};

fn apply_at(node: &mut Node, now_ms: u64, command: &Command) -> AppliedEntry {
    let at = EntryPosition {
        time: LogTime::from_ms(now_ms),
        ..position(node.state.applied().get() + 1)
    };
    node.state.apply_observed(at, &command.encode().unwrap()).unwrap().2
}

fn resync_of(service: ServiceKey) -> Resync {
    Resync::Scope(WatchScope::Service(service))
}

fn with_standby_copies(level: FeatureLevel, count: usize) -> Node {
    let mut node = Node::at_level(level);
    let ids: Vec<_> = (0..count).map(|number| format!("east.{number}")).collect();
    for chunk in ids.chunks(200) {
        let copies: Vec<_> = chunk.iter().map(|id| (id.as_str(), 80)).collect();
        node.apply(&copies::write("east", true, &copies));
    }
    node
}

/// Ends or starts the failover of `web`.
fn toggle(node: &mut Node, now_ms: u64) -> Changes {
    let command = match node.state.instance(&key("local")) {
        Some(_) => deregister("local", None),
        None => register("local", spec(parts(80))),
    };
    apply_at(node, now_ms, &command).changes
}

#[test]
fn burst_of_failovers_below_level_4_is_listed_only_within_its_budget() {
    let mut node = with_standby_copies(FeatureLevel::MIRRORS, 4_000);
    let burst: Vec<_> = (0..20).map(|_| toggle(&mut node, 0)).collect();
    for listed in &burst[..8] {
        assert_eq!((listed.instances.len(), listed.anew.len()), (4_001, 0));
    }
    for resynced in &burst[8..] {
        assert_eq!(
            (resynced.instances.len(), &resynced.anew[..]),
            (1, &[resync_of(web())][..])
        );
    }
    assert_eq!(toggle(&mut node, 1).instances.len(), 1);
    assert_eq!(toggle(&mut node, 8).instances.len(), 4_001);
    assert_eq!(snapshot_round_trip(&node.state), node.state);
}

#[test]
fn failovers_of_small_services_and_at_level_4_are_always_listed() {
    for (level, copies, toggles) in [(FeatureLevel::MIRRORS, 255, 140), (FeatureLevel::TRAFFIC, 4_000, 10)] {
        let mut node = with_standby_copies(level, copies);
        assert!((0..toggles).all(|_| toggle(&mut node, 0).instances.len() == copies + 1));
    }
}

fn in_service(service: usize, id: usize) -> InstanceKey {
    InstanceKey {
        service: format!("service-{service:04}").parse().unwrap(),
        ..key(&id.to_string())
    }
}

/// Services with the same number of instances, all on one node. Returns the name of that node too.
fn with_large_node(services: usize, instances: usize) -> (Node, String) {
    let (mut node, spec) = (Node::at_level(FeatureLevel::TRAFFIC), spec(parts(80)));
    for key in (0..services).flat_map(|service| (0..instances).map(move |id| in_service(service, id))) {
        node.apply(&Command::Mutate(Mutation::Register {
            key,
            spec: spec.clone(),
            takeover: Takeover::Forbidden,
            lifetime: Lifetime::Persistent,
            registered_at_ms: 1_000,
        }));
    }
    (node, spec.endpoints().as_slice()[0].address.to_string())
}

#[test]
fn failure_of_a_large_node_resyncs_all_services_of_its_entry_and_describes_the_earlier_state() {
    let (mut node, name) = with_large_node(2, 8_200);
    let earlier = all_instances(&node.state);
    let failure = batch(
        None,
        vec![register("a", spec(parts(80))), set_node(&name, Verdict::Critical)],
    );
    let entry = apply_at(&mut node, 0, &failure);
    let [first, second] = [0, 1].map(|service| in_service(service, 0).service_key());
    let services = [node_key(&name).service_key(), first, second, web()];
    assert_eq!(entry.changes.anew, services.map(resync_of));
    assert_eq!(entry.changes.instances, []);
    assert!(all_instances(&entry.states.unwrap().0) == earlier);
    assert!(all_instances(&node.state).values().all(|it| !it.gets_traffic()));
    assert!(snapshot_round_trip(&node.state) == node.state);
}

#[test]
fn node_with_very_many_services_resyncs_everything_and_keeps_the_guards_of_its_entry() {
    let (mut node, name) = with_large_node(1_025, 16);
    node.apply(&set_node(&name, Verdict::Passing));
    let lease = node.state.instance(&node_key(&name)).unwrap().lease();
    let lease = node.state.lease(lease.unwrap()).unwrap();
    node.apply(&lapse(&[(lease.lease().id.get(), lease.changed_at().get())]));
    // The guard keeps the lapsed record, so the node recovers.
    let changes = apply_at(&mut node, 0, &raise_guard(GuardScope::Cluster, 1_000)).changes;
    assert_eq!((changes.anew, changes.guards.len()), (vec![Resync::All], 1));
}
