//! Combines the definitions of all files.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    sync::Arc,
};

use quorate_model::{InstanceKey, limits};

use super::{Cause, Directory, Message, ReadError, Severity};
use crate::{
    definition::{Definitions, Problem, ServiceDefinition, refused::mentions_check},
    service::{Catalog, HostCheck, Service, UnassignedCheck, is_numbered},
};

/// The most services of an agent: 16 leases. It bounds the memory and the work of a pass.
const SERVICES_MAX: usize = 4_096;

/// The words in the name of a file that mark it as the check of a service.
const CHECK_WORDS: [&str; 4] = ["check", "checks", "health", "healthcheck"];

/// The accepted definitions, each with the name of its file.
type Accepted<'a> = BTreeMap<InstanceKey, (&'a String, &'a ServiceDefinition)>;

// === impl Directory ===

impl Directory {
    pub(super) fn build_catalog(&mut self) -> (Catalog, BTreeSet<Message>) {
        let (mut catalog, mut messages) = (Catalog::default(), BTreeSet::new());
        let accepted = self.accept(&mut messages);
        let mut by_id = BTreeMap::<Option<&str>, Vec<&InstanceKey>>::new();
        by_id.insert(None, accepted.keys().collect());
        for (key, (_, definition)) in &accepted {
            by_id.entry(Some(definition.id.as_str())).or_default().push(key);
            catalog.services.insert(key.clone(), Arc::clone(&definition.service));
        }
        let (mut incomplete, mut node_checks) = (BTreeMap::<&InstanceKey, String>::new(), 0);
        let (mut seen, mut unassigned) = (HashSet::new(), BTreeMap::<&str, String>::new());
        for (name, file) in &self.files {
            // The reason for each `service_id` with a check that cannot run.
            let mut missing = BTreeMap::<Option<&str>, String>::new();
            if let Some(error) = &file.error {
                let mut message = self.message(name, Severity::Error, &error.problem);
                if file.definitions.is_some() {
                    message.text.push_str("; the last valid version stays in use");
                } else {
                    catalog.unread_files.insert(name.clone(), error.reason(name));
                }
                messages.insert(message);
                let targets = error.added_targets(file.definitions.as_ref());
                missing.extend(targets.into_iter().map(|id| (id, error.reason(name))));
            }
            let notes = file.definitions.iter().flat_map(|it| &it.notes);
            messages.extend(notes.map(|it| self.message(name, Severity::Note, it)));
            let lost = lost_ids(&accepted, name, file.definitions.as_ref());
            for check in file.definitions.iter().flat_map(|it| &it.checks) {
                let id = check.service_id.as_deref();
                // The copy of a file adds no check.
                if lost.contains(&id) || !seen.insert((id, &check.check)) {
                    continue;
                }
                let mut refuse = |text: &str| {
                    messages.insert(self.message(name, Severity::Error, &Problem::at(check.line, text)));
                    format!("{name}:{}: {text}", check.line)
                };
                node_checks += usize::from(id.is_none());
                if id.is_none() && node_checks > limits::CHECKS_MAX {
                    let text = format!("at most {} checks can apply to all services", limits::CHECKS_MAX);
                    missing.insert(id, refuse(&text));
                } else if let Some(keys) = by_id.get(&id) {
                    for &key in keys {
                        if let Some(Err(text)) = catalog.services.get_mut(key).map(|it| attach(&check.check, it)) {
                            incomplete.insert(key, refuse(&format!("{key} {text}")));
                        }
                    }
                } else {
                    let text = format!("no service has the id {:?}", id.unwrap_or_default());
                    let (service_id, reason) = (id.unwrap_or_default().to_owned(), refuse(&text));
                    missing.insert(id, reason.clone());
                    let found = UnassignedCheck { service_id, reason };
                    catalog.unassigned_checks.insert(Arc::clone(&check.check), found);
                }
            }
            for (id, reason) in missing {
                let keys = by_id.get(&id).cloned();
                let keys = keys.unwrap_or_else(|| probable_targets(&accepted, id.unwrap_or_default(), name));
                if keys.is_empty() {
                    unassigned.insert(name.as_str(), reason.clone());
                }
                incomplete.extend(keys.into_iter().map(|key| (key, reason.clone())));
            }
        }
        for (key, reason) in incomplete {
            if let Some(service) = catalog.services.get_mut(key) {
                Arc::make_mut(service).set_incomplete(&reason);
            }
        }
        self.origins = self.find_suspects(&accepted, unassigned, &mut catalog);
        (catalog, messages)
    }

