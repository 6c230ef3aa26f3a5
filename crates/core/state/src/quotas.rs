//! Quotas: limits for the instances and keys that match a pattern.
//!
//! Quotas go by name: namespaces do not separate the teams of the Consul and Eureka APIs, and objects outlast tokens.
//!
//! - Only limits are stored and hashed. A snapshot lists quotas first, so that loading it rebuilds the counters.
//! - A write of an instance near a limit is applied, measured and undone, so that no second implementation predicts its
//!   size. That size is part of the replicated rules.
//! - The history does not count, or a deletion would free no room.
//! - Releases and changes of status may exceed a limit: a refusal would keep a lock held, or a failed instance in
//!   traffic.

mod index;
mod usage;

use std::{collections::BTreeMap, fmt};

use imbl::OrdMap;
use quorate_model::{
    Instance, InstanceKey,
    keys::{Key, KeyEntry, KeyPattern},
};

use crate::Rejection;

pub use index::{PatternIndex, part_matches};
pub use usage::{Resource, Usage};

/// Maximum number of quotas. They fit into one response, and each has up to three time series.
pub const QUOTAS_MAX: usize = 2_000;

/// The limits of a quota. The default has none, and stands for no quota.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct QuotaLimits {
    /// The maximum number of instances.
    pub instances: Option<u64>,
    /// The maximum number of keys.
    pub keys: Option<u64>,
    /// The maximum bytes of both.
    pub bytes: Option<u64>,
}

/// The quota of a pattern.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Quota {
    /// The limits.
    pub limits: QuotaLimits,
    /// The usage, which may be above the limits. It is derived, and not stored.
    pub usage: Usage,
}

/// The result of setting or clearing a quota.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct QuotaOutcome {
    /// Whether the limits differ from the earlier ones.
    pub changed: bool,
    /// The usage of the quota.
    pub usage: Usage,
}

/// Why the rules of quotas reject a command.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum QuotaRejection {
    /// The write would exceed a quota.
    #[error(
        "the quota {pattern} allows {limit} {}, {used} {} in use, and the write adds {added}; nothing was done: remove \
         unneeded instances or keys, or ask an administrator to raise the quota",
        unit(*.resource, *.limit),
        verb(*.used)
    )]
    Exceeded {
        /// The pattern. It matches a name in the write, so it reveals no other name.
        pattern: KeyPattern,
        /// The exceeded resource.
        resource: Resource,
        /// Its limit.
        limit: u64,
        /// Its usage before the write.
        used: u64,
        /// The net growth by the write.
        added: u64,
    },
    /// No further quota fits.
    #[error(
        "the cluster has {} quotas, which is the limit: clear one, or use wider patterns",
        QUOTAS_MAX
    )]
    TooMany,
}

/// All quotas. A clone costs O(1).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Quotas {
    all: OrdMap<KeyPattern, Quota>,
    index: PatternIndex,
}

/// The change of the usage of one instance or key.
#[derive(Debug, Clone, Copy)]
pub(crate) struct UsageChange<'a> {
    namespace: &'a str,
    name: &'a str,
    before: Usage,
    after: Usage,
}

fn unit(resource: Resource, count: u64) -> &'static str {
    let plural = resource.name();
    if count == 1 {
        plural.trim_end_matches('s')
    } else {
        plural
    }
}

fn verb(count: u64) -> &'static str {
    if count == 1 { "is" } else { "are" }
}

// === impl QuotaLimits ===

impl QuotaLimits {
    /// Whether no limit is set.
    pub fn is_empty(self) -> bool {
        self == Self::default()
    }

    /// The limits that are set.
    pub fn each(self) -> impl Iterator<Item = (Resource, u64)> {
        let limits = Resource::ALL.into_iter().zip([self.instances, self.keys, self.bytes]);
        limits.filter_map(|(resource, limit)| Some((resource, limit?)))
    }
}

impl fmt::Display for QuotaLimits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_empty() {
            return f.write_str("none");
        }
        let texts = self
            .each()
            .map(|(resource, limit)| format!("{}={limit}", resource.name()));
        f.write_str(&texts.collect::<Vec<_>>().join(" "))
    }
}

// === impl QuotaRejection ===

impl From<QuotaRejection> for Rejection {
    fn from(rejection: QuotaRejection) -> Self {
        Self::Quota(Box::new(rejection))
    }
}

// === impl UsageChange ===

impl<'a> UsageChange<'a> {
    pub(crate) fn of_instance(key: &'a InstanceKey, before: Option<&Instance>, after: Option<&Instance>) -> Self {
        Self {
            namespace: key.namespace.as_str(),
            name: key.service.as_str(),
            before: before.map_or_default(Usage::of_instance),
            after: after.map_or_default(Usage::of_instance),
        }
    }

