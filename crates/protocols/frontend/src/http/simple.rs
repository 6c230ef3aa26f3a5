//! `/simple`: the smallest API there is, for scripts and beginners.
//!
//! There are two families of routes. Those with service and version in the path are for programs that register
//! themselves and send heartbeats. The others take and return lists of services, and call their instances.
//!
//! | Route | Request | Response |
//! |---|---|---|
//! | `POST {service}/{version}/register` | `address`, `port`; optionally `ttlMs`, `healthy` | `success` |
//! | `GET {service}/{version}/getaddresses` | – | `addresses`, such as `["10.0.0.1:8080"]` |
//! | `GET {service}/{version}/heartbeat` | with several instances: `id`, or `address` and `port` | `success` |
//! | `POST register` | `name`, `address`, `version`; optionally `ttlMs` | `status`, `message` |
//! | `GET query` | up to 64 `conditions` of `name`, `version`, `address`, `port` | `status`, `data` |
//! | `GET invoke` | a condition as `service_metadata` | `status`, `data` |
//! | `GET dispatch` | up to 64 conditions as `service_metadata_list` | `status`, `response_list` in that order |
//! | `POST aggregate` | objects as `response_list` | `status`, `data` with the list of values of each key |
//!
//! All but `getaddresses` also accept `POST`. Errors have `"success": false` in the first family, with status 404 if no
//! instance matches, and `"status": "error"` in the second, also for a failed call within a `dispatch`.
//!
//! The id of an instance is its address, so another version at that address replaces it. Without `ttlMs`, it needs a
//! heartbeat every 30 s in the first family, and stays until it is deregistered in the second.
//!
//! `invoke` and `dispatch` need `allow_invoke`, and call only available instances in networks that may be probed. They
//! send `path`, `method` and `body`, by default `GET /` or `POST /` with a body, and forward only the headers
//! `traceparent` and `tracestate`. A status outside of 200 to 299 is an error, also a redirect. A call has 5 s, and
//! 1 MiB each for its request and its response. All responses of a `dispatch` have 16 MiB, or 32 MiB as JSON.

mod address;
mod calls;
mod lists;
mod registrations;

use axum::response::{IntoResponse as _, Response};
use http::{Method, StatusCode};
use quorate_gateway::{Class, Effect, Operation, Protocol, Requirement};
use quorate_model::ServiceAction;
use serde_json::{Map, Value as Json};

use super::{Endpoint, HttpRequest, api::json_response, error::Failure};

pub(super) use calls::Calls;

/// A request, with its fields from path, query and body.
struct SimpleRequest {
    http: HttpRequest,
    fields: Map<String, Json>,
}

/// A response: the text of a JSON object.
struct Answer {
    code: StatusCode,
    text: Vec<u8>,
}

/// The routes. One that does the same as a gRPC method has the name of that method.
pub(super) fn endpoints() -> impl Iterator<Item = Endpoint> {
    let get = &[Method::GET];
    let post = &[Method::POST];
    let either = &[Method::GET, Method::POST];
    let read = Requirement::Service(ServiceAction::Read);
    let register = Requirement::Service(ServiceAction::Register);
    let register = unary("Registry.Register", register, Effect::Changes);
    let resolve = unary("Registry.Resolve", read, Effect::Reads);
    let renew = Operation {
        class: Class::Renewal,
        ..unary("Leases.Renew", read, Effect::Changes)
    };
    let query = unary("Simple.Query", Requirement::Token, Effect::Reads);
    let aggregate = unary("Simple.Aggregate", Requirement::Nothing, Effect::Reads);
    let call = |name| unary(name, read, Effect::Changes);
    let of_one_service = [
        route(post, "{service}/{version}/register", register, registrations::register),
        route(
            get,
            "{service}/{version}/getaddresses",
            resolve,
            registrations::addresses,
        ),
        route(either, "{service}/{version}/heartbeat", renew, registrations::heartbeat),
    ];
    let of_lists = [
        route(post, "register", register, lists::register),
        route(either, "query", query, lists::query),
        route(either, "invoke", call("Simple.Invoke"), calls::invoke),
        route(either, "dispatch", call("Simple.Dispatch"), calls::dispatch),
        route(post, "aggregate", aggregate, calls::aggregate),
    ];
    // Clients recognize errors by these fields.
    let of_one_service = of_one_service.map(|endpoint| endpoint.with_error_mark("success", false.into()));
    let of_lists = of_lists.map(|endpoint| endpoint.with_error_mark("status", "error".into()));
    of_one_service.into_iter().chain(of_lists)
}

const fn unary(name: &'static str, requirement: Requirement, effect: Effect) -> Operation {
    Operation {
        protocol: Protocol::Http,
        name,
        class: Class::Unary,
        requirement,
        effect,
        is_for_operators: false,
    }
}

fn route<F>(methods: &[Method], path: &str, operation: Operation, respond: fn(SimpleRequest) -> F) -> Endpoint
where
    F: Future<Output = Result<Answer, Failure>> + Send + 'static,
{
    let handler = move |mut http: HttpRequest| async move {
        let call = http.call().clone();
        let fields = http.take_fields().await?;
        let Answer { code, text } = respond(SimpleRequest { http, fields }).await?;
        Ok::<Response, _>((code, json_response(&call, text)?).into_response())
    };
    Endpoint::new(methods, format!("/simple/{path}"), operation, handler)
}

// === impl Answer ===

impl Answer {
    fn new(code: StatusCode, body: &Json) -> Self {
        let text = body.to_string().into();
        Self { code, text }
    }

    fn ok(body: &Json) -> Self {
        Self::new(StatusCode::OK, body)
    }

    /// A successful response with this JSON.
    fn of_text(text: Vec<u8>) -> Self {
        let code = StatusCode::OK;
        Self { code, text }
    }
}

// === impl SimpleRequest ===

impl SimpleRequest {
    /// Removes a text field. Numbers count as texts.
    fn take_text(&mut self, name: &str) -> Option<String> {
        text(self.fields.remove(name)?)
    }
}

/// The text of a value, unless it is empty. Numbers count as texts.
fn text(value: Json) -> Option<String> {
    let text = match value {
        Json::String(text) => text,
        Json::Number(number) => number.to_string(),
        Json::Null | Json::Bool(_) | Json::Array(_) | Json::Object(_) => return None,
    };
    Some(text).filter(|text| !text.is_empty())
}
