//! Stored format of roles, tokens and senders.

use std::{collections::BTreeSet, sync::Arc};

use quorate_model::{InvalidValue, Role, RoleName, RuleKind, Token, TokenHash, TokenId};
use serde::{Deserialize, Serialize};

use super::{logins::IdentityV1, value::Text};
use crate::{Command, Sender};

/// Rules are stored as text, in the form in which they are parsed.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RoleV1 {
    name: Text,
    rules: Vec<Text>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RoleWithMirrorsV1 {
    role: RoleV1,
    key_rules: Option<Vec<Text>>,
    mirror_rules: Vec<Text>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SetRoleIfV1 {
    role: RoleV1,
    key_rules: Option<Vec<Text>>,
    mirror_rules: Option<Vec<Text>>,
    expected: Option<u128>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct TokenV1 {
    id: u64,
    hash: [u8; 32],
    roles: Vec<Text>,
    description: Text,
    created_at_ms: u64,
    expires_at_ms: Option<u64>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum SenderV1 {
    Token(u64),
    Administrator,
    Jwt(Box<IdentityV1>),
}

/// The rules of one kind.
fn rules_v1(role: &Role, kind: RuleKind) -> Vec<Text> {
    kind.select(role.rules()).map(|rule| rule.to_string().into()).collect()
}

fn with_rules(role: Role, kind: RuleKind, texts: &[Text]) -> Result<Role, InvalidValue> {
    let parsed: Result<Vec<_>, _> = texts.iter().map(|text| kind.parse(text)).collect();
    role.with_rules(kind, parsed?)
}

// === impl RoleV1 ===

impl From<&Role> for RoleV1 {
    fn from(role: &Role) -> Self {
        Self {
            name: role.name().as_str().into(),
            rules: rules_v1(role, RuleKind::Base),
        }
    }
}

impl TryFrom<RoleV1> for Role {
    type Error = InvalidValue;

    fn try_from(stored: RoleV1) -> Result<Self, InvalidValue> {
        let role = Self::new(stored.name.as_str().try_into()?, Vec::new())?;
        with_rules(role, RuleKind::Base, &stored.rules)
    }
}

/// The rules for keys of a role, if it sets them.
pub(super) fn key_rules_v1(role: &Role) -> Option<Vec<Text>> {
    role.sets(RuleKind::Keys).then(|| rules_v1(role, RuleKind::Keys))
}

impl RoleV1 {
    pub(super) fn with_key_rules(self, rules: &[Text]) -> Result<Role, InvalidValue> {
        with_rules(self.try_into()?, RuleKind::Keys, rules)
    }
}

// === impl RoleWithMirrorsV1 ===

impl From<&Role> for RoleWithMirrorsV1 {
    fn from(role: &Role) -> Self {
        Self {
            role: role.into(),
            key_rules: key_rules_v1(role),
            mirror_rules: rules_v1(role, RuleKind::Mirror),
        }
    }
}

impl TryFrom<RoleWithMirrorsV1> for Role {
    type Error = InvalidValue;

    fn try_from(stored: RoleWithMirrorsV1) -> Result<Self, InvalidValue> {
        let role = match stored.key_rules {
            Some(key_rules) => stored.role.with_key_rules(&key_rules)?,
            None => stored.role.try_into()?,
        };
        with_rules(role, RuleKind::Mirror, &stored.mirror_rules)
    }
}

// === impl SetRoleIfV1 ===

impl SetRoleIfV1 {
    pub(super) fn new(role: &Role, expected: Option<u128>) -> Self {
        Self {
            role: role.into(),
            key_rules: key_rules_v1(role),
            mirror_rules: role.sets(RuleKind::Mirror).then(|| rules_v1(role, RuleKind::Mirror)),
            expected,
        }
    }

    pub(super) fn parse(self) -> Result<Command, InvalidValue> {
        let mut role = Role::try_from(self.role)?;
        for (kind, texts) in [(RuleKind::Keys, self.key_rules), (RuleKind::Mirror, self.mirror_rules)] {
            if let Some(texts) = texts {
                role = with_rules(role, kind, &texts)?;
            }
        }
        Ok(Command::SetRoleIf(role, self.expected))
    }
}

// === impl TokenV1 ===

impl From<&Token> for TokenV1 {
    fn from(token: &Token) -> Self {
        Self {
            id: token.id.get(),
            hash: *token.hash.get(),
            roles: token.roles().iter().map(|role| role.as_str().into()).collect(),
            description: token.description.as_str().into(),
            created_at_ms: token.created_at_ms,
            expires_at_ms: token.expires_at_ms,
        }
    }
}

impl TryFrom<TokenV1> for Token {
    type Error = InvalidValue;

    fn try_from(token: TokenV1) -> Result<Self, InvalidValue> {
        let roles: Result<BTreeSet<RoleName>, _> = token.roles.iter().map(|role| role.as_str().try_into()).collect();
        Self::new(
            (TokenId::try_from(token.id)?, TokenHash::new(token.hash)),
            roles?,
            token.description.as_str().try_into()?,
            token.created_at_ms,
            token.expires_at_ms,
        )
    }
}

// === impl SenderV1 ===

impl From<Sender> for SenderV1 {
    fn from(sender: Sender) -> Self {
        match sender {
            Sender::Token(id) => Self::Token(id.get()),
            Sender::Administrator => Self::Administrator,
            Sender::Jwt(identity) => Self::Jwt(Box::new(identity.as_ref().into())),
        }
    }
}

impl TryFrom<SenderV1> for Sender {
    type Error = InvalidValue;

    fn try_from(sender: SenderV1) -> Result<Self, InvalidValue> {
        match sender {
            SenderV1::Token(id) => id.try_into().map(Self::Token),
            SenderV1::Administrator => Ok(Self::Administrator),
            SenderV1::Jwt(identity) => Ok(Self::Jwt(Arc::new((*identity).try_into()?))),
        }
    }
}
