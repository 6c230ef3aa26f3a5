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
    /// The level of an empty state, and of the first release.
    pub const ZERO: Self = Self(0);

    /// The lowest level at which a cluster serves clients. Lower ones [only replay](crate::old_rules).
    pub const SERVED: Self = Self(4);

    /// The highest level that this version supports.
    ///
    /// | level | adds |
    /// |---|---|
    /// | 5 | suspect instances are the last resort; lapsed instances give way in a full quota |
    /// | 5 | a drain ends when another host takes its id; all recovered guards end at once |
    /// | 5 | the cluster records how long its clients can keep an old state |
    /// | 5 | members check the host of a service that the Consul API registers without a check |
    /// | 5 | a rollback in steps is checked as a whole, and keeps the versions that it needs |
    /// | 5 | the cluster records the time of its last backup; a full disk is a cause of leaders and exchanges |
    /// | 5 | issuers of JWTs, entries that name the identity of a JWT, and the sources of objects |
    pub const NEWEST: Self = Self(5);

    /// The level from which the state has issuers, and the sources of objects.
    pub const LOGINS: Self = Self(5);

    /// The level from which all members can run the [check of a host](crate::Check::of_host).
    pub const HOST_CHECKS: Self = Self(5);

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
