//! Calls of instances: of one, or of several at once. The address is always that of a registered instance which may be
//! called, and never one from the request.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::join_all;
use http::{
    HeaderName, Method, Request, Uri,
    header::{CONTENT_TYPE, USER_AGENT, VIA},
};
use http_body_util::Full;
use quorate_model::{Endpoint, InvalidValue, limits};
use quorate_proto::{
    convert::{FieldContext as _, InvalidField},
    registry::{Instance, PickPolicy, PickRequest, PickResponse},
    status::Reason,
};
use quorate_registry::{Admission, FairQueue, InstanceClient};
use serde::de::IgnoredAny;
use serde_json::{Map, Value as Json};
use tokio::time::timeout;

use super::{Answer, SimpleRequest, lists::condition_query};
use crate::http::{
    HttpRequest,
    error::{Failure, JSON},
};

/// The time limit of each call.
const TIME_MAX: Duration = Duration::from_secs(5);

/// Calls at the same time, of all clients. Each may need a MiB for its response, until the last call of its request has
/// ended.
const CALLS_MAX: usize = 256;

/// The length of all responses of one dispatch.
const DISPATCHED_LEN_MAX: usize = 16 << 20;

/// The length of the response to a dispatch. Bytes that are not text take up to six times their length in JSON.
const DISPATCH_RESPONSE_LEN_MAX: usize = 2 * DISPATCHED_LEN_MAX;

/// Services in one dispatch.
const DISPATCHED_MAX: usize = 64;

/// Marks calls of members. A call that leads to a member again would have no end.
const VIA_MEMBER: &str = "1.1 quorate";

/// The headers that instances receive: the context of traces.
const TRACE_CONTEXT: [HeaderName; 2] = [
    HeaderName::from_static("traceparent"),
    HeaderName::from_static("tracestate"),
];

/// Sends requests to instances, within limits.
pub(in crate::http) struct Calls {
    /// Absent if calls are off.
    client: Option<InstanceClient>,
    running: Arc<FairQueue>,
}

/// What is sent to an instance.
#[derive(Clone)]
struct Content {
    method: Method,
    path: Uri,
    body: Option<Bytes>,
}

// === impl Calls ===

impl Calls {
    pub(in crate::http) fn new(client: Option<InstanceClient>) -> Self {
        Self {
            client,
            running: Arc::new(FairQueue::with_reserve(CALLS_MAX)),
        }
    }
}

/// Calls one instance of a service, and returns its response.
pub(super) async fn invoke(mut request: SimpleRequest) -> Result<Answer, Failure> {
    let client = client_for(&request.http).await?;
    let content = Content::take(&mut request.fields, None)?;
    let target = match request.fields.remove("service_metadata") {
        Some(target) => {
            refuse_rest(&request.fields)?;
            target
        }
        None => Json::Object(std::mem::take(&mut request.fields)),
    };
    let _running = enter(&request.http, 1).await?;
    let body = call(&request.http, &client, target, content, limits::REQUEST_LEN_MAX).await?;
    Ok(Answer::of_text(success(&body)))
}

