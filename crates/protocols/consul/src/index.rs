//! Index of the catalog: services and checks by their ids and nodes, and the last change of each topic.
//!
//! It follows the changes of this member's state through a queue of the watch hub.
//!
//! The index can be newer than the state that a request reads. So it keeps some removed rows for reads, and a write
//! that finds a newer row runs again. A change of a whole service changes no rows. If the hub lacks the single changes
//! of a service, the index compares that with the state in steps. A member is ready only after its index has caught up:
//! a report has to find its check before the TTL expires.

mod changes;
mod comparison;
mod deadlines;
mod instances;
mod table;
mod topics;

use std::mem;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use quorate_consul_mapping::{
    attributes::{self, Attributes, NODES, SERVICES, ServiceId},
    names,
};
use quorate_model::{Clock, InstanceKey, OriginName, ResolvedInstance, Revision, ServiceKey};
use quorate_registry::{
    CatalogChange, CatalogFollower, ChangeBatch, Preparation, ReadableCatalog, Registry, ServiceChanges, ServiceFeed,
};
use tokio::{
    sync::{mpsc, watch},
    time::sleep,
};

use super::mapping::{checks, view::is_listed};
use changes::Changes;
use deadlines::Deadlines;
use instances::Instances;
use table::Presence;
use topics::Topics;

pub(crate) use deadlines::Action;
pub(crate) use table::Table;
pub(crate) use topics::Topic;

/// The changes that are applied one by one without a pause: about 100 ms, in which the thread renews no lease. A gap
/// outdates all cached lists, so it replaces only a longer backlog, such as that of a large node that fails repeatedly.
const BACKLOG_MAX: usize = 16_384;

/// The pause between two steps of a comparison.
const COMPARISON_PAUSE: Duration = Duration::from_millis(1);

/// The index of a member.
#[derive(Debug)]
pub(crate) struct Index {
    follower: CatalogFollower,
    clock: Arc<dyn Clock>,
    /// Never locked across an await.
    entries: Mutex<Entries>,
    /// Whether no service is outdated.
    is_current: watch::Sender<bool>,
}

/// The content of the index, regardless of permissions. Copies are only in `copies` and `origins`, so that neither
/// writes nor agents find them.
#[derive(Debug, Default)]
pub(crate) struct Entries {
    /// Services by node and id.
    pub(crate) nodes: Table,
    /// The records of nodes, by the name in lower case and by its spelling.
    pub(crate) records: Table,
    /// Services by id and node, and by id and each further address of their program.
    pub(crate) services: Table,
    /// Services by the id of a check and node.
    pub(crate) checks: Table,
    /// Services of agents that have an `Address`, by id and by that address with the port.
    pub(crate) endpoints: Table,
    /// Copies by node and id, including idle ones.
    pub(crate) copies: Table,
    /// The number of copies of each origin and service.
    pub(crate) origins: BTreeMap<(OriginName, ServiceKey), usize>,
    pub(crate) topics: Topics,
    pub(crate) changes: Changes,
    pub(crate) deadlines: Deadlines,
    instances: Instances,
    feed: ServiceFeed,
    /// The entries contain all changes up to this revision, except for those of outdated services.
    pulled_at: Revision,
    /// The revision of the last comparison that was ahead of the pulled changes.
    compared_at: Revision,
}

/// Releases the topic of a blocking query, also if its client disconnects.
struct Subscription<'a> {
    index: &'a Index,
    topic: &'a Topic,
}

// === impl Index ===

impl Index {
    pub(crate) fn new(registry: &Registry) -> Self {
        Self {
            follower: registry.follow([SERVICES.clone(), NODES.clone()]),
            clock: Arc::clone(registry.clock()),
            entries: Mutex::default(),
            is_current: watch::Sender::new(false),
        }
    }

