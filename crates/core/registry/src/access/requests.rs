//! Requests about access control: enforcement, roles and tokens.

use std::{collections::BTreeSet, num::NonZeroU64, sync::Arc, time::Duration};

use quorate_model::{
    AnyRule, ClusterAction, Consistency, JwtIdentity, MemberId, PageRequest, Permission, Role, RoleCondition, RoleName,
    Token, TokenDescription, TokenId, TokenSecret, TokenText, is_jwt,
};
use quorate_state::{Command, ConsulCommand, Effect, Outcome, Rejection};
use rand::RngExt as _;

use crate::{
    CallerRegistry, Error, RefusedCallerList, Registry, WithHeader,
    access::{Caller, Credential, Grants, RequestSource, hash_imported, hash_secret, target_of},
    registry::Shared,
    route::Retry,
};

/// Whether access is enforced, and the permissions of the caller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccessStatus {
    /// Whether access is enforced.
    pub is_enforced: bool,
    /// The id of the caller's token, if it is valid.
    pub token: Option<TokenId>,
    /// The identity of the caller's JWT, if that has a valid signature.
    pub identity: Option<Arc<JwtIdentity>>,
    /// When the token expires, in wall-clock milliseconds since the Unix epoch.
    pub expires_at_ms: Option<u64>,
    /// The roles of that token.
    pub roles: Vec<RoleName>,
    /// The rules that apply to the caller. None without a valid token.
    pub rules: Vec<AnyRule>,
    /// The problem with the caller's token, if it has an invalid one.
    pub token_problem: Option<String>,
    /// Whether the peer port of each member accepts only members, or the error of the query. Empty if the caller may
    /// not read the cluster.
    pub peer_ports: Vec<(MemberId, Result<bool, String>)>,
}

/// A token in a list. Times are wall-clock milliseconds since the Unix epoch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedToken {
    /// The token.
    pub token: Token,
    /// Its last use at any member, if the members know one.
    pub last_used_at_ms: Option<u64>,
    /// The time since which every use is known. Absent if a member did not report its uses.
    pub observed_since_ms: Option<u64>,
}

// === impl Registry ===

impl Registry {
    /// The caller that presents `bearer`, the token of a request.
    pub fn authenticate(&self, bearer: Option<&str>, source: RequestSource) -> Caller {
        let Some(bearer) = bearer else {
            return Caller::new(Credential::None, source);
        };
        let Shared {
            consensus,
            clock,
            admin_token,
            secret_token,
            jwts,
            ..
        } = &*self.shared;
        let state = consensus.view();
        if is_jwt(bearer) {
            let jwt = jwts.get(bearer, state.access().logins().issuers());
            return Caller::of_jwt(jwt, source, state.access(), clock.wall_ms());
        }
        // Under other names, the connection may pass a proxy, or trust an authority that is not the cluster's.
        let admin_tokens: &[_] = if source.is_by_cluster_name {
            &[admin_token, secret_token]
        } else {
            &[admin_token]
        };
        Caller::of_bearer(bearer, source, admin_tokens, state.access(), clock.wall_ms())
    }

    /// The caller without a token on a port whose token file contains `bearer`. An administrator token looks like an
    /// imported secret, and must not make all these callers administrators.
    pub fn authenticate_by_default(&self, bearer: &str, source: RequestSource) -> Caller {
        let caller = self.authenticate(Some(bearer), source);
        if caller.is_administrator() && bearer.parse::<TokenText>().is_err() {
            return Caller::new(Credential::of_bearer(bearer), caller.source().clone());
        }
        caller
    }

    /// The time until such a token expires, if it does. The error is the reason why it is not valid now.
    pub fn token_validity(&self, bearer: &str) -> Result<Option<Duration>, String> {
        let caller = self.authenticate_by_default(bearer, RequestSource::default());
        let state = self.shared.consensus.view();
        let now_ms = self.shared.clock.wall_ms();
        (caller.grants(state.access(), now_ms)).map_err(|problem| problem.to_string())?;
        // A platform replaces its JWTs shortly before they expire.
        let expires_at_ms = caller.expires_at_ms(state.access()).filter(|_| !is_jwt(bearer));
        Ok(expires_at_ms.map(|at_ms| Duration::from_millis(at_ms.saturating_sub(now_ms))))
    }
}

