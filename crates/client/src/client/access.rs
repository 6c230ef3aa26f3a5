//! Requests about access control: enforcement, roles and tokens.
//!
//! As for other operator requests, a write is sent again only if it was certainly not executed.

use std::{num::NonZeroU64, time::Duration};

use quorate_model::{
    InvalidValue, PageRequest, RoleCondition, RoleName, Rule, RuleKind, TokenDescription, TokenId, TokenSecret,
    TokenText,
};
use quorate_proto::{
    cluster::{self as pb, access_client::AccessClient},
    request::{CreateToken, DeleteRole, EndSessions, ImportToken, ListTokens, RevokeToken, SetEnforcement, SetRole},
};

use super::Client;
use crate::{
    AccessReport, AccessStatus, ClusterResponse, EnforcementSet, Error, Reason, RefusedCallers, RoleDeleted,
    RoleReplaced, RoleSet, SessionsEnded, TokenCreated, TokenRevoked, TokenState, TokenStored, model::Role,
    rpc::RequestKind,
};

/// The attempts to replace a role. One of its concurrent writers succeeds in each round, so this many all succeed.
const REPLACE_ATTEMPTS_MAX: usize = 32;

// === impl Client ===

impl Client {
    /// Returns whether access is enforced, the permissions of this client, and the members without a protected peer
    /// port. Needs no permission.
    pub async fn check_access(&self) -> Result<ClusterResponse<AccessStatus>, Error> {
        let send = |channel, request| async move { AccessClient::new(channel).check_access(request).await };
        self.rpc.call(RequestKind::Read, pb::CheckAccessRequest {}, send).await
    }

    /// Like [`check_access`](Self::check_access), with the rules for keys.
    pub async fn access_report(&self) -> Result<ClusterResponse<AccessReport>, Error> {
        let send = |channel, request| async move { AccessClient::new(channel).check_access(request).await };
        self.rpc.call(RequestKind::Read, pb::CheckAccessRequest {}, send).await
    }

    /// Lists the callers that the member that responds would have refused if access had been enforced, and those that
    /// it has refused. Each member records only its own callers.
    pub async fn refused_callers(&self) -> Result<ClusterResponse<RefusedCallers>, Error> {
        let send = |channel, request| async move { AccessClient::new(channel).list_refused_callers(request).await };
        let request = pb::ListRefusedCallersRequest {};
        self.rpc.call(RequestKind::Read, request, send).await
    }

    /// Enforces or opens access.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] with `ACCESS_CHANGE_REFUSED` while members accept plain text on their peer port, which is not
    /// subject to access control, unless [`SetEnforcement::Enforce`] declares that only members can reach it.
    pub async fn set_enforcement(&self, change: SetEnforcement) -> Result<ClusterResponse<EnforcementSet>, Error> {
        let request = pb::SetEnforcementRequest::from(change);
        let send = |channel, request| async move { AccessClient::new(channel).set_enforcement(request).await };
        self.rpc.call(RequestKind::Write, request, send).await
    }

    /// Creates a role, or replaces its rules. It keeps its rules for keys: see [`put_role`](Self::put_role).
    ///
    /// ```no_run
    /// # async fn example(client: quorate_client::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// let rules = vec!["register default/payments".parse()?, "read default/*".parse()?];
    /// client.set_role("payments".parse()?, rules).await?;
    /// let created = client.create_token(["payments".parse()?], "the pods".parse()?, None).await?;
    /// std::fs::write("payments.token", created.value.text.reveal())?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::InvalidArgument`] with too many rules, and [`Error::Refused`] with `ACCESS_CHANGE_REFUSED` for the
    /// built-in role `admin`, or if the change removes the last way to administer the cluster.
    pub async fn set_role(&self, name: RoleName, rules: Vec<Rule>) -> Result<ClusterResponse<RoleSet>, Error> {
        let role = Role::new(name, rules).map_err(Error::invalid_argument)?;
        self.put_role(role).await
    }

    /// Like [`set_role`](Self::set_role). Also replaces the rules for keys and for mirrors, if
    /// [`Role::with_key_rules`] or [`Role::with_mirror_rules`] has set them.
    pub async fn put_role(&self, role: Role) -> Result<ClusterResponse<RoleSet>, Error> {
        self.send_role(role.inner, None).await
    }