    /// Applies changes as they arrive. Never returns.
    pub(crate) async fn follow(&self) {
        loop {
            if self.compare_outdated() {
                // A timer, because the lock is not fair, and renewals need the thread.
                sleep(COMPARISON_PAUSE).await;
            } else {
                self.follower.wait().await;
            }
        }
    }

    /// Catches up before the member becomes ready: a TTL can expire while its report waits for the row of its check.
    pub(crate) async fn prepare(&self, mut preparations: mpsc::Receiver<Preparation>) {
        while let Some(_preparation) = preparations.recv().await {
            self.catch_up(&self.follower.catalog()).await;
        }
    }

    /// Applies the changes that have arrived, and one step of comparisons. Returns whether further steps are needed.
    fn compare_outdated(&self) -> bool {
        let mut entries = self.entries();
        if entries.has_outdated_services() {
            entries.compare_outdated(&self.follower.catalog(), self.clock.now());
        }
        self.publish(&entries);
        entries.has_outdated_services()
    }

    /// Waits until the index has all services as they are in a state of this member, or newer.
    pub(crate) async fn catch_up(&self, state: &ReadableCatalog) {
        self.follower.wait_processed(state.revision()).await;
        if self.entries().has_outdated_services() {
            let _sender_is_here = self.is_current.subscribe().wait_for(|it| *it).await.is_ok();
        }
    }

    /// Waits until the topic has changed after a revision.
    pub(crate) async fn wait_for_change(&self, topic: &Topic, after: Revision) {
        // Declared first, so that it is dropped after the receiver.
        let _subscription = Subscription { index: self, topic };
        let subscribed = {
            let mut entries = self.entries();
            let is_ahead = after > entries.pulled_at;
            entries.topics.subscribe(topic, after, is_ahead)
        };
        let Some(mut changes) = subscribed else { return };
        let is_open = changes.wait_for(|last| *last > after).await.is_ok();
        debug_assert!(is_open, "a channel with receivers is not released");
    }

    /// Locks the entries, and applies the changes that have arrived.
    pub(crate) fn entries(&self) -> MutexGuard<'_, Entries> {
        let mut entries = self.entries.lock();
        let processed = self.follower.processed();
        entries.pulled_at = entries.pulled_at.max(processed);
        entries.apply_pulled(&self.follower.pull(), || self.follower.catalog(), self.clock.now());
        self.publish(&entries);
        entries
    }

    fn publish(&self, entries: &Entries) {
        let is_current = !entries.has_outdated_services();
        self.is_current
            .send_if_modified(|it| mem::replace(it, is_current) != is_current);
    }
}

// === impl Entries ===

impl Entries {
    /// Whether a comparison is in progress.
    pub(crate) fn has_outdated_services(&self) -> bool {
        !self.feed.outdated().is_empty()
    }

    /// `state` has to contain all of `pulled`.
    fn apply_pulled(&mut self, pulled: &CatalogChange, state: impl Fn() -> ReadableCatalog, now: Duration) {
        let services = pulled.batches().iter().flat_map(ServiceChanges::of);
        let is_backlog = services.flat_map(|it| it.single()).nth(BACKLOG_MAX).is_some();
        for batch in pulled.batches() {
            self.pulled_at = self.pulled_at.max(batch.revision);
            if is_backlog {
                self.skip_batch(batch);
            } else {
                self.apply_batch(batch, now);
            }
        }
        self.feed.add_unlisted(pulled, &[&SERVICES, &NODES], &state);
        if is_backlog || !pulled.is_complete() {
            self.record_gap(&state(), now);
        }
    }

    fn skip_batch(&mut self, batch: &ChangeBatch) {
        for changes in ServiceChanges::of(batch) {
            self.feed.add_outdated(changes.service().clone());
        }
        for after in batch.items.iter().filter_map(|item| item.instance()?.after.as_ref()) {
            self.deadlines.note_recoveries(after);
        }
    }

