//! The levels that have introduced the rules up to [`FeatureLevel::SERVED`].
//!
//! An old data directory has entries that were accepted under older rules, and its members are at different positions.
//! So the state machine replays each entry by the rules of its level. No code that serves requests depends on them.

use crate::FeatureLevel;

/// The level from which instance ids can have a colon, and host names an underscore.
pub const WIDER_NAMES: FeatureLevel = FeatureLevel::new(1);

/// The level from which access can be controlled.
pub const ACCESS: FeatureLevel = FeatureLevel::new(2);

/// The level from which commands name their sender, and the state machine decides who may use a lease.
pub const SENDERS: FeatureLevel = FeatureLevel::new(3);

/// The level from which there are atomic batches, and checks have options.
pub const ATOMIC: FeatureLevel = FeatureLevel::new(3);

/// The level from which the membership contains the names of members.
pub const MEMBER_NAMES: FeatureLevel = FeatureLevel::new(3);

/// The level from which there are keys and locks.
pub const KEYS: FeatureLevel = FeatureLevel::new(3);

/// The level from which services have a minimum of available instances, and versions have overrides.
pub const GOVERNANCE: FeatureLevel = FeatureLevel::new(3);

/// The level from which there are leases whose instances guards neither count nor keep.
pub const UNGUARDED_LEASES: FeatureLevel = FeatureLevel::new(3);

/// The level from which there are copies of instances, and rules for mirrors.
pub const MIRRORS: FeatureLevel = FeatureLevel::new(3);

/// The level at which mirrors claim their origins, and at which no copy counts when the minimum judges a drain.
pub const CLAIMS: FeatureLevel = FeatureLevel::new(4);

/// The level from which the state machine decides about all traffic.
pub const TRAFFIC: FeatureLevel = FeatureLevel::new(4);

/// The level from which a drain or a disable outlasts the expiry of its instance.
pub const RETAINED_DRAINS: FeatureLevel = FeatureLevel::new(4);

/// The level from which a critical check without a TTL has the output of its last report.
pub const FAILURE_OUTPUTS: FeatureLevel = FeatureLevel::new(4);

/// The level from which a healthy initial result does not apply to a probe that has failed.
pub const FAILED_PROBES: FeatureLevel = FeatureLevel::new(4);

/// The level from which neither locks nor the deletions of other prefixes block a rollback.
pub const UNDO: FeatureLevel = FeatureLevel::new(4);

/// The level from which objects without a name count towards the token that created them.
pub const TOKEN_SHARES: FeatureLevel = FeatureLevel::new(4);

/// The level from which the write of a role can have a condition.
pub const ROLE_CONDITIONS: FeatureLevel = FeatureLevel::new(4);

/// The level from which instances can be [large](crate::InstanceSpec::is_large).
pub const LARGE_INSTANCES: FeatureLevel = FeatureLevel::new(4);

/// The level from which there are prepared queries.
pub const QUERIES: FeatureLevel = FeatureLevel::new(4);

/// The level from which tokens can have imported secrets.
pub const IMPORTED_TOKENS: FeatureLevel = FeatureLevel::new(4);

/// The level from which log entries have the times, authors and causes for the timeline.
pub const TIMELINE: FeatureLevel = FeatureLevel::new(4);

/// The level from which the membership contains spares and zones.
pub const SPARES: FeatureLevel = FeatureLevel::new(4);

/// The level from which there are quotas.
pub const QUOTAS: FeatureLevel = FeatureLevel::new(4);
