//! Finds the services that an entry changes as a whole, by an override, a failover or another scale of their weights.

use std::sync::Arc;

use quorate_model::{InstanceChange, ResolvedInstance, ServiceKey};
use quorate_watch::{ChangeBatch, Item};

/// With more changes of effective states, a service changes as a whole. An index needs 1.5 ms for so many single changes.
const SINGLE_CHANGES_MAX: usize = 256;

/// An entry with more changes has a lower limit, because many small services cost as much as one large service.
const SMALL_ENTRY_MAX: usize = 1_024;
const SINGLE_CHANGES_IN_LARGE_ENTRY_MAX: usize = 8;

/// The changes of one service in one entry.
#[derive(Debug)]
pub struct ServiceChanges<'a> {
    service: ServiceKey,
    items: &'a [Item],
    is_of_whole_service: bool,
}

impl<'a> ServiceChanges<'a> {
    /// Groups the changes of a batch.
    pub fn of(batch: &'a ChangeBatch) -> impl Iterator<Item = Self> {
        let groups = batch.items.chunk_by(|one, next| {
            let keys = (one.instance().map(InstanceChange::key)).zip(next.instance().map(InstanceChange::key));
            keys.is_some_and(|(one, next)| (&one.service, &one.namespace) == (&next.service, &next.namespace))
        });
        let single_max = match batch.items.len() {
            ..=SMALL_ENTRY_MAX => SINGLE_CHANGES_MAX,
            _ => SINGLE_CHANGES_IN_LARGE_ENTRY_MAX,
        };
        groups.filter_map(move |items| {
            let mut of_states = items.iter().filter_map(Item::instance).filter(|it| is_of_state(it));
            Some(Self {
                service: items.first()?.instance()?.key().service_key(),
                is_of_whole_service: of_states.nth(single_max).is_some(),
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

    /// The old and the new values of the instances that have only another effective state.
    pub fn of_states(&self) -> impl Iterator<Item = (&'a ResolvedInstance, &'a ResolvedInstance)> + use<'a> {
        let changes = self.all().filter(|it| is_of_state(it));
        changes.filter_map(|it| it.before.as_ref().zip(it.after.as_ref()))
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
