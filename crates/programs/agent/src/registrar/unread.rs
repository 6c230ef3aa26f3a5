//! Makes new instances and those of an earlier process critical while files that may define them are invalid.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use quorate_client::Error;
use quorate_model::{
    Availability, Check, CheckName, CheckOutput, CheckState, InstanceKey, ResolvedInstance, traffic::Impairment,
};

use super::{Origin, Registrar};
use crate::service::{Catalog, HostCheck, MISSING_CHECK, Service, UnassignedCheck, file_of, is_numbered, misses_check};

/// The part of an instance that no valid file defines.
#[derive(Debug)]
pub(super) enum Unread {
    /// The whole service, with the name of its file.
    Service(String, Arc<Service>),
    /// Some checks, with the names of the files that may contain them.
    Checks(BTreeSet<String>, Vec<CheckName>),
    /// A check whose `service_id` no longer matches.
    Unassigned(Arc<HostCheck>),
    /// Possibly the whole service, in a renamed file. A deregistration would end its drain.
    Drained(Arc<Service>),
    /// Possibly a check of a service that has had no traffic yet.
    Suspect,
}

/// Whether the cluster has added a check to its response, to show an impairment.
pub(super) fn is_added(check: &Check, state: &CheckState) -> bool {
    Impairment::shown_by(state).is_some_and(|it| check.name.as_str().starts_with(it.check_name()))
}

// === impl Registrar ===

impl Registrar {
    /// Compares newly adopted instances, and those of new and deleted services, with the definitions.
    pub(super) async fn inspect(&mut self) -> Result<(), Error> {
        let has_unread = !self.defined.unread_files.is_empty();
        let adopted = (self.records.iter()).filter(|(key, it)| {
            it.origin == Origin::Adopted || (has_unread && it.is_held() && !self.catalog.services.contains_key(*key))
        });
        let new = self
            .defined
            .services
            .keys()
            .filter(|key| !self.inspected.contains(*key));
        let keys: BTreeSet<_> = adopted.map(|(key, _)| key).chain(new).cloned().collect();
        if keys.is_empty() {
            return Ok(());
        }
        let may_miss_checks = has_unread || !self.defined.unassigned_checks.is_empty();
        let doubtful: Vec<_> = (keys.iter())
            .filter(|key| {
                (may_miss_checks || self.defined.suspects.contains_key(*key)) && !self.unread.contains_key(*key)
            })
            .cloned()
            .collect();
        let instances = self.instances(&doubtful).await?;
        for key in doubtful {
            let instance = instances.get(&key).filter(|it| self.is_related(it));
            let is_suspect = self.defined.suspects.contains_key(&key) && instance.is_none_or(misses_check);
            let unread = instance.and_then(|it| Unread::of(it, &self.defined));
            if let Some(unread) = unread.or(is_suspect.then_some(Unread::Suspect)) {
                self.unread.insert(key, unread);
            }
        }
        for key in keys {
            if let Some(record) = self.records.get_mut(&key).filter(|it| it.origin == Origin::Adopted) {
                record.origin = Origin::Inspected;
            }
            self.inspected.insert(key);
        }
        self.update_catalog();
        Ok(())
    }

    /// Finds the services whose checks have got an unknown `service_id` in the next catalog.
    pub(super) fn note_unassigned(&mut self, next: &Catalog) {
        // A service gives a number to a check whose name is taken.
        let unassigned: HashMap<_, _> = (next.unassigned_checks.keys())
            .filter(|it| !self.defined.unassigned_checks.contains_key(*it))
            .map(|it| ((&it.label, &it.kind), it))
            .collect();
        for (key, service) in &next.services {
            let earlier = self.defined.services.get(key).into_iter().flat_map(|it| &it.checks);
            let mut lost = earlier.filter(|it| !service.checks.contains(it));
            if let Some(check) = lost.find_map(|it| unassigned.get(&(&it.label, &it.kind))) {
                self.unread.insert(key.clone(), Unread::Unassigned(Arc::clone(check)));
            }
        }
    }

    /// Combines the definitions with the unread parts, and forgets those whose files are valid or deleted.
    pub(super) fn update_catalog(&mut self) {
        let mut catalog = Arc::clone(&self.defined);
        self.unread.retain(|key, unread| {
            let Some(service) = unread.critical_service(key, &catalog) else {
                return false;
            };
            Arc::make_mut(&mut catalog)
                .services
                .insert(key.clone(), Arc::new(service));
            true
        });
        self.monitors.follow(&catalog);
        self.catalog = catalog;
    }
}

// === impl Unread ===

impl Unread {
    fn of(instance: &ResolvedInstance, catalog: &Catalog) -> Option<Self> {
        if let Some(file) = file_of(instance.spec()).filter(|it| catalog.unread_files.contains_key(it)) {
            return Some(Self::Service(file, Arc::new(Service::without_checks(instance))));
        }
        if !catalog.services.contains_key(instance.key()) && instance.availability() != Availability::Enabled {
            return Some(Self::Drained(Arc::new(Service::without_checks(instance))));
        }
        let service = catalog.services.get(instance.key()).filter(|it| !it.is_incomplete())?;
        let (mut files, mut missing) = (BTreeSet::new(), Vec::new());
        for (check, state) in instance.instance.checks() {
            if !service.has_check(&check.name) && !is_added(check, state) {
                let name = instance.key().service.as_str();
                let is_lost = |(lost, it): &(&Arc<HostCheck>, &UnassignedCheck)| {
                    let is_similar =
                        || is_numbered(&it.service_id, name) || strsim::osa_distance(&it.service_id, name) <= 1;
                    // Other services have checks with the same name.
                    (is_numbered(check.name.as_str(), lost.name.as_str()) && is_similar())
                        || state.output == CheckOutput::from_lossy(&it.reason)
                };
                if let Some((lost, _)) = catalog.unassigned_checks.iter().find(is_lost) {
                    return Some(Self::Unassigned(Arc::clone(lost)));
                }
                // A stand-in has the name of its file in the output. The check may have been corrected since.
                let may_contain = |file: &&String| {
                    check.name.as_str() != MISSING_CHECK
                        || catalog.opaque_files.contains(*file)
                        || state.output.as_str().starts_with(file.as_str())
                };
                files.extend(catalog.unread_files.keys().filter(may_contain).cloned());
                missing.push(check.name.clone());
            }
        }
        (!files.is_empty()).then_some(Self::Checks(files, missing))
    }

    fn critical_service(&self, key: &InstanceKey, catalog: &Catalog) -> Option<Service> {
        let defined = catalog.services.get(key);
        let (service, reason) = match self {
            Self::Service(file, service) => (service, catalog.unread_files.get(file)?),
            Self::Drained(service) => (
                service,
                catalog.unread_files.values().next().filter(|_| defined.is_none())?,
            ),
            Self::Unassigned(check) => (defined?, &catalog.unassigned_checks.get(check)?.reason),
            Self::Suspect => (defined?, catalog.suspects.get(key)?),
            Self::Checks(files, names) => (
                defined.filter(|it| !names.iter().all(|name| it.has_check(name)))?,
                files.iter().find_map(|file| catalog.unread_files.get(file))?,
            ),
        };
        let mut service = Service::clone(service);
        service.set_incomplete(reason);
        Some(service)
    }
}
