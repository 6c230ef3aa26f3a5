//! The issuers of JWTs, the blocked subjects, and the tokens of `/v1/acl/login`.

use std::{collections::BTreeMap, sync::Arc};

use imbl::{OrdMap, OrdSet};
use quorate_model::{Issuer, IssuerName, JwtIdentity, KeyOrigin, Revision, Subject, TokenHash, TokenId};

/// The issuers by their names. A change copies the map while a reference exists, so equal addresses mean equal issuers.
pub type Issuers = Arc<BTreeMap<IssuerName, Arc<StoredIssuer>>>;

/// Everything that decides which JWTs are accepted. See docs/adr/0062-logins.md.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Logins {
    issuers: Issuers,
    /// They outlast their issuer, so that a new one with its name does not admit them again.
    blocks: OrdSet<Block>,
    tokens: OrdMap<[u8; 32], Arc<LoginToken>>,
    /// An index of `tokens`, by identity and time of creation.
    by_identity: OrdSet<(TokenId, u64, [u8; 32])>,
}

/// An issuer with its keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredIssuer {
    /// Its name.
    pub name: IssuerName,
    /// Its definition.
    pub issuer: Issuer,
    /// The revision of that definition.
    pub set_at: Revision,
    /// The JWKs of the last successful fetch.
    pub fetched_keys: Vec<String>,
    /// Why the last fetch has failed; empty if it has not.
    pub problem: String,
}

/// A subject that is refused.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Block {
    issuer: IssuerName,
    /// In lower case, because people spell the same email address in different ways.
    subject: String,
}

/// A token that a caller of the Consul API has received for its JWT. It keeps the roles and rules of that JWT.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoginToken {
    /// The hash of its secret.
    pub hash: TokenHash,
    /// The caller.
    pub identity: Arc<JwtIdentity>,
    /// Wall-clock milliseconds since the Unix epoch.
    pub created_at_ms: u64,
    /// The same; never, if absent.
    pub expires_at_ms: Option<u64>,
}

/// One of the objects in [`Logins`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum LoginObject {
    Issuer(Arc<StoredIssuer>),
    Block(Block),
    Token(Arc<LoginToken>),
}

/// A change of [`Logins`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LoginCommand {
    /// Creates or replaces an issuer.
    SetIssuer(IssuerName, Issuer),
    /// Deletes an issuer and its tokens.
    DeleteIssuer(IssuerName),
    /// Records the keys, or the problem, that the leader has found for the definition with this revision.
    SetKeys(IssuerName, Revision, Result<Vec<String>, String>),
    /// Blocks a subject and deletes its tokens, or admits it again.
    SetBlocked(Block, bool),
    /// Creates a token with this hash for the identity of the sender, at this wall-clock time.
    LogIn(TokenHash, u64),
    /// Deletes the token with this hash.
    LogOut(TokenHash),
}

// === impl StoredIssuer ===

impl StoredIssuer {
    /// Its public keys, each in PEM or as a JWK.
    pub fn keys(&self) -> &[String] {
        match self.issuer.key_origin() {
            KeyOrigin::Listed(keys) => keys,
            KeyOrigin::Discovery(_) | KeyOrigin::Url(_) | KeyOrigin::Kubernetes => &self.fetched_keys,
        }
    }
}

// === impl Block ===

impl Block {
    /// The block of a subject, in all its spellings.
    pub fn new(issuer: IssuerName, subject: &Subject) -> Self {
        let subject = subject.as_str().to_ascii_lowercase();
        Self { issuer, subject }
    }

    pub(crate) fn covers(&self, identity: &JwtIdentity) -> bool {
        self.issuer == *identity.issuer() && self.subject.eq_ignore_ascii_case(identity.subject().as_str())
    }

    /// The name of the issuer.
    pub fn issuer(&self) -> &IssuerName {
        &self.issuer
    }

    /// The subject.
    pub fn subject(&self) -> &str {
        &self.subject
    }
}

// === impl Logins ===

impl Logins {
    /// The issuers.
    pub fn issuers(&self) -> &Issuers {
        &self.issuers
    }

    /// The blocked subjects.
    pub fn blocks(&self) -> &OrdSet<Block> {
        &self.blocks
    }

    /// The token with this hash, which may have expired.
    pub fn token(&self, hash: TokenHash) -> Option<&Arc<LoginToken>> {
        self.tokens.get(hash.get())
    }

    pub(crate) fn tokens(&self) -> impl ExactSizeIterator<Item = &Arc<LoginToken>> {
        self.tokens.values()
    }

    /// The tokens of an identity, the oldest first.
    pub(crate) fn tokens_of(&self, id: TokenId) -> impl Iterator<Item = &Arc<LoginToken>> {
        let entries = self.by_identity.range((id, 0, [0; 32])..=(id, u64::MAX, [u8::MAX; 32]));
        entries.filter_map(|(_, _, hash)| self.tokens.get(hash))
    }

    pub(crate) fn object_count(&self) -> usize {
        self.issuers.len() + self.blocks.len() + self.tokens.len()
    }

    pub(crate) fn into_objects(self) -> impl Iterator<Item = LoginObject> {
        let issuers = Arc::unwrap_or_clone(self.issuers).into_values();
        let blocks = self.blocks.into_iter().map(LoginObject::Block);
        let tokens = self.tokens.into_iter().map(|(_, token)| LoginObject::Token(token));
        issuers.map(LoginObject::Issuer).chain(blocks).chain(tokens)
    }

    /// Adds an object that is not present.
    pub(crate) fn insert(&mut self, object: LoginObject) {
        match object {
            LoginObject::Issuer(stored) => {
                Arc::make_mut(&mut self.issuers).insert(stored.name.clone(), stored);
            }
            LoginObject::Block(block) => {
                self.blocks.insert(block);
            }
            LoginObject::Token(token) => {
                self.by_identity.insert(index_entry(&token));
                self.tokens.insert(*token.hash.get(), token);
            }
        }
    }

    /// Removes and returns the object that has the same name as this one.
    pub(crate) fn remove(&mut self, object: &LoginObject) -> Option<LoginObject> {
        match object {
            LoginObject::Issuer(stored) => {
                let removed = Arc::make_mut(&mut self.issuers).remove(&stored.name);
                removed.map(LoginObject::Issuer)
            }
            LoginObject::Block(block) => self.blocks.remove(block).map(LoginObject::Block),
            LoginObject::Token(token) => {
                let removed = self.tokens.remove(token.hash.get())?;
                self.by_identity.remove(&index_entry(&removed));
                Some(LoginObject::Token(removed))
            }
        }
    }
}

fn index_entry(token: &LoginToken) -> (TokenId, u64, [u8; 32]) {
    (token.identity.id(), token.created_at_ms, *token.hash.get())
}
