//! Access control: roles, tokens, and whether members enforce them.

use std::{net::IpAddr, sync::Arc};

use imbl::{OrdMap, OrdSet};
use quorate_model::{
    FeatureLevel, JwtIdentity, Revision, Role, RoleName, Token, TokenHash, TokenId,
    limits::{ROLES_MAX, TOKENS_MAX},
    old_rules,
};

use crate::{FanOut, Limit, Logins, Rejection, teams::Teams};

/// The roles and tokens, and whether members enforce them.
///
/// # Authorization of commands
///
/// The member that receives the request of a caller checks its permissions against a view. This view may be behind the
/// log. The state machine therefore checks that the permissions still hold when it applies the command:
///
/// 1. The state contains the revision at which callers last lost permissions: access was enforced, a role lost a rule,
///    or a token was revoked.
/// 2. The member encodes the command with this revision of its view, see [`Access::authorization`] and
///    [`Command::encode_authorized`](crate::Command::encode_authorized). Before callers first lose permissions, there is none, and the command has the
///    format of earlier feature levels, see [`Command::encode`](crate::Command::encode).
/// 3. When the command is applied, it is rejected with [`Rejection::AccessNarrowed`] if callers have lost permissions
///    since that revision. A command of a caller without a revision is rejected while access is enforced, because its
///    member did not check any permissions.
/// 4. A rejected command had no effect. The member checks the permissions again, against a newer view.
///
/// The use of a lease also depends on the lease, which may be granted or change after the check. From
/// feature level 3 on, a command therefore names its [`Sender`], and the state machine checks the leases again.
/// If the sender may not use one of them, or is missing while access is enforced, the command is rejected in the same
/// way.
///
/// Commands that members propose themselves need no permissions, and have no revision.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Access {
    enforcement: Enforcement,
    roles: OrdMap<RoleName, Role>,
    /// An index of `roles`.
    teams: Teams,
    tokens: OrdMap<TokenId, Arc<Token>>,
    /// An index of `tokens`. Tokens that are not imported can share a hash.
    hashes: OrdSet<([u8; 32], TokenId)>,
    /// An index of the `tokens` that expire, by that time.
    expiries: OrdSet<(u64, TokenId)>,
    backup_tokens: OrdSet<TokenId>,
    logins: Logins,
}

/// What a log entry contains about the permission for its command, and about its admission.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Authorization {
    /// The revision of the access rules that allowed the command, see [`Access::authorization`].
    pub rules: Option<Revision>,
    /// The caller, if it has a valid token and the cluster uses feature level 3.
    pub sender: Option<Sender>,
    /// The address of the caller, if the cluster uses feature level 4. It affects no outcome.
    pub address: Option<IpAddr>,
    /// The largest fan-out with which the command is applied. Only version 0.4.0 sets it.
    pub fan_out_max: Option<FanOut>,
}

/// The caller that sent a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Sender {
    /// The bearer of this token.
    Token(TokenId),
    /// The administrator of a member, who has the permissions of the role `admin`.
    Administrator,
    /// The bearer of a JWT, which the state does not contain. So the entry has its roles and rules.
    Jwt(Arc<JwtIdentity>),
}

/// The caller that has requested a change. Both parts are absent if the cluster has made the change itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Author {
    /// Absent without a valid token.
    pub sender: Option<Sender>,
    /// The address from which the request came. Absent below feature level 4.
    pub address: Option<IpAddr>,
}

/// Whether access is enforced, and the revision at which callers last lost permissions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Enforcement {
    pub(crate) enforced: bool,
    pub(crate) narrowed_at: Revision,
}

// === impl Sender ===

impl Sender {
    /// The token or the identity towards which its objects count.
    pub fn token(&self) -> Option<TokenId> {
        match self {
            Self::Token(id) => Some(*id),
            Self::Jwt(identity) => Some(identity.id()),
            Self::Administrator => None,
        }
    }
}

// === impl Access ===

impl Access {
    /// Whether members refuse requests without the necessary permission.
    pub fn is_enforced(&self) -> bool {
        self.enforcement.enforced
    }

