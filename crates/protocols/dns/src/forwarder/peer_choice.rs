//! Chooses the member that gets the forwarded queries.

use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use quorate_model::MemberId;
use tokio::time::Instant;

/// The interval at which the candidates are listed, which takes a lock that the tasks of raft use.
const LIST_INTERVAL: Duration = Duration::from_millis(50);

/// Keeps a member until a query to that member fails: a voter may be behind too, or have an earlier version.
#[derive(Debug, Default)]
pub(super) struct PeerChoice(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The chosen member first.
    candidates: Vec<MemberId>,
    listed_at: Option<Instant>,
}

impl PeerChoice {
    /// `list` returns the candidates, the best first.
    pub(super) fn current(&self, list: impl FnOnce() -> Vec<MemberId>) -> Option<MemberId> {
        let mut state = self.state();
        if state.listed_at.is_none_or(|at| at.elapsed() >= LIST_INTERVAL) {
            let mut candidates = list();
            let chosen = candidates.iter().position(|id| Some(id) == state.candidates.first());
            candidates.rotate_left(chosen.unwrap_or_default());
            (state.candidates, state.listed_at) = (candidates, Some(Instant::now()));
        }
        state.candidates.first().copied()
    }

    pub(super) fn note_failure(&self, member: MemberId) {
        let candidates = &mut self.state().candidates;
        if candidates.first() == Some(&member) {
            candidates.rotate_left(1);
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_failure_of_the_chosen_member_selects_the_next_candidate() {
        let (choice, id) = (PeerChoice::default(), |id: u64| MemberId::try_from(id).unwrap());
        for (chosen, failed) in [(1, 1), (2, 1), (2, 2), (3, 3), (1, 3)] {
            assert_eq!(choice.current(|| [1, 2, 3].map(id).into()), Some(id(chosen)));
            choice.note_failure(id(failed));
            tokio::time::advance(LIST_INTERVAL).await;
        }
        assert_eq!(choice.current(Vec::new), None);
    }
}
