//! The instances that are attached to a lease.

use imbl::OrdSet;
use quorate_model::InstanceKey;

/// Keys of the attached instances, in order. Nearly all leases have one instance, which is stored inline.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) enum AttachedInstances {
    #[default]
    Empty,
    One(InstanceKey),
    /// At least two.
    Many(OrdSet<InstanceKey>),
}

// === impl AttachedInstances ===

impl AttachedInstances {
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Empty => 0,
            Self::One(_) => 1,
            Self::Many(keys) => keys.len(),
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &InstanceKey> {
        let (one, many) = match self {
            Self::Empty => (None, None),
            Self::One(key) => (Some(key), None),
            Self::Many(keys) => (None, Some(keys)),
        };
        one.into_iter().chain(many.into_iter().flatten())
    }

    pub(super) fn insert(&mut self, key: &InstanceKey) {
        match self {
            Self::Empty => *self = Self::One(key.clone()),
            Self::One(one) if one == key => {}
            Self::One(one) => *self = Self::Many([one.clone(), key.clone()].into_iter().collect()),
            Self::Many(keys) => {
                keys.insert(key.clone());
            }
        }
    }

    /// Removes an instance. Returns whether it was attached.
    pub(super) fn remove(&mut self, key: &InstanceKey) -> bool {
        match self {
            Self::One(one) if one == key => {
                *self = Self::Empty;
                true
            }
            Self::Empty | Self::One(_) => false,
            Self::Many(keys) => {
                let was_attached = keys.remove(key).is_some();
                if let (1, Some(last)) = (keys.len(), keys.get_min()) {
                    *self = Self::One(last.clone());
                }
                was_attached
            }
        }
    }
}
