//! Conversions of roles and tokens.

use quorate_model::{Role, Rule, Token};

use crate::{
    cluster as pb,
    convert::{
        InvalidField,
        field::{FieldContext as _, text},
    },
};

/// Parses rules, such as `read default/*`.
pub fn rules(texts: &[String]) -> Result<Vec<Rule>, InvalidField> {
    let parse = |(index, text): (usize, &String)| text.parse().field(&format!("rules[{index}]"));
    texts.iter().enumerate().map(parse).collect()
}

/// The texts of rules.
pub fn rules_to_wire<'a>(rules: impl IntoIterator<Item = &'a Rule>) -> Vec<String> {
    rules.into_iter().map(ToString::to_string).collect()
}

/// The message for a token without its secret, at `now_ms` in wall-clock milliseconds since the Unix epoch.
pub fn token_to_wire(token: &Token, now_ms: u64) -> pb::Token {
    pb::Token {
        id: token.id.to_string(),
        roles: token.roles().iter().map(ToString::to_string).collect(),
        description: token.description.to_string(),
        created_at_ms: token.created_at_ms,
        expires_at_ms: token.expires_at_ms,
        expired: token.has_expired(now_ms),
    }
}

// === impl Role ===

impl From<&Role> for pb::AccessRole {
    fn from(role: &Role) -> Self {
        Self {
            name: role.name().to_string(),
            rules: rules_to_wire(role.rules()),
            key_rules: role.sets_key_rules().then(|| pb::KeyRules {
                rules: role.key_rules().iter().map(ToString::to_string).collect(),
            }),
            mirror_rules: role.sets_mirror_rules().then(|| pb::MirrorRules {
                rules: role.mirror_rules().iter().map(ToString::to_string).collect(),
            }),
        }
    }
}

impl TryFrom<pb::AccessRole> for Role {
    type Error = InvalidField;

    fn try_from(message: pb::AccessRole) -> Result<Self, InvalidField> {
        let mut role = Self::new(text("name", message.name)?, rules(&message.rules)?).field("rules")?;
        if let Some(mirror_rules) = message.mirror_rules {
            let parsed: Result<_, _> = mirror_rules.rules.iter().map(|rule| rule.parse()).collect();
            role = (parsed.and_then(|rules| role.with_mirror_rules(rules))).field("mirror_rules")?;
        }
        let Some(key_rules) = message.key_rules else {
            return Ok(role);
        };
        let parse = |(index, text): (usize, &String)| text.parse().field(&format!("key_rules[{index}]"));
        let parsed: Result<_, _> = key_rules.rules.iter().enumerate().map(parse).collect();
        role.with_key_rules(parsed?).field("key_rules")
    }
}
