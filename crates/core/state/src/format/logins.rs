//! Stored format of issuers, of the identities of JWTs, and of the other objects of logins.

use std::{collections::BTreeMap, sync::Arc};

use quorate_model::{BindingParts, InvalidValue, Issuer, IssuerParts, JwtIdentity, Revision, Role, TokenHash};
use serde::{Deserialize, Serialize};

use crate::{Block, LoginCommand, LoginToken, StoredIssuer, logins::LoginObject};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum LoginCommandV1 {
    SetIssuer(String, IssuerV1),
    DeleteIssuer(String),
    SetKeys(String, u64, Result<Vec<String>, String>),
    SetBlocked(BlockV1, bool),
    LogIn([u8; 32], u64),
    LogOut([u8; 32]),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum LoginObjectV1 {
    Issuer {
        name: String,
        issuer: IssuerV1,
        set_at: u64,
        fetched_keys: Vec<String>,
        problem: String,
    },
    Block(BlockV1),
    Token {
        hash: [u8; 32],
        identity: IdentityV1,
        created_at_ms: u64,
        expires_at_ms: Option<u64>,
    },
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct IssuerV1 {
    url: String,
    audience: String,
    subject_claim: String,
    people: bool,
    kubernetes: bool,
    keys_url: String,
    keys: Vec<String>,
    ca: String,
    consul_login: bool,
    consul_login_seconds: Option<u32>,
    bindings: Vec<BindingV1>,
}

#[derive(Debug, Serialize, Deserialize)]
struct BindingV1 {
    when: BTreeMap<String, String>,
    unless: BTreeMap<String, String>,
    roles: Vec<String>,
    rules: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct BlockV1 {
    issuer: String,
    subject: String,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct IdentityV1 {
    issuer: String,
    subject: String,
    id: u64,
    roles: Vec<String>,
    rules: Vec<String>,
}

// === impl LoginCommandV1 ===

impl From<&LoginCommand> for LoginCommandV1 {
    fn from(command: &LoginCommand) -> Self {
        match command {
            LoginCommand::SetIssuer(name, issuer) => Self::SetIssuer(name.to_string(), issuer.into()),
            LoginCommand::DeleteIssuer(name) => Self::DeleteIssuer(name.to_string()),
            LoginCommand::SetKeys(name, set_at, keys) => Self::SetKeys(name.to_string(), set_at.get(), keys.clone()),
            LoginCommand::SetBlocked(block, is_blocked) => Self::SetBlocked(block.into(), *is_blocked),
            LoginCommand::LogIn(hash, now_ms) => Self::LogIn(*hash.get(), *now_ms),
            LoginCommand::LogOut(hash) => Self::LogOut(*hash.get()),
        }
    }
}

impl TryFrom<LoginCommandV1> for LoginCommand {
    type Error = InvalidValue;

    fn try_from(command: LoginCommandV1) -> Result<Self, InvalidValue> {
        Ok(match command {
            LoginCommandV1::SetIssuer(name, issuer) => Self::SetIssuer(name.parse()?, issuer.try_into()?),
            LoginCommandV1::DeleteIssuer(name) => Self::DeleteIssuer(name.parse()?),
            LoginCommandV1::SetKeys(name, set_at, keys) => Self::SetKeys(name.parse()?, Revision::new(set_at), keys),
            LoginCommandV1::SetBlocked(block, is_blocked) => Self::SetBlocked(block.try_into()?, is_blocked),
            LoginCommandV1::LogIn(hash, now_ms) => Self::LogIn(TokenHash::new(hash), now_ms),
            LoginCommandV1::LogOut(hash) => Self::LogOut(TokenHash::new(hash)),
        })
    }
}

// === impl LoginObjectV1 ===

impl From<&LoginObject> for LoginObjectV1 {
    fn from(object: &LoginObject) -> Self {
        match object {
            LoginObject::Issuer(stored) => Self::Issuer {
                name: stored.name.to_string(),
                issuer: (&stored.issuer).into(),
                set_at: stored.set_at.get(),
                fetched_keys: stored.fetched_keys.clone(),
                problem: stored.problem.clone(),
            },
            LoginObject::Block(block) => Self::Block(block.into()),
            LoginObject::Token(token) => Self::Token {
                hash: *token.hash.get(),
                identity: token.identity.as_ref().into(),
                created_at_ms: token.created_at_ms,
                expires_at_ms: token.expires_at_ms,
            },
        }
    }
}

impl TryFrom<LoginObjectV1> for LoginObject {
    type Error = InvalidValue;

    fn try_from(object: LoginObjectV1) -> Result<Self, InvalidValue> {
        Ok(match object {
            LoginObjectV1::Issuer {
                name,
                issuer,
                set_at,
                fetched_keys,
                problem,
            } => Self::Issuer(Arc::new(StoredIssuer {
                name: name.parse()?,
                issuer: issuer.try_into()?,
                set_at: Revision::new(set_at),
                fetched_keys,
                problem,
            })),
            LoginObjectV1::Block(block) => Self::Block(block.try_into()?),
            LoginObjectV1::Token {
                hash,
                identity,
                created_at_ms,
                expires_at_ms,
            } => Self::Token(Arc::new(LoginToken {
                hash: TokenHash::new(hash),
                identity: Arc::new(identity.try_into()?),
                created_at_ms,
                expires_at_ms,
            })),
        })
    }
}

// === impl IssuerV1 ===

impl From<&Issuer> for IssuerV1 {
    fn from(issuer: &Issuer) -> Self {
        let parts = issuer.parts().clone();
        let bindings = parts.bindings.into_iter().map(BindingParts::from);
        let bindings = bindings.map(|it| BindingV1 {
            when: it.when,
            unless: it.unless,
            roles: it.roles,
            rules: it.rules,
        });
        Self {
            url: parts.url,
            audience: parts.audience,
            subject_claim: parts.subject_claim,
            people: parts.people,
            kubernetes: parts.kubernetes,
            keys_url: parts.keys_url,
            keys: parts.keys,
            ca: parts.ca,
            consul_login: parts.consul_login,
            consul_login_seconds: parts.consul_login_seconds,
            bindings: bindings.collect(),
        }
    }
}

impl TryFrom<IssuerV1> for Issuer {
    type Error = InvalidValue;

    fn try_from(stored: IssuerV1) -> Result<Self, InvalidValue> {
        let bindings = stored.bindings.into_iter().map(|it| BindingParts {
            when: it.when,
            unless: it.unless,
            roles: it.roles,
            rules: it.rules,
        });
        Self::try_from(IssuerParts {
            url: stored.url,
            audience: stored.audience,
            subject_claim: stored.subject_claim,
            people: stored.people,
            kubernetes: stored.kubernetes,
            keys_url: stored.keys_url,
            keys: stored.keys,
            ca: stored.ca,
            consul_login: stored.consul_login,
            consul_login_seconds: stored.consul_login_seconds,
            bindings: bindings.map(TryInto::try_into).collect::<Result<_, _>>()?,
        })
    }
}

// === impl BlockV1 ===

impl From<&Block> for BlockV1 {
    fn from(block: &Block) -> Self {
        Self {
            issuer: block.issuer().to_string(),
            subject: block.subject().to_owned(),
        }
    }
}

impl TryFrom<BlockV1> for Block {
    type Error = InvalidValue;

    fn try_from(stored: BlockV1) -> Result<Self, InvalidValue> {
        Ok(Self::new(stored.issuer.parse()?, &stored.subject.parse()?))
    }
}

// === impl IdentityV1 ===

impl From<&JwtIdentity> for IdentityV1 {
    fn from(identity: &JwtIdentity) -> Self {
        let rules = identity.own_role().into_iter().flat_map(Role::rules);
        Self {
            issuer: identity.issuer().to_string(),
            subject: identity.subject().to_string(),
            id: identity.id().get(),
            roles: identity.roles().iter().map(ToString::to_string).collect(),
            rules: rules.map(ToString::to_string).collect(),
        }
    }
}

impl TryFrom<IdentityV1> for JwtIdentity {
    type Error = InvalidValue;

    fn try_from(stored: IdentityV1) -> Result<Self, InvalidValue> {
        Self::new(
            (stored.issuer.parse()?, stored.subject.parse()?, stored.id.try_into()?),
            stored.roles.iter().map(|it| it.parse()).collect::<Result<_, _>>()?,
            stored.rules.iter().map(|it| it.parse()).collect::<Result<_, _>>()?,
        )
    }
}
