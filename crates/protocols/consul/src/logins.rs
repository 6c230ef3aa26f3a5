//! `/v1/acl/login` and the routes for its tokens. An auth method is an issuer with `consul_login`.

use std::sync::Arc;

use axum::response::Response;
use http::StatusCode;
use quorate_model::{TokenSecret, time_text::format_utc};
use quorate_registry::Error;
use quorate_state::LoginToken;
use serde_json::{Value, json};

use crate::{call::Call, refusal::Refusal, reply::Reply};

pub(crate) async fn log_in(call: Arc<Call>) -> Result<Response, Refusal> {
    let mut fields = call.fields().await?;
    let method = fields.text("AuthMethod")?;
    let issuer = method
        .parse()
        .map_err(|_| Refusal::bad_request("AuthMethod is not the name of an issuer"))?;
    let jwt = fields.text("BearerToken")?;
    let logging_in = (call.registry().logins()).log_in(issuer, jwt.trim(), call.admitted.time_left());
    let (secret, token) = logging_in.await.map_err(denied)?;
    let mut body = describe(&token);
    body["SecretID"] = secret.reveal().into();
    Reply::json(&call, &body)?.send(&call)
}

/// Nomad reads its new token before it uses it.
pub(crate) async fn own_token(call: Arc<Call>) -> Result<Response, Refusal> {
    let token = call.registry().logins().own_token(call.admitted.time_left()).await?;
    Reply::json(&call, &describe(&*token.ok_or_else(disabled)?))?.send(&call)
}

pub(crate) async fn log_out(call: Arc<Call>) -> Result<Response, Refusal> {
    if !call.registry().logins().log_out(call.admitted.time_left()).await? {
        return Err(disabled());
    }
    Reply::json(&call, &true)?.send(&call)
}

/// The response by which clients recognize that they cannot manage tokens here.
pub(crate) fn disabled() -> Refusal {
    Refusal::new(StatusCode::UNAUTHORIZED, "ACL support disabled")
}

/// Has the reason, where other routes have only the words of Consul.
fn denied(error: Error) -> Refusal {
    if let Error::Unauthenticated { problem } = error {
        return Refusal::new(StatusCode::FORBIDDEN, format!("Permission denied: {problem}"));
    }
    error.into()
}

fn describe(token: &LoginToken) -> Value {
    let identity = &token.identity;
    let accessor = token.hash.get().first_chunk().expect("a hash has 32 bytes");
    let roles = identity.roles().iter().map(|name| json!({"Name": name}));
    json!({
        "AccessorID": TokenSecret::uuid(u128::from_be_bytes(*accessor)).reveal(),
        "Description": format!("token created via login: {}", identity.subject()),
        "AuthMethod": identity.issuer(),
        "Roles": roles.collect::<Value>(),
        "Local": true,
        "CreateTime": format_utc(token.created_at_ms),
        "ExpirationTime": token.expires_at_ms.map(format_utc),
    })
}
