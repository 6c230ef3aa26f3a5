//! Explanations why a query returns an instance or not.

use std::fmt;

use crate::{ResolvedInstance, Revision};

/// A rule that decides whether a query returns an instance. The rules are evaluated in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ResolveRule {
    /// The version, endpoints, tags or metadata do not match the query.
    Filter,
    /// The instance is in another zone than requested.
    Zone,
    /// The query does not accept the health.
    Health,
    /// The lease has lapsed.
    Lease,
    /// The query does not accept the availability that the owner or an operator has set.
    Availability,
    /// An override disables the instance or its zone. Also the rule of standby copies: see
    /// [`ExplainedInstance::is_standby_rule`].
    Override,
    /// A guard keeps the instance in the response although its lease has lapsed.
    Guard,
}

/// Why a rule applies to an instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cause {
    /// The rule.
    pub rule: ResolveRule,
    /// The rule in words, with the values that it compared.
    pub explanation: String,
    /// The revision of the lapse, the override or the guard; otherwise that of the last change of the instance.
    pub since: Revision,
}

/// An instance with the reason why a query returns it or not.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExplainedInstance {
    /// The instance.
    pub instance: ResolvedInstance,
    /// Whether the query returns it.
    pub included: bool,
    /// The first rule that excludes it. Of included instances, only suspect instances, standby copies and instances
    /// whose check has moved to another member have a cause.
    pub cause: Option<Cause>,
}

// === impl ExplainedInstance ===

impl ExplainedInstance {
    /// Whether the cause is that the service needs this standby copy, or does not. [`ResolveRule`] has no such variant,
    /// because a new one would break programs.
    pub fn is_standby_rule(&self) -> bool {
        let has_rule = (self.cause.as_ref()).is_some_and(|cause| cause.rule == ResolveRule::Override);
        has_rule && (self.included || self.instance.is_idle())
    }

    /// The name of the rule of the cause: `standby`, `demoted` for an active copy, or that of a [`ResolveRule`].
    pub fn rule_name(&self) -> Option<&'static str> {
        let rule = self.cause.as_ref()?.rule;
        let is_active = self.instance.origin().is_some_and(|origin| !origin.standby);
        Some(if self.is_standby_rule() && is_active {
            "demoted"
        } else if self.is_standby_rule() {
            "standby"
        } else {
            rule.as_str()
        })
    }
}

// === impl ResolveRule ===

impl ResolveRule {
    /// The name in lower case.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Filter => "filter",
            Self::Zone => "zone",
            Self::Health => "health",
            Self::Lease => "lease",
            Self::Availability => "availability",
            Self::Override => "override",
            Self::Guard => "guard",
        }
    }
}

impl fmt::Display for ResolveRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}
