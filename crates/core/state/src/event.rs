//! Events: the changes of an applied command in the catalog, the overrides, the guards and the keys.

use std::sync::Arc;

use quorate_model::{AnyOverrideTarget, GuardScope, Instance, InstanceKey, Override, ServiceKey, keys::KeyVersion};

use crate::Guard;

/// A change of one instance, override, guard or key. All events of a log entry share its revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// An instance was created or changed.
    Put {
        /// The new value.
        instance: Arc<Instance>,
        /// The old value, unless the instance is new.
        previous: Option<Arc<Instance>>,
    },
    /// An instance was removed.
    Delete {
        /// The old value.
        previous: Arc<Instance>,
    },
    /// An override was set. Its effect on instances has no events.
    OverrideSet {
        /// The new value.
        current: Arc<Override>,
        /// The old value, unless the override is new.
        previous: Option<Arc<Override>>,
    },
    /// An override was removed or has expired.
    OverrideCleared {
        /// The old value.
        previous: Arc<Override>,
    },
    /// A guard was raised, or its end was changed. Its effect on instances has no events.
    GuardRaised {
        /// The scope of the guard.
        scope: GuardScope,
        /// The guard.
        guard: Guard,
    },
    /// A guard was dropped. Its suspect instances are no longer returned by default.
    GuardDropped {
        /// The scope of the guard.
        scope: GuardScope,
    },
    /// A key was written or deleted.
    Key(KeyVersion),
}

/// The services of the changed instances, once for each run of events of the same service.
pub(crate) fn changed_services(events: &[Event]) -> impl Iterator<Item = ServiceKey> {
    let mut last: Option<&InstanceKey> = None;
    events.iter().filter_map(Event::instance_key).filter_map(move |key| {
        let is_repeated =
            (last.replace(key)).is_some_and(|it| it.service == key.service && it.namespace == key.namespace);
        (!is_repeated).then(|| key.service_key())
    })
}

/// A change of an override. At least one side is present.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OverrideChange {
    /// The old value.
    pub before: Option<Arc<Override>>,
    /// The new value.
    pub after: Option<Arc<Override>>,
}

// === impl Event ===

impl Event {
    /// The instance that has changed, if the event is about one.
    pub fn instance_key(&self) -> Option<&InstanceKey> {
        match self {
            Self::Put { instance, .. } => Some(instance.key()),
            Self::Delete { previous } => Some(previous.key()),
            Self::OverrideSet { .. }
            | Self::OverrideCleared { .. }
            | Self::GuardRaised { .. }
            | Self::GuardDropped { .. }
            | Self::Key(_) => None,
        }
    }

    /// The old value of that instance, if it existed.
    pub(crate) fn instance_before(&self) -> Option<&Arc<Instance>> {
        match self {
            Self::Put { previous, .. } => previous.as_ref(),
            Self::Delete { previous } => Some(previous),
            Self::OverrideSet { .. }
            | Self::OverrideCleared { .. }
            | Self::GuardRaised { .. }
            | Self::GuardDropped { .. }
            | Self::Key(_) => None,
        }
    }

    /// The new value of that instance, if it still exists.
    pub(crate) fn instance_after(&self) -> Option<&Arc<Instance>> {
        match self {
            Self::Put { instance, .. } => Some(instance),
            Self::Delete { .. }
            | Self::OverrideSet { .. }
            | Self::OverrideCleared { .. }
            | Self::GuardRaised { .. }
            | Self::GuardDropped { .. }
            | Self::Key(_) => None,
        }
    }

    pub(crate) fn override_change(&self) -> Option<OverrideChange> {
        let (before, after) = match self {
            Self::OverrideSet { current, previous } => (previous.clone(), Some(Arc::clone(current))),
            Self::OverrideCleared { previous } => (Some(Arc::clone(previous)), None),
            Self::Put { .. }
            | Self::Delete { .. }
            | Self::GuardRaised { .. }
            | Self::GuardDropped { .. }
            | Self::Key(_) => return None,
        };
        Some(OverrideChange { before, after })
    }

    /// The target of the override that has changed, if the event is about one.
    pub fn override_target(&self) -> Option<&AnyOverrideTarget> {
        match self {
            Self::Put { .. }
            | Self::Delete { .. }
            | Self::GuardRaised { .. }
            | Self::GuardDropped { .. }
            | Self::Key(_) => None,
            Self::OverrideSet { current, .. } => Some(current.spec.target()),
            Self::OverrideCleared { previous } => Some(previous.spec.target()),
        }
    }
}
