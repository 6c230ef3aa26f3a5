//! Comparisons that are ahead of the pulled changes, with a real state machine.

#[expect(dead_code, reason = "the tests of the state machine use the other samples")]
#[path = "../../../../../core/state/tests/it/samples.rs"]
mod samples;

use quorate_model::{CopyChange, FeatureLevel, Origin};
use quorate_state::{Command, CopyWrite, CopyWriter, State};

use self::samples::{Node, deregister, key, parts, position, register, spec, web};
use super::*;

/// More than an index applies one by one.
const COPIES: usize = 300;

#[derive(Debug)]
struct StoppedClock;

impl Clock for StoppedClock {
    fn now(&self) -> Duration {
        Duration::ZERO
    }

    fn wall_ms(&self) -> u64 {
        1_000
    }
}

fn apply_to(state: &mut State, command: &Command) -> ChangeBatch {
    let at = position(state.applied().get() + 1);
    let (_, changes, _) = state.apply_with_changes(at, &command.encode().unwrap()).unwrap();
    ChangeBatch::of_changes(state.revision(), changes)
}

fn standby_copies(numbers: std::ops::Range<usize>) -> Command {
    let copy = |number| CopyChange::put(web().service, key(&format!("east.{number}")).id, spec(parts(80)));
    Command::WriteCopies(Box::new(CopyWrite {
        writer: CopyWriter::Unnamed,
        origin: Origin::new("east".parse().unwrap(), true),
        namespace: web().namespace,
        changes: numbers.map(copy).collect(),
        written_at_ms: 1_000,
    }))
}

async fn pull(index: &mut Index, state: &State, pulled: CatalogChange) {
    index
        .apply_pulled(&pulled, &ReadableCatalog::of_state(state.clone()))
        .await;
}

/// The ids of the instances that get traffic.
fn serving(index: &Index) -> Vec<String> {
    let entries = index.catalog().visible(&ReadableServices::All);
    let serving = entries.filter(|entry| entry.instance.gets_traffic());
    serving.map(|entry| entry.key().id.to_string()).collect()
}

#[tokio::test]
async fn change_before_a_compared_failover_is_not_replayed() {
    let mut state = Node::at_level(FeatureLevel::NEWEST).state;
    let local = |id| register(id, spec(parts(80)));
    for command in [
        standby_copies(0..150),
        standby_copies(150..COPIES),
        local("a"),
        local("b"),
    ] {
        apply_to(&mut state, &command);
    }
    let mut index = Index::new(Arc::new(StoppedClock));
    pull(&mut index, &state, CatalogChange::Replaced).await;

    let pulled = ["a", "b"].map(|id| apply_to(&mut state, &deregister(id, None)));
    // The comparison is ahead of this change.
    let ahead = [apply_to(&mut state, &local("a"))];
    pull(&mut index, &state, CatalogChange::Batches(pulled.into())).await;
    assert_eq!(serving(&index), ["a"]);
    pull(&mut index, &state, CatalogChange::Batches(ahead.into())).await;
    assert_eq!(serving(&index), ["a"]);

    // A later failover shows only as a whole.
    let later = apply_to(&mut state, &deregister("a", None));
    pull(&mut index, &state, CatalogChange::Batches(vec![later])).await;
    assert_eq!(serving(&index).len(), COPIES);
}

#[tokio::test]
async fn unlisted_changes_are_found_and_leave_a_gap_only_if_instances_may_have_come_and_gone() {
    let of_web = Resync::Scope(WatchScope::Service(web()));
    for (scope, ids, has_gap) in [(&of_web, ["a", "b"], true), (&Resync::All, ["a", "b"], false)] {
        let (mut state, mut index) = (Node::bootstrapped().state, Index::new(Arc::new(StoppedClock)));
        pull(&mut index, &state, CatalogChange::Replaced).await;
        let unlisted = ids.iter().map(|id| ChangeBatch {
            items: Vec::new(),
            unlisted: vec![scope.clone()],
            ..apply_to(&mut state, &register(id, spec(parts(80))))
        });
        let pulled = CatalogChange::Batches(unlisted.collect());
        pull(&mut index, &state, pulled).await;
        assert_eq!(serving(&index), ids);
        assert_eq!(index.catalog().history.gaps.removal.is_some(), has_gap);
    }
}
