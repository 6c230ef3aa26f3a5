//! Bindings, which turn the claims of a JWT into roles and rules.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::AnyRule;
use crate::{InvalidValue, RoleName};

/// The claims of a JWT.
pub trait Claims {
    /// The values of a claim as texts: one, those of a list, or none.
    fn values(&self, claim: &str) -> Vec<String>;

    /// The value of a claim that is no list.
    fn single(&self, claim: &str) -> Option<String>;

    /// Whether a claim may give permissions or name the caller. Many providers let people enter any email address.
    fn is_trusted(&self, claim: &str) -> bool {
        claim != "email" || self.single("email_verified").is_none_or(|it| it != "false")
    }
}

/// Gives roles and rules to the JWTs that meet its conditions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "BindingParts", into = "BindingParts")]
pub struct Binding(BindingParts);

/// The fields of a [`Binding`], as in its file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct BindingParts {
    /// Each of these claims must have its value. A value that ends with `*` is a prefix.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub when: BTreeMap<String, String>,
    /// None of these claims may have its value.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub unless: BTreeMap<String, String>,
    /// Names of roles, in which `${claim}` stands for the value of a claim.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub roles: Vec<String>,
    /// Rules as in a role, with the same placeholders.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub rules: Vec<String>,
}

impl TryFrom<BindingParts> for Binding {
    type Error = InvalidValue;

    fn try_from(parts: BindingParts) -> Result<Self, InvalidValue> {
        let invalid = |problem: String| InvalidValue::new("binding", problem);
        let example = |template: &String| {
            let text = expand(template, |claim| (!claim.is_empty()).then(|| "x".to_owned()));
            text.ok_or_else(|| invalid(format!("{template:?} has an incomplete placeholder; write ${{claim}}")))
        };
        for role in &parts.roles {
            example(role)?.parse::<RoleName>()?;
        }
        for rule in &parts.rules {
            example(rule)?.parse::<AnyRule>()?;
        }
        let mut values = parts.when.values().chain(parts.unless.values());
        if let Some(value) = values.find(|it| it.strip_suffix('*').unwrap_or(it).contains('*')) {
            return Err(invalid(format!("the value {value:?} has * before its end")));
        }
        if parts.roles.is_empty() && parts.rules.is_empty() {
            return Err(invalid("it has neither roles nor rules".to_owned()));
        }
        Ok(Self(parts))
    }
}

impl From<Binding> for BindingParts {
    fn from(binding: Binding) -> Self {
        binding.0
    }
}

impl Binding {
    pub(super) fn matches(&self, claims: &dyn Claims) -> bool {
        let holds = |(claim, expected): (&String, &String)| {
            claims
                .values(claim)
                .iter()
                .any(|value| match expected.strip_suffix('*') {
                    Some(prefix) => value.starts_with(prefix),
                    None => value == expected,
                })
        };
        self.0.when.keys().all(|claim| claims.is_trusted(claim))
            && self.0.when.iter().all(holds)
            && !self.0.unless.iter().any(holds)
    }

    /// The roles without a placeholder, which no name can contain.
    pub(super) fn named_roles(&self) -> impl Iterator<Item = RoleName> {
        self.0.roles.iter().filter_map(|role| role.parse().ok())
    }

    /// No claim selects `admin`: a group or an account with this name may belong to anybody.
    pub(super) fn roles_for(&self, claims: &dyn Claims) -> impl Iterator<Item = RoleName> {
        let roles = self.0.roles.iter();
        let roles = roles.filter_map(|role| expand(role, |claim| name_in(claims, claim))?.parse().ok());
        roles
            .filter(|role| *role != RoleName::admin())
            .chain(self.named_roles())
    }

    pub(super) fn rules_for(&self, claims: &dyn Claims) -> impl Iterator<Item = AnyRule> {
        let rules = self.0.rules.iter();
        rules.filter_map(|rule| expand(rule, |claim| name_in(claims, claim))?.parse().ok())
    }
}

/// The value of a claim, if it is a name. It must not add a wildcard, a folder or a word to a rule.
fn name_in(claims: &dyn Claims, claim: &str) -> Option<String> {
    let is_allowed = |c: char| c.is_ascii_graphic() && !matches!(c, '*' | '/');
    let value = claims.single(claim).filter(|_| claims.is_trusted(claim))?;
    (!value.is_empty() && value.chars().all(is_allowed)).then_some(value)
}

/// Replaces each `${claim}`. None if a placeholder is incomplete, or has no value.
fn expand(template: &str, value_of: impl Fn(&str) -> Option<String>) -> Option<String> {
    let mut pieces = template.split("${");
    let mut text = pieces.next()?.to_owned();
    for piece in pieces {
        let (claim, rest) = piece.split_once('}')?;
        text.push_str(&value_of(claim)?);
        text.push_str(rest);
    }
    Some(text)
}
