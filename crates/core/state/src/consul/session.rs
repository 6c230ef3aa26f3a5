//! Sessions of the Consul API. Each is a strict lease.

use std::sync::{Arc, LazyLock};

use quorate_model::{
    CheckName, Incarnation, InstanceKey, InvalidValue, LeaseTtl, Owner, keys::LockDelay, limits::LEASE_TTL_MS_MAX,
};

/// Maximum number of sessions of a token, see [`Counted`](crate::Counted). Their list fits into one response.
pub(crate) const SESSIONS_MAX: usize = 50_000;

/// Maximum number of sessions with neither a TTL nor a dependency. A program that leaks them leaves the rest to others.
pub(crate) const ENDLESS_SESSIONS_MAX: usize = 10_000;

/// Maximum number of sessions with dependencies. One entry may have to end all of them.
pub(crate) const DEPENDENT_SESSIONS_MAX: usize = 10_000;

/// Maximum number of keys that those sessions hold beyond the first one of each.
pub(crate) const DEPENDENT_LOCKS_MAX: usize = 10_000;

/// The owner of the leases of sessions.
pub(crate) static SESSION_OWNER: LazyLock<Owner> =
    LazyLock::new(|| "consul-session".parse().expect("the name is a valid owner"));

/// What distinguishes a session from other strict leases. Its locks are advisory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsulSession {
    /// The name of its node.
    pub node: String,
    /// The attributes that only the Consul API reads.
    pub description: String,
    /// The TTL that its client has requested. It lives twice as long; without one, it never lapses.
    pub ttl: Option<LeaseTtl>,
    /// Whether its end deletes its keys, instead of releasing them.
    pub deletes_keys: bool,
    /// It ends in the entry after which one of them no longer holds.
    pub dependencies: Vec<Dependency>,
}

/// A session depends on the existence of an instance, and possibly on its health.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dependency {
    /// The instance.
    pub instance: InstanceKey,
    /// A check of the instance, which must be passing or warning.
    pub check: Option<CheckName>,
    /// Whether the lease of the instance must not lapse.
    pub needs_live_lease: bool,
}

/// The request for a session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionGrant {
    /// The random part of its id.
    pub nonce: Incarnation,
    /// The delay of its keys after its end.
    pub lock_delay: LockDelay,
    /// Its other properties.
    pub session: Arc<ConsulSession>,
    /// Wall-clock milliseconds since the Unix epoch at the proposer; for display only.
    pub granted_at_ms: u64,
}

/// The numbers of sessions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SessionCounts {
    /// All sessions.
    pub all: usize,
    /// Those that never end.
    pub endless: usize,
}

impl ConsulSession {
    /// Maximum number of checks of a session: those of two instances.
    pub const CHECKS_MAX: usize = 16;

    /// Maximum length of the node and the description together, in bytes. The sessions of a token then take 50 MiB.
    pub const TEXT_LEN_MAX: usize = 1 << 10;

    /// Whether only a request can end the session.
    pub fn never_ends(&self) -> bool {
        self.ttl.is_none() && self.dependencies.is_empty()
    }

    /// The milliseconds after a renewal at which the session lapses. Clients such as Patroni halve their TTL, because
    /// Consul doubles it.
    pub(crate) fn lifetime_ms(&self) -> Option<u64> {
        self.ttl.map(|ttl| 2 * ttl.as_ms())
    }

    /// The TTL of its lease, for display. Released clients reject a longer one than a day.
    pub(crate) fn lease_ttl(&self) -> Result<LeaseTtl, InvalidValue> {
        LeaseTtl::from_ms(self.lifetime_ms().unwrap_or(u64::MAX).min(LEASE_TTL_MS_MAX))
    }

    /// Rejects a session that is too large.
    pub fn check_size(&self) -> Result<(), InvalidValue> {
        // The record of an external node is one more dependency.
        if self.node.len() + self.description.len() <= Self::TEXT_LEN_MAX
            && self.dependencies.len() <= Self::CHECKS_MAX + 1
        {
            return Ok(());
        }
        let len = Self::TEXT_LEN_MAX;
        let checks = Self::CHECKS_MAX;
        let problem = format!("it has over {checks} checks, or over {len} bytes of attributes: shorten its name");
        Err(InvalidValue::new("session", problem))
    }
}
