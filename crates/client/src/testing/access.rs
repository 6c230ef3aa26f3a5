//! Mock access control.

use quorate_model::{TokenId, TokenText};
use quorate_proto::cluster::{self as cluster_pb, access_server::Access};
use tonic::{Request, Response, Status};

use super::MockMember;

/// The ids of the tokens that a mock member lists, two on each page.
pub(crate) const TOKENS: [&str; 3] = ["00000000000a", "00000000000b", "00000000000c"];

fn token(id: &str) -> cluster_pb::Token {
    cluster_pb::Token {
        id: id.to_owned(),
        roles: vec!["reader".to_owned()],
        ..cluster_pb::Token::default()
    }
}

#[tonic::async_trait]
impl Access for MockMember {
    async fn check_access(
        &self,
        request: Request<cluster_pb::CheckAccessRequest>,
    ) -> Result<Response<cluster_pb::CheckAccessResponse>, Status> {
        let header = self.respond(request.metadata()).await?;
        Ok(Response::new(cluster_pb::CheckAccessResponse {
            header,
            enforced: true,
            token_id: TOKENS[0].to_owned(),
            roles: vec!["reader".to_owned()],
            rules: vec!["read default/*".to_owned()],
            ..cluster_pb::CheckAccessResponse::default()
        }))
    }

    async fn create_token(
        &self,
        request: Request<cluster_pb::CreateTokenRequest>,
    ) -> Result<Response<cluster_pb::CreateTokenResponse>, Status> {
        let header = self.respond(request.metadata()).await?;
        self.changed(format!("create token {}", request.get_ref().expires_after_ms));
        Ok(Response::new(cluster_pb::CreateTokenResponse {
            header,
            token: Some(token(TOKENS[0])),
            secret: TokenText::new(TokenId::from_random(10), [7; 32]).reveal(),
            existed: false,
        }))
    }

    async fn list_tokens(
        &self,
        request: Request<cluster_pb::ListTokensRequest>,
    ) -> Result<Response<cluster_pb::ListTokensResponse>, Status> {
        let header = self.respond(request.metadata()).await?;
        let is_first = request.get_ref().page_token.is_empty();
        let (tokens, next) = if is_first {
            (&TOKENS[..2], TOKENS[1])
        } else {
            (&TOKENS[2..], "")
        };
        Ok(Response::new(cluster_pb::ListTokensResponse {
            header,
            tokens: tokens.iter().copied().map(token).collect(),
            next_page_token: next.to_owned(),
        }))
    }

    unscripted! {
        cluster_pb:
        list_refused_callers ListRefusedCallersRequest ListRefusedCallersResponse,
        set_enforcement SetEnforcementRequest SetEnforcementResponse,
        set_role SetRoleRequest SetRoleResponse,
        list_roles ListRolesRequest ListRolesResponse,
        delete_role DeleteRoleRequest DeleteRoleResponse,
        import_token ImportTokenRequest ImportTokenResponse,
        end_sessions EndSessionsRequest EndSessionsResponse,
        revoke_token RevokeTokenRequest RevokeTokenResponse;
    }
}