    /// The revision of the last change by which callers may have lost permissions, or gained some for keys.
    pub fn narrowed_at(&self) -> Revision {
        self.enforcement.narrowed_at
    }

    /// The revision with which members encode the commands that this view allows. `None` if callers have never lost
    /// permissions.
    pub fn authorization(&self) -> Option<Revision> {
        (self.enforcement != Enforcement::default()).then_some(self.enforcement.narrowed_at)
    }

    /// Rejects a command if its caller may have lost the permission since it was authorized.
    pub(crate) fn check_authorization(
        &self,
        is_of_member: impl FnOnce() -> bool,
        authorization: &Authorization,
        level: FeatureLevel,
    ) -> Result<(), Rejection> {
        let Authorization { rules, sender, .. } = authorization;
        let is_outdated = rules.is_some_and(|revision| revision < self.enforcement.narrowed_at);
        let is_incomplete = rules.is_none() || (sender.is_none() && level >= old_rules::SENDERS);
        let is_unchecked = is_incomplete && self.is_enforced() && !is_of_member();
        if is_outdated || is_unchecked {
            return Err(Rejection::AccessNarrowed);
        }
        Ok(())
    }

    /// The roles of a sender. None if its token does not exist.
    pub fn roles_of(&self, sender: &Sender) -> Vec<Role> {
        match sender {
            Sender::Administrator => vec![Role::admin()],
            Sender::Token(id) => {
                let names = self.token(*id).into_iter().flat_map(|token| token.roles());
                names.filter_map(|name| self.role(name)).collect()
            }
            Sender::Jwt(identity) => {
                let roles = identity.roles().iter().filter_map(|name| self.role(name));
                roles.chain(identity.own_role().cloned()).collect()
            }
        }
    }

    /// The issuers of JWTs, and what else belongs to their callers.
    pub fn logins(&self) -> &Logins {
        &self.logins
    }

    pub(crate) fn logins_mut(&mut self) -> &mut Logins {
        &mut self.logins
    }

    /// Whether the cluster has tokens or issuers, or has ever enforced access.
    pub fn is_in_use(&self) -> bool {
        !self.tokens.is_empty() || !self.logins.issuers().is_empty() || self.enforcement != Enforcement::default()
    }

    /// A role, if it exists. `admin` always does.
    pub fn role(&self, name: &RoleName) -> Option<Role> {
        if *name == RoleName::admin() {
            return Some(Role::admin());
        }
        self.roles.get(name).cloned()
    }

    /// The roles in the order of their names, without the built-in one.
    pub fn roles(&self) -> impl Iterator<Item = &Role> {
        self.roles.values()
    }

    /// A hash of the roles that may register a service, apart from their rules for all services. The state stores it.
    pub fn team_of(&self, service: &quorate_model::ServiceKey) -> Option<u64> {
        self.teams.of(service)
    }

    /// The index behind [`Self::team_of`]. Cheap to clone.
    pub fn teams(&self) -> &Teams {
        &self.teams
    }

    /// A token, if it exists. It may have expired.
    pub fn token(&self, id: TokenId) -> Option<&Arc<Token>> {
        self.tokens.get(&id)
    }

    /// The token with this hash of an imported secret, if it exists. It may have expired.
    pub fn imported_token(&self, hash: TokenHash) -> Option<&Arc<Token>> {
        let start = (*hash.get(), TokenId::from_random(0));
        let (_, id) = self.hashes.range(start..).next()?;
        self.token(*id).filter(|token| token.hash == hash)
    }

    /// The tokens with ids after `after`, in order.
    pub fn tokens_after(&self, after: Option<TokenId>) -> impl Iterator<Item = &Arc<Token>> {
        use std::ops::Bound;
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.tokens.range((start, Bound::Unbounded)).map(|(_, token)| token)
    }

