//! The routes: method, path and handler of each endpoint.

use std::sync::Arc;

use axum::{
    body::Body,
    extract::Request,
    response::{IntoResponse, Response},
};
use futures::{TryFutureExt as _, future::BoxFuture};
use http::{
    HeaderName, HeaderValue, Method, StatusCode, Uri,
    header::{ALLOW, VARY, X_CONTENT_TYPE_OPTIONS},
    request::Parts,
};
use quorate_gateway::{Class, Credentials, Effect, Operation, Protocol, ReadBody, RequestBody, Requirement};
use quorate_model::{
    ServiceAction,
    keys::{KeyAction, limits::VALUE_LEN_MAX},
};

use super::{
    Shared,
    call::Call,
    keys::{self, sessions},
    logins, queries,
    read::{agent, catalog, health, status},
    redirect,
    refusal::Refusal,
    request::parameters::Parameters,
    write::{checks, external, maintenance, services},
};

/// The header with the token of the client.
const TOKEN_HEADER: HeaderName = HeaderName::from_static("x-consul-token");

/// Lists leave out what the client may not read, so that reads need only a token.
const TOKEN: Requirement = Requirement::Token;
const NOTHING: Requirement = Requirement::Nothing;
const REGISTER: Requirement = Requirement::Service(ServiceAction::Register);
const REGISTER_OR_OPERATE: Requirement = Requirement::Service(ServiceAction::SetAvailability);
const KEY_READ: Requirement = Requirement::Keys(KeyAction::Read);
const KEY_WRITE: Requirement = Requirement::Keys(KeyAction::Write);

/// The beginning of the path of a key.
pub(crate) const KEYS: &str = "/v1/kv/";

/// The beginnings of the paths that the holders of locks use.
const OF_LOCKS: [&str; 3] = [KEYS, "/v1/session/", "/v1/txn"];

/// The beginnings of the paths whose reads can name an origin.
const OF_CATALOG: [&str; 2] = ["/v1/catalog/", "/v1/health/"];

/// The health indicator of Spring reads these paths without its token. They reveal nothing of the catalog.
const OF_HEALTH_INDICATOR: [&str; 2] = ["/v1/status/leader", "/v1/catalog/services"];

/// Responds to a request.
type Handler = fn(Arc<Call>) -> BoxFuture<'static, Result<Response, Refusal>>;

/// A route. If the path ends with a slash, the rest is the argument of the handler.
struct Route {
    path: &'static str,
    method: Method,
    name: &'static str,
    class: Class,
    requirement: Requirement,
    handler: Handler,
}

macro_rules! routes {
    ($($method:ident $path:literal $name:literal $class:ident $requirement:ident $handler:path,)*) => {
        &[$(Route {
            path: $path,
            method: Method::$method,
            name: $name,
            class: Class::$class,
            requirement: $requirement,
            handler: |call| Box::pin($handler(call).map_ok(IntoResponse::into_response)),
        },)*]
    };
}

