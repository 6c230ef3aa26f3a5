//! Combines the definitions of all files.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use quorate_model::{InstanceKey, limits};

use super::{Directory, Message, Severity};
use crate::{
    definition::{Problem, SeparateCheck, ServiceDefinition},
    service::Catalog,
};

/// The most services of an agent: 16 leases. It bounds the memory and the work of a pass.
const SERVICES_MAX: usize = 4_096;

/// The accepted definitions, each with the name of its file.
type Accepted<'a> = BTreeMap<InstanceKey, (&'a String, &'a ServiceDefinition)>;

// === impl Directory ===

impl Directory {
    pub(super) fn build_catalog(&mut self) -> (Catalog, BTreeSet<Message>) {
        let (mut catalog, mut messages) = (Catalog::default(), BTreeSet::new());
        let accepted = self.accept(&mut messages);
        let (mut by_id, mut node_checks) = (BTreeMap::<&str, Vec<&InstanceKey>>::new(), 0);
        for (key, (_, definition)) in &accepted {
            by_id.entry(&definition.id).or_default().push(key);
            catalog.services.insert(key.clone(), Arc::clone(&definition.service));
        }
        for (name, file) in &self.files {
            if let Some(problem) = &file.problem {
                let mut message = self.message(name, Severity::Error, problem);
                if file.definitions.is_some() {
                    message.text.push_str("; the last valid version stays in use");
                }
                messages.insert(message);
            }
            let Some(definitions) = &file.definitions else {
                catalog.unread_files.insert(name.clone());
                continue;
            };
            messages.extend(
                definitions
                    .notes
                    .iter()
                    .map(|it| self.message(name, Severity::Note, it)),
            );
            for check in &definitions.checks {
                node_checks += usize::from(check.service_id.is_none());
                let attached = match &check.service_id {
                    Some(id) => (by_id.get(id.as_str()))
                        .ok_or_else(|| format!("no service has the id {id:?}"))
                        .and_then(|keys| attach(check, keys.iter().copied(), &mut catalog)),
                    None if node_checks > limits::CHECKS_MAX => Err(format!(
                        "at most {} checks can apply to all services",
                        limits::CHECKS_MAX
                    )),
                    None => attach(check, accepted.keys(), &mut catalog),
                };
                if let Err(text) = attached {
                    messages.insert(self.message(name, Severity::Error, &Problem::at(check.line, text)));
                }
            }
        }
        let origins = accepted.into_iter().map(|(key, (name, _))| (key, name.clone()));
        self.origins = origins.collect();
        (catalog, messages)
    }

    /// Selects one definition for each id: that of the file that has had it so far, or else the first one.
    fn accept(&self, messages: &mut BTreeSet<Message>) -> Accepted<'_> {
        let mut all = Vec::new();
        for (name, file) in &self.files {
            let services = file.definitions.iter().flat_map(|it| &it.services);
            all.extend(services.map(|definition| (name, definition)));
        }
        all.sort_by_key(|(name, definition)| self.origins.get(&definition.key) != Some(*name));
        let mut accepted = Accepted::new();
        let mut by_id = BTreeMap::new();
        for (name, definition) in all {
            let id = (&definition.key.namespace, &definition.key.id);
            let text = if let Some((file, line)) = by_id.get(&id) {
                format!(
                    "the id {:?} is already used in {file}:{line}; set another id",
                    definition.id
                )
            } else if accepted.len() == SERVICES_MAX {
                format!("an agent has at most {SERVICES_MAX} services")
            } else {
                by_id.insert(id, (name, definition.line));
                accepted.insert(definition.key.clone(), (name, definition));
                continue;
            };
            messages.insert(self.message(name, Severity::Error, &Problem::at(definition.line, text)));
        }
        accepted
    }
}

/// Adds a check to these services.
fn attach<'a>(
    check: &SeparateCheck,
    keys: impl Iterator<Item = &'a InstanceKey>,
    catalog: &mut Catalog,
) -> Result<(), String> {
    let mut result = Ok(());
    for key in keys {
        let Some(service) = catalog.services.get_mut(key) else {
            continue;
        };
        if service.checks.len() == limits::CHECKS_MAX {
            result = Err(format!("{key} cannot have more than {} checks", limits::CHECKS_MAX));
        } else if service.checks.iter().any(|other| other.name == check.check.name) {
            result = Err(format!(
                "{key} already has a check {}; set another id",
                check.check.name
            ));
        } else {
            Arc::make_mut(service).checks.push(Arc::clone(&check.check));
        }
    }
    result
}
