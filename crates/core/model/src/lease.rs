//! Leases of client processes, and the request keys that make each write take effect only once.

use std::{fmt, num::NonZeroU32, time::Duration};

use crate::{Incarnation, InvalidValue, LeaseId, LogTime, Owner, Revision, Sequence, limits};

/// Time within which a lease must be renewed: 2 s to 24 h, by default 15 s.
///
/// An `Option` of it also has four bytes: members store two for each lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeaseTtl(NonZeroU32);

/// How long a lapsed lease is retained, in log time: 1 s to 48 h, by default twice the TTL.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RemoveAfter(u64);

/// Result of a renewal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Renewal {
    /// The lease is live, at least for its TTL from the time of the request.
    Live,
    /// The lease had lapsed, and is live again with all its instances.
    Revived,
    /// The lease does not exist (any more).
    Unknown,
}

/// A lease as it was granted.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Lease {
    /// The id: the revision of the grant.
    pub id: LeaseId,
    /// The owner, if known.
    pub owner: Option<Owner>,
    /// The run of the owner.
    pub incarnation: Incarnation,
    /// Time within which it must be renewed.
    pub ttl: LeaseTtl,
    /// How long it is retained after a lapse.
    pub remove_after: RemoveAfter,
    /// How it was created.
    pub kind: LeaseKind,
    /// Wall-clock milliseconds since the Unix epoch when it was granted; for display only.
    pub granted_at_ms: u64,
}

/// How a lease was created.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum LeaseKind {
    /// Granted on request of a client process, which may attach several registrations.
    #[default]
    Granted,
    /// Created for a single registration, and removed with it.
    Own,
}

/// Whether a registration depends on a lease.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum Lifetime {
    /// It does not: it lasts until it is removed.
    #[default]
    Persistent,
    /// A new lease for this registration, with this TTL.
    Ttl(LeaseTtl),
    /// An existing lease, which may have other registrations.
    Lease(LeaseId),
}

/// A lapse: the lease was not renewed within its TTL.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Lapse {
    /// The revision at which the lapse was recorded.
    pub revision: Revision,
    /// The log time of that revision.
    pub at: LogTime,
    /// Until when the lapse is recent: one TTL later. Guards count and cover only recent lapses. The lapse of an
    /// unguarded lease is never recent: this is [`LogTime::ZERO`].
    pub recent_until: LogTime,
}

/// Identifies a write of a lease's holder, so that a retry returns the first outcome instead of taking effect again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct RequestKey {
    lease: LeaseId,
    sequence: Sequence,
    acked_below: Sequence,
}

// === impl LeaseTtl ===

impl LeaseTtl {
    /// Creates it from milliseconds.
    pub fn from_ms(ms: u64) -> Result<Self, InvalidValue> {
        let min = limits::LEASE_TTL_MS_MIN;
        let max = limits::LEASE_TTL_MS_MAX;
        let ttl = u32::try_from(ms).ok().and_then(NonZeroU32::new);
        let ttl = ttl.filter(|_| (min..=max).contains(&ms)).map(Self);
        ttl.ok_or_else(|| {
            let problem = format!("{ms} ms is not one of {min}–{max}");
            InvalidValue::new("time to live", problem)
        })
    }

    /// The duration in milliseconds.
    pub const fn as_ms(self) -> u64 {
        self.0.get() as u64
    }
}

impl Default for LeaseTtl {
    fn default() -> Self {
        Self::from_ms(limits::LEASE_TTL_MS_DEFAULT).expect("the default is allowed")
    }
}

impl TryFrom<Duration> for LeaseTtl {
    type Error = InvalidValue;

    fn try_from(ttl: Duration) -> Result<Self, InvalidValue> {
        Self::from_ms(u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX))
    }
}

impl From<LeaseTtl> for Duration {
    fn from(ttl: LeaseTtl) -> Self {
        Self::from_millis(ttl.as_ms())
    }
}

impl fmt::Display for LeaseTtl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ms", self.as_ms())
    }
}

// === impl RemoveAfter ===

impl RemoveAfter {
    /// The default for a lease with this TTL: twice as long.
    #[must_use]
    pub const fn default_for(ttl: LeaseTtl) -> Self {
        Self(2 * ttl.as_ms())
    }