const ROUTES: &[Route] = routes![
    GET "/v1/agent/self" "Consul.AgentSelf" Unary TOKEN agent::own,
    GET "/v1/agent/host" "Consul.AgentHost" Unary TOKEN agent::host,
    GET "/v1/agent/version" "Consul.AgentVersion" Unary TOKEN agent::version,
    GET "/v1/agent/members" "Consul.AgentMembers" Unary TOKEN agent::members,
    GET "/v1/agent/services" "Consul.AgentServices" Unary TOKEN agent::services,
    GET "/v1/agent/service/" "Consul.AgentService" Unary TOKEN agent::service,
    GET "/v1/agent/checks" "Consul.AgentChecks" Unary TOKEN agent::checks,
    GET "/v1/agent/health/service/id/" "Consul.AgentHealthServiceId" Unary TOKEN agent::health_by_id,
    GET "/v1/agent/health/service/name/" "Consul.AgentHealthServiceName" Unary TOKEN agent::health_by_name,
    GET "/v1/agent/monitor" "Consul.AgentMonitor" Unary TOKEN agent::monitor,
    PUT "/v1/agent/reload" "Consul.AgentReload" Unary TOKEN agent::reload,
    PUT "/v1/agent/maintenance" "Consul.AgentMaintenance" Unary REGISTER maintenance::node,
    PUT "/v1/agent/service/register" "Consul.AgentServiceRegister" Unary REGISTER services::register,
    PUT "/v1/agent/service/deregister/" "Consul.AgentServiceDeregister" Unary REGISTER services::deregister,
    PUT "/v1/agent/service/maintenance/" "Consul.AgentServiceMaintenance" Unary REGISTER maintenance::service,
    PUT "/v1/agent/check/register" "Consul.AgentCheckRegister" Unary REGISTER checks::register,
    PUT "/v1/agent/check/deregister/" "Consul.AgentCheckDeregister" Unary REGISTER checks::deregister,
    PUT "/v1/agent/check/pass/" "Consul.AgentCheckPass" Renewal REGISTER checks::pass,
    PUT "/v1/agent/check/warn/" "Consul.AgentCheckWarn" Renewal REGISTER checks::warn,
    PUT "/v1/agent/check/fail/" "Consul.AgentCheckFail" Renewal REGISTER checks::fail,
    PUT "/v1/agent/check/update/" "Consul.AgentCheckUpdate" Renewal REGISTER checks::update,
    PUT "/v1/catalog/register" "Consul.CatalogRegister" Unary REGISTER external::register,
    PUT "/v1/catalog/deregister" "Consul.CatalogDeregister" Unary REGISTER external::deregister,
    GET "/v1/catalog/datacenters" "Consul.CatalogDatacenters" Unary TOKEN catalog::datacenters,
    GET "/v1/catalog/nodes" "Consul.CatalogNodes" Unary TOKEN catalog::list_nodes,
    GET "/v1/catalog/services" "Consul.CatalogServices" Unary TOKEN catalog::services,
    GET "/v1/catalog/service/" "Consul.CatalogService" Unary TOKEN catalog::service,
    GET "/v1/catalog/connect/" "Consul.CatalogConnect" Unary TOKEN catalog::mesh_service,
    GET "/v1/catalog/gateway-services/" "Consul.CatalogGatewayServices" Unary TOKEN catalog::mesh_service,
    GET "/v1/catalog/node/" "Consul.CatalogNode" Unary TOKEN catalog::node,
    GET "/v1/catalog/node-services/" "Consul.CatalogNodeServices" Unary TOKEN catalog::node_service_list,
    GET "/v1/health/node/" "Consul.HealthNode" Unary TOKEN health::node,
    GET "/v1/health/checks/" "Consul.HealthChecks" Unary TOKEN health::checks,
    GET "/v1/health/state/" "Consul.HealthState" Unary TOKEN health::state,
    GET "/v1/health/service/" "Consul.HealthService" Unary TOKEN health::service,
    GET "/v1/health/connect/" "Consul.HealthConnect" Unary TOKEN health::mesh_service,
    GET "/v1/health/ingress/" "Consul.HealthIngress" Unary TOKEN health::mesh_service,
    GET "/v1/status/leader" "Consul.StatusLeader" Unary TOKEN status::leader,
    GET "/v1/status/peers" "Consul.StatusPeers" Unary TOKEN status::peers,
    GET "/v1/operator/raft/configuration" "Consul.OperatorRaftConfiguration" Unary TOKEN status::raft_configuration,
    GET "/v1/coordinate/datacenters" "Consul.CoordinateDatacenters" Unary TOKEN status::coordinate_datacenters,
    GET "/v1/coordinate/nodes" "Consul.CoordinateNodes" Unary TOKEN status::empty_list,
    GET "/v1/event/list" "Consul.EventList" Unary TOKEN status::empty_list,
    GET "/v1/query" "Consul.QueryList" Unary TOKEN queries::list,
    POST "/v1/query" "Consul.QueryCreate" Unary REGISTER_OR_OPERATE queries::create,
    GET "/v1/query/" "Consul.QueryGet" Unary TOKEN queries::get,
    PUT "/v1/query/" "Consul.QueryUpdate" Unary REGISTER_OR_OPERATE queries::update,
    DELETE "/v1/query/" "Consul.QueryDelete" Unary REGISTER_OR_OPERATE queries::delete,
    GET "/v1/kv/" "Consul.KeyGet" Unary KEY_READ keys::read::get,
    PUT "/v1/kv/" "Consul.KeyPut" Unary KEY_WRITE keys::write::put,
    DELETE "/v1/kv/" "Consul.KeyDelete" Unary KEY_WRITE keys::write::delete,
    PUT "/v1/txn" "Consul.Transaction" Unary KEY_READ keys::transaction::apply,
    PUT "/v1/session/create" "Consul.SessionCreate" Unary KEY_WRITE sessions::create,
    PUT "/v1/session/destroy/" "Consul.SessionDestroy" Unary KEY_WRITE sessions::destroy,
    PUT "/v1/session/renew/" "Consul.SessionRenew" Renewal KEY_WRITE sessions::renew,
    GET "/v1/session/info/" "Consul.SessionInfo" Unary TOKEN sessions::info,
    GET "/v1/session/node/" "Consul.SessionNode" Unary TOKEN sessions::of_node,
    GET "/v1/session/list" "Consul.SessionList" Unary TOKEN sessions::list,
    POST "/v1/acl/login" "Consul.Login" Unary NOTHING logins::log_in,
    POST "/v1/acl/logout" "Consul.Logout" Unary NOTHING logins::log_out,
    GET "/v1/acl/token/self" "Consul.TokenSelf" Unary NOTHING logins::own_token,
];

