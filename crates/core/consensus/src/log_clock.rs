//! Log time: the time that the cluster agrees on, advanced by the leader.
//!
//! Every command carries the timestamp of the leader that proposed it; the log time is the highest applied stamp. When
//! a new leader applies the first entry of its own term, it has applied everything that was committed before. From that
//! moment on it adds the time that passes on its own clock. Until then it stamps commands with the current log time.
//!
//! So log time never decreases, does not advance without a leader, and is never ahead of the time that really passed:
//! each leader adds only the time since it began to lead.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorate_model::{Clock, LogTime};

use crate::type_config::LeaderId;

/// The log clock of this member, which advances while the member leads.
#[derive(Debug)]
pub(crate) struct LogClock {
    member_id: u64,
    clock: Arc<dyn Clock>,
    /// Locked for a look-up, never across an await.
    anchor: Mutex<Option<Anchor>>,
}

/// The log time at a moment of this member's own clock.
#[derive(Debug)]
struct Anchor {
    leadership: LeaderId,
    time: LogTime,
    at: Duration,
}

// === impl LogClock ===

impl LogClock {
    pub(crate) fn new(member_id: u64, clock: Arc<dyn Clock>) -> Self {
        Self {
            member_id,
            clock,
            anchor: Mutex::default(),
        }
    }

    /// Records that an entry of `leadership` is applied, and that the log time is now `time`. The first entry of a
    /// leadership of this member starts its clock.
    pub(crate) fn applied(&self, leadership: &LeaderId, time: LogTime) {
        if leadership.node_id != self.member_id {
            return;
        }
        let mut anchor = self.anchor.lock();
        if anchor.as_ref().is_none_or(|anchor| anchor.leadership != *leadership) {
            *anchor = Some(Anchor {
                leadership: *leadership,
                time,
                at: self.clock.now(),
            });
        }
    }

    /// Whether an entry of this leadership of this member is applied. Everything that was committed before is applied
    /// then.
    pub(crate) fn has_begun(&self, leadership: &LeaderId) -> bool {
        let anchor = self.anchor.lock();
        anchor.as_ref().is_some_and(|anchor| anchor.leadership == *leadership)
    }

    /// Returns the stamp of a command that is proposed now in `leadership`. `applied` is the current log time.
    pub(crate) fn stamp(&self, leadership: &LeaderId, applied: LogTime) -> LogTime {
        let anchor = self.anchor.lock();
        match &*anchor {
            Some(anchor) if anchor.leadership == *leadership => anchor.read(self.clock.now()).max(applied),
            // No entry of this leadership is applied yet, and earlier entries may be missing.
            Some(_) | None => applied,
        }
    }
}

// === impl Anchor ===

impl Anchor {
    fn read(&self, now: Duration) -> LogTime {
        let passed_ms = now.saturating_sub(self.at).as_millis();
        self.time.plus_ms(u64::try_from(passed_ms).unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::ManualClock;

    const MEMBER: u64 = 2;

    fn leadership(term: u64, node_id: u64) -> LeaderId {
        LeaderId { term, node_id }
    }

    fn ms(ms: u64) -> LogTime {
        LogTime::from_ms(ms)
    }

    fn clock() -> (Arc<ManualClock>, LogClock) {
        let clock = Arc::new(ManualClock::default());
        clock.advance(Duration::from_hours(9));
        (clock.clone(), LogClock::new(MEMBER, clock))
    }

    #[test]
    fn log_time_does_not_advance_before_the_first_entry_of_the_own_leadership() {
        let (clock, log_clock) = clock();
        let own = leadership(5, MEMBER);
        clock.advance(Duration::from_secs(60));
        assert_eq!(log_clock.stamp(&own, ms(100)), ms(100));
        log_clock.applied(&leadership(4, 1), ms(130));
        clock.advance(Duration::from_secs(60));
        assert_eq!(log_clock.stamp(&own, ms(130)), ms(130));
        log_clock.applied(&own, ms(150));
        clock.advance(Duration::from_millis(7));
        assert_eq!(log_clock.stamp(&own, ms(150)), ms(157));
    }

    #[test]
    fn log_time_starts_again_with_the_first_entry_of_each_leadership() {
        let (clock, log_clock) = clock();
        log_clock.applied(&leadership(5, MEMBER), ms(100));
        clock.advance(Duration::from_millis(10));
        log_clock.applied(&leadership(5, MEMBER), ms(108));
        clock.advance(Duration::from_millis(10));
        assert_eq!(log_clock.stamp(&leadership(5, MEMBER), ms(108)), ms(120));
        // Another member led for an hour: this clock must not add that time.
        clock.advance(Duration::from_secs(3_600));
        let again = leadership(9, MEMBER);
        assert_eq!(log_clock.stamp(&again, ms(300)), ms(300));
        log_clock.applied(&again, ms(300));
        clock.advance(Duration::from_millis(1));
        assert_eq!(log_clock.stamp(&again, ms(300)), ms(301));
    }

    #[test]
    fn stamp_is_never_below_the_applied_log_time() {
        let (_clock, log_clock) = clock();
        log_clock.applied(&leadership(5, MEMBER), ms(100));
        assert_eq!(log_clock.stamp(&leadership(5, MEMBER), ms(400)), ms(400));
    }
}