// === impl AccessRequests ===

/// The requests about roles, tokens and their enforcement.
#[derive(Debug, Clone, Copy)]
pub struct AccessRequests<'a> {
    pub(crate) registry: &'a CallerRegistry,
}

impl CallerRegistry {
    /// The requests about roles, tokens and their enforcement.
    pub fn access(&self) -> AccessRequests<'_> {
        AccessRequests { registry: self }
    }
}

impl AccessRequests<'_> {
    /// Whether access is enforced, the caller's permissions, and the protection of the peer ports. Requires no token,
    /// so that a caller can find out why it is refused.
    pub async fn check_access(self, time_left: Duration) -> Result<WithHeader<AccessStatus>, Error> {
        // A new token may not have arrived at this member yet.
        let is_confirmed = self.registry.confirm(&self.registry.shared.deadline(time_left)).await;
        let view = self.registry.shared.reader.current_view();
        let access = view.state.access();
        let grants = self
            .registry
            .caller
            .grants(access, self.registry.shared.clock.wall_ms());
        let problem = grants.as_ref().err().filter(|_| self.registry.caller.has_credential());
        if problem.is_some_and(|problem| problem.may_be_new_token()) && !is_confirmed && access.is_enforced() {
            return Err(Error::UnconfirmedToken);
        }
        let value = AccessStatus {
            is_enforced: access.is_enforced(),
            token: self.registry.caller.token_id().filter(|_| grants.is_ok()),
            identity: self.registry.caller.identity().cloned(),
            expires_at_ms: self.registry.caller.expires_at_ms(access),
            roles: grants.as_ref().map_or_default(|_| self.registry.caller.roles(access)),
            rules: grants.as_ref().map_or_default(Grants::rules),
            token_problem: problem.map(ToString::to_string),
            peer_ports: if self.registry.members().may_read_cluster() {
                // A member that hangs must not fail the request: mirrors need it for their start.
                self.peer_ports(time_left / 2).await
            } else {
                Vec::new()
            },
        };
        let header = self.registry.header(&view);
        Ok(WithHeader { header, value })
    }

    /// Whether the caller has a valid token that allows more than reading, even while access is open.
    pub fn has_writing_token(self) -> bool {
        let grants = self.registry.caller.grants(
            self.registry.shared.consensus.view().access(),
            self.registry.shared.clock.wall_ms(),
        );
        grants.is_ok_and(|grants| grants.allows_writes())
    }

    /// The callers that lacked a permission since the start of this member, and still lack it.
    pub async fn refused_callers(self, time_left: Duration) -> Result<WithHeader<RefusedCallerList>, Error> {
        let Shared {
            clock, refused_callers, ..
        } = &*self.registry.shared;
        let permission = Permission::Cluster(ClusterAction::ManageAccess);
        self.registry
            .read(permission, Consistency::Stale, time_left, |state, _| {
                refused_callers.list(state, clock.now(), clock.wall_ms())
            })
            .await
    }

    /// Enforces or opens access. The caller must be able to manage access by its token even while access is open, so
    /// that it cannot lock itself out.
    pub async fn set_enforcement(
        self,
        enforced: bool,
        peer_network_is_private: bool,
        time_left: Duration,
    ) -> Result<WithHeader<Effect>, Error> {
        let deadline = self.registry.shared.deadline(time_left);
        let command = Command::SetEnforcement { enforced };
        if enforced {
            let view = self
                .registry
                .shared
                .reader
                .read(Consistency::Linearizable, &deadline)
                .await?;
            let grants = self
                .registry
                .caller
                .grants(view.state.access(), self.registry.shared.clock.wall_ms());
            let manage_access = Permission::Cluster(ClusterAction::ManageAccess);
            if !grants.is_ok_and(|grants| grants.allows(&manage_access.clone().into())) {
                // If access is enforced already, this is an ordinary refusal, which the audit records.
                self.registry
                    .authorize_write(&manage_access.clone().into(), &deadline)
                    .await?;
                let reason = "present a token with the permission `access-manage`, so that you can still open access \
                              afterwards: `quorate token create --role admin` creates one";
                return Err(self
                    .registry
                    .refuse(&manage_access.to_string(), refused(reason), time_left)
                    .await);
            }
            if !peer_network_is_private && let Err(error) = self.check_peer_ports().await {
                return Err(self.registry.refuse(&target_of(&command), error, time_left).await);
            }
        } else if let Err(error) = self.check_all_may_open().await {
            let manage_access = Permission::Cluster(ClusterAction::ManageAccess);
            self.registry.authorize_write(&manage_access.into(), &deadline).await?;
            return Err(self.registry.refuse(&target_of(&command), error, time_left).await);
        }
        self.registry
            .write(&command, Retry::Idempotent, &deadline, changed)
            .await
    }

    /// Creates a role, or replaces its rules, if the condition holds. Returns whether anything changed.
    /// Removing the last way to administer the cluster needs `force`.
    pub async fn set_role(
        self,
        role: Role,
        condition: Option<RoleCondition>,
        force: bool,
        time_left: Duration,
    ) -> Result<WithHeader<Effect>, Error> {
        let command = match condition {
            Some(condition) => Command::SetRoleIf(role, condition.digest()),
            None => Command::SetRole { role },
        };
        let deadline = self.registry.shared.deadline(time_left);
        let caller = self.registry.with_force(force);
        caller.write(&command, Retry::Idempotent, &deadline, changed).await
    }

    /// Deletes a role that no token has. Returns whether it existed.
    pub async fn delete_role(self, name: RoleName, time_left: Duration) -> Result<WithHeader<bool>, Error> {
        let command = Command::DeleteRole { name };
        let deadline = self.registry.shared.deadline(time_left);
        self.registry
            .write(&command, Retry::NotIdempotent, &deadline, removed)
            .await
    }

    /// Lists the roles by name, including the built-in one.
    pub async fn list_roles(self, time_left: Duration) -> Result<WithHeader<Vec<Role>>, Error> {
        let permission = Permission::Cluster(ClusterAction::ManageAccess);
        self.registry
            .read(permission, Consistency::Linearizable, time_left, |state, _| {
                let mut roles: Vec<Role> = state.access().roles().cloned().chain([Role::admin()]).collect();
                roles.sort_by(|one, other| one.name().cmp(other.name()));
                roles
            })
            .await
    }

    /// Creates a token, with a random text unless the caller has `chosen` one. Returns it with its text, which is not
    /// stored. A chosen token that exists with these roles stays unchanged.
    pub async fn create_token(
        self,
        chosen: Option<TokenText>,
        roles: BTreeSet<RoleName>,
        description: TokenDescription,
        expires_after_ms: Option<NonZeroU64>,
        time_left: Duration,
    ) -> Result<WithHeader<(Token, TokenText, Effect)>, Error> {
        let text = chosen.unwrap_or_else(|| {
            let mut secrets = self.registry.shared.secrets.lock();
            TokenText::new(TokenId::from_random(secrets.random()), secrets.random())
        });
        let now_ms = self.registry.shared.clock.wall_ms();
        let expires_at_ms = expires_after_ms.map(|after| now_ms.saturating_add(after.get()));
        let identity = (text.id(), hash_secret(&text));
        let token = Token::new(identity, roles, description, now_ms, expires_at_ms);
        let token = token.map_err(Rejection::from)?;
        let command = Command::CreateToken { token: token.clone() };
        let deadline = self.registry.shared.deadline(time_left);
        let (header, token, effect) = match self
            .registry
            .write(&command, Retry::NotIdempotent, &deadline, changed)
            .await
        {
            Ok(created) => (created.header, token, created.value),
            Err(Error::Rejected(Rejection::TokenExists)) => {
                let view = self
                    .registry
                    .shared
                    .reader
                    .read(Consistency::Linearizable, &deadline)
                    .await?;
                let stored = view.state.access().token(token.id).ok_or(Rejection::TokenExists)?;
                check_same_token(stored, &token)?;
                (self.registry.header(&view), Token::clone(stored), Effect::Unchanged)
            }
            Err(error) => return Err(error),
        };
        let value = (token, text, effect);
        Ok(WithHeader { header, value })
    }

    /// Stores a token with the secret of another system, under a random id. An earlier import keeps its id, and gets
    /// other roles or another expiry only if the request `replaces` them.
    pub async fn import_token(
        self,
        secret: &TokenSecret,
        roles: BTreeSet<RoleName>,
        description: TokenDescription,
        expires_at_ms: Option<u64>,
        replaces: bool,
        time_left: Duration,
    ) -> Result<WithHeader<(Token, Effect)>, Error> {
        let hash = hash_imported(secret);
        let deadline = self.registry.shared.deadline(time_left);
        // Repeats until the deadline while concurrent requests import the same secret first.
        loop {
            let permission = Permission::Cluster(ClusterAction::ManageAccess);
            let (view, _) = self
                .registry
                .authorize_read(permission, Consistency::Linearizable, &deadline)
                .await?;
            let stored = view.state.access().imported_token(hash).cloned();
            let (id, created_at_ms) = if let Some(stored) = &stored {
                (stored.id, stored.created_at_ms)
            } else {
                let mut secrets = self.registry.shared.secrets.lock();
                (
                    TokenId::from_random(secrets.random()),
                    self.registry.shared.clock.wall_ms(),
                )
            };
            let token = Token::new(
                (id, hash),
                roles.clone(),
                description.clone(),
                created_at_ms,
                expires_at_ms,
            );
            let token = token.map_err(Rejection::from)?;
            let differs = |stored: &Token| *stored.roles() != roles || stored.expires_at_ms != expires_at_ms;
            let is_different = stored.as_deref().is_some_and(differs);
            let command = Command::Consul(Box::new(ConsulCommand::ImportToken(token.clone(), replaces)));
            match self
                .registry
                .write(&command, Retry::NotIdempotent, &deadline, changed)
                .await
            {
                Ok(WithHeader { header, value: effect }) => {
                    let kept = stored.filter(|_| effect == Effect::Unchanged && !is_different);
                    let value = (kept.as_deref().cloned().unwrap_or(token), effect);
                    return Ok(WithHeader { header, value });
                }
                Err(Error::Rejected(Rejection::TokenExists)) if is_different && !replaces => {
                    return Err(refused(&format!(
                        "token {id} has this secret with other roles or another expiry: replace or revoke it"
                    )));
                }
                Err(Error::Rejected(Rejection::TokenExists)) => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Lists the tokens by id. Also returns the last one of the page, if more follow.
    pub async fn list_tokens(
        self,
        page: &PageRequest<TokenId>,
        time_left: Duration,
    ) -> Result<WithHeader<(Vec<ListedToken>, Option<TokenId>)>, Error> {
        let deadline = self.registry.shared.deadline(time_left);
        let size = page.size.clamp(1, self.registry.shared.limits.page_size_max);
        let permission = Permission::Cluster(ClusterAction::ManageAccess);
        let (view, _) = self
            .registry
            .authorize_read(permission, Consistency::Linearizable, &deadline)
            .await?;
        let uses = &self.registry.shared.token_uses;
        let observed_since_ms = uses.copy_from_peers(&deadline).await.observed_since_ms;
        let mut tokens = view.state.access().tokens_after(page.after);
        let listed = tokens.by_ref().take(size).map(|token| ListedToken {
            token: Token::clone(token),
            last_used_at_ms: uses.last_used_ms(token.id),
            observed_since_ms: observed_since_ms.map(|since_ms| since_ms.max(token.created_at_ms)),
        });
        let listed: Vec<ListedToken> = listed.collect();
        let next = tokens.next().and(listed.last()).map(|last| last.token.id);
        Ok(WithHeader {
            header: self.registry.header(&view),
            value: (listed, next),
        })
    }

    /// Revokes a token. Returns whether it existed. Removing the last way to administer the cluster needs `force`.
    pub async fn revoke_token(self, id: TokenId, force: bool, time_left: Duration) -> Result<WithHeader<bool>, Error> {
        let command = Command::RevokeToken { id };
        let deadline = self.registry.shared.deadline(time_left);
        let caller = self.registry.with_force(force);
        caller.write(&command, Retry::NotIdempotent, &deadline, removed).await
    }

    /// Fails with the members that do not serve while access is open. One that does not respond stays closed.
    async fn check_all_may_open(self) -> Result<(), Error> {
        let mut members = self.registry.shared.membership.versions().await;
        members.retain(|member| member.report.as_ref().is_ok_and(|report| report.refuses_open_access));
        if members.is_empty() {
            return Ok(());
        }
        let labels = members
            .iter()
            .map(|member| format!("member {}", self.registry.shared.consensus.label(member.id)));
        Err(refused(&format!(
            "open access needs `insecure`, and no `enforce_access`, on all members: change the configuration of {}",
            labels.collect::<Vec<_>>().join(", ")
        )))
    }

    /// Fails with the members that accept plain text on their peer port.
    async fn check_peer_ports(self) -> Result<(), Error> {
        let ports = self.peer_ports(Duration::MAX).await;
        let labelled = ports
            .iter()
            .map(|(id, port)| (self.registry.shared.consensus.label(*id), port));
        let open = labelled.filter_map(|(id, port)| match port {
            Ok(true) => None,
            Ok(false) => Some(format!("member {id} accepts plain text on its peer port")),
            Err(problem) => Some(format!("member {id} does not respond ({problem})")),
        });
        let open: Vec<String> = open.collect();
        if open.is_empty() {
            return Ok(());
        }
        Err(refused(&format!(
            "{}; access control does not apply to peer ports: set peer_tls_mode = \"required\" on all members, or \
             confirm that only members can reach these ports (--peer-network-is-private, or the field in the request)",
            open.join("; ")
        )))
    }

    async fn peer_ports(self, limit: Duration) -> Vec<(MemberId, Result<bool, String>)> {
        let members = self.registry.shared.membership.versions_within(limit).await;
        let ports = members.into_iter().map(|member| {
            let port = member.report.map(|report| report.is_peer_port_secure);
            (member.id, port)
        });
        ports.collect()
    }
}

#[expect(clippy::needless_pass_by_value, reason = "passed to `write`")]
pub(super) fn changed(outcome: Outcome) -> Option<Effect> {
    let Outcome::AccessChanged { effect } = outcome else {
        return None;
    };
    Some(effect)
}

#[expect(clippy::needless_pass_by_value, reason = "passed to `write`")]
fn removed(outcome: Outcome) -> Option<bool> {
    let Outcome::AccessRemoved { existed } = outcome else {
        return None;
    };
    Some(existed)
}

/// Fails unless the `stored` token can stand for the `requested` one, which has the same id.
fn check_same_token(stored: &Token, requested: &Token) -> Result<(), Error> {
    let difference = if stored.hash != requested.hash {
        "has another secret"
    } else if stored.roles() != requested.roles() {
        "has other roles"
    } else if stored.has_expired(requested.created_at_ms) {
        "has expired"
    } else {
        return Ok(());
    };
    let id = stored.id;
    Err(refused(&format!(
        "token {id} exists and {difference}: generate a token with a new id, or revoke token {id} first"
    )))
}

fn refused(reason: &str) -> Error {
    Error::AccessChangeRefused {
        reason: reason.to_owned(),
    }
}
