//! A role with a list for each kind of rules, as the released API has it.

use std::sync::Arc;

use quorate_model::{
    AnyRule, InvalidValue, MirrorPermission, MirrorRule, Permission, RoleName, Rule, RuleKind,
    keys::{KeyPermission, KeyRule},
};

/// A named set of rules. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Role {
    pub(crate) inner: quorate_model::Role,
    lists: Arc<(Vec<Rule>, Vec<KeyRule>, Vec<MirrorRule>)>,
}

impl Role {
    /// Creates a role. The rules are sorted, and duplicates removed.
    pub fn new(name: RoleName, rules: Vec<Rule>) -> Result<Self, InvalidValue> {
        quorate_model::Role::new(name, rules.into_iter().map(AnyRule::Base).collect()).map(Self::from)
    }

    /// Sets the rules for keys. They are sorted, and duplicates removed.
    pub fn with_key_rules(self, rules: Vec<KeyRule>) -> Result<Self, InvalidValue> {
        let rules = rules.into_iter().map(AnyRule::Keys).collect();
        self.inner.with_rules(RuleKind::Keys, rules).map(Self::from)
    }

    /// Sets the rules for mirrors. They are sorted, and duplicates removed.
    pub fn with_mirror_rules(self, rules: Vec<MirrorRule>) -> Result<Self, InvalidValue> {
        let rules = rules.into_iter().map(AnyRule::Mirror).collect();
        self.inner.with_rules(RuleKind::Mirror, rules).map(Self::from)
    }

    /// The role as it is stored when it replaces `current`. Unless it sets rules for keys or for mirrors, it keeps those
    /// of `current`.
    #[must_use]
    pub fn replacing(self, current: Option<&Self>) -> Self {
        self.inner.replacing(current.map(|role| &role.inner)).into()
    }

    /// The role `admin`, which is built in and allows everything.
    pub fn admin() -> Self {
        quorate_model::Role::admin().into()
    }

    /// The name.
    pub fn name(&self) -> &RoleName {
        self.inner.name()
    }

    /// The rules for services and the cluster, sorted.
    pub fn rules(&self) -> &[Rule] {
        &self.lists.0
    }

    /// The rules for keys, sorted.
    pub fn key_rules(&self) -> &[KeyRule] {
        &self.lists.1
    }

    /// The rules for mirrors, sorted.
    pub fn mirror_rules(&self) -> &[MirrorRule] {
        &self.lists.2
    }

    /// Whether the role sets the rules for keys, if only to none.
    pub fn sets_key_rules(&self) -> bool {
        self.inner.sets(RuleKind::Keys)
    }

    /// Whether the role sets the rules for mirrors, if only to none.
    pub fn sets_mirror_rules(&self) -> bool {
        self.inner.sets(RuleKind::Mirror)
    }

    /// Whether one of the rules grants a permission.
    pub fn allows(&self, permission: &Permission) -> bool {
        self.inner.allows(&permission.clone().into())
    }

    /// Whether one of the rules for keys grants a permission.
    pub fn allows_keys(&self, permission: &KeyPermission) -> bool {
        self.inner.allows(&permission.clone().into())
    }

    /// Whether one of the rules for mirrors grants a permission.
    pub fn allows_mirror(&self, permission: &MirrorPermission) -> bool {
        self.inner.allows(&permission.clone().into())
    }
}

#[doc(hidden)]
impl From<quorate_model::Role> for Role {
    fn from(inner: quorate_model::Role) -> Self {
        let mut base = Vec::new();
        let mut keys = Vec::new();
        let mut mirrors = Vec::new();
        for rule in inner.rules().iter().cloned() {
            match rule {
                AnyRule::Base(rule) => base.push(rule),
                AnyRule::Keys(rule) => keys.push(rule),
                AnyRule::Mirror(rule) => mirrors.push(rule),
            }
        }
        let lists = Arc::new((base, keys, mirrors));
        Self { inner, lists }
    }
}
