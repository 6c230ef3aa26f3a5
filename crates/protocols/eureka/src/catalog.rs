//! The instances by their names in Eureka, with their recent changes.

use std::{sync::Arc, time::Duration};

use imbl::OrdMap;
use quorate_model::{Instance, InstanceKey, Liveness, ReadableServices, ResolvedInstance, Revision, ServiceKey};

use crate::{
    history::{Action, History},
    names,
    status::Status,
};

/// The name by which clients know an instance.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Name {
    /// The application, in upper case.
    pub(crate) app: Arc<str>,
    pub(crate) id: Arc<str>,
}

/// An instance that clients see.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) name: Name,
    pub(crate) instance: ResolvedInstance,
    pub(crate) status: Status,
}

/// One state of the default namespace, without lapsed instances and idle copies, regardless of permissions. Cheap to
/// clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Catalog {
    /// The services `Shop` and `shop` are one application, so several instances can have one name. They are sorted by
    /// their keys.
    entries: OrdMap<Name, Vec<Arc<Entry>>>,
    /// The number of entries of each service.
    pub(crate) services: OrdMap<ServiceKey, usize>,
    pub(crate) history: History,
    /// The revision of the last change in the namespace.
    pub(crate) revision: Revision,
    /// Increases with each change of the entries or of the history.
    pub(crate) version: u64,
}

// === impl Name ===

impl Name {
    pub(crate) fn new(app: &str, id: &str) -> Self {
        Self {
            app: names::in_upper_case(app).into(),
            id: id.into(),
        }
    }

    pub(crate) fn of(instance: &Instance) -> Self {
        Self::new(
            &names::shown_service(&instance.key().service),
            &names::shown_id(instance),
        )
    }
}

// === impl Entry ===

impl Entry {
    pub(crate) fn key(&self) -> &InstanceKey {
        self.instance.key()
    }

    pub(crate) fn is_in(&self, readable: &ReadableServices) -> bool {
        *readable == ReadableServices::All || readable.contains(&self.key().service_key())
    }

    /// Whether clients see no difference. They see neither the output of checks, nor loads, nor guards.
    fn looks_like(&self, other: &Self) -> bool {
        let own = &self.instance;
        let theirs = &other.instance;
        (self.status, own.weight(), own.generation()) == (other.status, theirs.weight(), theirs.generation())
            && own.spec() == theirs.spec()
    }
}

// === impl Catalog ===

impl Catalog {
    /// Adds or replaces an instance. With the time of the change, deltas contain it.
    pub(crate) fn put(&mut self, instance: ResolvedInstance, changed_at: Option<Duration>) {
        let name = Name::of(&instance.instance);
        if instance.main_endpoint().is_none() || instance.is_idle() || instance.liveness() == Liveness::Lapsed {
            return self.remove(&name, instance.key(), changed_at);
        }
        let service = instance.key().service_key();
        if !self.services.contains_key(&service) {
            let gaps = &mut self.history.gaps;
            gaps.application = gaps.application.max(changed_at);
        }
        let status = Status::of(&instance);
        let entry = Arc::new(Entry { name, instance, status });
        let namesakes = self.entries.entry(entry.name.clone()).or_default();
        let action = match namesakes.binary_search_by(|other| other.key().cmp(entry.key())) {
            Ok(index) if namesakes[index].looks_like(&entry) => return,
            Ok(index) => {
                namesakes[index] = Arc::clone(&entry);
                Action::Modified
            }
            Err(index) => {
                namesakes.reserve_exact(1);
                namesakes.insert(index, Arc::clone(&entry));
                *self.services.entry(service).or_default() += 1;
                Action::Added
            }
        };
        self.record(entry, action, changed_at);
    }

    /// Removes an instance, if it exists.
    pub(crate) fn remove(&mut self, name: &Name, key: &InstanceKey, changed_at: Option<Duration>) {
        let Some(namesakes) = self.entries.get_mut(name) else {
            return;
        };
        let Ok(index) = namesakes.binary_search_by(|entry| entry.key().cmp(key)) else {
            return;
        };
        let removed = namesakes.remove(index);
        if namesakes.is_empty() {
            self.entries.remove(name);
        }
        if let Some((service, count @ 2..)) = self.services.remove_with_key(&key.service_key()) {
            self.services.insert(service, count - 1);
        }
        self.record(removed, Action::Deleted, changed_at);
    }

    fn record(&mut self, entry: Arc<Entry>, action: Action, changed_at: Option<Duration>) {
        self.version += 1;
        if let Some(at) = changed_at {
            self.history.record(entry, action, at);
        }
    }

    /// Drops the changes that are no longer recent.
    pub(crate) fn expire(&mut self, now: Duration) {
        self.version += u64::from(self.history.expire(now));
    }

    /// The instances of a service, regardless of permissions and namesakes.
    pub(crate) fn of_service<'a>(&'a self, key: &'a ServiceKey) -> impl Iterator<Item = &'a Entry> {
        let namesakes = self.namesakes_in(&names::app_of(&key.service)).flatten();
        namesakes.filter(|it| it.key().service == key.service).map(Arc::as_ref)
    }

    fn namesakes_in<'a>(&'a self, app: &str) -> impl Iterator<Item = &'a [Arc<Entry>]> + use<'a> {
        let first = Name::new(app, "");
        let entries = self.entries.range(first.clone()..);
        let entries = entries.take_while(move |(name, _)| name.app == first.app);
        entries.map(|(_, namesakes)| namesakes.as_slice())
    }

    /// The instances that a caller sees, in the order of their names.
    pub(crate) fn visible<'a>(&'a self, readable: &'a ReadableServices) -> impl Iterator<Item = &'a Entry> {
        self.entries
            .values()
            .filter_map(|namesakes| select(namesakes, readable))
    }

    /// The same for one application.
    pub(crate) fn application<'a>(
        &'a self,
        app: &str,
        readable: &'a ReadableServices,
    ) -> impl Iterator<Item = &'a Entry> + use<'a> {
        self.namesakes_in(app)
            .filter_map(|namesakes| select(namesakes, readable))
    }

    /// The instance that a caller sees under a name.
    pub(crate) fn get(&self, name: &Name, readable: &ReadableServices) -> Option<&Entry> {
        select(self.entries.get(name)?, readable)
    }
}

/// A client retains one instance for each name, and its hash would never match that of two. The last key has the name
/// of the service in lower case, as this API registers it.
fn select<'a>(namesakes: &'a [Arc<Entry>], readable: &ReadableServices) -> Option<&'a Entry> {
    namesakes.iter().rfind(|entry| entry.is_in(readable)).map(Arc::as_ref)
}
