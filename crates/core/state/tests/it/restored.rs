//! The initial state of a restored cluster.

use proptest::prelude::*;
use quorate_model::{Availability, ClusterId, Epoch, LogIndex, MemberId, Revision};
use quorate_state::{Event, Outcome, State};

use crate::{
    arbitrary::steps,
    naive::Naive,
    samples::{
        CLUSTER, Node, allocate, batch, disable_target, grant, key, register, set_availability, set_override,
        snapshot_round_trip, spec_of,
    },
};

const OTHER: ClusterId = ClusterId::new(0xC9);

fn restored(state: &State) -> State {
    state.clone().into_restored(OTHER, Epoch::new(77), 0)
}

fn used() -> Node {
    let mut node = Node::bootstrapped();
    node.apply(&allocate(70));
    node.apply(&register("a", spec_of(80, "pod", 1)));
    node.apply_stamped(9, &grant("pod", 1));
    node.apply(&batch(Some((4, 1)), vec![register("b", spec_of(80, "pod", 1))]));
    node.apply(&set_override(disable_target("a"), 500));
    node
}

#[test]
fn restored_state_has_a_new_identity_and_one_member() {
    let old = used().state;
    let new = restored(&old);
    let cluster = new.cluster().unwrap();
    assert_eq!((cluster.id, cluster.epoch), (OTHER, Epoch::new(77)));
    assert_ne!(cluster.id, CLUSTER);
    assert_eq!(new.last_member(), Some(MemberId::FIRST));
    assert_eq!(new.member_of(quorate_model::JoinNonce::new(70)), None);
    assert_eq!(new.applied(), LogIndex::ZERO);
    assert_eq!(new.revision(), Revision::new(old.revision().get() + (1 << 32)));
}

#[test]
fn restored_state_keeps_all_other_data() {
    let old = used().state;
    let mut new = Node { state: restored(&old) };
    assert!(new.state.all_services().eq(old.all_services()));
    assert_eq!(new.state.log_time(), old.log_time());
    assert_eq!(new.state.next_due(), old.next_due());
    // A write of the old cluster is not applied again in the new one.
    let again = batch(Some((4, 1)), vec![register("b", spec_of(80, "pod", 1))]);
    assert!(matches!(new.apply_unchanged(&again), Outcome::Batch(outcomes) if outcomes[0].is_ok()));
}

#[test]
fn revisions_increase_across_restores() {
    let mut node = used();
    for _ in 0..3 {
        let before = node.state.revision();
        node.state = restored(&node.state);
        node.state.advance(LogIndex::new(1));
        let (_, events) = node.apply(&set_availability("a", Availability::Draining, None));
        let (_, back) = node.apply(&set_availability("a", Availability::Enabled, None));
        for event in events.iter().chain(&back) {
            let Event::Put { instance, .. } = event else {
                panic!("expected a Put, found {event:?}");
            };
            assert!(instance.modify_revision() > before);
        }
        assert!(node.state.instance(&key("a")).unwrap().create_revision() <= before);
    }
}

#[test]
fn later_restore_of_any_snapshot_has_higher_revisions_unless_the_clock_is_wrong() {
    const NOW_MS: u64 = 1_800_000_000_000;
    let at = |state: &State, wall_ms| state.clone().into_restored(OTHER, Epoch::new(77), wall_ms);
    let saved = used().state;
    let mut first = at(&saved, NOW_MS);
    first.advance(LogIndex::new(100_000));
    let second = at(&first, NOW_MS + 1_000);
    let third = at(&saved, NOW_MS + 2_000);
    let revisions = [&saved, &first, &second, &third].map(|state| state.revision().get());
    assert!(
        revisions.is_sorted_by(|a, b| a < b) && revisions[3] < 1 << 53,
        "{revisions:?}"
    );
    for (state, wrong_ms) in [(&saved, 60_000), (&saved, u64::MAX), (&first, NOW_MS - 1)] {
        assert_eq!(at(state, wrong_ms).revision().get(), state.revision().get() + (1 << 32));
    }
}

#[test]
fn maximum_revision_is_kept_after_a_restore() {
    let mut node = used();
    node.state.advance(LogIndex::new(u64::MAX));
    let mut new = Node {
        state: restored(&node.state),
    };
    assert_eq!(new.state.revision(), Revision::new(u64::MAX));
    // Both leases would have the same id.
    assert!(matches!(new.apply(&grant("one", 1)).0, Outcome::LeaseGranted { .. }));
    assert!(matches!(new.apply_unchanged(&grant("two", 1)), Outcome::Rejected(_)));
    new.apply(&register("z", spec_of(80, "", 0)));
    assert_eq!(new.state.hash(), new.state.recomputed_hash());
}

proptest! {
    #[test]
    fn restored_state_has_a_valid_hash_and_snapshot(steps in steps()) {
        let (mut state, mut naive) = (State::new(), Naive::default());
        for (index, step) in (1..).zip(&steps) {
            let command = step.resolve(&naive);
            naive.apply(index, step.stamp_ms(), &command);
            state.apply(step.at(index), &command);
        }
        let new = restored(&state);
        prop_assert_eq!(new.hash(), new.recomputed_hash());
        prop_assert_eq!(snapshot_round_trip(&new), new.clone());
        prop_assert_eq!(new.instance_count(), state.instance_count());
        prop_assert_eq!(new.retained_outcome_count(), state.retained_outcome_count());
    }
}
