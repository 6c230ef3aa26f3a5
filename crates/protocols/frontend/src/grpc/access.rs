//! The access service.

use quorate_model::{MemberId, RoleName, RuleKind, TokenId};
use quorate_proto::{
    cluster::{self as pb, access_server},
    convert,
    request::{CreateToken, DeleteRole, EndSessions, ImportToken, ListTokens, RevokeToken, SetEnforcement, SetRole},
};
use quorate_registry::{AccessStatus, RefusedCaller, RefusedCallerList, WithHeader};
use tonic::{Request, Response, Status};

use super::{admission::accept, error::status, response};

/// Implements the access service.
#[derive(Debug, Clone)]
pub(super) struct AccessService;

#[tonic::async_trait]
impl access_server::Access for AccessService {
    async fn check_access(
        &self,
        request: Request<pb::CheckAccessRequest>,
    ) -> Result<Response<pb::CheckAccessResponse>, Status> {
        let (registry, _, time_left) = accept(request);
        let WithHeader { header, value } = registry.access().check_access(time_left).await.map_err(status)?;
        let AccessStatus {
            is_enforced,
            token,
            identity,
            expires_at_ms,
            roles,
            rules,
            token_problem,
            peer_ports,
        } = value;
        let [rules, key_rules, mirror_rules] = RuleKind::ALL.map(|kind| convert::rules_to_wire(&rules, kind));
        Ok(Response::new(pb::CheckAccessResponse {
            header: Some(response::header(header)),
            enforced: is_enforced,
            token_id: token.as_ref().map_or_default(TokenId::to_string),
            roles: roles.iter().map(RoleName::to_string).collect(),
            rules,
            key_rules,
            mirror_rules,
            issuer: identity.as_ref().map_or_default(|it| it.issuer().to_string()),
            subject: identity.as_ref().map_or_default(|it| it.subject().to_string()),
            expires_at_ms,
            token_problem: token_problem.unwrap_or_default(),
            members: peer_ports.into_iter().map(peer_security).collect(),
        }))
    }

    async fn list_refused_callers(
        &self,
        request: Request<pb::ListRefusedCallersRequest>,
    ) -> Result<Response<pb::ListRefusedCallersResponse>, Status> {
        let (registry, _, time_left) = accept(request);
        let WithHeader { header, value } = registry.access().refused_callers(time_left).await.map_err(status)?;
        let RefusedCallerList { callers, is_incomplete } = value;
        Ok(Response::new(pb::ListRefusedCallersResponse {
            header: Some(response::header(header)),
            callers: callers.into_iter().map(refused_caller).collect(),
            incomplete: is_incomplete,
        }))
    }

