//! Tracks the changes in Quorate that have not reached Kubernetes, to find how far the feed may be acknowledged.

use std::collections::BTreeMap;

use quorate_client::model::ServiceName;

/// `C` is a checkpoint of the feed.
pub(super) struct Backlog<C> {
    /// The number of the last event.
    events: u64,
    /// The oldest change of each service since its last plan.
    unplanned: BTreeMap<ServiceName, Entry<C>>,
    /// The oldest change of each service that is planned, but not written.
    planned: BTreeMap<ServiceName, Entry<C>>,
}

/// The number of an event, and the checkpoint before that event.
type Entry<C> = (u64, Option<C>);

impl<C: Copy> Backlog<C> {
    pub(super) fn new() -> Self {
        Self {
            events: 0,
            unplanned: BTreeMap::new(),
            planned: BTreeMap::new(),
        }
    }

    pub(super) fn add(&mut self, services: &[ServiceName], before: Option<C>) {
        self.events += 1;
        for service in services {
            self.unplanned.entry(service.clone()).or_insert((self.events, before));
        }
    }

    pub(super) fn plan(&mut self, service: &ServiceName) {
        if let Some((service, entry)) = self.unplanned.remove_entry(service) {
            self.planned.entry(service).or_insert(entry);
        }
    }

    /// Removes the changes that the last plan of the service has covered.
    pub(super) fn settle(&mut self, service: &ServiceName) {
        self.planned.remove(service);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.unplanned.is_empty() && self.planned.is_empty()
    }

    /// Takes the checkpoint before the oldest change, so that it is not acknowledged at each step.
    pub(super) fn take_checkpoint(&mut self) -> Option<C> {
        let entries = self.unplanned.values_mut().chain(self.planned.values_mut());
        entries.min_by_key(|(number, _)| *number)?.1.take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::name;

    #[test]
    fn checkpoint_advances_while_a_service_keeps_changing_but_never_passes_an_unwritten_change() {
        let (mut backlog, busy, db) = (Backlog::new(), [name("busy")], [name("db")]);
        backlog.add(&busy, Some(0));
        backlog.plan(&busy[0]);
        backlog.add(&db, Some(1));
        backlog.add(&busy, Some(2));
        // A retry covers both changes.
        backlog.plan(&busy[0]);
        backlog.add(&busy, Some(3));
        assert_eq!([backlog.take_checkpoint(), backlog.take_checkpoint()], [Some(0), None]);
        backlog.settle(&busy[0]);
        backlog.plan(&db[0]);
        assert_eq!(backlog.take_checkpoint(), Some(1));
        backlog.settle(&db[0]);
        assert_eq!((backlog.take_checkpoint(), backlog.is_empty()), (Some(3), false));
        backlog.plan(&busy[0]);
        backlog.settle(&busy[0]);
        assert!(backlog.is_empty());
    }
}
