//! The last reported load of a lease holder.

use parking_lot::{Mutex, MutexGuard};
use quorate_model::Load;

/// The last reported load of a lease holder. Newer reports replace it, however many there are.
#[derive(Debug, Default)]
pub(super) struct PendingLoad(Mutex<Inner>);

#[derive(Debug, Default)]
struct Inner {
    load: Option<Load>,
    /// Whether the task has been notified but has not read it yet. One notification is enough for all reports until
    /// then.
    is_new: bool,
}

// === impl PendingLoad ===

impl PendingLoad {
    /// Sets the load. Returns whether the task has to be notified.
    pub(super) fn set(&self, load: Load) -> bool {
        let mut inner = self.inner();
        if inner.load.replace(load) == Some(load) {
            return false;
        }
        !std::mem::replace(&mut inner.is_new, true)
    }

    /// Returns the last reported load, and marks it as read.
    pub(super) fn read(&self) -> Option<Load> {
        let mut inner = self.inner();
        inner.is_new = false;
        inner.load
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newest_load_is_read_after_one_notification() {
        let load = |load: u32| Load::try_from(load).unwrap();
        let pending = PendingLoad::default();
        assert_eq!(pending.read(), None);
        assert!(pending.set(load(1)));
        assert!(!pending.set(load(2)), "the task would be notified twice");
        assert_eq!(pending.read(), Some(load(2)));
        assert!(!pending.set(load(2)), "an unchanged load would notify the task");
        assert!(pending.set(load(1)));
    }
}
