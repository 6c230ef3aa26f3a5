//! Gaps and comparisons that are ahead of the pulled changes, with a real state machine.

#[expect(dead_code, reason = "the tests of the state machine use the other samples")]
#[path = "../../../../../core/state/tests/it/samples.rs"]
mod samples;

use std::collections::VecDeque;

use proptest::{collection::vec, prelude::*};
use quorate_model::{Endpoint, InstanceKey, Resync, Revision, WatchScope};
use quorate_registry::{CatalogChange, ChangeBatch};
use quorate_state::{Command, Mutation, State};
use tokio::sync::watch;

use self::samples::{
    Node, clear_override, deregister, key, parts, position, register, set_override, spec, zone_out_target,
};
use super::*;
use crate::index::Topic;

const NODES: [&str; 2] = ["10.0.0.1", "10.0.0.2"];

/// Stands for the service with the records of nodes.
const RECORDS: &str = "records";

/// A state, an index, and the entries that the index has not pulled yet.
struct Member {
    state: State,
    queue: VecDeque<ChangeBatch>,
    entries: Entries,
}

#[derive(Debug, Clone)]
enum Step {
    /// Registers an instance on a node, or removes it.
    Write(String, String, Option<usize>, bool),
    /// Writes the record of a node with one of two addresses, or removes the record.
    Record(usize, Option<usize>),
    Pull,
    Replace,
    Compare,
}

impl Member {
    fn new() -> Self {
        let (state, queue, entries) = (Node::bootstrapped().state, VecDeque::new(), Entries::default());
        Self { state, queue, entries }
    }

    fn catalog(&self) -> ReadableCatalog {
        ReadableCatalog::of_state(self.state.clone())
    }

    fn write(&mut self, service: &str, id: &str, node: Option<usize>, is_listed: bool) {
        let mut command = node.map_or_else(
            || deregister(id, None),
            |node| {
                let mut parts = parts(80);
                let (address, first) = (NODES[node].parse().unwrap(), parts.endpoints.as_slice()[0].clone());
                parts.endpoints = Endpoint { address, ..first }.into();
                register(id, spec(parts))
            },
        );
        if let Command::Mutate(Mutation::Register { key, .. } | Mutation::Deregister { key, .. }) = &mut command {
            ServiceKey {
                namespace: key.namespace,
                service: key.service,
            } = service_key(service);
        }
        self.apply(
            &command,
            (!is_listed).then(|| WatchScope::Service(service_key(service))),
        );
    }

    /// Applies a command. With a scope, the index does not get its changes.
    fn apply(&mut self, command: &Command, unlisted: Option<WatchScope>) {
        let at = position(self.state.applied().get() + 1);
        let (_, changes, _) = self.state.apply_with_changes(at, &command.encode().unwrap()).unwrap();
        let mut batch = ChangeBatch::of_changes(self.state.revision(), changes);
        if let Some(scope) = unlisted {
            batch.items.clear();
            batch.unlisted = vec![Resync::Scope(scope)];
        }
        self.queue.push_back(batch);
    }

    fn pull(&mut self, count: usize) {
        let (batches, state) = (
            self.queue.drain(..count.min(self.queue.len())).collect(),
            self.catalog(),
        );
        (self.entries).apply_pulled(&CatalogChange::Batches(batches), || state.clone(), Duration::ZERO);
    }

    fn replace(&mut self) {
        let state = self.catalog();
        self.queue.clear();
        self.entries.pulled_at = state.revision();
        (self.entries).apply_pulled(&CatalogChange::Replaced, || state.clone(), Duration::ZERO);
    }

    fn compare(&mut self) {
        let state = self.catalog();
        self.entries.compare_outdated(&state, Duration::ZERO);
    }

    fn take(&mut self, step: Step) {
        match step {
            Step::Write(service, id, node, is_listed) => self.write(&service, &id, node, is_listed),
            Step::Record(node, address) => self.write(RECORDS, NODES[node], address, true),
            Step::Pull => self.pull(1),
            Step::Replace => self.replace(),
            Step::Compare => self.compare(),
        }
    }

    fn query(&mut self, topic: &Topic) -> Option<watch::Receiver<Revision>> {
        self.entries.topics.subscribe(topic, self.entries.pulled_at, false)
    }

    fn rows(&self) -> [Vec<InstanceKey>; 2] {
        NODES.map(|node| self.entries.nodes.get(node, None).cloned().collect())
    }
}

