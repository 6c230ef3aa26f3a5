//! Clusters with roles and tokens.

use quorate_proto::{cluster as pb, registry as reg};
use quorate_tests::Cluster;

use crate::grpc_api::wire::{Api, reason};

/// A service that only some callers may use.
pub(crate) const SERVICE: &str = "payments";

/// The address of its instances, which appears in no request.
pub(crate) const ADDRESS: &str = "10.9.8.7";

/// An administrator of a cluster that enforces access, by its first member.
pub(crate) async fn enforce(cluster: &Cluster) -> Api {
    let open = Api::of(cluster.member(1)).await;
    let admin = open.with_token(&create_token(&open, &["admin"], 0).await.secret);
    let request = pb::SetEnforcementRequest {
        enforced: true,
        peer_network_is_private: true,
    };
    let enforced: pb::SetEnforcementResponse = admin
        .ask("cluster.v1.Access/SetEnforcement", &request)
        .await
        .expect("the administrator enforces access");
    assert!(enforced.changed);
    admin
}

/// Creates a token that expires after this time in milliseconds; 0 for never.
pub(crate) async fn create_token(admin: &Api, roles: &[&str], expires_after_ms: u64) -> pb::CreateTokenResponse {
    let request = pb::CreateTokenRequest {
        roles: roles.iter().map(ToString::to_string).collect(),
        description: format!("with {}", roles.join(", ")),
        expires_after_ms,
        secret: String::new(),
    };
    let created = admin.ask("cluster.v1.Access/CreateToken", &request).await;
    created.expect("the administrator creates a token")
}

/// Creates a role, or replaces its rules and those for keys.
pub(crate) async fn set_role(admin: &Api, name: &str, rules: &[&str]) {
    let texts = rules.iter().map(ToString::to_string);
    let (for_keys, others): (_, Vec<_>) = texts.partition(|rule| rule.starts_with("key-"));
    let (for_mirrors, others): (Vec<_>, _) = others.into_iter().partition(|rule| rule.starts_with("mirror "));
    let role = pb::AccessRole {
        name: name.to_owned(),
        rules: others,
        key_rules: Some(pb::KeyRules { rules: for_keys }),
        mirror_rules: (!for_mirrors.is_empty()).then_some(pb::MirrorRules { rules: for_mirrors }),
    };
    let request = pb::SetRoleRequest {
        role: Some(role),
        condition: None,
        force: false,
    };
    let set: Result<pb::SetRoleResponse, _> = admin.ask("cluster.v1.Access/SetRole", &request).await;
    set.unwrap_or_else(|status| panic!("{rules:?} are valid: {status}"));
}

/// A caller with a role of its own that has these rules.
pub(crate) async fn caller(admin: &Api, name: &str, rules: &[&str]) -> Api {
    set_role(admin, name, rules).await;
    admin.with_token(&create_token(admin, &[name], 0).await.secret)
}

/// Revokes a token.
pub(crate) async fn revoke(admin: &Api, token: &pb::CreateTokenResponse) {
    let id = token.token.clone().expect("the response contains the token").id;
    let request = pb::RevokeTokenRequest { id, force: false };
    let revoked: pb::RevokeTokenResponse = admin
        .ask("cluster.v1.Access/RevokeToken", &request)
        .await
        .expect("the administrator revokes a token");
    assert!(revoked.existed);
}

/// A registration without checks.
pub(crate) fn registration(service: &str, id: &str, lease_id: u64) -> reg::RegisterRequest {
    reg::RegisterRequest {
        service: service.to_owned(),
        id: id.to_owned(),
        endpoints: vec![reg::Endpoint {
            address: ADDRESS.to_owned(),
            port: 80,
            protocol: "http".to_owned(),
        }],
        lease_id,
        ..reg::RegisterRequest::default()
    }
}

/// Registers an instance. An error contains the reason.
pub(crate) async fn register(api: &Api, registration: &reg::RegisterRequest) -> Result<reg::RegisterResponse, String> {
    let registered = api.ask("registry.v1.Registry/Register", registration).await;
    registered.map_err(|status| reason(&status).to_owned())
}
