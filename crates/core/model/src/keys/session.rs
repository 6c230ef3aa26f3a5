//! The ids of the sessions of the Consul API.

use std::{fmt, str::FromStr};

use crate::{InvalidValue, LeaseId};

/// The lengths of the groups of digits in a UUID.
const GROUP_LENS: [usize; 5] = [8, 4, 4, 4, 12];

/// The id of a session of the Consul API: a UUID that consists of a random number and the id of a strict lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConsulSessionId {
    nonce: u64,
    lease: LeaseId,
}

impl ConsulSessionId {
    /// The id that no session has.
    pub const NIL: Self = Self::new(0, LeaseId::new(0));

    /// Creates an id. The nonce is the incarnation of the lease; 0 stands for a lease that is not a session.
    pub const fn new(nonce: u64, lease: LeaseId) -> Self {
        Self { nonce, lease }
    }

    /// The random number, which distinguishes the sessions of different clusters.
    pub const fn nonce(self) -> u64 {
        self.nonce
    }

    /// The strict lease.
    pub const fn lease(self) -> LeaseId {
        self.lease
    }
}

impl fmt::Display for ConsulSessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let high = self.nonce;
        let low = self.lease.get();
        let first = high >> 32;
        let second = (high >> 16) & 0xFFFF;
        let third = high & 0xFFFF;
        let fourth = low >> 48;
        let fifth = low & 0xFFFF_FFFF_FFFF;
        write!(f, "{first:08x}-{second:04x}-{third:04x}-{fourth:04x}-{fifth:012x}")
    }
}

impl FromStr for ConsulSessionId {
    type Err = InvalidValue;

    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        let is_uuid = text.split('-').map(str::len).eq(GROUP_LENS)
            && text.bytes().all(|byte| byte == b'-' || byte.is_ascii_hexdigit());
        let digits = is_uuid.then(|| text.replace('-', ""));
        let half = |start: usize| u64::from_str_radix(&digits.as_ref()?[start..start + 16], 16).ok();
        let id = half(0).zip(half(16));
        id.map(|(nonce, lease)| Self::new(nonce, LeaseId::new(lease)))
            .ok_or_else(|| InvalidValue::new("session", "it is not a UUID"))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn id_is_a_uuid_that_ends_with_its_lease() {
        let id = ConsulSessionId::new(0x0123_4567_89AB_CDEF, LeaseId::new(0x0001_0000_0000_002A));
        let text = "01234567-89ab-cdef-0001-00000000002a";
        assert_eq!((id.to_string().as_str(), text.parse()), (text, Ok(id)));
        for other in ["", &text[1..], &text.replace('-', "0"), &text.replacen('0', "+", 1)] {
            assert!(other.parse::<ConsulSessionId>().is_err(), "{other}");
        }
    }

    proptest! {
        #[test]
        fn text_parses_only_as_the_id_that_it_shows(text in "[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{11}.?") {
            prop_assert!(text.parse::<ConsulSessionId>().ok().is_none_or(|id| id.to_string().eq_ignore_ascii_case(&text)));
        }
    }
}
