//! The secret that identifies the holder of a lease without a token.

use std::{array, fmt, num::NonZeroU64};

use quorate_model::{Incarnation, InvalidValue, Owner};
use ring::digest::{SHA256, digest};

use crate::{
    convert::{
        InvalidField,
        field::{FieldContext as _, optional},
    },
    registry as pb,
};

/// An owner, and the secret whose hash is the incarnation of a lease, or is stored with it. See `Leases.ReportDenial`.
#[derive(Clone, PartialEq, Eq)]
pub struct LeaseSecret {
    owner: Option<Owner>,
    text: String,
}

/// The first bytes of the SHA-256 hash.
fn hash<const LEN: usize>(data: &[u8]) -> [u8; LEN] {
    let hashed = digest(&SHA256, data);
    array::from_fn(|index| hashed.as_ref()[index])
}

// === impl LeaseSecret ===

impl LeaseSecret {
    /// Derives a secret from an unpredictable seed, which it does not reveal.
    pub fn new(owner: Option<Owner>, seed: &[u8]) -> Self {
        let text = format!("{:032x}", u128::from_be_bytes(hash(seed)));
        Self { owner, text }
    }

    /// The owner of the lease.
    pub fn owner(&self) -> Option<&Owner> {
        self.owner.as_ref()
    }

    /// The hash for an incarnation. Readers see it, so the owner is its salt.
    pub fn incarnation(&self) -> Incarnation {
        self.salted_hash(self.owner().map_or("", Owner::as_str))
    }

    /// The hash that is stored with a lease. It stays the same when the owner changes.
    pub fn stored_hash(&self) -> Incarnation {
        self.salted_hash("")
    }

    /// 53 bits, which all JSON parsers read exactly.
    fn salted_hash(&self, salt: &str) -> Incarnation {
        let bits = u64::from_be_bytes(hash(&[self.text.as_bytes(), salt.as_bytes()].concat()));
        Incarnation::new(NonZeroU64::new(bits >> 11).unwrap_or(NonZeroU64::MIN))
    }
}

/// Hides the secret.
impl fmt::Debug for LeaseSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LeaseSecret")
            .field("owner", &self.owner)
            .finish_non_exhaustive()
    }
}

impl TryFrom<pb::ReportDenialRequest> for LeaseSecret {
    type Error = InvalidField;

    fn try_from(message: pb::ReportDenialRequest) -> Result<Self, InvalidField> {
        if message.secret.len() != 32 {
            return Err(InvalidValue::new("secret", "it must have 32 bytes")).field("secret");
        }
        Ok(Self {
            owner: optional("owner", message.owner)?,
            text: message.secret,
        })
    }
}

impl From<LeaseSecret> for pb::ReportDenialRequest {
    fn from(secret: LeaseSecret) -> Self {
        Self {
            owner: secret.owner().map_or_default(Owner::to_string),
            secret: secret.text,
            ..Self::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_are_the_documented_ones() {
        let secret = LeaseSecret::new("pod".parse().ok(), b"seed");
        assert_eq!(secret.incarnation().get(), 4_426_981_787_245_111);
        assert_eq!(secret.stored_hash().get(), 2_784_600_146_687_471);
    }
}
