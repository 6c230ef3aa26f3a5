//! The routes: method, path and handler of each endpoint.

use std::sync::Arc;

use axum::{
    body::Body,
    extract::Request,
    response::{IntoResponse, Response},
};
use futures::{FutureExt as _, future::BoxFuture};
use http::{
    HeaderValue, Method, StatusCode, Uri,
    header::{ALLOW, VARY, X_CONTENT_TYPE_OPTIONS},
};

use super::{
    Shared,
    call::Call,
    read::{agent, catalog, health, status},
    refusal::Refusal,
    write::{checks, external, maintenance, services},
};

/// Responds to a request.
type Handler = fn(Call) -> BoxFuture<'static, Response>;

/// A route. If the path ends with a slash, the rest is the argument of the handler.
struct Route {
    path: &'static str,
    method: Method,
    handler: Handler,
}

macro_rules! routes {
    ($($method:ident $path:literal $handler:path,)*) => {
        &[$(Route {
            path: $path,
            method: Method::$method,
            handler: |call| Box::pin($handler(call).map(IntoResponse::into_response)),
        },)*]
    };
}

const ROUTES: &[Route] = routes![
    GET "/v1/agent/self" agent::own,
    GET "/v1/agent/members" agent::members,
    GET "/v1/agent/services" agent::services,
    GET "/v1/agent/service/" agent::service,
    GET "/v1/agent/checks" agent::checks,
    GET "/v1/agent/health/service/id/" agent::health_by_id,
    GET "/v1/agent/health/service/name/" agent::health_by_name,
    GET "/v1/agent/monitor" agent::monitor,
    PUT "/v1/agent/reload" agent::reload,
    PUT "/v1/agent/maintenance" maintenance::node,
    PUT "/v1/agent/service/register" services::register,
    PUT "/v1/agent/service/deregister/" services::deregister,
    PUT "/v1/agent/service/maintenance/" maintenance::service,
    PUT "/v1/agent/check/register" checks::register,
    PUT "/v1/agent/check/deregister/" checks::deregister,
    PUT "/v1/agent/check/pass/" checks::pass,
    PUT "/v1/agent/check/warn/" checks::warn,
    PUT "/v1/agent/check/fail/" checks::fail,
    PUT "/v1/agent/check/update/" checks::update,
    PUT "/v1/catalog/register" external::register,
    PUT "/v1/catalog/deregister" external::deregister,
    GET "/v1/catalog/datacenters" catalog::datacenters,
    GET "/v1/catalog/nodes" catalog::list_nodes,
    GET "/v1/catalog/services" catalog::services,
    GET "/v1/catalog/service/" catalog::service,
    GET "/v1/catalog/connect/" catalog::mesh_service,
    GET "/v1/catalog/gateway-services/" catalog::mesh_service,
    GET "/v1/catalog/node/" catalog::node,
    GET "/v1/catalog/node-services/" catalog::node_service_list,
    GET "/v1/health/node/" health::node,
    GET "/v1/health/checks/" health::checks,
    GET "/v1/health/state/" health::state,
    GET "/v1/health/service/" health::service,
    GET "/v1/health/connect/" health::mesh_service,
    GET "/v1/health/ingress/" health::mesh_service,
    GET "/v1/status/leader" status::leader,
    GET "/v1/status/peers" status::peers,
    GET "/v1/operator/raft/configuration" status::raft_configuration,
    GET "/v1/coordinate/datacenters" status::coordinate_datacenters,
    GET "/v1/coordinate/nodes" status::empty_list,
    GET "/v1/event/list" status::empty_list,
];