    /// Finds the services that may be affected by unread files, or by those with `unassigned` checks. Returns the
    /// origins, without the ids that an unread file may claim.
    fn find_suspects<'a>(
        &'a self,
        accepted: &Accepted<'_>,
        mut unassigned: BTreeMap<&'a str, String>,
        catalog: &mut Catalog,
    ) -> BTreeMap<InstanceKey, String> {
        let unread = self.files.iter().filter(|(_, file)| file.definitions.is_none());
        let unread: Vec<_> = unread
            .filter_map(|(name, file)| Some((name.as_str(), file.error.as_ref()?)))
            .collect();
        // Such a service explains an unknown `service_id`.
        if unread.iter().any(|(_, error)| error.targets.has_service) {
            unassigned.clear();
        } else {
            suspect_renumbered(accepted, catalog);
        }
        let mut origins: BTreeMap<_, _> = accepted
            .iter()
            .map(|(key, &(name, _))| (key.clone(), name.clone()))
            .collect();
        for (name, error) in unread {
            if !error.targets.has_service && error.targets.ids.is_empty() {
                unassigned.insert(name, error.reason(name));
                catalog.opaque_files.insert(name.to_owned());
            }
            let stem = stem_of(name);
            for (key, &(file, definition)) in accepted {
                let is_copy = definition.id == stem || originals_of(file).any(|it| it == stem);
                if is_copy && self.origins.get(key) != Some(file) {
                    origins.remove(key);
                    catalog.suspects.insert(key.clone(), error.reason(name));
                }
            }
        }
        let is_stray = |name: &str| {
            !mentions_check(name)
                && self.files[name]
                    .error
                    .as_ref()
                    .is_some_and(|it| it.targets.is_unrelated)
        };
        let with_check = unassigned.iter().find(|(name, _)| !is_stray(name));
        let is_general = |name: &str| CHECK_WORDS.contains(&stem_of(name)) && catalog.opaque_files.contains(name);
        let general = unassigned.iter().find(|(name, _)| is_general(name));
        for (key, (_, definition)) in accepted {
            let is_unchecked = catalog.services[key].checks.is_empty();
            let named = unassigned.iter().find(|(name, _)| mentions(name, &definition.id));
            let named = named.or(general);
            if let Some((_, reason)) = unassigned.iter().find(|(name, _)| names_check_of(name, &definition.id))
                && let Some(service) = catalog.services.get_mut(key)
            {
                Arc::make_mut(service).set_incomplete(reason);
            }
            if let Some((_, reason)) = named.or_else(|| with_check.filter(|_| is_unchecked)) {
                catalog.suspects.insert(key.clone(), reason.clone());
            }
        }
        origins
    }

    /// Selects one definition for each id: that of the file that has had it so far, or else that of the file with the
    /// shortest name, because copies get longer names. A copy returns the id to its original.
    fn accept(&self, messages: &mut BTreeSet<Message>) -> Accepted<'_> {
        let mut all = Vec::new();
        for (name, file) in &self.files {
            let services = file.definitions.iter().flat_map(|it| &it.services);
            all.extend(services.map(|definition| (name, definition)));
        }
        let stems: HashSet<_> = all.iter().map(|(name, it)| (stem_of(name), &it.key.id)).collect();
        all.sort_by_cached_key(|(name, definition)| {
            let keeps_id = self.origins.get(&definition.key) == Some(*name)
                && !originals_of(name).any(|stem| stems.contains(&(stem, &definition.key.id)));
            (!keeps_id, name.len())
        });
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

/// Finds the services that may have had an unknown `service_id`, such as `web` for `web-2`.
fn suspect_renumbered(accepted: &Accepted<'_>, catalog: &mut Catalog) {
    let checks = catalog.unassigned_checks.values();
    let ids: BTreeSet<_> = checks.map(|it| (it.service_id.as_str(), it.reason.as_str())).collect();
    for key in accepted.keys() {
        let name = key.service.as_str();
        let mut following = ids.range((name, "")..).take_while(|(id, _)| id.starts_with(name));
        if let Some(&(_, reason)) = following.find(|(id, _)| is_numbered(id, name)) {
            catalog.suspects.insert(key.clone(), reason.to_owned());
        }
    }
}

fn stem_of(file: &str) -> &str {
    file.rsplit_once('.').map_or(file, |(stem, _)| stem)
}

