//! The record of the caller that granted a lease, and the rule for the use of leases.

use std::{collections::BTreeSet, sync::Arc};

use quorate_model::{Role, ServiceAction, ServiceKey, ServicePattern, keys::KeyAction, limits::PATTERNS_PER_LEASE_MAX};

use super::LeaseRecord;

/// The `register` patterns that the caller had when it granted a lease: at least one, sorted and unique.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Grantor(Arc<[ServicePattern]>);

fn register_patterns(roles: &[Role]) -> impl Iterator<Item = &ServicePattern> {
    roles
        .iter()
        .flat_map(|role| role.service_patterns(ServiceAction::Register))
}

/// Whether a caller with these roles may register instances of a service.
pub(crate) fn may_register(roles: &[Role], service: &ServiceKey) -> bool {
    register_patterns(roles).any(|pattern| pattern.matches(service))
}

// === impl Grantor ===

impl Grantor {
    /// The record of a caller with these roles; none if it may register nothing.
    pub(crate) fn of_roles(roles: &[Role]) -> Option<Self> {
        Self::new(register_patterns(roles))
    }

    /// Keeps the first [`PATTERNS_PER_LEASE_MAX`] patterns in their sort order. That admits no additional callers, and
    /// still admits the grantor.
    pub(crate) fn new<'a>(patterns: impl IntoIterator<Item = &'a ServicePattern>) -> Option<Self> {
        let sorted: BTreeSet<&ServicePattern> = patterns.into_iter().collect();
        (!sorted.is_empty()).then(|| Self(sorted.into_iter().take(PATTERNS_PER_LEASE_MAX).cloned().collect()))
    }

    pub(crate) fn matches(&self, service: &ServiceKey) -> bool {
        self.0.iter().any(|pattern| pattern.matches(service))
    }

    fn overlaps(&self, roles: &[Role]) -> bool {
        register_patterns(roles).any(|own| self.0.iter().any(|other| own.intersects(other)))
    }

    /// The patterns.
    pub fn patterns(&self) -> &[ServicePattern] {
        &self.0
    }
}

// === impl LeaseRecord ===

impl LeaseRecord {
    /// Whether a caller with these roles may use the lease. It must be allowed to register all instances of the lease.
    /// While there are none, one of its `register` patterns must overlap one of the grantor, if that is recorded.
    /// The team that created the lease needs no rule for the foreign services that other tokens have attached.
    pub fn may_be_used_by(&self, roles: &[Role]) -> bool {
        if let Some(strict) = self.strict() {
            return strict.may_be_used_by(roles);
        }
        if self.instance_count() == 0 {
            let Some(grantor) = self.grantor() else {
                // A write of keys needs no permission for services, and its request key moves the window of the lease.
                return register_patterns(roles).next().is_some()
                    || roles
                        .iter()
                        .all(|role| role.key_patterns(KeyAction::Read).next().is_none());
            };
            return grantor.overlaps(roles);
        }
        self.instances.services().all(|service| may_register(roles, &service)) || self.may_be_used_by_creator(roles)
    }

    fn may_be_used_by_creator(&self, roles: &[Role]) -> bool {
        let is_allowed = |service: ServiceKey| may_register(roles, &service);
        self.team().is_some_and(|team| team.is_covered_by(roles))
            && match self.grantor() {
                Some(grantor) => {
                    grantor.overlaps(roles)
                        && self
                            .instances
                            .services()
                            .filter(|it| grantor.matches(it))
                            .all(is_allowed)
                }
                None => self.instances.services().any(is_allowed),
            }
    }
}