fn service_key(name: &str) -> ServiceKey {
    if name == RECORDS {
        return attributes::records();
    }
    let service = name.parse().unwrap();
    InstanceKey { service, ..key("a") }.service_key()
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let write = ("[abc]", "[xy]", proptest::option::of(0..NODES.len()), any::<bool>());
    let step = prop_oneof![
        8 => write.prop_map(|(service, id, node, is_listed)| Step::Write(service, id, node, is_listed)),
        4 => (0..NODES.len(), proptest::option::of(0..NODES.len())).prop_map(|(node, it)| Step::Record(node, it)),
        12 => Just(Step::Pull),
        1 => Just(Step::Replace),
        4 => Just(Step::Compare),
    ];
    vec(step, 0..40)
}

#[test]
fn override_of_a_namespace_and_its_reversal_wake_queries() {
    let mut member = Member::new();
    member.write("web", "1", Some(0), true);
    member.replace();
    member.compare();
    let target = zone_out_target(Some("web"), "a");
    for command in [set_override(target.clone(), 0), clear_override(target)] {
        let queries = ["web", "other"].map(|name| member.query(&Topic::health(name)).unwrap());
        member.apply(&command, Some(WatchScope::Namespace(SERVICES.clone())));
        member.pull(1);
        assert_eq!(queries.each_ref().map(|it| it.has_changed().unwrap()), [true, false]);
        assert!(member.entries.has_outdated_services());
    }
    member.compare();
    assert!(!member.entries.has_outdated_services());
}

/// The revision at which a part of the state has last changed.
fn last_change<T: PartialEq>(history: &[ReadableCatalog], part: impl Fn(&ReadableCatalog) -> T) -> Revision {
    let changed = history.windows(2).rfind(|it| part(&it[0]) != part(&it[1]));
    changed.map_or(Revision::ZERO, |it| it[1].revision())
}

fn nodes_of(state: &ReadableCatalog, service: &str) -> Vec<String> {
    let instances = state.instances(&service_key(service));
    instances.iter().map(|it| ServiceId::of(it).node).collect()
}

proptest! {
    #[test]
    fn topics_have_the_changes_of_nodes_that_happen_during_a_comparison(steps in steps()) {
        let mut member = Member::new();
        let mut history = vec![member.catalog()];
        member.replace();
        for step in steps {
            member.take(step);
            history.push(member.catalog());
            let pulled = &history[..history.partition_point(|it| it.revision() <= member.entries.pulled_at)];
            for name in ["a", "b", "c"] {
                let changed = last_change(pulled, |state| {
                    let record = |node: &String| state.instance(&attributes::node_key(node).unwrap());
                    nodes_of(state, name).iter().map(record).collect::<Vec<_>>()
                });
                for topic in [Topic::service(name), Topic::health(name)] {
                    prop_assert!(member.entries.topics.last_change(&topic) >= changed, "{topic:?}");
                }
            }
            let used = |state: &_| BTreeSet::from_iter(["a", "b", "c"].map(|name| nodes_of(state, name)).concat());
            prop_assert!(member.entries.topics.last_change(&Topic::Nodes) >= last_change(pulled, used));
        }
    }

    #[test]
    fn index_reaches_the_state_and_wakes_the_queries_of_each_changed_service(steps in steps()) {
        let (mut member, mut queries) = (Member::new(), Vec::new());
        let mut history = vec![member.catalog()];
        member.replace();
        for step in steps {
            member.take(step);
            history.push(member.catalog());
            // A client that has just read the pulled revision.
            let known = history.iter().rfind(|it| it.revision() <= member.entries.pulled_at).unwrap();
            for name in ["a", "b", "c"] {
                if member.entries.has_outdated_services() {
                    // The read waits for the comparison.
                    continue;
                }
                let query = member.query(&Topic::health(name));
                queries.extend(query.map(|it| (name, known.instances(&service_key(name)), it)));
            }
        }
        member.pull(usize::MAX);
        member.compare();
        for (name, known, query) in queries {
            prop_assert!(query.has_changed().unwrap() || known == member.catalog().instances(&service_key(name)));
        }
        let mut fresh = Member { state: member.state.clone(), ..Member::new() };
        fresh.replace();
        fresh.compare();
        prop_assert_eq!(member.rows(), fresh.rows());
    }
}
