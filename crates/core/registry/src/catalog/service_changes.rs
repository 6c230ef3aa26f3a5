//! Finds the services that an entry changes as a whole, by an override, a failover or another scale of their weights.

use std::sync::Arc;

use quorate_model::{InstanceChange, ServiceKey};
use quorate_watch::{Batch, Item};

/// With more changes of effective states, a service changes as a whole. An index needs 1.5 ms for so many single changes.
const SINGLE_CHANGES_MAX: usize = 256;

/// The changes of one service in one entry.
#[derive(Debug)]
pub struct ServiceChanges<'a> {
    service: ServiceKey,
    items: &'a [Item],
    is_of_whole_service: bool,
}

impl<'a> ServiceChanges<'a> {
    /// Groups the changes of a batch.
    pub fn of(batch: &'a Batch) -> impl Iterator<Item = Self> {
        let groups = batch.items.chunk_by(|one, next| {
            let keys = (one.instance().map(InstanceChange::key)).zip(next.instance().map(InstanceChange::key));
            keys.is_some_and(|(one, next)| (&one.service, &one.namespace) == (&next.service, &next.namespace))
        });
        groups.filter_map(|items| {
            let mut of_states = items.iter().filter_map(Item::instance).filter(|it| is_of_state(it));
            Some(Self {
                service: items.first()?.instance()?.key().service_key(),
                is_of_whole_service: of_states.nth(SINGLE_CHANGES_MAX).is_some(),
                items,
            })
        })
    }

    /// The namespace and name of the service.
    pub fn service(&self) -> &ServiceKey {
        &self.service
    }

    /// Whether so many instances have only another effective state that an index should not handle each of them.
    pub fn is_of_whole_service(&self) -> bool {
        self.is_of_whole_service
    }

    /// All changes.
    pub fn all(&self) -> impl Iterator<Item = &'a InstanceChange> + use<'a> {
        self.items.iter().filter_map(Item::instance)
    }

    /// The changes that a change of the whole service does not cover.
    pub fn single(&self) -> impl Iterator<Item = &'a InstanceChange> + use<'a> {
        let is_of_whole_service = self.is_of_whole_service;
        self.all().filter(move |it| !is_of_whole_service || !is_of_state(it))
    }
}

/// Whether an instance is stored as before, and has the same liveness.
fn is_of_state(change: &InstanceChange) -> bool {
    let sides = change.before.as_ref().zip(change.after.as_ref());
    sides.is_some_and(|(old, new)| Arc::ptr_eq(&old.instance, &new.instance) && old.liveness() == new.liveness())
}
