//! The routes: method, path and handler of each endpoint.

use std::{sync::Arc, time::Duration};

use axum::response::{IntoResponse as _, Response};
use http::{
    HeaderValue, Method, StatusCode,
    header::{ACCEPT_ENCODING, ALLOW, CONTENT_ENCODING, VARY, X_CONTENT_TYPE_OPTIONS},
    request::Parts,
};
use percent_encoding::percent_decode_str;
use quorate_gateway::{
    Class, Credentials, Effect, Failure as _, Operation, Protocol, Reason, RequestBody, Requirement,
};
use quorate_model::ServiceAction;

use crate::{
    Shared, reads,
    refusal::Refusal,
    repairs::Host,
    request::{self, Arguments, Request},
    writes,
};

/// The time limit of a write. The Python client waits for five seconds, and should get the error.
const WRITE_TIME_LIMIT: Duration = Duration::from_secs(4);

/// The most segments of a path. An id may contain slashes.
const SEGMENTS_MAX: usize = 32;

/// The first route that matches a request serves it.
#[rustfmt::skip]
static ROUTES: [Route; 13] = [
    route(Method::GET,    "/eureka/apps",                     "Eureka.Applications", Handler::Applications),
    route(Method::GET,    "/eureka/apps/delta",               "Eureka.Delta",        Handler::Delta),
    route(Method::GET,    "/eureka/apps/{app}",               "Eureka.Application",  Handler::Application),
    route(Method::GET,    "/eureka/apps/{app}/{id}",          "Eureka.Instance",     Handler::Instance),
    route(Method::GET,    "/eureka/instances/{id}",           "Eureka.InstanceById", Handler::InstanceById),
    route(Method::GET,    "/eureka/vips/{vip}",               "Eureka.Vip",          Handler::Vip),
    route(Method::GET,    "/eureka/svips/{vip}",              "Eureka.SecureVip",    Handler::SecureVip),
    route(Method::POST,   "/eureka/apps/{app}",               "Eureka.Register",     Handler::Register),
    route(Method::PUT,    "/eureka/apps/{app}/{id}/status",   "Eureka.SetStatus",    Handler::SetStatus),
    route(Method::PUT,    "/eureka/apps/{app}/{id}/metadata", "Eureka.SetMetadata",  Handler::SetMetadata),
    route(Method::PUT,    "/eureka/apps/{app}/{id}",          "Eureka.Heartbeat",    Handler::Heartbeat),
    route(Method::DELETE, "/eureka/apps/{app}/{id}/status",   "Eureka.ClearStatus",  Handler::ClearStatus),
    route(Method::DELETE, "/eureka/apps/{app}/{id}",          "Eureka.Deregister",   Handler::Deregister),
];

