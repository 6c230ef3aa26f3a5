//! The time since this member became the leader. Before that, it received no responses of the other members.

use std::time::Duration;

use parking_lot::Mutex;
use quorate_model::Term;

/// The first time at which this member was seen as the leader of a term.
#[derive(Debug, Default)]
pub(super) struct LeaderTerm {
    /// Locked for one access, never across an await.
    start: Mutex<Option<(Term, Duration)>>,
}

// === impl LeaderTerm ===

impl LeaderTerm {
    /// The time for which this member has led in `term`, since the first call for that term.
    pub(super) fn led_for(&self, term: Term, now: Duration) -> Duration {
        let mut start = self.start.lock();
        match *start {
            Some((current, at)) if current == term => now.saturating_sub(at),
            Some(_) | None => {
                *start = Some((term, now));
                Duration::ZERO
            }
        }
    }

    /// Records that this member is not the leader.
    pub(super) fn end(&self) {
        *self.start.lock() = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_restarts_with_each_term_and_after_each_end() {
        let (leader_term, second) = (LeaderTerm::default(), Duration::from_secs);
        let term = Term::new;
        assert_eq!(leader_term.led_for(term(1), second(10)), second(0));
        assert_eq!(leader_term.led_for(term(1), second(15)), second(5));
        assert_eq!(leader_term.led_for(term(2), second(16)), second(0));
        leader_term.end();
        assert_eq!(leader_term.led_for(term(2), second(20)), second(0));
    }
}