    /// Applies the changes of one entry.
    fn apply_batch(&mut self, batch: &ChangeBatch, now: Duration) {
        for changes in ServiceChanges::of(batch) {
            // The record of a node affects other services.
            if changes.is_of_whole_service() && changes.service().namespace == *SERVICES {
                self.apply_to_service(&changes, batch.revision, now);
            } else {
                for change in changes.all() {
                    self.apply(change.before.as_ref(), change.after.as_ref(), batch.revision, now);
                }
            }
            self.feed
                .record_change(changes.service(), self.instances.has_service(changes.service()));
        }
    }

    /// Applies the change of a whole service. Instances that have only another effective state differ only in their nodes.
    fn apply_to_service(&mut self, changes: &ServiceChanges<'_>, revision: Revision, now: Duration) {
        for change in changes.single() {
            self.apply(change.before.as_ref(), change.after.as_ref(), revision, now);
        }
        let mut kinds = BTreeSet::new();
        for (before, after) in changes.of_states() {
            let is_copy = after.origin().is_some();
            let is_listed = is_listed(before) || is_listed(after);
            if kinds.insert((is_copy, is_listed, before.exact_weights() == after.exact_weights())) {
                self.apply(Some(before), Some(after), revision, now);
                continue;
            }
            let node = ServiceId::of(after).node;
            self.changes.record(revision, after.key(), &node);
            if is_copy {
                self.topics
                    .record(Topic::OfOrigins(Topic::node(&node).into()), revision);
            }
            if is_listed || !is_copy {
                self.topics.record(Topic::node(&node), revision);
            }
        }
    }

    /// Updates the rows and the deadlines of an instance, as far as it has changed.
    fn put(&mut self, instance: &ResolvedInstance, revision: Revision, now: Duration) {
        let before = self.instances.insert(instance.clone());
        let is_same = |it: &ResolvedInstance| {
            Arc::ptr_eq(&it.instance, &instance.instance) && it.liveness() == instance.liveness()
        };
        if before.as_ref().is_some_and(is_same) {
            return;
        }
        if before.as_ref().is_none_or(|before| before.spec() != instance.spec()) {
            if let Some(before) = &before {
                self.set_rows(before, Presence::RemovedAt(revision));
            }
            self.set_rows(instance, Presence::Present);
        }
        if instance.origin().is_none() {
            self.deadlines.update(instance, now);
        }
    }

    fn remove(&mut self, key: &InstanceKey, revision: Revision) {
        if let Some(before) = self.instances.remove(key) {
            self.set_rows(&before, Presence::RemovedAt(revision));
            self.deadlines.remove(key);
        }
    }

    fn replace(
        &mut self,
        before: Option<&ResolvedInstance>,
        after: Option<&ResolvedInstance>,
        revision: Revision,
        now: Duration,
    ) {
        match (before, after) {
            (_, Some(after)) => self.put(after, revision, now),
            (Some(before), None) => self.remove(before.key(), revision),
            (None, None) => {}
        }
    }

    fn apply(
        &mut self,
        before: Option<&ResolvedInstance>,
        after: Option<&ResolvedInstance>,
        revision: Revision,
        now: Duration,
    ) {
        if before.or(after).is_some_and(|instance| instance.origin().is_some()) {
            self.replace(before, after, revision, now);
            return self.apply_to_copy(before, after, revision);
        }
        let is_registration = before.zip(after).is_none_or(|(before, after)| {
            before.spec() != after.spec() || before.exact_weights() != after.exact_weights()
        });
        // An instance of another API moves to another node if its address changes.
        let instances = before.into_iter().chain(after);
        let nodes = instances.map(|instance| {
            let node = ServiceId::of(instance).node;
            (instance.key(), self.has_services(&node), node)
        });
        let nodes: Vec<_> = nodes.collect();
        self.replace(before, after, revision, now);
        let mut changed = vec![Topic::All];
        changed.extend(is_registration.then_some(Topic::Registrations));
        // During a comparison, the rows do not tell which services a node had at this revision.
        let knows_services = !self.has_outdated_services() && revision > self.compared_at;
        for (key, had_services, node) in nodes {
            self.changes.record(revision, key, &node);
            let is_record = key.namespace == *NODES;
            if is_record && !knows_services {
                self.topics.record_unawaited(revision);
            }
            let affected = if is_record {
                self.nodes.get(&node, None).collect()
            } else {
                vec![key]
            };
            for name in affected.iter().map(|key| names::decode(key.service.as_str())) {
                changed.push(Topic::health(&name));
                changed.extend(is_registration.then(|| Topic::service(&name)));
            }
            if (is_registration && (is_record || !knows_services)) || had_services != self.has_services(&node) {
                changed.push(Topic::Nodes);
            }
            changed.push(Topic::node(&node));
        }
        for topic in changed {
            self.topics.record(topic, revision);
        }
    }

