//! Identity of the cluster, and ids of its members.

use quorate_model::{MemberId, Revision};
use quorate_state::{Outcome, Rejection, State};

use crate::samples::{Node, allocate, claim};

fn allocated(id: u64) -> Outcome {
    Outcome::MemberAllocated(MemberId::try_from(id).expect("not 0"))
}

#[test]
fn last_1024_nonces_are_stored() {
    let mut node = Node::bootstrapped();
    for nonce in 0..1_025 {
        node.apply(&allocate(nonce));
    }
    assert_eq!(node.apply_unchanged(&allocate(1)), allocated(3));
    assert_eq!(node.apply_unchanged(&allocate(1_024)), allocated(1_026));
    assert_eq!(
        node.apply(&allocate(0)).0,
        allocated(1_027),
        "the oldest nonce was evicted"
    );
    assert_eq!(node.state.hash(), node.state.recomputed_hash());
}

#[test]
fn blank_entry_changes_the_revision_only() {
    let mut node = Node::bootstrapped();
    let before = node.state.hash();
    node.state.advance(quorate_model::LogIndex::new(9));
    assert_eq!(node.state.revision(), Revision::new(9));
    assert_eq!(node.state.hash(), before);
    assert_eq!(State::new().revision(), Revision::ZERO);
}

#[test]
fn reserved_id_can_be_claimed_with_its_nonce() {
    let not_reserved = Outcome::Rejected(Rejection::NotReserved);
    let mut node = Node::bootstrapped();
    node.apply(&allocate(70));
    node.apply(&allocate(50));
    // An unknown id, another nonce than the reserved one, and a process that already has an id.
    for (id, reserved, nonce) in [(9, 70, 71), (2, 50, 71), (3, 70, 71), (2, 70, 50)] {
        assert_eq!(node.apply_unchanged(&claim(id, reserved, nonce)), not_reserved);
    }
    assert_eq!(node.apply(&claim(2, 70, 71)).0, allocated(2));
    assert_eq!(node.apply_unchanged(&claim(2, 70, 71)), allocated(2), "a retry");
    assert_eq!(
        node.apply_unchanged(&claim(2, 70, 72)),
        not_reserved,
        "the id is already claimed"
    );
    assert_eq!(node.apply_unchanged(&allocate(71)), allocated(2));
    assert_eq!(node.state.hash(), node.state.recomputed_hash());
}