/// Parts of Consul that Quorate does not have, by the beginnings of their paths.
const UNSUPPORTED: [(&str, &str); 18] = [
    ("/v1/kv", "key-value pairs"),
    ("/v1/txn", "transactions"),
    ("/v1/session/", "sessions and locks"),
    ("/v1/query", "prepared queries"),
    ("/v1/event/fire/", "events"),
    ("/v1/snapshot", "Consul's snapshots (use `quorate snapshot`)"),
    ("/v1/config", "configuration entries"),
    ("/v1/connect/", "the service mesh"),
    ("/v1/agent/connect/", "the service mesh"),
    ("/v1/discovery-chain/", "the service mesh"),
    ("/v1/agent/join/", "changes of members here (use `quorate member`)"),
    ("/v1/agent/leave", "changes of members here (use `quorate member`)"),
    (
        "/v1/agent/force-leave/",
        "changes of members here (use `quorate member`)",
    ),
    (
        "/v1/agent/metrics",
        "Consul's metrics (see /metrics at the client port)",
    ),
    ("/v1/agent/host", "facts about the host"),
    ("/v1/operator/", "this operation (use the `quorate` command)"),
    ("/v1/coordinate/update", "network coordinates"),
    ("/v1/internal/", "Consul's web interface"),
];

/// Access control with tokens of Consul, which clients recognize as disabled.
const ACCESS: [&str; 2] = ["/v1/acl/", "/v1/agent/token/"];

/// Responds to a request.
pub(super) async fn respond(shared: Arc<Shared>, request: Request<Body>) -> Response {
    let mut response = route(shared, request).await;
    let headers = response.headers_mut();
    headers.insert(VARY, HeaderValue::from_static("Accept-Encoding"));
    // Errors repeat texts of the request.
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

async fn route(shared: Arc<Shared>, request: Request<Body>) -> Response {
    let (head, body) = request.into_parts();
    let Some(path) = decoded_path(&head.uri) else {
        return Refusal::bad_request("The path is not valid UTF-8").into_response();
    };
    let matching = ROUTES.iter().filter_map(|route| Some((route, route.argument(&path)?)));
    // The longest path is the most specific one.
    let Some((route, argument)) = matching.max_by_key(|(route, _)| route.path.len()) else {
        return unknown(&path);
    };
    let allowed = format!("OPTIONS,{}", route.method);
    let allowed = [(ALLOW, HeaderValue::try_from(allowed).expect("methods are ASCII"))];
    if head.method == Method::OPTIONS {
        return (allowed, ()).into_response();
    }
    if head.method != route.method {
        let text = format!("method {} not allowed", head.method);
        let refusal = Refusal::new(StatusCode::METHOD_NOT_ALLOWED, text);
        return (allowed, refusal).into_response();
    }
    match Call::new(shared, argument.to_owned(), head, body).await {
        Ok(call) => (route.handler)(call).await,
        Err(refusal) => refusal.into_response(),
    }
}

/// The path without percent encoding. Ids may contain any character, also slashes.
fn decoded_path(uri: &Uri) -> Option<String> {
    let decoded = percent_encoding::percent_decode_str(uri.path()).decode_utf8().ok()?;
    Some(decoded.into_owned())
}

fn unknown(path: &str) -> Response {
    if path == "/" {
        let text = "This is the Consul API of a Quorate member. The web interface is at its client port.\n";
        return text.into_response();
    }
    if ACCESS.iter().any(|prefix| path.starts_with(prefix)) {
        return Refusal::new(StatusCode::UNAUTHORIZED, "ACL support disabled").into_response();
    }
    match UNSUPPORTED.iter().find(|(prefix, _)| path.starts_with(prefix)) {
        Some((_, feature)) => Refusal::unsupported(feature).into_response(),
        None => StatusCode::NOT_FOUND.into_response(),
    }
}

// === impl Route ===

impl Route {
    /// The rest of the path. None if it belongs to another route.
    fn argument<'a>(&self, path: &'a str) -> Option<&'a str> {
        let rest = path.strip_prefix(self.path)?;
        (rest.is_empty() || self.path.ends_with('/')).then_some(rest)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use quorate_fuzz::Fuzz;

    use super::*;

    #[test]
    fn damaged_paths_do_not_panic() {
        let valid = "/v1/[a-z]{1,9}(%2F[a-z])?".prop_map(String::into_bytes);
        Fuzz::new("decoded_path", valid)
            .decodes(|path| Uri::try_from(path).is_ok_and(|uri| decoded_path(&uri).is_some()));
    }
}
