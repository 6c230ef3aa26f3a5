//! Requests about issuers, blocked subjects, and the tokens of `/v1/acl/login`.

use std::{sync::Arc, time::Duration};

use quorate_model::{ClusterAction, Consistency, Issuer, IssuerName, Permission, TokenSecret};
use quorate_state::{Block, Command, Effect, LoginCommand, LoginToken, Logins, Rejection};

use super::{Caller, Credential, TokenProblem, hash_imported, jwt, requests::changed};
use crate::{CallerRegistry, Error, Registry, WithHeader, access::Refusal, route::Retry};

/// The requests about logins.
#[derive(Debug, Clone, Copy)]
pub struct LoginRequests<'a> {
    registry: &'a CallerRegistry,
}

impl CallerRegistry {
    /// The requests about logins.
    pub fn logins(&self) -> LoginRequests<'_> {
        LoginRequests { registry: self }
    }
}

impl LoginRequests<'_> {
    /// The issuers at which people log in. Requires no token.
    pub async fn providers(self, time_left: Duration) -> WithHeader<Vec<(IssuerName, Issuer)>> {
        self.registry.confirm(&self.registry.deadline(time_left)).await;
        let view = self.registry.shared.reader.current_view();
        let issuers = view.state.access().logins().issuers().values();
        let for_people = issuers.filter(|it| it.issuer.parts().people);
        WithHeader {
            value: for_people.map(|it| (it.name.clone(), it.issuer.clone())).collect(),
            header: self.registry.header(&view),
        }
    }

    /// The issuers and the blocked subjects.
    pub async fn list(self, time_left: Duration) -> Result<WithHeader<Logins>, Error> {
        let permission = Permission::Cluster(ClusterAction::ManageAccess);
        let query = |state: &quorate_state::State, _: &_| state.access().logins().clone();
        (self
            .registry
            .read(permission, Consistency::Linearizable, time_left, query))
        .await
    }

    /// Creates or replaces an issuer. The leader then fetches its keys.
    pub async fn set_issuer(
        self,
        name: IssuerName,
        issuer: Issuer,
        time_left: Duration,
    ) -> Result<WithHeader<Effect>, Error> {
        jwt::check_listed_keys(&issuer).map_err(Rejection::from)?;
        self.write(LoginCommand::SetIssuer(name, issuer), time_left).await
    }

    /// Deletes an issuer.
    pub async fn delete_issuer(self, name: IssuerName, time_left: Duration) -> Result<WithHeader<Effect>, Error> {
        self.write(LoginCommand::DeleteIssuer(name), time_left).await
    }

    /// Blocks a subject, or admits it again.
    pub async fn set_blocked(
        self,
        block: Block,
        is_blocked: bool,
        time_left: Duration,
    ) -> Result<WithHeader<Effect>, Error> {
        self.write(LoginCommand::SetBlocked(block, is_blocked), time_left).await
    }

    /// Exchanges a JWT of this issuer for a token with a random secret, which has the form of a UUID.
    pub async fn log_in(
        self,
        issuer: IssuerName,
        jwt: &str,
        time_left: Duration,
    ) -> Result<(TokenSecret, Arc<LoginToken>), Error> {
        let shared = &self.registry.shared;
        let jwt = Arc::new(jwt::Jwt::new(jwt, Some(issuer)));
        let source = self.registry.caller.source().clone();
        let caller = Caller::of_jwt(jwt, source, shared.consensus.view().access(), shared.clock.wall_ms());
        let registry = Registry { shared: shared.clone() }.on_behalf_of(caller);
        let secret = TokenSecret::uuid(rand::RngExt::random(&mut *shared.secrets.lock()));
        let hash = hash_imported(&secret);
        let command = LoginCommand::LogIn(hash, shared.clock.wall_ms());
        registry.logins().write(command, time_left).await?;
        let view = (shared
            .reader
            .read(Consistency::Linearizable, &registry.deadline(time_left)))
        .await?;
        let token = view.state.access().logins().token(hash).cloned();
        Ok((secret, token.ok_or(Refusal::Token(TokenProblem::Unknown))?))
    }

    /// The token of the caller, if a login has created it and it is valid.
    pub async fn own_token(self, time_left: Duration) -> Result<Option<Arc<LoginToken>>, Error> {
        let Credential::Imported(hash) = self.registry.caller.credential() else {
            return Ok(None);
        };
        let query = |state: &quorate_state::State, _: &_| state.access().logins().token(hash).cloned();
        let read = self
            .registry
            .read(Permission::Token, Consistency::Stale, time_left, query);
        Ok(read.await?.value)
    }

    /// Deletes that token. Returns whether the caller had one.
    pub async fn log_out(self, time_left: Duration) -> Result<bool, Error> {
        let Some(token) = self.own_token(time_left).await? else {
            return Ok(false);
        };
        self.write(LoginCommand::LogOut(token.hash), time_left).await?;
        Ok(true)
    }

    async fn write(self, command: LoginCommand, time_left: Duration) -> Result<WithHeader<Effect>, Error> {
        // A repeated removal would report that there was nothing to remove.
        let is_removal = matches!(
            command,
            LoginCommand::DeleteIssuer(_) | LoginCommand::SetBlocked(_, false)
        );
        let retry = if is_removal {
            Retry::NotIdempotent
        } else {
            Retry::Idempotent
        };
        let command = Command::Login(Box::new(command));
        let deadline = self.registry.deadline(time_left);
        (self.registry.write(&command, retry, &deadline, changed)).await
    }
}
