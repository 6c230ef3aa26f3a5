//! Leases that lapse, revive and expire, and the effects on their instances.

mod aging;
mod attachment;
mod capacity;
mod drains;
mod lifecycle;
mod unreported;

use quorate_model::{EffectiveState, Filter, Generation, LeaseId, Revision};
use quorate_state::{Limit, MutationOutcome, Outcome, RegistrationChange, Rejection};

use crate::samples::{Node, grant_with_remove_after, key, lapse, register_with_lease, web};

pub(super) const LAPSED: Outcome = Outcome::LeasesLapsed { count: 1 };

pub(super) fn passed(count: u32) -> Outcome {
    Outcome::TimePassed { count }
}

pub(super) fn effective_state(node: &Node, id: &str) -> EffectiveState {
    let instance = node.state.instance(&key(id)).expect("it exists");
    node.state.effective_states(&web()).effective_state(&instance)
}

pub(super) fn is_returned(node: &Node, id: &str) -> bool {
    let instance = node.state.instance(&key(id));
    instance.is_some_and(|instance| Filter::default().matches(&instance, &effective_state(node, id)))
}

/// A node with lease 2 of "pod" and its instance "a". The next command is at revision 4. The TTL is 10 s, and the lease
/// is retained for 30 s after a lapse.
pub(super) fn leased() -> Node {
    let mut node = Node::bootstrapped();
    node.apply_stamped(1_000, &grant_with_remove_after("pod", 30_000));
    let (outcome, _) = node.apply(&register_with_lease("a", 2));
    assert_eq!(outcome, registered(3, 3, RegistrationChange::Created, 2));
    node
}

/// The outcome of a registration with a lease; without one, if that is 0.
pub(super) fn registered(generation: u64, revision: u64, change: RegistrationChange, lease: u64) -> Outcome {
    Outcome::Mutated(MutationOutcome::Registered {
        generation: Generation::new(generation),
        revision: Revision::new(revision),
        change,
        lease: (lease != 0).then(|| LeaseId::new(lease)),
    })
}

/// The same node after lease 2 has lapsed at revision 4, at 20 s.
pub(super) fn lapsed() -> Node {
    let mut node = leased();
    assert_eq!(node.apply_stamped(20_000, &lapse(&[(2, 2)])).0, LAPSED);
    node
}

pub(super) fn rejected(rejection: Rejection) -> Outcome {
    Outcome::Rejected(rejection)
}

pub(super) fn over(limit: Limit) -> Outcome {
    rejected(Rejection::LimitExceeded { limit })
}
