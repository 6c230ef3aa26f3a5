//! Claims, which select the one process that writes the copies of an origin. See docs/adr/0044-mirrors.md.

use crate::InvalidValue;

/// Time without a renewal after which a spare takes over, in milliseconds. It has to catch up before copies are suspect.
pub const TTL_MS: u64 = 6_000;

/// Time after which suspect active copies are demoted, in milliseconds: longer than the restart of a mirror.
pub const DEMOTE_AFTER_MS: u64 = 30_000;

/// The identity of a source: hashes of its cluster id, or of the ids of its servers, which are replaced one by one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SourceId(Vec<u64>);

/// A request of a process about the claim of its origin.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClaimRequest {
    /// A random number. A process that has lost the claim draws a new one.
    pub process: u64,
    /// Its source.
    pub source: SourceId,
    /// Whether its copies are never demoted.
    pub keeps_suspect: bool,
    /// The requested change.
    pub action: ClaimAction,
}

/// A change of a claim.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClaimAction {
    /// Changes nothing.
    Observe,
    /// Takes the claim, also from a live holder with the same source.
    Take,
    /// Takes the claim if it has lapsed or was released, and else announces a spare.
    Wait,
    /// Renews the claim. Takes it only if the origin has none.
    Keep,
    /// The same, and records that the holder has caught up with its source.
    Confirm,
    /// Lets a spare take over at once.
    Release,
}

/// The relation of a process to a claim.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ClaimRole {
    /// The origin has no claim.
    #[default]
    Vacant,
    /// The process may write.
    Holder,
    /// The process has released the claim, and has no successor yet.
    Released,
    /// Another process was the last to take the claim.
    Spare,
    /// A process with another source still renews the claim or the copies. An observer also gets this role afterwards.
    Refused,
}

/// The result of a [`ClaimRequest`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClaimStatus {
    /// The role of the caller.
    pub role: ClaimRole,
    /// Whether the holder is live, and has caught up.
    pub is_served: bool,
    /// Whether a spare has announced itself since the claim was taken.
    pub has_spare: bool,
}

// === impl SourceId ===

impl SourceId {
    /// More than the servers of a datacenter of Consul.
    pub const HASHES_MAX: usize = 16;

    /// The hashes.
    pub fn hashes(&self) -> &[u64] {
        &self.0
    }

    /// Whether both identify the same source.
    pub fn overlaps(&self, other: &Self) -> bool {
        self.0.iter().any(|hash| other.0.contains(hash))
    }
}

impl TryFrom<Vec<u64>> for SourceId {
    type Error = InvalidValue;

    fn try_from(hashes: Vec<u64>) -> Result<Self, InvalidValue> {
        if hashes.len() > Self::HASHES_MAX {
            let problem = format!("it has {} hashes; send at most {}", hashes.len(), Self::HASHES_MAX);
            return Err(InvalidValue::new("source", problem));
        }
        Ok(Self(hashes))
    }
}

// === impl ClaimRequest ===

impl ClaimRequest {
    /// Creates it from its fields.
    pub const fn new(process: u64, source: SourceId, keeps_suspect: bool, action: ClaimAction) -> Self {
        Self {
            process,
            source,
            keeps_suspect,
            action,
        }
    }
}

// === impl ClaimStatus ===

impl ClaimStatus {
    /// Creates it from its fields.
    pub const fn new(role: ClaimRole, is_served: bool, has_spare: bool) -> Self {
        Self {
            role,
            is_served,
            has_spare,
        }
    }
}