/// The stems of the files from which a file may have been copied: `web` for `web (copy).json` and `web-copy.json`.
fn originals_of(file: &str) -> impl Iterator<Item = &str> {
    let separators = stem_of(file).match_indices([' ', '(', '-', '_', '.']);
    let marks = separators.filter(move |(at, it)| matches!(*it, " " | "(") || file[at + 1..].starts_with("copy"));
    marks.map(move |(at, _)| &file[..at])
}

/// Whether the name of a file contains an id as a word.
fn mentions(file: &str, id: &str) -> bool {
    file.match_indices(id).any(|(at, _)| {
        !file[..at].ends_with(char::is_alphanumeric) && !file[at + id.len()..].starts_with(char::is_alphanumeric)
    })
}

/// Whether the name of a file consists of an id and a word for checks, in any order.
fn names_check_of(file: &str, id: &str) -> bool {
    let stem = stem_of(file);
    let mut rests = stem.strip_prefix(id).into_iter().chain(stem.strip_suffix(id));
    rests.any(|rest| CHECK_WORDS.contains(&rest.trim_matches(['-', '_', '.'])))
}

/// The ids of the services in `file` that another file holds.
fn lost_ids<'a>(
    accepted: &Accepted<'_>,
    file: &str,
    definitions: Option<&'a Definitions>,
) -> BTreeSet<Option<&'a str>> {
    let services = definitions.into_iter().flat_map(|it| &it.services);
    let lost = services.filter(|it| accepted.get(&it.key).is_none_or(|(name, _)| name.as_str() != file));
    lost.map(|it| Some(it.id.as_str())).collect()
}

/// The services that a check in `file` may mean by a `service_id` that no service has.
fn probable_targets<'a>(accepted: &'a Accepted<'_>, id: &str, file: &str) -> Vec<&'a InstanceKey> {
    let found = accepted.iter().filter(|(key, (name, definition))| {
        let names = [definition.id.as_str(), key.service.as_str(), key.id.as_str()];
        name.as_str() == file || names.iter().any(|it| it.eq_ignore_ascii_case(id.trim()))
    });
    found.map(|(key, _)| key).collect()
}

/// Adds a check to a service. Names that differ only in replaced characters get a number.
fn attach(check: &Arc<HostCheck>, service: &mut Arc<Service>) -> Result<(), String> {
    if service.checks.contains(check) {
        return Ok(());
    }
    if service.checks.len() == limits::CHECKS_MAX {
        return Err(format!("cannot have more than {} checks", limits::CHECKS_MAX));
    }
    let mut check = Arc::clone(check);
    if service.has_check(&check.name)
        && let Ok(name) = format!("{}-{}", check.name, service.checks.len() + 1).parse()
    {
        Arc::make_mut(&mut check).name = name;
    }
    if service.has_check(&check.name) || service.checks.iter().any(|other| other.label == check.label) {
        return Err(format!("already has a check {}; set another id", check.label));
    }
    Arc::make_mut(service).checks.push(check);
    Ok(())
}

// === impl ReadError ===

impl ReadError {
    /// The text for all readers of a service. Leaves out the messages that may quote a token or a header.
    fn reason(&self, file: &str) -> String {
        let Problem { line, text } = &self.problem;
        match line {
            Some(line) if self.cause == Cause::Syntax || text.starts_with("http:") => {
                format!("{file}:{line}: invalid syntax; see the log of the agent")
            }
            Some(line) => format!("{file}:{line}: {text}"),
            None => format!("{file}: {text}"),
        }
    }

    /// The targets with more checks than in the last valid version, whose checks still run.
    fn added_targets<'a>(&'a self, valid: Option<&'a Definitions>) -> Vec<Option<&'a str>> {
        let mut counts = BTreeMap::<Option<&str>, usize>::new();
        for target in &self.targets.ids {
            *counts.entry(target.as_deref()).or_default() += 1;
        }
        if let Some(valid) = valid {
            // A mistake in an existing check may hide its `service_id`, or its service.
            if (self.cause == Cause::Syntax && !valid.services.is_empty())
                || self.targets.ids.len() <= valid.checks.len()
            {
                counts.remove(&None);
            }
            counts
                .retain(|id, count| *count > valid.checks.iter().filter(|it| it.service_id.as_deref() == *id).count());
        }
        let services = valid.into_iter().flat_map(|it| &it.services);
        let extended = services.filter(|it| self.targets.own_checks.get(&it.id) > Some(&it.service.checks.len()));
        counts
            .into_keys()
            .chain(extended.map(|it| Some(it.id.as_str())))
            .collect()
    }
}