/// Calls one instance of each service in the list at the same time. The responses have the order of the list.
pub(super) async fn dispatch(mut request: SimpleRequest) -> Result<Answer, Failure> {
    let client = client_for(&request.http).await?;
    let content = Content::take(&mut request.fields, None)?;
    let targets = match request.fields.remove("service_metadata_list") {
        Some(Json::Array(targets)) if targets.len() <= DISPATCHED_MAX => targets,
        Some(target @ Json::Object(_)) => vec![target],
        _ => {
            let problem = InvalidValue::new("list", format!("expected a list of at most {DISPATCHED_MAX} services"));
            return Err(InvalidField::new("service_metadata_list", problem).into());
        }
    };
    refuse_rest(&request.fields)?;
    let len_max = limits::REQUEST_LEN_MAX.min(DISPATCHED_LEN_MAX / targets.len().max(1));
    let _running = enter(&request.http, targets.len()).await?;
    let calls = targets.into_iter().map(async |mut target| {
        let own = target
            .as_object_mut()
            .map(|fields| Content::take(fields, Some(&content)));
        let content = own.transpose()?.unwrap_or_else(|| content.clone());
        call(&request.http, &client, target, content, len_max).await
    });
    let mut text = br#"{"response_list":["#.to_vec();
    for (index, result) in join_all(calls).await.into_iter().enumerate() {
        let response = result.map(|body| success(&body)).and_then(|response| {
            let message = "the responses are too long as JSON: call fewer services at a time";
            let fits = text.len() + response.len() <= DISPATCH_RESPONSE_LEN_MAX;
            fits.then_some(response)
                .ok_or_else(|| Failure::new(Reason::RequestTooLarge, message))
        });
        let error = |failure: Failure| {
            failure
                .marked(Some(("status", "error".into())))
                .value()
                .to_string()
                .into()
        };
        text.extend((index > 0).then_some(b','));
        text.extend_from_slice(&response.unwrap_or_else(error));
    }
    text.extend_from_slice(br#"],"status":"success"}"#);
    Ok(Answer::of_text(text))
}

/// Combines objects: each key has the list of its values, in the order of the objects.
pub(super) async fn aggregate(mut request: SimpleRequest) -> Result<Answer, Failure> {
    let invalid = || {
        let problem = InvalidValue::new("list", "expected a list of objects");
        Failure::from(InvalidField::new("response_list", problem))
    };
    let Some(Json::Array(responses)) = request.fields.remove("response_list") else {
        return Err(invalid());
    };
    let mut combined: BTreeMap<String, Vec<Json>> = BTreeMap::new();
    for response in responses {
        let Json::Object(response) = response else {
            return Err(invalid());
        };
        for (key, value) in response {
            combined.entry(key).or_insert_with(|| Vec::with_capacity(1)).push(value);
        }
    }
    let data = serde_json::to_vec(&combined).expect("JSON values have a JSON form");
    Ok(Answer::of_text(with_data(&data)))
}

/// Rejects fields that have no meaning.
fn refuse_rest(fields: &Map<String, Json>) -> Result<(), InvalidField> {
    fields.keys().next().map_or(Ok(()), |name| {
        let problem = InvalidValue::new(
            "field",
            "it does not exist; beside the services, there are path, method, body",
        );
        Err(InvalidField::new(name.as_str(), problem))
    })
}

/// Returns the client for the calls of a request, unless calls are off or the request is a call itself.
async fn client_for(request: &HttpRequest) -> Result<InstanceClient, Failure> {
    let Some(client) = request.shared.calls.client.clone() else {
        let problem = "this member does not call instances: set allow_invoke in its configuration".to_owned();
        return Err(request.call().refuse("allow_invoke", problem).await.into());
    };
    let is_from_member = request.head.headers.get_all(VIA).iter().any(|via| via == VIA_MEMBER);
    if is_from_member {
        let problem = "a member has sent this call: an instance has the address of a member".to_owned();
        return Err(request
            .call()
            .refuse("a caller other than a member", problem)
            .await
            .into());
    }
    Ok(client)
}

/// Waits until the request may make this number of calls.
async fn enter(request: &HttpRequest, calls: usize) -> Result<Admission, Failure> {
    let entering = request
        .shared
        .calls
        .running
        .enter(request.call().caller(), calls.max(1));
    timeout(TIME_MAX, entering).await.map_err(|_| {
        let message = "this member has reached its limit of calls to instances: use another member";
        Failure::new(Reason::Overloaded, message)
    })
}

/// Calls an instance, and returns the body of its response, of at most `len_max` bytes.
async fn call(
    request: &HttpRequest,
    client: &InstanceClient,
    target: Json,
    content: Content,
    len_max: usize,
) -> Result<Bytes, Failure> {
    let among = condition_query(target)?;
    if among.service.is_empty() {
        return Err(InvalidField::missing("name", "the name of the service").into());
    }
    let service = among.service.clone();
    let has_address = !among.address.is_empty();
    let pick = PickRequest {
        among: Some(among),
        policy: PickPolicy::Weighted.into(),
        ..PickRequest::default()
    };
    let picked: PickResponse = request.rpc.ask("Registry/Pick", &pick).await?;
    let Some(instance) = picked.instance else {
        return Err(if has_address {
            let problem =
                format!("no available instance of {service} has this address: only registered ones are called");
            request.call().refuse("a registered address", problem).await.into()
        } else {
            Failure::new(Reason::NotFound, format!("{service} has no available instance"))
        });
    };
    let failed = |problem: String| {
        let message = format!("instance {} of {service} failed: {problem}", instance.id);
        Failure::new(Reason::InstanceFailed, message)
    };
    let endpoint = main_endpoint(&instance)?;
    let mut forwarded = content.request();
    let trace_headers = TRACE_CONTEXT.map(|name| request.head.headers.get(&name).map(|value| (name, value.clone())));
    forwarded.headers_mut().extend(trace_headers.into_iter().flatten());
    request.call().next_step();
    let sent = client.send(&endpoint, forwarded, len_max, TIME_MAX);
    let response = sent.await.map_err(failed)?;
    if !response.status().is_success() {
        return Err(failed(format!("HTTP {}", response.status().as_u16())));
    }
    Ok(response.into_body())
}

fn main_endpoint(instance: &Instance) -> Result<Endpoint, InvalidField> {
    let endpoint = instance.endpoints.first().cloned().unwrap_or_default();
    Ok(Endpoint {
        address: endpoint.address.parse().field("address")?,
        port: endpoint.port.try_into().field("port")?,
        protocol: if endpoint.protocol.is_empty() {
            None
        } else {
            Some(endpoint.protocol.parse().field("protocol")?)
        },
    })
}

/// The result of a call whose response has this body: JSON if it is some, and text otherwise. JSON is passed on without
/// being parsed into a tree, which could take a hundred times its length.
fn success(body: &[u8]) -> Vec<u8> {
    if str::from_utf8(body).is_ok_and(|text| serde_json::from_str::<IgnoredAny>(text).is_ok()) {
        return with_data(body.trim_ascii());
    }
    with_data(&serde_json::to_vec(&String::from_utf8_lossy(body)).expect("texts have a JSON form"))
}

fn with_data(json: &[u8]) -> Vec<u8> {
    [br#"{"data":"#, json, br#","status":"success"}"#].concat()
}

// === impl Content ===

impl Content {
    /// Removes `path`, `method` and `body` from the fields. Missing ones are those of `default`.
    fn take(fields: &mut Map<String, Json>, default: Option<&Self>) -> Result<Self, InvalidField> {
        let mut text = |name: &str| fields.remove(name).and_then(super::text);
        let path: Option<Uri> = text("path").map(|path| parse_path(&path)).transpose()?;
        let method = text("method").map(|method| method.to_ascii_uppercase().parse::<Method>());
        let method = method
            .transpose()
            .map_err(|_| InvalidValue::new("method", "it is not an HTTP method"))
            .field("method")?;
        let body = fields.remove("body").map(|body| match body {
            Json::String(text) => Bytes::from(text),
            Json::Null | Json::Bool(_) | Json::Number(_) | Json::Array(_) | Json::Object(_) => body.to_string().into(),
        });
        let body = body.or_else(|| default?.body.clone());
        let usual = if body.is_some() { Method::POST } else { Method::GET };
        Ok(Self {
            method: method
                .or_else(|| default.map(|content| content.method.clone()))
                .unwrap_or(usual),
            path: path
                .or_else(|| default.map(|content| content.path.clone()))
                .unwrap_or_default(),
            body,
        })
    }

    fn request(self) -> Request<Full<Bytes>> {
        let mut request = Request::builder()
            .method(self.method)
            .uri(self.path)
            .header(USER_AGENT, "quorate")
            .header(VIA, VIA_MEMBER);
        if self.body.is_some() {
            request = request.header(CONTENT_TYPE, JSON);
        }
        let body = Full::new(self.body.unwrap_or_default());
        request.body(body).expect("all parts are valid")
    }
}

/// A path with its query. Anything else would send the request elsewhere, or change it.
fn parse_path(path: &str) -> Result<Uri, InvalidField> {
    let uri: Option<Uri> = path.parse().ok();
    let uri = uri.filter(|uri| path.starts_with('/') && uri.authority().is_none());
    let problem = || InvalidValue::new("path", format!("{path:?} is not a path, such as /orders?id=7"));
    uri.ok_or_else(problem).field("path")
}