    /// Creates it from milliseconds.
    pub fn from_ms(ms: u64) -> Result<Self, InvalidValue> {
        let min = limits::REMOVE_AFTER_MS_MIN;
        let max = limits::REMOVE_AFTER_MS_MAX;
        if (min..=max).contains(&ms) {
            return Ok(Self(ms));
        }
        let problem = format!("{ms} ms is not one of {min}–{max}");
        Err(InvalidValue::new("time until a lapsed lease is removed", problem))
    }

    /// The duration in milliseconds.
    pub const fn as_ms(self) -> u64 {
        self.0
    }
}

impl TryFrom<Duration> for RemoveAfter {
    type Error = InvalidValue;

    fn try_from(time: Duration) -> Result<Self, InvalidValue> {
        Self::from_ms(u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
    }
}

impl fmt::Display for RemoveAfter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ms", self.0)
    }
}

// === impl Renewal ===

impl Renewal {
    /// The name in lower case.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Live => "live",
            Self::Revived => "revived",
            Self::Unknown => "unknown",
        }
    }
}

impl fmt::Display for Renewal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

// === impl RequestKey ===

impl RequestKey {
    /// Creates the key of the write with the number `sequence`. The client will not retry writes below `acked_below`,
    /// which must not be above `sequence`.
    pub fn new(lease: LeaseId, sequence: Sequence, acked_below: Sequence) -> Result<Self, InvalidValue> {
        if acked_below > sequence {
            let problem = format!("acknowledged below {acked_below}, which is above its own sequence {sequence}");
            return Err(InvalidValue::new("request key", problem));
        }
        Ok(Self {
            lease,
            sequence,
            acked_below,
        })
    }

    /// The lease of the client.
    pub fn lease(&self) -> LeaseId {
        self.lease
    }

    /// The number of the write within the lease.
    pub fn sequence(&self) -> Sequence {
        self.sequence
    }

    /// The client will not retry writes below this number.
    pub fn acked_below(&self) -> Sequence {
        self.acked_below
    }

    /// The lowest sequence for which outcomes are retained after this write.
    #[must_use]
    pub fn window_start(&self) -> Sequence {
        let lowest = self.sequence.minus(limits::OUTCOME_WINDOW - 1);
        lowest.max(self.acked_below)
    }
}

impl fmt::Display for RequestKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "write {} of lease {}", self.sequence, self.lease)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sequence(number: u64) -> Sequence {
        number.try_into().unwrap()
    }

    fn key(number: u64, acked_below: u64) -> Result<RequestKey, InvalidValue> {
        RequestKey::new(LeaseId::new(7), sequence(number), sequence(acked_below))
    }

    #[test]
    fn ttl_is_2_seconds_to_a_day() {
        for (ms, fits) in [(1_999, false), (2_000, true), (86_400_000, true), (86_400_001, false)] {
            assert_eq!(LeaseTtl::from_ms(ms).is_ok(), fits, "{ms}");
        }
        assert_eq!(LeaseTtl::default().as_ms(), 15_000);
        assert_eq!(Duration::from(LeaseTtl::default()), Duration::from_secs(15));
        assert!(LeaseTtl::try_from(Duration::MAX).is_err());
    }

    #[test]
    fn remove_after_is_1_second_to_2_days_and_twice_the_ttl_by_default() {
        for (ms, fits) in [(999, false), (1_000, true), (172_800_000, true), (172_800_001, false)] {
            assert_eq!(RemoveAfter::from_ms(ms).is_ok(), fits, "{ms}");
        }
        for ttl_ms in [limits::LEASE_TTL_MS_MIN, limits::LEASE_TTL_MS_MAX] {
            let twice = RemoveAfter::default_for(LeaseTtl::from_ms(ttl_ms).unwrap());
            assert_eq!(RemoveAfter::from_ms(2 * ttl_ms), Ok(twice));
        }
        assert!(RemoveAfter::try_from(Duration::MAX).is_err());
    }

    #[test]
    fn request_key_cannot_acknowledge_its_own_write() {
        assert!(key(5, 5).is_ok());
        assert!(key(5, 6).is_err());
    }

    #[test]
    fn outcome_window_covers_the_last_1024_sequences() {
        for (number, acked_below, start) in [
            (1, 1, 1),
            (1_024, 1, 1),
            (1_025, 1, 2),
            (2_000, 1_500, 1_500),
            (u64::MAX, 1, u64::MAX - 1_023),
        ] {
            assert_eq!(
                key(number, acked_below).unwrap().window_start(),
                sequence(start),
                "{number}"
            );
        }
    }
}
