//! Conversions of roles and tokens.

use quorate_model::{AnyRule, Role, Rule, RuleKind, Token};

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

/// The texts of the rules of one kind.
pub fn rules_to_wire(rules: &[AnyRule], kind: RuleKind) -> Vec<String> {
    kind.select(rules).map(ToString::to_string).collect()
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
        last_used_at_ms: None,
        observed_since_ms: None,
    }
}

// === impl Role ===

impl From<&Role> for pb::AccessRole {
    fn from(role: &Role) -> Self {
        let texts = |kind| role.sets(kind).then(|| rules_to_wire(role.rules(), kind));
        Self {
            name: role.name().to_string(),
            rules: texts(RuleKind::Base).unwrap_or_default(),
            key_rules: texts(RuleKind::Keys).map(|rules| pb::KeyRules { rules }),
            mirror_rules: texts(RuleKind::Mirror).map(|rules| pb::MirrorRules { rules }),
        }
    }
}

impl TryFrom<pb::AccessRole> for Role {
    type Error = InvalidField;

    fn try_from(message: pb::AccessRole) -> Result<Self, InvalidField> {
        let mut role = Self::new(text("name", message.name)?, Vec::new()).field("rules")?;
        for (kind, field, texts) in [
            (RuleKind::Base, "rules", Some(message.rules)),
            (
                RuleKind::Mirror,
                "mirror_rules",
                message.mirror_rules.map(|it| it.rules),
            ),
            (RuleKind::Keys, "key_rules", message.key_rules.map(|it| it.rules)),
        ] {
            let Some(texts) = texts else { continue };
            let parse = |(index, text): (usize, &String)| kind.parse(text).field(&format!("{field}[{index}]"));
            let parsed: Result<_, _> = texts.iter().enumerate().map(parse).collect();
            role = role.with_rules(kind, parsed?).field(field)?;
        }
        Ok(role)
    }
}