    pub(crate) fn of_key(key: &'a Key, before: Option<&KeyEntry>, after: Option<&KeyEntry>) -> Self {
        Self {
            namespace: key.namespace.as_str(),
            name: key.name.as_str(),
            before: before.map_or_default(Usage::of_key),
            after: after.map_or_default(Usage::of_key),
        }
    }

    /// The same change if so many bytes do not count before and after it.
    pub(crate) fn without_bytes(mut self, before: u64, after: u64) -> Self {
        self.before.bytes = self.before.bytes.saturating_sub(before);
        self.after.bytes = self.after.bytes.saturating_sub(after);
        self
    }

    pub(crate) fn added_bytes(&self) -> u64 {
        (self.after - self.before).bytes
    }
}

// === impl Quotas ===

impl Quotas {
    pub(crate) fn all(&self) -> &OrdMap<KeyPattern, Quota> {
        &self.all
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Sets a quota, or removes it if it has no limits.
    pub(crate) fn set(&mut self, pattern: &KeyPattern, quota: Quota) {
        self.index.set(pattern, !quota.limits.is_empty());
        if quota.limits.is_empty() {
            self.all.remove(pattern);
        } else {
            self.all.insert(pattern.clone(), quota);
        }
    }

    pub(crate) fn count_instance(&mut self, before: Option<&Instance>, after: Option<&Instance>) {
        if let Some(instance) = before.or(after).filter(|_| !self.is_empty()) {
            self.count(UsageChange::of_instance(instance.key(), before, after));
        }
    }

    pub(crate) fn count_key(&mut self, before: Option<&KeyEntry>, after: Option<&KeyEntry>) {
        if let Some(entry) = before.or(after).filter(|_| !self.is_empty()) {
            self.count(UsageChange::of_key(&entry.key, before, after));
        }
    }

    fn count(&mut self, change: UsageChange<'_>) {
        if change.before == change.after {
            return;
        }
        for pattern in self.index.matching(change.namespace, change.name) {
            if let Some(quota) = self.all.get_mut(pattern) {
                quota.usage = quota.usage + change.after - change.before;
            }
        }
    }

    /// The patterns of the quotas that a key counts towards.
    pub(crate) fn of_key<'a>(&'a self, key: &'a Key) -> impl Iterator<Item = &'a KeyPattern> {
        self.index.matching(key.namespace.as_str(), key.name.as_str())
    }

    /// Whether all quotas of an instance have room for `added`.
    pub(crate) fn has_room(&self, key: &InstanceKey, added: Usage) -> bool {
        let mut patterns = self.index.matching(key.namespace.as_str(), key.service.as_str());
        patterns.all(|pattern| self.excess(pattern, added).is_none())
    }

    /// The most bytes by which a quota of a key or a service is above its limit.
    pub(crate) fn excess_bytes(&self, namespace: &str, name: &str) -> u64 {
        let patterns = self.index.matching(namespace, name);
        let excesses = patterns.filter_map(|pattern| {
            let quota = self.all.get(pattern)?;
            quota.usage.bytes.checked_sub(quota.limits.bytes?)
        });
        excesses.max().unwrap_or(0)
    }

    /// Rejects changes that together leave a quota above a limit, and higher than before.
    pub(crate) fn check<'a>(&self, changes: impl Iterator<Item = UsageChange<'a>>) -> Result<(), Rejection> {
        if self.is_empty() {
            return Ok(());
        }
        let mut sums: BTreeMap<&KeyPattern, (Usage, Usage)> = BTreeMap::new();
        for change in changes.filter(|change| change.before != change.after) {
            for pattern in self.index.matching(change.namespace, change.name) {
                let sum = sums.entry(pattern).or_default();
                *sum = (sum.0 + change.before, sum.1 + change.after);
            }
        }
        let excess = (sums.into_iter()).find_map(|(pattern, (before, after))| self.excess(pattern, after - before));
        excess.map_or(Ok(()), |rejection| Err(rejection.into()))
    }

    /// The rejection of a write that adds so much to a quota, if it has no room.
    pub(crate) fn excess(&self, pattern: &KeyPattern, added: Usage) -> Option<QuotaRejection> {
        let quota = self.all.get(pattern)?;
        quota.limits.each().find_map(|(resource, limit)| {
            let used = quota.usage.get(resource);
            let added = added.get(resource);
            (added > limit.saturating_sub(used)).then(|| QuotaRejection::Exceeded {
                pattern: pattern.clone(),
                resource,
                limit,
                used,
                added,
            })
        })
    }
}
