//! Combines the definitions of all files.

use std::{collections::BTreeMap, sync::Arc};

use quorate_model::{InstanceKey, limits};

use crate::{
    definition::{Definitions, Problem, SeparateCheck},
    service::{Catalog, HostCheck, Service},
};

/// The most services of an agent: 16 leases. It bounds the memory and the work of a pass.
const SERVICES_MAX: usize = 4_096;

/// The definitions of each file, by its name.
pub(super) type Files<'a> = BTreeMap<&'a str, &'a Definitions>;

/// The instances that a separate check can name.
type KeysById<'a> = BTreeMap<&'a str, Vec<&'a InstanceKey>>;

/// Returns the catalog, or the first contradiction with the name of its file.
pub(super) fn build<'a>(files: &Files<'a>) -> Result<Catalog, (&'a str, Problem)> {
    let mut catalog = Catalog::default();
    let mut places = BTreeMap::new();
    let mut keys_by_id = KeysById::new();
    for (name, file) in files {
        for definition in &file.services {
            let refuse = |text: String| Err((*name, Problem::at(definition.line, text)));
            let key = &definition.key;
            if let Some((other, line)) = places.insert((&key.namespace, &key.id), (name, definition.line)) {
                let id = &definition.id;
                return refuse(format!(
                    "the id {id:?} is already used in {other}:{line}; set another id"
                ));
            }
            if catalog.services.len() == SERVICES_MAX {
                return refuse(format!("an agent has at most {SERVICES_MAX} services"));
            }
            keys_by_id.entry(&definition.id).or_default().push(key);
            catalog.services.insert(key.clone(), Arc::clone(&definition.service));
        }
    }
    for (name, file) in files {
        for check in &file.checks {
            add_check(check, &keys_by_id, &mut catalog).map_err(|text| (*name, Problem::at(check.line, text)))?;
        }
    }
    Ok(catalog)
}

/// Adds a check to the services that it names, or else to all.
fn add_check(check: &SeparateCheck, keys_by_id: &KeysById<'_>, catalog: &mut Catalog) -> Result<(), String> {
    let keys = match &check.service_id {
        Some(id) => keys_by_id
            .get(id.as_str())
            .cloned()
            .ok_or_else(|| format!("no service has the id {id:?}"))?,
        None => keys_by_id.values().flatten().copied().collect(),
    };
    for key in keys {
        if let Some(service) = catalog.services.get_mut(key) {
            attach(&check.check, service).map_err(|text| format!("{key} {text}"))?;
        }
    }
    Ok(())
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
