//! The leases that measure the TTLs of checks.
//!
//! An instance with TTL checks has a lease with their longest TTL, which every report renews. Several checks have to
//! expire independently, so each of them also has a *timer*: a lease without instances. The state machine maintains
//! the timers of checks with options. This module has those of registrations in the format of release 1.

use std::sync::LazyLock;

use quorate_consul_mapping::attributes::Attributes;
use quorate_model::{Checks, Incarnation, InstanceKey, Lease, Owner, limits};
use quorate_registry::{CHECK_TIMER_OWNER, ReadableCatalog};
use quorate_state::LeaseRecord;
use xxhash_rust::xxh3::xxh3_64;

/// How long a lapsed timer exists. Members have this time to mark its check as critical.
const TIMER_REMOVE_AFTER_MS: u64 = 3_600_000;

/// The owner of all timers.
pub(crate) static TIMER_OWNER: LazyLock<Owner> =
    LazyLock::new(|| CHECK_TIMER_OWNER.parse().expect("the name is valid"));

/// The settings of a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LeaseTimes {
    pub(crate) ttl_ms: u64,
    pub(crate) remove_after_ms: u64,
}

/// The lease of one of several TTL checks.
#[derive(Debug, Clone)]
pub(crate) struct Timer {
    /// The name of the check.
    pub(crate) check: String,
    /// Derived from the check, so that every member finds the lease without a stored id.
    pub(crate) incarnation: Incarnation,
    pub(crate) times: LeaseTimes,
}

// === impl LeaseTimes ===

impl LeaseTimes {
    /// The lease that an instance needs. None without TTL checks.
    pub(crate) fn needed_by(attributes: &Attributes) -> Option<Self> {
        let checks = || attributes.checks.values().filter(|check| check.ttl_ms.is_some());
        let remove_after_ms = checks().filter_map(|check| check.deregister_after_ms);
        Some(Self {
            ttl_ms: checks().filter_map(|check| check.ttl_ms).max()?,
            remove_after_ms: remove_after_ms.fold(limits::REMOVE_AFTER_MS_MAX, u64::min),
        })
    }

    pub(crate) fn of(lease: &Lease) -> Self {
        Self {
            ttl_ms: lease.ttl.as_ms(),
            remove_after_ms: lease.remove_after.as_ms(),
        }
    }
}

// === impl Timer ===

impl Timer {
    /// The timers of an instance. A single TTL check needs none, and neither do checks with options.
    pub(crate) fn needed_by(key: &InstanceKey, attributes: &Attributes, checks: &Checks) -> Vec<Self> {
        let ttls = attributes
            .checks
            .iter()
            .filter_map(|(name, check)| Some((name, check.ttl_ms?)));
        if checks.has_options() || ttls.clone().count() < 2 {
            return Vec::new();
        }
        let InstanceKey { namespace, service, id } = key;
        let timers = ttls.take(limits::CHECKS_MAX).map(|(check, ttl_ms)| Self {
            check: check.clone(),
            incarnation: incarnation(xxh3_64(
                format!("{namespace}/{service}/{id}/{check}/{ttl_ms}").as_bytes(),
            )),
            times: LeaseTimes {
                ttl_ms,
                remove_after_ms: TIMER_REMOVE_AFTER_MS,
            },
        });
        timers.collect()
    }

    /// Its lease. Any client may grant one with this holder, so a lease with another TTL is ignored.
    pub(crate) fn lease<'a>(&self, catalog: &'a ReadableCatalog) -> Option<&'a LeaseRecord> {
        let record = catalog.lease_of_holder(Some(&TIMER_OWNER), self.incarnation)?;
        (LeaseTimes::of(record.lease()) == self.times).then_some(record)
    }

    pub(crate) fn has_expired(&self, catalog: &ReadableCatalog) -> bool {
        self.lease(catalog).is_some_and(|record| record.lapsed().is_some())
    }
}

/// An incarnation from 53 of these bits, which all JSON parsers read exactly.
pub(crate) fn incarnation(bits: u64) -> Incarnation {
    Incarnation::try_from((bits >> 11).max(1)).expect("it is at least 1")
}