    /// The tokens that expire after `after_ms` and not after `until_ms`, with that time and in its order.
    pub fn tokens_expiring(&self, after_ms: u64, until_ms: u64) -> impl Iterator<Item = (u64, &Arc<Token>)> {
        let start = (after_ms.saturating_add(1), TokenId::from_random(0));
        let expiries = self
            .expiries
            .range(start..)
            .take_while(move |(at_ms, _)| *at_ms <= until_ms);
        expiries.filter_map(|(at_ms, id)| Some((*at_ms, self.token(*id)?)))
    }

    /// The tokens that could save snapshots before the cluster had keys. They need no rule for the keys in a snapshot.
    pub fn backup_tokens(&self) -> &OrdSet<TokenId> {
        &self.backup_tokens
    }

    /// Number of roles, without the built-in one.
    pub fn role_count(&self) -> usize {
        self.roles.len()
    }

    /// Number of tokens, expired ones included.
    pub fn token_count(&self) -> usize {
        self.tokens.len()
    }

    /// All roles and tokens.
    pub(crate) fn into_parts(self) -> (OrdMap<RoleName, Role>, OrdMap<TokenId, Arc<Token>>) {
        (self.roles, self.tokens)
    }

    pub(crate) fn enforcement(&self) -> Enforcement {
        self.enforcement
    }

    pub(crate) fn set_enforcement(&mut self, enforcement: Enforcement) -> Enforcement {
        std::mem::replace(&mut self.enforcement, enforcement)
    }

    pub(crate) fn check_role_capacity(&self, name: &RoleName) -> Result<(), Rejection> {
        let has_capacity = self.roles.len() < ROLES_MAX || self.roles.contains_key(name);
        let limit = Limit::Roles;
        has_capacity.then_some(()).ok_or(Rejection::LimitExceeded { limit })
    }

    pub(crate) fn check_token_capacity(&self) -> Result<(), Rejection> {
        let limit = Limit::Tokens;
        let has_capacity = self.tokens.len() < TOKENS_MAX;
        has_capacity.then_some(()).ok_or(Rejection::LimitExceeded { limit })
    }

    /// Number of tokens with a role.
    pub(crate) fn tokens_with(&self, role: &RoleName) -> usize {
        self.tokens
            .values()
            .filter(|token| token.roles().contains(role))
            .count()
    }

    /// Of the tokens that have expired at `now_ms`, the one that did first.
    pub(crate) fn first_expired_token(&self, now_ms: u64) -> Option<TokenId> {
        let expired = self.tokens.values().filter(|token| token.has_expired(now_ms));
        expired.min_by_key(|token| token.expires_at_ms).map(|token| token.id)
    }

    pub(crate) fn put_role(&mut self, role: Role) -> Option<Role> {
        let replaced = self.remove_role(role.name());
        self.teams.add(&role);
        self.roles.insert(role.name().clone(), role);
        replaced
    }

    pub(crate) fn remove_role(&mut self, name: &RoleName) -> Option<Role> {
        self.roles.remove(name).inspect(|role| self.teams.remove(role))
    }

    pub(crate) fn put_token(&mut self, token: Arc<Token>) -> Option<Arc<Token>> {
        let previous = self.remove_token(token.id);
        self.hashes.insert((*token.hash.get(), token.id));
        self.expiries.extend(token.expires_at_ms.map(|at_ms| (at_ms, token.id)));
        self.tokens.insert(token.id, token);
        previous
    }

    pub(crate) fn add_backup_token(&mut self, id: TokenId) -> bool {
        self.tokens.contains_key(&id) && self.backup_tokens.insert(id).is_none()
    }

    pub(crate) fn remove_backup_token(&mut self, id: TokenId) -> bool {
        self.backup_tokens.remove(&id).is_some()
    }

    pub(crate) fn remove_token(&mut self, id: TokenId) -> Option<Arc<Token>> {
        let token = self.tokens.remove(&id)?;
        self.hashes.remove(&(*token.hash.get(), id));
        if let Some(at_ms) = token.expires_at_ms {
            self.expiries.remove(&(at_ms, id));
        }
        Some(token)
    }
}
