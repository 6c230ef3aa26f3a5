//! The resources that quotas limit, and how instances and keys count towards them.

use std::{
    iter::Sum,
    ops::{Add, Sub},
};

use quorate_model::{Instance, keys::KeyEntry};

/// The approximate memory of an instance beside its texts. Members must agree on it, so it may not change.
const INSTANCE_OVERHEAD_LEN: usize = 512;

/// A resource that a quota can limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resource {
    /// Instances, including lapsed ones and copies.
    Instances,
    /// Keys, including those of locks.
    Keys,
    /// The bytes of both.
    Bytes,
}

/// An amount of each [`Resource`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Usage {
    /// The number of instances.
    pub instances: u64,
    /// The number of keys.
    pub keys: u64,
    /// The bytes of both.
    pub bytes: u64,
}

// === impl Resource ===

impl Resource {
    /// All resources.
    pub const ALL: [Self; 3] = [Self::Instances, Self::Keys, Self::Bytes];

    /// The name in messages and metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Instances => "instances",
            Self::Keys => "keys",
            Self::Bytes => "bytes",
        }
    }
}

// === impl Usage ===

impl Usage {
    /// The usage of an instance. It does not depend on liveness, availability or the results of checks.
    pub fn of_instance(instance: &Instance) -> Self {
        let len = INSTANCE_OVERHEAD_LEN + instance.key().id.as_str().len() + instance.spec().encoded_len();
        Self {
            instances: 1,
            keys: 0,
            bytes: len as u64,
        }
    }

    /// The usage of a key, with the bytes that count towards the size of the store.
    pub fn of_key(entry: &KeyEntry) -> Self {
        Self::of_key_size(entry.size())
    }

    pub(crate) fn of_key_size(size: usize) -> Self {
        Self {
            instances: 0,
            keys: 1,
            bytes: size as u64,
        }
    }

    /// The amount of one resource.
    pub const fn get(self, resource: Resource) -> u64 {
        match resource {
            Resource::Instances => self.instances,
            Resource::Keys => self.keys,
            Resource::Bytes => self.bytes,
        }
    }

    fn combine(self, other: Self, operation: fn(u64, u64) -> u64) -> Self {
        Self {
            instances: operation(self.instances, other.instances),
            keys: operation(self.keys, other.keys),
            bytes: operation(self.bytes, other.bytes),
        }
    }
}

impl Add for Usage {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        self.combine(other, u64::saturating_add)
    }
}

impl Sub for Usage {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        self.combine(other, u64::saturating_sub)
    }
}

impl Sum for Usage {
    fn sum<I: Iterator<Item = Self>>(usages: I) -> Self {
        usages.fold(Self::default(), Add::add)
    }
}