    /// Creates a role, or replaces all its rules, including those for keys and for mirrors. Returns the removed rules.
    ///
    /// # Errors
    ///
    /// As [`set_role`](Self::set_role), and `STALE_GENERATION` if other writers change the role during each attempt.
    pub async fn replace_role(&self, role: Role) -> Result<ClusterResponse<RoleReplaced>, Error> {
        for _ in 1..REPLACE_ATTEMPTS_MAX {
            match self.try_replace_role(&role).await {
                Err(error) if error.reason() == Some(Reason::StaleGeneration) => {}
                result => return result,
            }
        }
        self.try_replace_role(&role).await
    }

    async fn try_replace_role(&self, role: &Role) -> Result<ClusterResponse<RoleReplaced>, Error> {
        let listed = self.list_roles().await?.value;
        let current = listed
            .iter()
            .find(|it| it.name() == role.name() && *it.name() != RoleName::admin());
        let current = current.map(|it| &it.inner);
        let response = self
            .send_role(with_all_kinds(role)?, Some(RoleCondition::of(current)))
            .await?;
        let previous = current.into_iter().flat_map(quorate_model::Role::rules);
        let removed = previous.filter(|rule| response.value.changed && !role.inner.rules().contains(rule));
        let removed_rules = removed.map(ToString::to_string).collect();
        Ok(response.map(|RoleSet { changed }| RoleReplaced { changed, removed_rules }))
    }

    async fn send_role(
        &self,
        role: quorate_model::Role,
        condition: Option<RoleCondition>,
    ) -> Result<ClusterResponse<RoleSet>, Error> {
        let request = pb::SetRoleRequest::from(SetRole {
            role,
            condition,
            force: self.force,
        });
        let send = |channel, request| async move { AccessClient::new(channel).set_role(request).await };
        self.rpc.call(RequestKind::Write, request, send).await
    }

    /// Lists the roles by name, including the built-in role `admin`.
    pub async fn list_roles(&self) -> Result<ClusterResponse<Vec<Role>>, Error> {
        let send = |channel, request| async move { AccessClient::new(channel).list_roles(request).await };
        self.rpc.call(RequestKind::Lookup, pb::ListRolesRequest {}, send).await
    }

    /// Deletes a role. Succeeds if it does not exist.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] with `ACCESS_CHANGE_REFUSED` while a token has the role.
    pub async fn delete_role(&self, name: RoleName) -> Result<ClusterResponse<RoleDeleted>, Error> {
        let request = pb::DeleteRoleRequest::from(DeleteRole { name });
        let send = |channel, request| async move { AccessClient::new(channel).delete_role(request).await };
        self.rpc.call(RequestKind::Write, request, send).await
    }

    /// Creates a token with 1 to 16 existing roles, which expires after the given time, if any. After
    /// [`Error::OutcomeUnknown`] there may be an unused token: see [`list_tokens`](Self::list_tokens).
    pub async fn create_token(
        &self,
        roles: impl IntoIterator<Item = RoleName>,
        description: TokenDescription,
        expires_after: Option<Duration>,
    ) -> Result<ClusterResponse<TokenCreated>, Error> {
        let request = token_request(roles, description, expires_after).map_err(Error::invalid_argument)?;
        let send = |channel, request| async move { AccessClient::new(channel).create_token(request).await };
        let request = pb::CreateTokenRequest::from(request);
        self.rpc.call(RequestKind::Write, request, send).await
    }

    /// Like [`create_token`](Self::create_token), for a token that the caller has generated from random bits. If the
    /// cluster has this token with these roles, nothing changes, so the call can be repeated.
    pub async fn store_token(
        &self,
        text: TokenText,
        roles: impl IntoIterator<Item = RoleName>,
        description: TokenDescription,
        expires_after: Option<Duration>,
    ) -> Result<ClusterResponse<TokenStored>, Error> {
        let request = token_request(roles, description, expires_after).and_then(|request| request.with_text(text));
        let request = pb::CreateTokenRequest::from(request.map_err(Error::invalid_argument)?);
        let send = |channel, request| async move { AccessClient::new(channel).create_token(request).await };
        self.rpc.call(RequestKind::Write, request, send).await
    }

