//! Entries whose changes are too costly to list, so that watchers resync.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use quorate_model::{GuardScope, InstanceKey, Lifetime, Resync, ServiceKey, Takeover, Verdict, WatchScope, old_rules};
use quorate_state::{Command, Mutation, applied_entry::AppliedEntry};

use crate::{
    changes::all_instances,
    samples::{Node, batch, key, lapse, parts, position, raise_guard, register, snapshot_round_trip, spec, web},
    traffic::{node_key, set_node},
};

fn apply(node: &mut Node, command: &Command) -> AppliedEntry {
    let at = position(node.state.applied().get() + 1);
    node.state.apply_observed(at, &command.encode().unwrap()).unwrap().2
}

fn resync_of(service: ServiceKey) -> Resync {
    Resync::Scope(WatchScope::Service(service))
}

fn in_service(service: usize, id: usize) -> InstanceKey {
    InstanceKey {
        service: format!("service-{service:04}").parse().unwrap(),
        ..key(&id.to_string())
    }
}

/// Services with the same number of instances, all on one node. Returns the name of that node too.
fn with_large_node(services: usize, instances: usize) -> (Node, String) {
    let (mut node, spec) = (Node::at_level(old_rules::TRAFFIC), spec(parts(80)));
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
    let entry = apply(&mut node, &failure);
    let [first, second] = [0, 1].map(|service| in_service(service, 0).service_key());
    let services = [node_key(&name).service_key(), first, second, web()];
    assert_eq!(entry.changes.anew, services.map(resync_of));
    assert!(entry.has_unlisted_events && entry.changes.instances.is_empty());
    assert_eq!(all_instances(&entry.states.unwrap().0), earlier);
    assert!(all_instances(&node.state).values().all(|it| !it.gets_traffic()));
    assert_eq!(snapshot_round_trip(&node.state), node.state);
}

#[test]
fn node_with_very_many_services_resyncs_only_those_and_keeps_the_guards_of_its_entry() {
    let (mut node, name) = with_large_node(1_025, 16);
    node.apply(&set_node(&name, Verdict::Passing));
    let lease = node.state.instance(&node_key(&name)).unwrap().lease();
    let lease = node.state.lease(lease.unwrap()).unwrap();
    node.apply(&lapse(&[(lease.lease().id.get(), lease.changed_at().get())]));
    // The guard keeps the lapsed record, so the node recovers.
    let changes = apply(&mut node, &raise_guard(GuardScope::Cluster, 1_000)).changes;
    assert_eq!((changes.anew.len(), changes.guards.len()), (1 + 1_025, 1));
    assert!(!changes.anew.iter().any(|it| it.touches(&WatchScope::Service(web()))));
}
