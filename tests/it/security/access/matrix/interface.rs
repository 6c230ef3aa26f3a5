//! Calls of the same methods over gRPC and over HTTP.

use std::sync::LazyLock;

use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor, SerializeOptions};
use quorate_proto::DESCRIPTORS;
use quorate_tests::Member;
use serde_json::{Value, json};

use crate::{
    grpc_api::wire::{Answer, Api, reason},
    http::client::HttpApi,
};

const WATCH_KEYS: &str = "registry.v1.Keys/WatchKeys";

static CONTRACT: LazyLock<DescriptorPool> =
    LazyLock::new(|| DescriptorPool::decode(DESCRIPTORS).expect("the descriptors are valid"));

/// The description of the HTTP API that members serve.
static ROUTES: LazyLock<Value> = LazyLock::new(|| {
    let description = include_str!("../../../../../crates/protocols/frontend/src/gen/openapi.json");
    serde_json::from_str(description).expect("the description is JSON")
});

/// An interface of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Interface {
    Grpc,
    Http,
}

/// A client with one token, or with none.
pub(super) enum Caller {
    Grpc(Api),
    Http(HttpApi),
}

/// The messages of a response in JSON, and the error at its end.
pub(super) struct Outcome {
    pub(super) messages: Vec<Value>,
    /// Its reason and its message.
    pub(super) error: Option<(String, String)>,
}

// === impl Interface ===

impl Interface {
    /// Whether the interface has this method. Over HTTP, programs renew leases with single requests.
    pub(super) fn has(self, method: &str) -> bool {
        self == Self::Grpc || method != "registry.v1.Leases/KeepAlive"
    }

    pub(super) async fn caller(self, member: &Member, token: Option<&str>) -> Caller {
        match self {
            Self::Grpc => {
                let api = Api::of(member).await;
                Caller::Grpc(token.map_or(api.clone(), |token| api.with_token(token)))
            }
            Self::Http => {
                let api = HttpApi::of(member);
                Caller::Http(token.map_or(api.clone(), |token| api.with_token(token)))
            }
        }
    }
}

// === impl Caller ===

impl Caller {
    /// Sends an encoded request to a method. Reads at most two messages of a watch.
    pub(super) async fn call(&self, method: &str, request: &[u8]) -> Outcome {
        let is_watch = method == "registry.v1.Watches/Watch" || method == WATCH_KEYS;
        match self {
            // Closing the requests would end the subscription.
            Self::Grpc(api) if is_watch => Outcome::of_grpc(method, api.open(method, request.to_vec(), 2).await),
            Self::Grpc(api) => Outcome::of_grpc(method, api.call(method, request.to_vec()).await),
            Self::Http(api) if is_watch => watch(api, method).await,
            Self::Http(api) => {
                let request = json_of(&method_of(method).input(), request);
                let (verb, path) = route(method, &request);
                let reply = api.send(&verb, &path, request.to_string()).await;
                if reply.status.is_success() {
                    // A snapshot is not JSON.
                    let message = serde_json::from_slice(&reply.body);
                    return Outcome::message(message.unwrap_or_else(|_| json!(reply.body.len())));
                }
                Outcome::refused(&reply.json())
            }
        }
    }
}

// === impl Outcome ===

impl Outcome {
    fn of_grpc(method: &str, answer: Answer) -> Self {
        let response = method_of(method).output();
        let messages = answer.messages.iter().map(|message| json_of(&response, message));
        let error = answer
            .error
            .map(|status| (reason(&status).to_owned(), status.message().to_owned()));
        Self {
            messages: messages.collect(),
            error,
        }
    }

    fn message(message: Value) -> Self {
        Self {
            messages: vec![message],
            error: None,
        }
    }

    fn refused(error: &Value) -> Self {
        let text = |name: &str| error[name].as_str().expect("errors have texts").to_owned();
        Self {
            messages: Vec::new(),
            error: Some((text("reason"), text("message"))),
        }
    }
}

/// Watches the service or the keys of the expected results.
async fn watch(api: &HttpApi, method: &str) -> Outcome {
    let path = if method == WATCH_KEYS {
        "/v1/watch/keys?prefix=".to_owned()
    } else {
        format!("/v1/watch?service={}&all", super::SERVICE)
    };
    match api.try_events(&path).await {
        Ok(mut events) => Outcome::message(events.next_of("reset").await.data),
        Err(refused) => Outcome::refused(&refused.json()),
    }
}

fn method_of(name: &str) -> prost_reflect::MethodDescriptor {
    let (service, method) = name.split_once('/').expect("a method has a service");
    let service = CONTRACT.get_service_by_name(&format!("quorate.{service}"));
    let mut methods = service.as_ref().expect(name).methods();
    methods.find(|candidate| candidate.name() == method).expect(name)
}

fn json_of(descriptor: &MessageDescriptor, message: &[u8]) -> Value {
    let message = DynamicMessage::decode(descriptor.clone(), message).expect("the message has this type");
    let options = SerializeOptions::new()
        // Some requests must contain a field even if it has its default value.
        .skip_default_fields(false)
        .stringify_64_bit_integers(false)
        .use_enum_numbers(true);
    let json = message.serialize_with_options(serde_json::value::Serializer, &options);
    json.expect("each message can be written as JSON")
}

/// The HTTP method and the path for a request. The parameters of the path are fields of the request.
fn route(method: &str, request: &Value) -> (String, String) {
    let (_, name) = method.split_once('/').expect("a method has a service");
    if name == "ListEvents" && request["service"] == "" {
        return ("GET".to_owned(), "/v1/events".to_owned());
    }
    let operation = format!("{}{}", name[..1].to_lowercase(), &name[1..]);
    // The route of SetAvailability is one of three.
    let operations = [operation.clone(), format!("{operation}-disabled")];
    let paths = ROUTES["paths"].as_object().expect("the description has paths");
    let mut routes = paths
        .iter()
        .filter(|(path, _)| !path.contains("{namespace}"))
        .flat_map(|(path, verbs)| verbs.as_object().into_iter().flatten().map(move |verb| (path, verb)));
    let is_method = |operation: &Value| operations.iter().any(|known| operation["operationId"] == **known);
    let (path, (verb, _)) = routes.find(|(_, (_, operation))| is_method(operation)).expect(method);
    let segment = |segment: &str| match segment.strip_prefix('{').and_then(|rest| rest.strip_suffix('}')) {
        Some(field) => parameter(request, field).unwrap_or_else(|| panic!("{method} has no {field}: {request}")),
        None => segment.to_owned(),
    };
    let segments: Vec<String> = path.split('/').map(segment).collect();
    (verb.to_uppercase(), segments.join("/"))
}

/// The value of a field of the request, or of a message in it.
fn parameter(request: &Value, name: &str) -> Option<String> {
    let fields = request.as_object()?;
    match fields.get(name) {
        Some(Value::String(text)) => Some(text.clone()),
        Some(value) => Some(value.to_string()),
        None => fields.values().find_map(|value| parameter(value, name)),
    }
}