/// Parts of Consul that Quorate does not have, by the beginnings of their paths.
const UNSUPPORTED: [(&str, &str); 13] = [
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
    ("/v1/operator/", "this operation (use the `quorate` command)"),
    ("/v1/coordinate/update", "network coordinates"),
    ("/v1/internal/", "Consul's web interface"),
];

/// Access control with tokens of Consul, which clients recognize as disabled.
const ACCESS: [&str; 2] = ["/v1/acl/", "/v1/agent/token/"];

/// The table of all routes: method, path, and properties for the gateway. A slash at the end stands for an argument.
pub fn routes() -> impl Iterator<Item = (Method, &'static str, Operation)> {
    ROUTES
        .iter()
        .map(|route| (route.method.clone(), route.path, route.operation()))
}

/// Whether the argument of a route must follow this beginning of a path, which ends with a slash.
pub(crate) fn takes_argument(beginning: &str) -> bool {
    let is_route = |path: &str| ROUTES.iter().any(|route| route.path == path);
    is_route(beginning) && !is_route(beginning.trim_end_matches('/'))
}

/// Responds to a request.
pub(crate) async fn respond(shared: Arc<Shared>, request: Request<Body>) -> Response {
    let mut response = route(shared, request).await;
    let headers = response.headers_mut();
    headers.insert(VARY, HeaderValue::from_static("Accept-Encoding"));
    // Errors repeat texts of the request.
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

async fn route(shared: Arc<Shared>, request: Request<Body>) -> Response {
    let (head, body) = request.into_parts();
    let body = shared.gateway.body(body);
    let Some(path) = decoded_path(&head.uri) else {
        return Refusal::bad_request("The path is not valid UTF-8").into_response();
    };
    let redirect = redirect::to_clean_path(&head, &path);
    if (path.starts_with(KEYS) || redirect.is_some()) && has_stray_percent_sign(head.uri.path()) {
        return Refusal::bad_request("400 Bad Request").into_response();
    }
    if let Some(redirect) = redirect {
        return redirect;
    }
    let matching = ROUTES.iter().filter_map(|route| Some((route, route.argument(&path)?)));
    // The longest path is the most specific one.
    let best = matching.max_by_key(|(route, _)| (route.path.len(), route.method == head.method));
    let Some((route, argument)) = best else {
        return unknown(&path);
    };
    if head.method != route.method {
        return other_method(&head.method, route.path);
    }
    match route.respond(shared, head, argument.to_owned(), body).await {
        Ok(response) => response,
        // Vault recognizes these words. Both the gateway and the handler refuse long values.
        Err(refusal) if route.path == KEYS && refusal.code() == StatusCode::PAYLOAD_TOO_LARGE => {
            let words = format!("Value exceeds {VALUE_LEN_MAX} byte limit: split it.");
            refusal.followed_by(&words).into_response()
        }
        Err(refusal) if route.is_of_locks() => refusal.for_lock_holders(route.method == Method::GET).into_response(),
        Err(refusal) => refusal.into_response(),
    }
}

/// The response to a method that no route of the path has.
fn other_method(method: &Method, path: &str) -> Response {
    let routes = ROUTES.iter().filter(|route| route.path == path);
    let methods: Vec<&str> = routes.map(|route| route.method.as_str()).collect();
    let allowed = [(ALLOW, format!("OPTIONS,{}", methods.join(",")))];
    if method == Method::OPTIONS {
        return (allowed, ()).into_response();
    }
    let refusal = Refusal::new(StatusCode::METHOD_NOT_ALLOWED, format!("method {method} not allowed"));
    (allowed, refusal).into_response()
}

/// The token of the client, in any of the places that Consul accepts.
fn token<'a>(head: &'a Parts, parameters: Option<&'a Parameters>, bearer: Option<&'a str>) -> Option<&'a str> {
    // No token has other bytes than text.
    let in_header = head
        .headers
        .get(TOKEN_HEADER)
        .map(|value| value.to_str().unwrap_or("?"));
    let given = [
        parameters.and_then(|parameters| parameters.get("token")),
        in_header,
        bearer,
    ];
    // Clients without a token may send an empty one, or other credentials in `Authorization`.
    given
        .into_iter()
        .flatten()
        .map(str::trim_ascii)
        .find(|token| !token.is_empty())
}

