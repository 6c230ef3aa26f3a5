//! A copy of a collection of Kubernetes objects, which knows whether it is current.
//!
//! The loop of lists and watches is our own: the watcher of `kube-runtime` reconnects after an idle timeout without an
//! event, so its user cannot tell a quiet watch from a dead one.

mod source;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    time::Duration,
};

use futures::{StreamExt as _, stream};
use quorate_client::model::ServiceName;
use tokio::time::Instant;

use self::source::Event;
use crate::{api::Collection, objects::Object, problem::Problem};

/// How long a confirmation is valid: longer than a watch, which confirms at its end.
const CURRENT_FOR: Duration = Duration::from_secs(25);

pub(crate) struct Cache<T> {
    /// Absent if the cache is not in use.
    events: Option<stream::LocalBoxStream<'static, Event<T>>>,
    objects: BTreeMap<String, Rc<T>>,
    names_by_service: BTreeMap<ServiceName, BTreeSet<String>>,
    /// The resource version of the last list or event.
    version: String,
    confirmed_at: Option<Instant>,
    problem: Option<Problem>,
}

/// An object before and after a change.
pub(crate) struct Change<T> {
    pub(crate) old: Option<Rc<T>>,
    pub(crate) new: Option<Rc<T>>,
}

impl<T: Object> Cache<T> {
    pub(crate) fn new(collection: Collection, selector: Option<String>) -> Self {
        Self {
            events: Some(source::events(collection, selector)),
            ..Self::unused()
        }
    }

    /// A cache that sends no requests, stays empty, and is always current.
    pub(crate) fn unused() -> Self {
        Self {
            events: None,
            objects: BTreeMap::new(),
            names_by_service: BTreeMap::new(),
            version: String::new(),
            confirmed_at: None,
            problem: None,
        }
    }

    /// Waits for the next event, and returns the changes that it has caused. Cancel safe.
    pub(crate) async fn next(&mut self) -> Vec<Change<T>> {
        let event = match &mut self.events {
            Some(events) => events.next().await,
            None => None,
        };
        match event {
            Some(Event::Listed(objects, version, at)) => {
                self.version = version;
                self.confirmed_at = Some(at);
                self.problem = None;
                return self.replace_all(objects);
            }
            Some(Event::Put(object)) => {
                object.resource_version().clone_into(&mut self.version);
                return self.put(object).into_iter().collect();
            }
            Some(Event::Deleted(object)) => {
                object.resource_version().clone_into(&mut self.version);
                return self.remove(&object).into_iter().collect();
            }
            Some(Event::Confirmed(at)) => self.confirmed_at = Some(at),
            Some(Event::Failed(problem)) => (self.confirmed_at, self.problem) = (None, Some(problem)),
            None => std::future::pending().await,
        }
        Vec::new()
    }

    pub(crate) fn is_current(&self) -> bool {
        self.events.is_none() || self.confirmed_at.is_some_and(|at| at.elapsed() < CURRENT_FOR)
    }

    pub(crate) fn problem(&self) -> Option<&Problem> {
        self.problem.as_ref()
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Rc<T>> {
        self.objects.get(name)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Rc<T>> {
        self.objects.values()
    }

    /// The objects of a service, ordered by name.
    pub(crate) fn of_service(&self, service: &ServiceName) -> Vec<Rc<T>> {
        let names = self.names_by_service.get(service).into_iter().flatten();
        names.filter_map(|name| self.objects.get(name).cloned()).collect()
    }

    /// Stores the response to a write, unless the watch has passed its version: the object may be deleted by now.
    pub(crate) fn put_response(&mut self, object: T) {
        if is_newer(object.resource_version(), &self.version) {
            self.put(object);
        }
    }

    /// Removes an object, unless a newer one has its name.
    pub(crate) fn remove(&mut self, object: &T) -> Option<Change<T>> {
        if is_newer(self.get(object.name())?.resource_version(), object.resource_version()) {
            return None;
        }
        let old = self.take(object.name());
        Some(Change { old, new: None })
    }

    /// Stores an object, unless the response to a write has overtaken its event.
    fn put(&mut self, object: T) -> Option<Change<T>> {
        let version = object.resource_version();
        let stored = self.get(object.name()).map(|stored| stored.resource_version());
        let is_known = stored.is_some_and(|stored| stored == version || is_newer(stored, version));
        (!is_known).then(|| self.insert(object))
    }

    fn replace_all(&mut self, objects: Vec<T>) -> Vec<Change<T>> {
        let listed: BTreeSet<&str> = objects.iter().map(Object::name).collect();
        let gone = self.objects.keys().filter(|name| !listed.contains(name.as_str()));
        let gone: Vec<String> = gone.cloned().collect();
        let mut changes = Vec::new();
        for name in gone {
            let old = self.take(&name);
            changes.push(Change { old, new: None });
        }
        for object in objects {
            // After a restore of Kubernetes' storage, the versions of a list are lower than the stored ones.
            if self.get(object.name()).map(|stored| stored.resource_version()) != Some(object.resource_version()) {
                changes.push(self.insert(object));
            }
        }
        changes
    }

    fn insert(&mut self, object: T) -> Change<T> {
        let name = object.name().to_owned();
        let object = Rc::new(object);
        let old = self.take(&name);
        if let Some(service) = object.service() {
            self.names_by_service.entry(service).or_default().insert(name.clone());
        }
        self.objects.insert(name, Rc::clone(&object));
        Change { old, new: Some(object) }
    }

    fn take(&mut self, name: &str) -> Option<Rc<T>> {
        let old = self.objects.remove(name)?;
        if let Some(service) = old.service()
            && let Some(names) = self.names_by_service.get_mut(&service)
        {
            names.remove(name);
            if names.is_empty() {
                self.names_by_service.remove(&service);
            }
        }
        Some(old)
    }
}

impl<T: Object> Change<T> {
    /// The services that the change affects.
    pub(crate) fn services(&self) -> impl Iterator<Item = ServiceName> {
        self.old.iter().chain(&self.new).filter_map(|object| object.service())
    }
}

/// Resource versions of one kind are increasing numbers. Other versions count as unordered.
fn is_newer(version: &str, other: &str) -> bool {
    matches!((version.parse::<u128>(), other.parse::<u128>()), (Ok(version), Ok(other)) if version > other)
}
