//! What the transactions of an import add to the limits of keys.

use std::collections::BTreeMap;

use super::KeyPattern;

/// The growth of each quota, and without a pattern that of the whole store.
pub type GrowthByQuota = BTreeMap<Option<KeyPattern>, Growth>;

/// What writes add to a quota or to the store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Growth {
    /// The new keys.
    pub keys: u64,
    /// The bytes of the written keys.
    pub written_bytes: u64,
    /// The bytes of the keys that they replace.
    pub replaced_bytes: u64,
}