/// The path without percent encoding. Ids may contain any character, also slashes.
fn decoded_path(uri: &Uri) -> Option<String> {
    let decoded = percent_encoding::percent_decode_str(uri.path()).decode_utf8().ok()?;
    Some(decoded.into_owned())
}

/// Whether a percent sign lacks its two hexadecimal digits.
fn has_stray_percent_sign(encoded: &str) -> bool {
    let is_byte = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    !encoded.split('%').skip(1).all(is_byte)
}

fn unknown(path: &str) -> Response {
    if path == "/" {
        let text = "This is the Consul API of a Quorate member. The web interface is at its client port.\n";
        return text.into_response();
    }
    if ACCESS.iter().any(|prefix| path.starts_with(prefix)) {
        return logins::disabled().into_response();
    }
    // consul-template recognizes these words.
    if path.starts_with("/v1/partition") {
        return Refusal::not_found("Invalid URL path: Quorate has no partitions").into_response();
    }
    match UNSUPPORTED.iter().find(|(prefix, _)| path.starts_with(prefix)) {
        Some((_, feature)) => Refusal::unsupported(feature).into_response(),
        None => StatusCode::NOT_FOUND.into_response(),
    }
}

// === impl Route ===

impl Route {
    fn operation(&self) -> Operation {
        Operation {
            protocol: Protocol::Consul,
            name: self.name,
            class: self.class,
            requirement: self.requirement,
            effect: if self.method == Method::GET {
                Effect::Reads
            } else {
                Effect::Changes
            },
            is_for_operators: ["/v1/status/", "/v1/operator/"]
                .iter()
                .any(|prefix| self.path.starts_with(prefix)),
        }
    }

    async fn respond(
        &self,
        shared: Arc<Shared>,
        head: Parts,
        argument: String,
        body: RequestBody,
    ) -> Result<Response, Refusal> {
        let mut parameters = Parameters::parse(head.uri.query());
        if self.is_of_locks() {
            // Consul has no cache for these routes, so their reads stay linearizable.
            parameters = parameters.map(|all| all.without("cached"));
        }
        let mut credentials = Credentials::of_request(&head);
        credentials.token = token(&head, parameters.as_ref().ok(), credentials.token);
        let mut operation = self.operation();
        // A watcher without a token gets an error, because it would wait for nothing.
        let blocks = parameters.as_ref().is_ok_and(|all| all.has("index"));
        let is_anonymous = || credentials.token.is_none() && !shared.gateway.has_default_token();
        if OF_HEALTH_INDICATOR.contains(&self.path) && !blocks && is_anonymous() {
            operation.requirement = Requirement::Nothing;
        }
        let admitted = shared.gateway.admit(operation, credentials, None).await?;
        let responding = async {
            let target = (argument, parameters?);
            // A blocking query would retain its body for minutes.
            let body = (self.method != Method::GET).then_some(body);
            let body = match body {
                Some(body) => admitted.read(body).await?,
                None => ReadBody::default(),
            };
            let call = Call::new(shared, admitted.clone(), &head, target, self.accepts_origin(), body);
            drop(head);
            (self.handler)(Arc::new(call)).await
        };
        admitted.run(responding).await
    }

    fn accepts_origin(&self) -> bool {
        self.method == Method::GET && OF_CATALOG.iter().any(|prefix| self.path.starts_with(prefix))
    }

    fn is_of_locks(&self) -> bool {
        OF_LOCKS.iter().any(|prefix| self.path.starts_with(prefix))
    }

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
