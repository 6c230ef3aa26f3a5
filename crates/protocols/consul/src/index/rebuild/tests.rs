//! A long rebuild, with a real state machine.

#[expect(dead_code, reason = "the tests of the state machine use the other samples")]
#[path = "../../../../../core/state/tests/it/samples.rs"]
mod samples;

use self::samples::{Node, deregister, parts, register, spec, web};
use super::*;
use crate::index::Topic;

#[test]
fn long_rebuild_takes_steps_and_is_complete_only_after_the_last_step() {
    let (mut node, mut entries) = (Node::bootstrapped(), Entries::default());
    for id in 0..=2 * STEP_LEN {
        node.apply(&register(&id.to_string(), spec(parts(80))));
    }
    let topic = Topic::Health(web().service.to_string());
    let query = entries.topics.subscribe(&topic, Revision::ZERO, false).unwrap();
    entries.begin_rebuild(ReadableCatalog::of_state(node.state.clone()));
    for _ in 0..2 {
        entries.continue_rebuild(Duration::ZERO);
        assert_eq!([entries.complete_at, *query.borrow()], [Revision::ZERO; 2]);
    }
    entries.continue_rebuild(Duration::ZERO);
    assert_eq!([entries.complete_at, *query.borrow()], [node.state.revision(); 2]);
    assert_eq!(entries.nodes.get("10.0.0.1", None).count(), 2 * STEP_LEN + 1);
    assert!(entries.rebuild.is_none());
}

#[test]
fn rebuild_removes_no_row_before_it_has_added_all_rows() {
    let (mut node, mut entries) = (Node::bootstrapped(), Entries::default());
    node.apply(&register("0", spec(parts(80))));
    entries.begin_rebuild(ReadableCatalog::of_state(node.state.clone()));
    entries.continue_rebuild(Duration::ZERO);
    node.apply(&deregister("0", None));
    for id in 1..=STEP_LEN {
        node.apply(&register(&id.to_string(), spec(parts(80))));
    }
    entries.begin_rebuild(ReadableCatalog::of_state(node.state));
    for has_row in [true, false] {
        entries.continue_rebuild(Duration::ZERO);
        assert_eq!(
            entries.nodes.get("10.0.0.1", None).any(|key| key.id.as_str() == "0"),
            has_row
        );
    }
}
