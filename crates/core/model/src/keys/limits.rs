//! The limits of keys and locks, with their reasons.

/// Maximum length of a key, in bytes.
pub const KEY_LEN_MAX: usize = 1 << 10;

/// Maximum length of a value, in bytes: that of Consul. Two of them fit into a request.
pub const VALUE_LEN_MAX: usize = 512 << 10;

/// Maximum length of a comment, in bytes. Enough for a sentence and a link.
pub const COMMENT_LEN_MAX: usize = 256;

/// Maximum number of operations of a transaction, and of its conditions.
pub const OPERATIONS_MAX: usize = 1_000;

/// Maximum size of the log entry of a transaction, in bytes: the longest request, and what members add to it.
pub const TRANSACTION_LEN_MAX: usize = crate::limits::REQUEST_LEN_MAX + (64 << 10);

/// Maximum number of keys that a transaction changes, and of versions that it purges. A member applies nothing else
/// meanwhile.
pub const CHANGES_MAX: usize = 10_000;

/// Maximum number of keys of a cluster. Every member has them in memory.
pub const KEYS_MAX: usize = 500_000;

/// Default size of all keys with their values and comments, in bytes.
pub const STORE_LEN_DEFAULT: u64 = 256 << 20;

/// The highest setting for that size, in bytes. A new member needs the whole store as one snapshot.
pub const STORE_LEN_MAX: u64 = 2 << 30;

/// Size of all earlier versions, in bytes, above which some are dropped.
pub const HISTORY_LEN_MAX: u64 = 64 << 20;

/// The same while a rollback takes several steps. Enough to replace all values of a store with the default size.
pub const EXTENDED_HISTORY_LEN_MAX: u64 = 512 << 20;

/// Default number of earlier versions of a key.
pub const HISTORY_DEPTH_DEFAULT: u8 = 10;

/// Maximum number of earlier versions of a key. Each write of the key counts them.
pub const HISTORY_DEPTH_MAX: u8 = 100;

/// Maximum number of prefixes with a depth of their own that one token can reach. One response lists them.
pub const DEPTH_RULES_MAX: usize = 100;

/// The same below one top-level prefix, so that its writers leave some to others.
pub const DEPTH_RULES_PER_GROUP_MAX: usize = DEPTH_RULES_MAX / 2;

/// Maximum number of deleted keys that are remembered, so that a rollback finds them.
pub const DELETIONS_MAX: usize = 100_000;

/// Maximum number of keys that a lease holds. All changes by its lapse fit into one log entry.
pub const KEYS_PER_LEASE_MAX: usize = 256;

/// Maximum length of the value of a lock that a full store or disk still accepts, in bytes. Enough for an address.
pub const SMALL_LOCK_LEN_MAX: usize = 1 << 10;

/// Maximum TTL of a lease that holds locks, in milliseconds. A lock that is broken stays unavailable for as long.
pub const LOCK_TTL_MS_MAX: u64 = 600_000;

/// Maximum lock delay, in milliseconds: that of Consul.
pub const LOCK_DELAY_MS_MAX: u64 = 60_000;

/// Number of delayed keys from which no more locks are acquired.
pub const DELAYS_MAX: usize = 100_000;

/// Number of held or delayed keys below one top-level prefix from which no more locks are acquired there. So its writers
/// cannot reach [`DELAYS_MAX`].
pub const LOCKS_PER_GROUP_MAX: usize = DELAYS_MAX / 2;

/// Maximum time for which a request waits for a lock, in milliseconds. Proxies end longer requests.
pub const LOCK_WAIT_MS_MAX: u64 = 60_000;

/// Maximum length of the key in the pattern of a rule, in bytes. A role has to fit into a log entry.
pub const PATTERN_LEN_MAX: usize = 256;