    /// Stores a token with the secret of another system. It expires at a wall-clock time in milliseconds since the Unix
    /// epoch, if any. The call can be repeated.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] with `ACCESS_CHANGE_REFUSED` if the secret exists with other roles or another expiry.
    pub async fn import_token(
        &self,
        secret: TokenSecret,
        roles: impl IntoIterator<Item = RoleName>,
        description: TokenDescription,
        expires_at_ms: Option<u64>,
    ) -> Result<ClusterResponse<TokenStored>, Error> {
        let request = ImportToken {
            secret,
            roles: roles.into_iter().collect(),
            description,
            expires_at_ms,
            replace: false,
        };
        self.send_import(request.into()).await
    }

    /// Like [`import_token`](Self::import_token), but an earlier import gets these roles and this expiry.
    pub async fn replace_imported_token(
        &self,
        secret: TokenSecret,
        roles: impl IntoIterator<Item = RoleName>,
        description: TokenDescription,
        expires_at_ms: Option<u64>,
    ) -> Result<ClusterResponse<TokenStored>, Error> {
        let request = ImportToken {
            secret,
            roles: roles.into_iter().collect(),
            description,
            expires_at_ms,
            replace: true,
        };
        self.send_import(request.into()).await
    }

    async fn send_import(&self, request: pb::ImportTokenRequest) -> Result<ClusterResponse<TokenStored>, Error> {
        let send = |channel, request| async move { AccessClient::new(channel).import_token(request).await };
        self.rpc.call(RequestKind::Write, request, send).await
    }

    /// Lists all tokens by id, without their secrets. Requests several pages if necessary, each with its own deadline.
    /// The header is that of the last page.
    pub async fn list_tokens(&self) -> Result<ClusterResponse<Vec<TokenState>>, Error> {
        let request = |_consistency, page_token| pb::ListTokensRequest {
            page_token,
            ..ListTokens {
                page: PageRequest::default(),
            }
            .into()
        };
        let send = |channel, request| async move { AccessClient::new(channel).list_tokens(request).await };
        self.read_pages(request, send).await
    }

    /// Revokes a token. Succeeds if it does not exist. A member refuses the token once it has applied the revision of
    /// the response.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`] with `ACCESS_CHANGE_REFUSED` if the token is the last way to administer the cluster.
    pub async fn revoke_token(&self, id: TokenId) -> Result<ClusterResponse<TokenRevoked>, Error> {
        let request = pb::RevokeTokenRequest::from(RevokeToken { id, force: self.force });
        let send = |channel, request| async move { AccessClient::new(channel).revoke_token(request).await };
        self.rpc.call(RequestKind::Write, request, send).await
    }

    /// Ends the sessions of the Consul API and the strict leases that a token has created, also after its revocation.
    /// Their keys get the delay of a broken lock. `all_leases` also revokes the leases of its registrations.
    ///
    /// # Errors
    ///
    /// After [`Error::OutcomeUnknown`], some of them may remain. It is safe to retry.
    pub async fn end_sessions(&self, id: TokenId, all_leases: bool) -> Result<ClusterResponse<SessionsEnded>, Error> {
        let request = pb::EndSessionsRequest::from(EndSessions { id, all_leases });
        let send = |channel, request| async move { AccessClient::new(channel).end_sessions(request).await };
        self.rpc.call(RequestKind::Write, request, send).await
    }
}

/// The role with an empty list for each kind of rules that it does not set.
fn with_all_kinds(role: &Role) -> Result<quorate_model::Role, Error> {
    let mut kinds = RuleKind::ALL.into_iter().filter(|kind| !role.inner.sets(*kind));
    let cleared = kinds.try_fold(role.inner.clone(), |role, kind| role.with_rules(kind, Vec::new()));
    cleared.map_err(Error::invalid_argument)
}

fn token_request(
    roles: impl IntoIterator<Item = RoleName>,
    description: TokenDescription,
    expires_after: Option<Duration>,
) -> Result<CreateToken, InvalidValue> {
    // A lifetime of less than a millisecond must not become an unlimited one.
    let expires_after_ms = expires_after.map(|time| {
        let ms = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        NonZeroU64::new(ms).unwrap_or(NonZeroU64::MIN)
    });
    CreateToken::new(roles.into_iter().collect(), description, expires_after_ms)
}