    async fn set_enforcement(
        &self,
        request: Request<pb::SetEnforcementRequest>,
    ) -> Result<Response<pb::SetEnforcementResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let (enforced, peer_network_is_private) = match message.try_into()? {
            SetEnforcement::Enforce {
                peer_network_is_private,
            } => (true, peer_network_is_private),
            SetEnforcement::Open => (false, false),
        };
        let call = registry
            .access()
            .set_enforcement(enforced, peer_network_is_private, time_left);
        let result = call.await.map_err(status)?;
        Ok(Response::new(pb::SetEnforcementResponse {
            header: Some(response::header(result.header)),
            changed: response::changed(result.value),
        }))
    }

    async fn set_role(&self, request: Request<pb::SetRoleRequest>) -> Result<Response<pb::SetRoleResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let SetRole { role, condition, force } = message.try_into()?;
        let result = registry
            .access()
            .set_role(role, condition, force, time_left)
            .await
            .map_err(status)?;
        Ok(Response::new(pb::SetRoleResponse {
            header: Some(response::header(result.header)),
            changed: response::changed(result.value),
        }))
    }

    async fn list_roles(
        &self,
        request: Request<pb::ListRolesRequest>,
    ) -> Result<Response<pb::ListRolesResponse>, Status> {
        let (registry, _, time_left) = accept(request);
        let result = registry.access().list_roles(time_left).await.map_err(status)?;
        Ok(Response::new(pb::ListRolesResponse {
            header: Some(response::header(result.header)),
            roles: result.value.iter().map(pb::AccessRole::from).collect(),
        }))
    }

    async fn delete_role(
        &self,
        request: Request<pb::DeleteRoleRequest>,
    ) -> Result<Response<pb::DeleteRoleResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let DeleteRole { name } = message.try_into()?;
        let result = registry.access().delete_role(name, time_left).await.map_err(status)?;
        Ok(Response::new(pb::DeleteRoleResponse {
            header: Some(response::header(result.header)),
            existed: result.value,
        }))
    }

    async fn create_token(
        &self,
        request: Request<pb::CreateTokenRequest>,
    ) -> Result<Response<pb::CreateTokenResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let request = CreateToken::try_from(message)?;
        let roles = request.roles().clone();
        let text = request.text().cloned();
        let call =
            registry
                .access()
                .create_token(text, roles, request.description, request.expires_after_ms, time_left);
        let WithHeader { header, value } = call.await.map_err(status)?;
        let (token, text, effect) = value;
        Ok(Response::new(pb::CreateTokenResponse {
            header: Some(response::header(header)),
            token: Some(convert::token_to_wire(&token, registry.clock().wall_ms())),
            secret: text.reveal(),
            existed: !response::changed(effect),
        }))
    }

    async fn import_token(
        &self,
        request: Request<pb::ImportTokenRequest>,
    ) -> Result<Response<pb::ImportTokenResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let ImportToken {
            secret,
            roles,
            description,
            expires_at_ms,
            replace,
        } = message.try_into()?;
        let call = registry
            .access()
            .import_token(&secret, roles, description, expires_at_ms, replace, time_left);
        let WithHeader { header, value } = call.await.map_err(status)?;
        let (token, effect) = value;
        Ok(Response::new(pb::ImportTokenResponse {
            header: Some(response::header(header)),
            token: Some(convert::token_to_wire(&token, registry.clock().wall_ms())),
            existed: !response::changed(effect),
        }))
    }

    async fn list_tokens(
        &self,
        request: Request<pb::ListTokensRequest>,
    ) -> Result<Response<pb::ListTokensResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let ListTokens { page } = message.try_into()?;
        let WithHeader { header, value } = registry.access().list_tokens(&page, time_left).await.map_err(status)?;
        let (tokens, next) = value;
        let now_ms = registry.clock().wall_ms();
        let tokens = tokens.iter().map(|listed| pb::Token {
            last_used_at_ms: listed.last_used_at_ms,
            observed_since_ms: listed.observed_since_ms,
            ..convert::token_to_wire(&listed.token, now_ms)
        });
        Ok(Response::new(pb::ListTokensResponse {
            header: Some(response::header(header)),
            tokens: tokens.collect(),
            next_page_token: next.as_ref().map_or_default(TokenId::to_string),
        }))
    }

    async fn revoke_token(
        &self,
        request: Request<pb::RevokeTokenRequest>,
    ) -> Result<Response<pb::RevokeTokenResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let RevokeToken { id, force } = message.try_into()?;
        let call = registry.access().revoke_token_and_count_sessions(id, force, time_left);
        let result = call.await.map_err(status)?;
        let (existed, sessions) = result.value;
        Ok(Response::new(pb::RevokeTokenResponse {
            header: Some(response::header(result.header)),
            existed,
            sessions: sessions as u64,
        }))
    }

    async fn end_sessions(
        &self,
        request: Request<pb::EndSessionsRequest>,
    ) -> Result<Response<pb::EndSessionsResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let EndSessions { id, all_leases } = message.try_into()?;
        let result = registry
            .access()
            .end_sessions(id, all_leases, time_left)
            .await
            .map_err(status)?;
        Ok(Response::new(pb::EndSessionsResponse {
            header: Some(response::header(result.header)),
            ended: result.value,
        }))
    }
}

fn peer_security((member, port): (MemberId, Result<bool, String>)) -> pb::PeerSecurity {
    pb::PeerSecurity {
        member_id: member.get(),
        secure: port == Ok(true),
        problem: port.err().unwrap_or_default(),
    }
}

fn refused_caller(caller: RefusedCaller) -> pb::RefusedCaller {
    pb::RefusedCaller {
        address: caller.address.map_or_default(|address| address.to_string()),
        token_id: caller.token.as_ref().map_or_default(TokenId::to_string),
        token_problem: caller.token_problem,
        permission: caller.permission,
        requests: caller.requests,
        last_ms: response::ms(caller.last),
    }
}
