//! Ids and other numbers, each with a type of its own, so that they cannot be confused.

use std::{fmt, num::NonZeroU64, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::InvalidValue;

/// Declares an id type. `decimal` ids are any `u64`, `nonzero` ids any but 0, `hex` ids are `u128` with 32 hex digits.
macro_rules! id {
    (@struct $(#[$doc:meta])* $name:ident($inner:ty): $($derive:ident),*) => {
        $(#[$doc])*
        #[derive($($derive,)* Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name($inner);

        impl $name {
            /// Creates it from a number.
            pub const fn new(value: $inner) -> Self {
                Self(value)
            }
        }
    };

    ($(#[$doc:meta])* decimal $name:ident) => {
        id!(@struct $(#[$doc])* $name(u64): Debug, Default);

        impl $name {
            /// The lowest value. Never assigned.
            pub const ZERO: Self = Self(0);

            /// The number.
            pub const fn get(self) -> u64 {
                self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }

        impl FromStr for $name {
            type Err = InvalidValue;

            fn from_str(text: &str) -> Result<Self, InvalidValue> {
                parse_decimal(stringify!($name), text).map(Self)
            }
        }
    };

    ($(#[$doc:meta])* nonzero $name:ident) => {
        id!(@struct $(#[$doc])* $name(NonZeroU64): Debug);

        impl $name {
            /// The number, never 0.
            pub const fn get(self) -> u64 {
                self.0.get()
            }
        }

        impl TryFrom<u64> for $name {
            type Error = InvalidValue;

            fn try_from(value: u64) -> Result<Self, InvalidValue> {
                NonZeroU64::new(value)
                    .map(Self)
                    .ok_or_else(|| InvalidValue::new(stringify!($name), "0 is not allowed; use 1 or more"))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }

        impl FromStr for $name {
            type Err = InvalidValue;

            fn from_str(text: &str) -> Result<Self, InvalidValue> {
                parse_decimal(stringify!($name), text)?.try_into()
            }
        }
    };

    ($(#[$doc:meta])* hex $name:ident) => {
        id!(@struct $(#[$doc])* $name(u128):);

        impl $name {
            /// The number.
            pub const fn get(self) -> u128 {
                self.0
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!(stringify!($name), "({})"), self)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:032x}", self.0)
            }
        }

        impl FromStr for $name {
            type Err = InvalidValue;

            fn from_str(text: &str) -> Result<Self, InvalidValue> {
                parse_hex(stringify!($name), text).map(Self)
            }
        }
    };
}

id! {
    /// Permanent id of a cluster: a random number from its bootstrap.
    hex ClusterId
}

id! {
    /// Random number of a joining process. It ensures that retries get the same member id.
    hex JoinNonce
}

id! {
    /// Hash of the whole replicated state. Equal on all members that applied the same entries.
    hex StateHash
}

id! {
    /// Distinguishes the histories of a cluster: a restore from a snapshot starts a new epoch.
    decimal Epoch
}

id! {
    /// A term of the raft log.
    decimal Term
}

id! {
    /// An index of the raft log.
    decimal LogIndex
}

id! {
    /// A version of the catalog: the base of the cluster plus the log index of the entry that created it.
    decimal Revision
}

id! {
    /// Identifies one registration of an instance id: the revision at which it began.
    decimal Generation
}

id! {
    /// Id of a subscription within its stream, assigned by the client.
    nonzero SubscriptionId
}

id! {
    /// Identifies a watching client across its streams: a random number.
    nonzero SessionId
}

id! {
    /// Id of a lease: the revision of its grant.
    decimal LeaseId
}

id! {
    /// Number of a write within its lease, counted from 1.
    nonzero Sequence
}

id! {
    /// Id of a member. Assigned from 1, and never reused.
    nonzero MemberId
}

id! {
    /// Identifies a run of an owner's process: a random number from its start.
    nonzero Incarnation
}

id! {
    /// Identifies a run of a node's process: a random number from its start.
    nonzero RunId
}

// === impl Revision ===

impl Revision {
    /// The revision of the log entry at `index` in a cluster with revisions from `base` on.
    #[must_use]
    pub const fn at(base: Self, index: LogIndex) -> Self {
        Self(base.0.saturating_add(index.0))
    }

    /// The log index of this revision in such a cluster. 0, if the revision is not higher than `base`.
    #[must_use]
    pub const fn index(self, base: Self) -> LogIndex {
        LogIndex(self.0.saturating_sub(base.0))
    }
}

// === impl Generation ===

impl Generation {
    /// The revision at which the registration began.
    pub const fn revision(self) -> Revision {
        Revision(self.0)
    }
}

impl From<Revision> for Generation {
    fn from(revision: Revision) -> Self {
        Self(revision.0)
    }
}

// === impl LeaseId ===

impl From<Revision> for LeaseId {
    fn from(revision: Revision) -> Self {
        Self(revision.0)
    }
}

// === impl Sequence ===

impl Sequence {
    /// The sequence of the first write.
    pub const FIRST: Self = Self(NonZeroU64::MIN);

    /// The highest sequence.
    pub const LAST: Self = Self(NonZeroU64::MAX);

    /// The sequence `count` lower than this one, or the first one.
    #[must_use]
    pub const fn minus(self, count: u64) -> Self {
        match NonZeroU64::new(self.0.get().saturating_sub(count)) {
            Some(number) => Self(number),
            None => Self::FIRST,
        }
    }

    /// The next sequence. The last one returns itself.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

// === impl StateHash ===

impl StateHash {
    /// The hash of a state without objects.
    pub const EMPTY: Self = Self(0);

    /// The hash after an object is added.
    #[must_use]
    pub const fn plus(self, object: u128) -> Self {
        Self(self.0.wrapping_add(object))
    }

    /// The hash after an object is removed.
    #[must_use]
    pub const fn minus(self, object: u128) -> Self {
        Self(self.0.wrapping_sub(object))
    }
}

impl Default for StateHash {
    fn default() -> Self {
        Self::EMPTY
    }
}

// === impl MemberId ===

impl MemberId {
    /// The member that bootstraps the cluster.
    pub const FIRST: Self = Self(NonZeroU64::MIN);

    /// The next id, or `None` after the last one.
    #[must_use]
    pub const fn next(self) -> Option<Self> {
        match self.0.checked_add(1) {
            Some(id) => Some(Self(id)),
            None => None,
        }
    }
}

fn parse_decimal(what: &'static str, text: &str) -> Result<u64, InvalidValue> {
    let digits = text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse()
        .ok()
        .filter(|_| digits)
        .ok_or_else(|| InvalidValue::new(what, format!("{text:?} is not a whole number from 0 to {}", u64::MAX)))
}

fn parse_hex(what: &'static str, text: &str) -> Result<u128, InvalidValue> {
    let digits = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    u128::from_str_radix(text, 16)
        .ok()
        .filter(|_| digits)
        .ok_or_else(|| InvalidValue::new(what, format!("{text:?} is not 32 hexadecimal digits")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zero_is_rejected_as_member_or_incarnation() {
        assert!(MemberId::try_from(0).is_err());
        assert!("0".parse::<Incarnation>().is_err());
        assert_eq!(MemberId::try_from(1).unwrap(), MemberId::FIRST);
    }

    #[test]
    fn last_member_id_has_no_successor() {
        assert_eq!(MemberId::FIRST.next().map(MemberId::get), Some(2));
        assert_eq!(MemberId::try_from(u64::MAX).unwrap().next(), None);
    }

    #[test]
    fn decimal_ids_accept_digits_only() {
        assert_eq!("18446744073709551615".parse(), Ok(Revision::new(u64::MAX)));
        for bad in ["", "+1", "-1", " 1", "1.0", "18446744073709551616"] {
            assert!(bad.parse::<Revision>().is_err(), "{bad:?}");
        }
    }

    #[test]
    fn hex_ids_have_32_digits() {
        let id = ClusterId::new(0xAB);
        assert_eq!(id.to_string(), "000000000000000000000000000000ab");
        assert_eq!(id.to_string().parse(), Ok(id));
        for bad in [
            "",
            "ab",
            "+00000000000000000000000000000ab",
            "0x0000000000000000000000000000ab",
        ] {
            assert!(bad.parse::<ClusterId>().is_err(), "{bad:?}");
        }
    }

    #[test]
    fn revision_saturates() {
        let top = Revision::new(u64::MAX);
        assert_eq!(Revision::at(top, LogIndex::new(1)), top);
    }

    #[test]
    fn state_hash_does_not_depend_on_order() {
        let (one, two) = (u128::MAX - 1, u128::MAX / 2);
        let sum = StateHash::EMPTY.plus(one).plus(two);
        assert_eq!(sum, StateHash::EMPTY.plus(two).plus(one));
        assert_eq!(sum.minus(one).minus(two), StateHash::EMPTY);
    }
}
