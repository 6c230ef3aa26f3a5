//! The time for which the holder of a lock may rely on its lease.

use std::{sync::Arc, time::Duration};

use quorate_model::{Clock, Revision};

/// The validity of the lease of a lock. All methods read the clock, so none depends on a task that runs in time.
#[derive(Debug)]
pub(super) struct Validity {
    clock: Arc<dyn Clock>,
    /// One TTL after the grant or the last acknowledged renewal was sent. Absent if the lease has ended.
    until: Option<Duration>,
    /// The fencing token, once the cluster has reported the acquisition.
    token: Option<Revision>,
    /// Whether the application has got the lock. From then on, an expiry is final.
    is_handed_out: bool,
}

impl Validity {
    pub(super) fn new(clock: Arc<dyn Clock>, until: Duration) -> Self {
        Self {
            clock,
            until: Some(until),
            token: None,
            is_handed_out: false,
        }
    }

    pub(super) fn token(&self) -> Option<Revision> {
        self.token
    }

    /// Returns the end of the validity, unless it has passed.
    pub(super) fn valid_until(&self) -> Option<Duration> {
        self.until.filter(|until| self.clock.now() < *until)
    }

    pub(super) fn time_left(&self) -> Duration {
        self.until.unwrap_or_default().saturating_sub(self.clock.now())
    }

    /// Whether no renewal can make the lease valid any more.
    pub(super) fn has_ended(&self) -> bool {
        self.until.is_none() || self.is_handed_out && self.valid_until().is_none()
    }

    /// Records an acknowledged renewal.
    pub(super) fn extend(&mut self, until: Duration) {
        if !self.has_ended() {
            self.until = self.until.max(Some(until));
        }
    }

    /// Records that the cluster does not know the lease.
    pub(super) fn end(&mut self) {
        self.until = None;
    }

    /// Records the acquisition. Returns whether the lock is held, which needs a valid lease.
    pub(super) fn hold(&mut self, token: Revision) -> bool {
        let is_valid = self.valid_until().is_some();
        self.token = Some(token);
        self.is_handed_out |= is_valid;
        is_valid
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    const TTL: Duration = Duration::from_secs(2);
    const TOKEN: Revision = Revision::new(7);

    #[derive(Debug, Default)]
    struct ManualClock(Mutex<Duration>);

    impl ManualClock {
        fn advance(&self, time: Duration) {
            *self.0.lock() += time;
        }
    }

    impl Clock for ManualClock {
        fn now(&self) -> Duration {
            *self.0.lock()
        }

        fn wall_ms(&self) -> u64 {
            0
        }
    }

    fn granted() -> (Arc<ManualClock>, Validity) {
        let clock = Arc::new(ManualClock::default());
        (clock.clone(), Validity::new(clock, TTL))
    }

    #[test]
    fn expiry_of_a_held_lock_is_final_despite_a_late_acknowledgement() {
        let (clock, mut validity) = granted();
        assert!(validity.hold(TOKEN));
        clock.advance(TTL / 2);
        let sent_at = clock.now();
        assert!(validity.valid_until().is_some());
        clock.advance(TTL / 2);
        assert_eq!(validity.valid_until(), None);
        validity.extend(sent_at + TTL);
        assert_eq!((validity.valid_until(), validity.has_ended()), (None, true));
    }

    #[test]
    fn late_acquisition_is_held_only_after_a_new_renewal() {
        let (clock, mut validity) = granted();
        let sent_before_the_pause = clock.now() + TTL / 3;
        clock.advance(2 * TTL);
        assert!(!validity.hold(TOKEN) && !validity.has_ended());
        validity.extend(sent_before_the_pause + TTL);
        assert!(!validity.hold(TOKEN));
        validity.extend(clock.now() + TTL);
        assert!(validity.hold(TOKEN));
    }

    #[test]
    fn ended_lease_is_invalid_at_once_and_for_ever() {
        let (clock, mut validity) = granted();
        validity.end();
        validity.extend(clock.now() + TTL);
        assert!(validity.has_ended() && !validity.hold(TOKEN));
    }
}
