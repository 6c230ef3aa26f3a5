//! The quotas of the state, and the usage of a pattern.

use quorate_model::{
    NamespaceName, ServiceKey, ServiceName,
    keys::{KeyPattern, KeyPrefix, KeyScope},
    old_rules,
};

use super::State;
use crate::{
    QUOTAS_MAX, Quota, QuotaLimits, QuotaOutcome, QuotaRejection, Rejection, Usage, format::ObjectV1, part_matches,
    quotas::Quotas,
};

/// The namespace, the name and the usage of a service or a key.
pub type NamedUsage<'a> = (&'a str, &'a str, Usage);

impl State {
    /// All quotas, in the order of their patterns.
    pub fn all_quotas(&self) -> impl Iterator<Item = (&KeyPattern, &Quota)> {
        self.quotas.all().iter()
    }

    /// The services that match a pattern, in order. The cost does not depend on their instances.
    pub fn service_usage<'a>(&'a self, pattern: &'a KeyPattern) -> impl Iterator<Item = NamedUsage<'a>> {
        let [_, (name, _)] = pattern.parts();
        // A text that is no valid name is not the beginning of one either.
        let service = if name.is_empty() {
            Some(ServiceName::lowest())
        } else {
            ServiceName::try_from(name).ok()
        };
        let namespace = first_namespace(pattern);
        let first = service.map(|service| ServiceKey { namespace, service });
        let services = first.into_iter().flat_map(move |first| self.services_from(first));
        let rows = services.map(|it| (it.key().namespace.as_str(), it.key().service.as_str(), it.usage()));
        select(pattern, rows)
    }

    /// The keys that match a pattern, in order.
    pub fn key_usage<'a>(&'a self, pattern: &'a KeyPattern) -> impl Iterator<Item = NamedUsage<'a>> {
        let prefix = KeyPrefix::try_from(pattern.parts()[1].0).unwrap_or_default();
        let entries = self
            .keys
            .entries_from(&KeyScope::new(first_namespace(pattern), prefix).first());
        let rows = entries.map(|it| (it.namespace(), it.name(), Usage::of_key_size(it.size())));
        select(pattern, rows)
    }

    pub(crate) fn quotas(&self) -> &Quotas {
        &self.quotas
    }

    /// Replaces the limits of a pattern. Only a new quota counts the existing services and keys.
    pub(crate) fn set_quota(&mut self, pattern: &KeyPattern, limits: QuotaLimits) -> Result<QuotaOutcome, Rejection> {
        let before = self.quotas.all().get(pattern).copied();
        let usage = match before {
            Some(before) => {
                self.remove_from_hash(&ObjectV1::quota(pattern, before.limits));
                before.usage
            }
            None if limits.is_empty() => return Ok(QuotaOutcome::default()),
            None if self.quotas.all().len() >= QUOTAS_MAX => return Err(QuotaRejection::TooMany.into()),
            None => (self.service_usage(pattern).chain(self.key_usage(pattern)))
                .map(|(_, _, usage)| usage)
                .sum(),
        };
        if !limits.is_empty() {
            self.add_to_hash(&ObjectV1::quota(pattern, limits));
        }
        self.quotas.set(pattern, Quota { limits, usage });
        let old = before.map(|_| pattern);
        let new = (!limits.is_empty()).then_some(pattern);
        self.keys.replace_patterns(old, new);
        let changed = before.is_none_or(|before| before.limits != limits);
        Ok(QuotaOutcome { changed, usage })
    }

    pub(super) fn quota_objects(&self) -> impl Iterator<Item = ObjectV1> + Send + use<> {
        let quotas = self.quotas.all().clone().into_iter();
        quotas.map(|(pattern, quota)| ObjectV1::quota(&pattern, quota.limits))
    }

    /// Quotas precede instances and keys in a snapshot, so that each of these is counted once, when it is restored.
    pub(super) fn restore_quota(&mut self, pattern: &KeyPattern, limits: QuotaLimits) -> bool {
        let comes_first = self.instance_count() == 0 && self.keys.is_empty();
        let is_new = !limits.is_empty() && !self.quotas.all().contains_key(pattern);
        self.feature_level >= old_rules::QUOTAS && comes_first && is_new && self.set_quota(pattern, limits).is_ok()
    }
}

fn first_namespace(pattern: &KeyPattern) -> NamespaceName {
    NamespaceName::try_from(pattern.parts()[0].0).unwrap_or_else(|_| NamespaceName::lowest())
}

/// Selects the matching rows of a sorted list that begins at the lowest possible match.
fn select<'a>(
    pattern: &'a KeyPattern,
    rows: impl Iterator<Item = NamedUsage<'a>>,
) -> impl Iterator<Item = NamedUsage<'a>> {
    let [namespace @ (_, spans_namespaces), name] = pattern.parts();
    rows.take_while(move |row| part_matches(namespace, row.0) && (spans_namespaces || part_matches(name, row.1)))
        .filter(move |row| part_matches(name, row.1))
}
