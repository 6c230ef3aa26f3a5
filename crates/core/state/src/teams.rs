//! Finds the roles that may register a service, in a time that does not grow with the rules for other services.

use std::{collections::BTreeSet, iter};

use imbl::{OrdMap, OrdSet};
use quorate_model::{Role, ServiceAction, ServiceKey};
use xxhash_rust::xxh3::xxh3_64;

/// Values by a prefix of names. A whole name ends with a slash, which no name contains.
type ByPrefix<T> = OrdMap<Vec<u8>, T>;

/// The hashes of role names, by the namespace and the service of their patterns. Omits patterns for all services.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Teams(ByPrefix<ByPrefix<OrdSet<u64>>>);

impl Teams {
    /// A hash of the roles that may register a service, apart from their rules for all services.
    pub fn of(&self, key: &ServiceKey) -> Option<u64> {
        let namespace = prefix(key.namespace.as_str());
        let service = prefix(key.service.as_str());
        let roles = matching(&self.0, &namespace).flat_map(|services| matching(services, &service));
        let roles: BTreeSet<u64> = roles.flatten().copied().collect();
        roles.into_iter().reduce(u64::wrapping_add)
    }

    pub(crate) fn add(&mut self, role: &Role) {
        for (namespace, service, hash) in entries(role) {
            self.0
                .entry(namespace)
                .or_default()
                .entry(service)
                .or_default()
                .insert(hash);
        }
    }

    pub(crate) fn remove(&mut self, role: &Role) {
        for (namespace, service, hash) in entries(role) {
            let mut services = self.0.remove(&namespace).unwrap_or_default();
            let roles = services.remove(&service).unwrap_or_default().without(&hash);
            services.extend((!roles.is_empty()).then_some((service, roles)));
            self.0.extend((!services.is_empty()).then_some((namespace, services)));
        }
    }
}

fn entries(role: &Role) -> impl Iterator<Item = (Vec<u8>, Vec<u8>, u64)> {
    let patterns = role.service_patterns(ServiceAction::Register);
    patterns.filter(|pattern| !pattern.covers_all()).filter_map(|pattern| {
        let text = pattern.to_string();
        let (namespace, service) = text.split_once('/')?;
        Some((
            prefix(namespace),
            prefix(service),
            xxh3_64(role.name().as_str().as_bytes()),
        ))
    })
}

fn prefix(pattern: &str) -> Vec<u8> {
    pattern
        .strip_suffix('*')
        .map_or_else(|| format!("{pattern}/").into(), Vec::from)
}

/// The values of all prefixes of `name`. Each step shortens the name to the next possible prefix.
fn matching<'a, T>(values: &'a ByPrefix<T>, name: &'a [u8]) -> impl Iterator<Item = &'a T> {
    let mut len = Some(name.len());
    iter::from_fn(move || {
        loop {
            let rest = &name[..len?];
            let (prefix, value) = values.get_prev(rest)?;
            if rest.starts_with(prefix) {
                len = prefix.len().checked_sub(1);
                return Some(value);
            }
            len = Some(iter::zip(prefix, rest).take_while(|(a, b)| a == b).count());
        }
    })
}