    /// A copy has no checks, so each of its changes counts as a registration. That includes a failover.
    fn apply_to_copy(
        &mut self,
        before: Option<&ResolvedInstance>,
        after: Option<&ResolvedInstance>,
        revision: Revision,
    ) {
        for copy in before
            .into_iter()
            .chain(after)
            .filter(|copy| copy.key().namespace == *SERVICES)
        {
            let name = names::decode(copy.key().service.as_str());
            let node = ServiceId::of(copy).node;
            self.changes.record(revision, copy.key(), &node);
            let own = [Topic::service(&name), Topic::health(&name), Topic::node(&node)];
            for topic in own.into_iter().chain([Topic::Nodes, Topic::Registrations, Topic::All]) {
                if is_listed(copy) {
                    self.topics.record(topic.clone(), revision);
                }
                self.topics.record(Topic::OfOrigins(topic.into()), revision);
            }
        }
    }

    pub(crate) fn has_services(&self, node: &str) -> bool {
        self.nodes.get(node, None).next().is_some()
    }

    /// Inserts or removes the rows of a service or a node.
    fn set_rows(&mut self, instance: &ResolvedInstance, presence: Presence) {
        let key = instance.key();
        if key.namespace != *SERVICES {
            if instance.origin().is_none() && key.service_key() == attributes::records() {
                let name = names::decode(key.id.as_str());
                (self.records).set(&name.to_ascii_lowercase().into(), &name.into(), key, presence);
            }
            return;
        }
        let ServiceId { node, id } = ServiceId::of(instance);
        let (node, id): (Arc<str>, Arc<str>) = (node.into(), id.into());
        if let Some(origin) = instance.origin() {
            self.copies.set(&node, &id, key, presence);
            let service = (origin.name.clone(), key.service_key());
            let count = self.origins.remove(&service).unwrap_or(0);
            let count = match presence {
                Presence::Present => count + 1,
                Presence::RemovedAt(_) => count.saturating_sub(1),
            };
            self.origins.extend((count > 0).then_some((service, count)));
            return;
        }
        self.nodes.set(&node, &id, key, presence);
        self.services.set(&id, &node, key, presence);
        let Some(attributes) = Attributes::of(instance) else {
            return;
        };
        for source in attributes
            .sources
            .iter()
            .map(|source| source.as_str().into())
            .chain([node])
        {
            self.services.set(&id, &source, key, presence);
            for check in instance.spec().checks().iter().filter(|check| !check.is_of_host()) {
                let check = checks::id(&id, check.name.as_str(), &attributes);
                self.checks.set(&check.into(), &source, key, presence);
            }
        }
        if !attributes.is_external && !attributes.uses_node_address {
            let first = &instance.spec().endpoints().as_slice()[0];
            self.endpoints
                .set(&id, &format!("{} {}", first.address, first.port).into(), key, presence);
        }
    }
}

// === impl Subscription ===

impl Drop for Subscription<'_> {
    fn drop(&mut self) {
        self.index.entries().topics.release(self.topic);
    }
}
