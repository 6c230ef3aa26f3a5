//! Roles.

use std::{collections::BTreeSet, sync::Arc};

use xxhash_rust::xxh3::xxh3_128;

use super::{
    AnyPermission, AnyRule, ClusterAction, KeyAction, KeyPattern, KeyRule, MirrorRule, Rule, RuleAction, RuleKind,
    ServiceAction, ServicePattern,
};
use crate::{InvalidValue, RoleName, error::check_count, limits::RULES_PER_ROLE_MAX};

/// A named set of rules. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Role {
    name: RoleName,
    rules: Arc<[AnyRule]>,
    /// For each kind, whether the role [sets](Self::sets) its rules.
    sets: [bool; RuleKind::ALL.len()],
}

/// The state of a role that a conditional write expects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RoleCondition {
    /// The role does not exist.
    Absent,
    /// The role has exactly these rules.
    Rules(BTreeSet<AnyRule>),
}

// === impl Role ===

impl Role {
    /// Creates a role. The rules are sorted, and duplicates removed.
    pub fn new(name: RoleName, rules: Vec<AnyRule>) -> Result<Self, InvalidValue> {
        let role = Self::unchecked(name, rules);
        let subjects = [
            "rules of a role",
            "rules for keys of a role",
            "rules for mirrors of a role",
        ];
        for (kind, subject) in RuleKind::ALL.into_iter().zip(subjects) {
            check_count(subject, kind.select(&role.rules).count(), RULES_PER_ROLE_MAX)?;
        }
        Ok(role)
    }

    fn unchecked(name: RoleName, mut rules: Vec<AnyRule>) -> Self {
        rules.sort();
        rules.dedup();
        let sets = RuleKind::ALL.map(|kind| kind == RuleKind::Base || kind.select(&rules).next().is_some());
        let rules = rules.into();
        Self { name, rules, sets }
    }

    /// Replaces the rules of one kind.
    pub fn with_rules(self, kind: RuleKind, mut rules: Vec<AnyRule>) -> Result<Self, InvalidValue> {
        rules.extend(self.rules.iter().filter(|rule| rule.kind() != kind).cloned());
        let role = Self::new(self.name.clone(), rules)?;
        let sets = RuleKind::ALL.map(|each| each == kind || self.sets(each) || role.sets(each));
        Ok(Self { sets, ..role })
    }

    /// The role as it is stored when it replaces `current`, whose rules stay for the kinds that this role does not set.
    #[must_use]
    pub fn replacing(&self, current: Option<&Self>) -> Self {
        let previous = current.into_iter().flat_map(Self::rules);
        let rules = previous.filter(|rule| !self.sets(rule.kind())).chain(self.rules());
        Self::unchecked(self.name.clone(), rules.cloned().collect())
    }

    /// The role `admin`, which is built in and allows everything.
    pub fn admin() -> Self {
        let rules = vec![
            AnyRule::Base(Rule::Service(RuleAction::Register, ServicePattern::all())),
            AnyRule::Base(Rule::Service(RuleAction::Operate, ServicePattern::all())),
            AnyRule::Base(Rule::Cluster(ClusterAction::Read)),
            AnyRule::Base(Rule::Cluster(ClusterAction::Manage)),
            AnyRule::Base(Rule::Cluster(ClusterAction::ManageAccess)),
            AnyRule::Keys(KeyRule::everything()),
            AnyRule::Mirror(MirrorRule::everything()),
        ];
        Self::unchecked(RoleName::admin(), rules)
    }

    /// The name.
    pub fn name(&self) -> &RoleName {
        &self.name
    }

    /// The rules, sorted.
    pub fn rules(&self) -> &[AnyRule] {
        &self.rules
    }

    /// Whether the role sets the rules of a kind, if only to none. A client that does not know a kind does not set it.
    pub fn sets(&self, kind: RuleKind) -> bool {
        self.sets[kind as usize]
    }

    /// Whether one of the rules grants a permission.
    pub fn allows(&self, permission: &AnyPermission) -> bool {
        self.rules.iter().any(|rule| rule.allows(permission))
    }

    /// The patterns of the services on which the role allows an action.
    pub fn service_patterns(&self, action: ServiceAction) -> impl Iterator<Item = &ServicePattern> {
        self.rules.iter().filter_map(move |rule| match rule {
            AnyRule::Base(Rule::Service(allowed, pattern)) => allowed.allows(action).then_some(pattern),
            AnyRule::Base(Rule::Cluster(_)) | AnyRule::Keys(_) | AnyRule::Mirror(_) => None,
        })
    }

    /// The patterns of the keys on which the role allows an action.
    pub fn key_patterns(&self, action: KeyAction) -> impl Iterator<Item = &KeyPattern> {
        self.rules.iter().filter_map(move |rule| match rule {
            AnyRule::Keys(rule) => (rule.action() >= action).then_some(rule.pattern()),
            AnyRule::Base(_) | AnyRule::Mirror(_) => None,
        })
    }
}

// === impl RoleCondition ===

impl RoleCondition {
    /// The condition that holds for `current`.
    pub fn of(current: Option<&Role>) -> Self {
        current.map_or(Self::Absent, |role| Self::Rules(role.rules().iter().cloned().collect()))
    }

    /// The hash of the rules; none for an absent role. Log entries contain it, because the rules of two large roles
    /// exceed the size of an entry. So its computation must never change.
    pub fn digest(&self) -> Option<u128> {
        let Self::Rules(rules) = self else { return None };
        let mut texts: Vec<String> = rules.iter().map(ToString::to_string).collect();
        texts.sort();
        // No rule contains a control character.
        Some(xxh3_128(texts.join("\n").as_bytes()))
    }
}