#[derive(Debug)]
struct Route {
    method: Method,
    path: &'static str,
    name: &'static str,
    handler: Handler,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Handler {
    Applications,
    Delta,
    Application,
    Instance,
    InstanceById,
    Vip,
    SecureVip,
    Register,
    SetStatus,
    SetMetadata,
    Heartbeat,
    ClearStatus,
    Deregister,
}

const fn route(method: Method, path: &'static str, name: &'static str, handler: Handler) -> Route {
    Route {
        method,
        path,
        name,
        handler,
    }
}

/// The table of all routes: method, path, and properties for the gateway. Braces enclose the arguments of a path.
pub fn routes() -> impl Iterator<Item = (Method, &'static str, Operation)> {
    ROUTES
        .iter()
        .map(|route| (route.method.clone(), route.path, route.operation()))
}

/// Responds to a request.
pub(crate) async fn respond(shared: Arc<Shared>, request: axum::extract::Request) -> Response {
    let (head, body) = request.into_parts();
    let body = shared.gateway.body(body);
    let mut response = match find(&head.method, head.uri.path()) {
        Ok((route, arguments)) => route.respond(&shared, &head, arguments, body).await.into_response(),
        Err(methods) => unknown(&methods),
    };
    let is_unsupported = response.status() == StatusCode::UNSUPPORTED_MEDIA_TYPE;
    let headers = response.headers_mut();
    if is_unsupported && head.headers.contains_key(CONTENT_ENCODING) {
        headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("identity"));
    }
    headers.insert(VARY, HeaderValue::from_static("Accept, Accept-Encoding"));
    // Errors repeat texts of the request.
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

/// The route of a request. The error contains the methods that the path has.
fn find(method: &Method, path: &str) -> Result<(&'static Route, Arguments), Vec<&'static str>> {
    // Clients join their URL and the path with one slash or with two.
    let segments = path.split('/').filter(|segment| !segment.is_empty());
    let mut segments: Vec<&str> = segments.take(SEGMENTS_MAX + 1).collect();
    if segments.get(1) == Some(&"v2") {
        segments.remove(1);
    }
    let mut methods = Vec::new();
    for route in ROUTES.iter().filter(|_| segments.len() < SEGMENTS_MAX) {
        match route.arguments(&segments) {
            Some(arguments) if route.method == method => return Ok((route, arguments)),
            Some(_) => methods.push(route.method.as_str()),
            None => {}
        }
    }
    methods.dedup();
    Err(methods)
}

fn unknown(methods: &[&str]) -> Response {
    if methods.is_empty() {
        let text = "the Eureka API of Quorate has no such route. Clients append routes such as `apps` to a URL that \
                    ends with /eureka/, and docs/reference/eureka.md lists the routes";
        return Refusal::new(Reason::RouteNotFound, text).into_response();
    }
    let methods = methods.join(", ");
    let refusal = Refusal::new(Reason::MethodNotAllowed, format!("this path has the methods {methods}"));
    ([(ALLOW, methods)], refusal).into_response()
}

// === impl Route ===

impl Route {
    fn operation(&self) -> Operation {
        let (requirement, effect) = if self.method == Method::GET {
            // Lists leave out what the client may not read.
            (Requirement::Token, Effect::Reads)
        } else if matches!(self.handler, Handler::SetStatus | Handler::ClearStatus) {
            (Requirement::Service(ServiceAction::SetAvailability), Effect::Changes)
        } else {
            (Requirement::Service(ServiceAction::Register), Effect::Changes)
        };
        let is_renewal = self.handler == Handler::Heartbeat;
        Operation {
            protocol: Protocol::Eureka,
            name: self.name,
            class: if is_renewal { Class::Renewal } else { Class::Unary },
            requirement,
            effect,
            is_for_operators: false,
        }
    }

    /// The arguments in a path. None if it belongs to another route, or is not UTF-8.
    fn arguments(&self, mut segments: &[&str]) -> Option<Arguments> {
        let decode = |text: &str| Some(percent_decode_str(text).decode_utf8().ok()?.into_owned());
        let mut arguments = Arguments::default();
        let mut patterns = self.path.split('/').skip(1);
        while let Some(pattern) = patterns.next() {
            // The Python client does not escape the slashes in an id.
            let len = match pattern {
                "{id}" => segments.len().saturating_sub(patterns.clone().count()).max(1),
                _ => 1,
            };
            let (taken, rest) = segments.split_at_checked(len)?;
            match pattern {
                "{id}" => arguments.id = decode(&taken.join("/"))?,
                "{app}" | "{vip}" => arguments.name = decode(taken[0])?,
                _ if taken[0] == pattern => {}
                _ => return None,
            }
            segments = rest;
        }
        segments.is_empty().then_some(arguments)
    }

    async fn respond(
        &self,
        shared: &Shared,
        head: &Parts,
        arguments: Arguments,
        body: RequestBody,
    ) -> Result<Response, Refusal> {
        let mut credentials = Credentials::of_request(head);
        let password = request::password(&head.headers);
        if let Some(password) = password.as_deref() {
            credentials.token = Some(password).filter(|password| !password.is_empty());
        }
        let time_limit = (self.method != Method::GET).then_some(WRITE_TIME_LIMIT);
        let call = &shared.gateway.admit(self.operation(), credentials, time_limit).await?;
        let request = &Request {
            shared,
            call,
            head,
            arguments,
        };
        let handling = Box::pin(async {
            match self.handler {
                Handler::Applications => reads::applications(request).await,
                Handler::Delta => reads::delta(request).await,
                Handler::Application => reads::application(request).await,
                Handler::Instance => reads::instance(request).await,
                Handler::InstanceById => reads::instance_by_id(request).await,
                Handler::Vip => reads::vip(request, false).await,
                Handler::SecureVip => reads::vip(request, true).await,
                Handler::Register => writes::register(request, body).await,
                Handler::SetStatus => writes::set_status(request).await,
                Handler::SetMetadata => writes::set_metadata(request).await,
                Handler::Heartbeat => writes::heartbeat(request).await,
                Handler::ClearStatus => writes::clear_status(request).await,
                Handler::Deregister => writes::deregister(request).await,
            }
        });
        let result = call.run(handling).await;
        // A registration follows a heartbeat with 404, and decides whether the client has failed.
        if let Some(refusal) = result.as_ref().err().filter(|it| it.reason() != Reason::NotFound) {
            if refusal.is_client_error() && !request.head.method.is_safe() {
                (shared.repairs()).record_rejection(Host::of(request), call.registry().clock().now());
            } else {
                shared.repairs().record_failure(Host::of(request));
            }
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_of_clients_find_their_routes() {
        for (method, path, handler, name, id) in [
            (Method::GET, "/eureka/apps/", Handler::Applications, "", ""),
            (Method::GET, "/eureka/v2//apps/delta", Handler::Delta, "", ""),
            (Method::GET, "/eureka/apps/DELTA", Handler::Application, "DELTA", ""),
            (Method::POST, "/eureka/v2/apps/delta", Handler::Register, "delta", ""),
            (
                Method::PUT,
                "/eureka/apps/A/h%3A80+1",
                Handler::Heartbeat,
                "A",
                "h:80+1",
            ),
            (Method::PUT, "/eureka/apps/A/status", Handler::Heartbeat, "A", "status"),
            (Method::PUT, "/eureka/apps/A/a/b/status", Handler::SetStatus, "A", "a/b"),
            (
                Method::DELETE,
                "/eureka/apps/A/a%2Fstatus",
                Handler::Deregister,
                "A",
                "a/status",
            ),
        ] {
            let (route, arguments) = find(&method, path).unwrap();
            assert_eq!((route.handler, &*arguments.name, &*arguments.id), (handler, name, id));
        }
    }

    #[test]
    fn other_requests_get_the_methods_of_their_path() {
        let methods = |path| find(&Method::PATCH, path).unwrap_err();
        assert_eq!(methods("/eureka/apps/A/1/status"), ["GET", "PUT", "DELETE"]);
        for path in [
            "/",
            "/apps",
            "/eureka/instances",
            "/eureka/apps/%FF",
            "/eureka/peerreplication/batch",
        ] {
            assert!(methods(path).is_empty(), "{path}");
        }
    }
}
