//! The feature level: which rules and formats all members of a cluster use.

use std::fmt;

/// The version of the replicated rules and stored formats that a cluster uses.
///
/// Every member supports all levels up to [`FeatureLevel::NEWEST`]. The cluster uses one of them, which is part of the
/// replicated state: it starts at the newest level of its first member, and an operator raises it once all members run
/// a version that supports the next one. Everything that changes stored bytes or the result of an applied entry depends
/// on the level in use, so that members of different versions have the same state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FeatureLevel(u8);

impl FeatureLevel {
    /// The level of the first release, which has no feature levels.
    pub const ZERO: Self = Self(0);

    /// The highest level that this version supports.
    ///
    /// | level | adds |
    /// |---|---|
    /// | 1 | instance ids with a colon (`host:8080`) |
    /// | 1 | host names with an underscore |
    /// | 1 | no minimum of instances for a service unless an operator sets one |
    /// | 1 | log frames that begin and end with a non-zero byte |
    /// | 2 | roles, tokens and the enforcement of access control |
    /// | 3 | commands name their sender, and a lease records the `register` patterns of the caller that granted it |
    /// | 3 | atomic batches, and options of checks |
    /// | 3 | names of members |
    /// | 3 | keys, locks and their rules; log entries above 64 KiB |
    /// | 3 | a minimum of available instances, and overrides of versions |
    /// | 3 | unguarded leases |
    /// | 3 | copies of instances, and rules for mirrors |
    /// | 4 | nodes, weights for warnings and `Meta.version` affect all APIs; the minimum judges cleared overrides |
    /// | 4 | shares of tokens; ending a lease of locks needs permission for all its keys |
    /// | 4 | conditions for the writes of roles |
    /// | 4 | claims of mirrors; copies that stay suspect lose their traffic; no copy counts for a drain |
    /// | 4 | quotas |
    /// | 4 | spares, and zones of members |
    /// | 4 | log entries have a wall-clock time, the address of their caller, and the cause of a new leader |
    /// | 4 | tokens with imported secrets |
    /// | 4 | prepared queries |
    /// | 4 | instances with more tags and metadata |
    /// | 4 | prefixes of keys share no limit by a hash, and neither locks nor other prefixes block a rollback |
    /// | 4 | a healthy initial result does not apply to a probe that has failed |
    /// | 5 | suspect instances are the last resort; lapsed instances give way in a full quota |
    /// | 5 | a drain ends when another host takes its id; all recovered guards end at once |
    /// | 5 | the cluster records how long its clients can keep an old state |
    /// | 5 | members check the host of a service that the Consul API registers without a check |
    /// | 5 | a rollback in steps is checked as a whole, and keeps the versions that it needs |
    /// | 5 | the cluster records the time of its last backup; a full disk is a cause of leaders and exchanges |
    pub const NEWEST: Self = Self(5);

    /// The level from which all members can run the [check of a host](crate::Check::of_host).
    pub const HOST_CHECKS: Self = Self(5);

    /// The level from which access can be controlled.
    pub const ACCESS: Self = Self(2);

    /// The level from which commands name their sender, and the state machine decides who may use a lease.
    pub const SENDERS: Self = Self(3);

    /// The level from which there are atomic batches, and checks have options.
    pub const ATOMIC: Self = Self(3);

    /// The level from which the membership contains the names of members.
    pub const MEMBER_NAMES: Self = Self(3);

    /// The level from which there are keys and locks.
    pub const KEYS: Self = Self(3);

    /// The level from which services have a minimum of available instances, and versions have overrides.
    pub const GOVERNANCE: Self = Self(3);

    /// The level from which there are leases whose instances guards neither count nor keep.
    pub const UNGUARDED_LEASES: Self = Self(3);

    /// The level from which there are copies of instances, and rules for mirrors.
    pub const MIRRORS: Self = Self(3);

    /// The level at which mirrors claim their origins, and at which no copy counts when the minimum judges a drain.
    pub const CLAIMS: Self = Self(4);

    /// The level from which the state machine decides about all traffic.
    pub const TRAFFIC: Self = Self(4);

    /// The level from which a drain or a disable outlasts the expiry of its instance.
    pub const RETAINED_DRAINS: Self = Self(4);

    /// The level from which a critical check without a TTL has the output of its last report.
    pub const FAILURE_OUTPUTS: Self = Self(4);

    /// The level from which a healthy initial result does not apply to a probe that has failed.
    pub const FAILED_PROBES: Self = Self(4);

    /// The level from which neither locks nor the deletions of other prefixes block a rollback.
    pub const UNDO: Self = Self(4);

    /// The level from which objects without a name count towards the token that created them.
    pub const TOKEN_SHARES: Self = Self(4);

    /// The level from which the write of a role can have a condition.
    pub const ROLE_CONDITIONS: Self = Self(4);

    /// The level from which instances can be [large](crate::InstanceSpec::is_large).
    pub const LARGE_INSTANCES: Self = Self(4);

    /// The level from which there are prepared queries.
    pub const QUERIES: Self = Self(4);

    /// The level from which tokens can have imported secrets.
    pub const IMPORTED_TOKENS: Self = Self(4);

    /// The level from which log entries have the times, authors and causes for the timeline.
    pub const TIMELINE: Self = Self(4);

    /// The level from which the membership contains spares and zones.
    pub const SPARES: Self = Self(4);

    /// The level from which there are quotas.
    pub const QUOTAS: Self = Self(4);

    /// The level from which followers forward commands on streams.
    pub const PROPOSAL_STREAMS: Self = Self(4);

    /// The level from which an automatic guard gives its instances traffic only as the last resort.
    pub const LAST_RESORT: Self = Self(5);

    /// The level from which a drain ends when another host takes its id.
    pub const DRAIN_HOLDERS: Self = Self(5);

    /// The level from which the state has the longest [bound](crate::client_bounds) of the clients of the cluster.
    pub const CLIENT_BOUND: Self = Self(5);

    /// The level from which a rollback in steps is checked as a whole, and keeps the versions that it needs.
    pub const COMPLETE_ROLLBACKS: Self = Self(5);

    /// The level from which the state has the time of the last backup.
    pub const BACKUP_TIME: Self = Self(5);

    /// The level from which log entries can name a full disk as the cause of a new leader or of an exchange.
    pub const DISK_CAUSES: Self = Self(5);

    /// The level with this number, which may be higher than this version supports.
    pub const fn new(level: u8) -> Self {
        Self(level)
    }

    /// The number of the level.
    pub const fn get(self) -> u8 {
        self.0
    }

    /// Whether this version supports the level.
    pub fn is_supported(self) -> bool {
        self <= Self::NEWEST
    }
}

impl fmt::Display for FeatureLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
