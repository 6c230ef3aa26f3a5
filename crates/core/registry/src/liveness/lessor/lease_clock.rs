//! The clock for the TTL of leases.
//!
//! It advances with the clock of this member, except while no lease can be renewed: while the process is suspended,
//! while no quorum confirms a leader, and while the readiness waits for an index. All deadlines of this member use it, so
//! that a pause delays all of them equally.

use std::time::Duration;

/// The interval between two ticks, and so the delay with which a lapse may be found.
pub(super) const TICK: Duration = Duration::from_millis(250);

/// The maximum time that counts between two ticks. A longer gap means that the process was suspended.
const STEP_MAX: Duration = Duration::from_millis(2 * 250);

/// How long time still counts after the last confirmation of a leader: as long as an election takes.
const UNCONFIRMED_MAX: Duration = Duration::from_secs(3);

/// The start of the clock: more than twelve days, so that the age of any lease can be subtracted.
const START: Duration = Duration::from_secs(1 << 20);

/// A clock that counts only the time in which leases can be renewed.
#[derive(Debug)]
pub(super) struct LeaseClock {
    /// The last tick, on the clock of this member.
    last_tick: Duration,
    counted: Duration,
    uncounted: Duration,
    /// The value of `counted` when time last did not count.
    stopped_at: Duration,
}

// === impl LeaseClock ===

impl LeaseClock {
    /// Creates a clock that starts at `now`. Its own time starts far from zero, so that earlier renewals can be
    /// represented.
    pub(super) fn new(now: Duration) -> Self {
        Self {
            last_tick: now,
            counted: START,
            uncounted: Duration::ZERO,
            stopped_at: Duration::ZERO,
        }
    }

    /// Advances the clock to `now`. `confirmed` is the time on the clock of this member at which a quorum last
    /// confirmed a leader.
    pub(super) fn tick(&mut self, now: Duration, confirmed: Option<Duration>) {
        let passed = now.saturating_sub(self.last_tick);
        let counts = passed.min(STEP_MAX).min(self.confirmed_part(confirmed));
        self.counted += counts;
        self.uncounted += passed.saturating_sub(counts);
        if counts < passed {
            self.stopped_at = self.counted;
        }
        self.last_tick = now.max(self.last_tick);
    }

    /// The part of the time since the last tick in which the confirmation was recent enough.
    fn confirmed_part(&self, confirmed: Option<Duration>) -> Duration {
        confirmed.map_or(Duration::ZERO, |at| {
            (at + UNCONFIRMED_MAX).saturating_sub(self.last_tick)
        })
    }

    /// Returns the time in milliseconds since an arbitrary origin. It may be ahead of the next tick by at most
    /// [`STEP_MAX`], and never goes back behind the last one.
    pub(super) fn read_ms(&self, now: Duration) -> u64 {
        as_ms(self.counted + now.saturating_sub(self.last_tick).min(STEP_MAX))
    }

    /// Whether all time has counted since the reading `since_ms`. Readings just after a pause do not qualify: they may
    /// belong to messages that waited during it.
    pub(super) fn has_run_since(&self, since_ms: u64, now: Duration) -> bool {
        since_ms > as_ms(self.stopped_at + STEP_MAX) && now <= self.last_tick + STEP_MAX
    }

    /// The time that did not count so far.
    pub(super) fn uncounted(&self) -> Duration {
        self.uncounted
    }
}

pub(super) fn as_ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const T0: Duration = Duration::from_secs(500);

    fn ticking(steps: impl IntoIterator<Item = (u64, Option<u64>)>) -> (u64, u64) {
        let mut clock = LeaseClock::new(T0);
        let begun = clock.read_ms(T0);
        let mut now = T0;
        for (at_ms, confirmed_ms) in steps {
            now = T0 + Duration::from_millis(at_ms);
            clock.tick(now, confirmed_ms.map(|ms| T0 + Duration::from_millis(ms)));
        }
        (clock.read_ms(now) - begun, as_ms(clock.uncounted()))
    }

    #[test]
    fn time_counts_while_a_quorum_confirms_the_leader() {
        assert_eq!(
            ticking([(250, Some(200)), (500, Some(450)), (750, Some(700))]),
            (750, 0)
        );
    }

    #[test]
    fn gap_between_ticks_counts_as_two_ticks_at_most() {
        assert_eq!(ticking([(250, Some(200)), (30_250, Some(30_200))]), (750, 29_500));
    }

    #[test]
    fn time_counts_for_three_seconds_after_the_last_confirmation() {
        let lost = (1..=40).map(|tick| (tick * 250, Some(0)));
        assert_eq!(ticking(lost), (3_000, 7_000));
        assert_eq!(
            ticking((1..=8).map(|tick| (tick * 250, None))),
            (0, 2_000),
            "no leader was ever confirmed"
        );
    }

    #[test]
    fn reading_is_not_ahead_of_the_next_tick() {
        let mut clock = LeaseClock::new(T0);
        let late = T0 + Duration::from_secs(60);
        let read = clock.read_ms(late);
        clock.tick(late, Some(late));
        assert_eq!(clock.read_ms(late), read);
    }
}
