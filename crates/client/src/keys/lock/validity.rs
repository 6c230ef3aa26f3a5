//! The time for which the holder of a lock may rely on its lease.

use quorate_model::Revision;
use tokio::time::Instant;

/// The validity of the lease of a lock. All methods read the clock, so none depends on a task that runs in time.
#[derive(Debug, Clone, Copy)]
pub(super) struct Validity {
    /// One TTL after the grant or the last acknowledged renewal was sent. Absent if the lease has ended.
    until: Option<Instant>,
    /// The fencing token, once the cluster has reported the acquisition.
    token: Option<Revision>,
    /// Whether the application has got the lock. From then on, an expiry is final.
    is_handed_out: bool,
}

impl Validity {
    pub(super) fn new(until: Instant) -> Self {
        Self {
            until: Some(until),
            token: None,
            is_handed_out: false,
        }
    }

    pub(super) fn token(&self) -> Option<Revision> {
        self.token
    }

    /// Returns the end of the validity, unless it has passed.
    pub(super) fn valid_until(&self) -> Option<Instant> {
        self.until.filter(|until| Instant::now() < *until)
    }

    /// Whether no renewal can make the lease valid any more.
    pub(super) fn has_ended(&self) -> bool {
        self.until.is_none() || self.is_handed_out && self.valid_until().is_none()
    }

    /// Records an acknowledged renewal.
    pub(super) fn extend(&mut self, until: Instant) {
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
    use std::time::Duration;

    use tokio::time::advance;

    use super::*;

    const TTL: Duration = Duration::from_secs(2);
    const TOKEN: Revision = Revision::new(7);

    #[tokio::test(start_paused = true)]
    async fn expiry_of_a_held_lock_is_final_despite_a_late_acknowledgement() {
        let mut validity = Validity::new(Instant::now() + TTL);
        assert!(validity.hold(TOKEN));
        advance(TTL / 2).await;
        let sent_at = Instant::now();
        assert!(validity.valid_until().is_some());
        advance(TTL / 2).await;
        assert_eq!(validity.valid_until(), None);
        validity.extend(sent_at + TTL);
        assert_eq!((validity.valid_until(), validity.has_ended()), (None, true));
    }

    #[tokio::test(start_paused = true)]
    async fn late_acquisition_is_held_only_after_a_new_renewal() {
        let mut validity = Validity::new(Instant::now() + TTL);
        let sent_before_the_pause = Instant::now() + TTL / 3;
        advance(2 * TTL).await;
        assert!(!validity.hold(TOKEN) && !validity.has_ended());
        validity.extend(sent_before_the_pause + TTL);
        assert!(!validity.hold(TOKEN));
        validity.extend(Instant::now() + TTL);
        assert!(validity.hold(TOKEN));
    }

    #[tokio::test(start_paused = true)]
    async fn ended_lease_is_invalid_at_once_and_for_ever() {
        let mut validity = Validity::new(Instant::now() + TTL);
        validity.end();
        validity.extend(Instant::now() + TTL);
        assert!(validity.has_ended() && !validity.hold(TOKEN));
    }
}
