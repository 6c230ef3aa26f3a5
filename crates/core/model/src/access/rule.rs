//! Rules and permissions of any kind.

use std::{fmt, str::FromStr};

use super::{KeyPermission, KeyRule, MirrorPermission, MirrorRule, Permission, Rule};
use crate::{InvalidValue, ServiceAction, prepared_query::QueryName};

/// Allows actions. There are no rules that deny: all rules of all roles of a token add up, in any order.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum AnyRule {
    /// On services, or on the cluster.
    Base(Rule),
    /// On keys.
    Keys(KeyRule),
    /// On the copies of a mirror.
    Mirror(MirrorRule),
}

/// The kinds of [`AnyRule`]. Messages and stored roles have a list for each kind, because older versions cannot parse
/// the rules of later kinds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RuleKind {
    /// Rules for services and the cluster.
    Base,
    /// Rules for keys.
    Keys,
    /// Rules for mirrors.
    Mirror,
}

/// A permission that a request needs.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum AnyPermission {
    /// For services, or for the cluster.
    Base(Permission),
    /// For keys.
    Keys(KeyPermission),
    /// For the copies of a mirror.
    Mirror(MirrorPermission),
    /// For the name of a prepared query, by the rules for the services with that name.
    Query(ServiceAction, QueryName),
}

// === impl AnyRule ===

impl AnyRule {
    /// The kind.
    pub const fn kind(&self) -> RuleKind {
        match self {
            Self::Base(_) => RuleKind::Base,
            Self::Keys(_) => RuleKind::Keys,
            Self::Mirror(_) => RuleKind::Mirror,
        }
    }

    /// Whether the rule alone grants a permission.
    pub fn allows(&self, permission: &AnyPermission) -> bool {
        match (self, permission) {
            (Self::Base(rule), AnyPermission::Base(permission)) => rule.allows(permission),
            (Self::Base(rule), AnyPermission::Query(action, name)) => name.is_allowed_by(rule, *action),
            (Self::Keys(rule), AnyPermission::Keys(permission)) => rule.allows(permission),
            (Self::Mirror(rule), AnyPermission::Mirror(permission)) => rule.allows(permission),
            (Self::Base(_) | Self::Keys(_) | Self::Mirror(_), _) => false,
        }
    }
}

impl FromStr for AnyRule {
    type Err = InvalidValue;

    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        match text.trim_start() {
            start if start.starts_with("key") => RuleKind::Keys.parse(text),
            start if start.starts_with("mirror") => RuleKind::Mirror.parse(text),
            _ => RuleKind::Base.parse(text),
        }
    }
}

impl fmt::Display for AnyRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Base(rule) => rule.fmt(f),
            Self::Keys(rule) => rule.fmt(f),
            Self::Mirror(rule) => rule.fmt(f),
        }
    }
}

// === impl RuleKind ===

impl RuleKind {
    /// All kinds, in order.
    pub const ALL: [Self; 3] = [Self::Base, Self::Keys, Self::Mirror];

    /// Parses a rule of this kind.
    pub fn parse(self, text: &str) -> Result<AnyRule, InvalidValue> {
        match self {
            Self::Base => text.parse().map(AnyRule::Base),
            Self::Keys => text.parse().map(AnyRule::Keys),
            Self::Mirror => text.parse().map(AnyRule::Mirror),
        }
    }

    /// The rules of this kind among `rules`.
    pub fn select(self, rules: &[AnyRule]) -> impl Iterator<Item = &AnyRule> {
        rules.iter().filter(move |rule| rule.kind() == self)
    }
}

// === impl AnyPermission ===

impl From<Permission> for AnyPermission {
    fn from(permission: Permission) -> Self {
        Self::Base(permission)
    }
}

impl From<KeyPermission> for AnyPermission {
    fn from(permission: KeyPermission) -> Self {
        Self::Keys(permission)
    }
}

impl From<MirrorPermission> for AnyPermission {
    fn from(permission: MirrorPermission) -> Self {
        Self::Mirror(permission)
    }
}

/// The rule that grants the permission.
impl fmt::Display for AnyPermission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Base(permission) => permission.fmt(f),
            Self::Keys(permission) => permission.fmt(f),
            Self::Mirror(permission) => permission.fmt(f),
            Self::Query(action, name) => write!(f, "{} {name}", action.as_str()),
        }
    }
}
