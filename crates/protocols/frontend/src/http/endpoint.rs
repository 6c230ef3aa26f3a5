//! The steps of every HTTP request: the gateway admits it, and its handler runs in the turns of its caller.

use std::sync::Arc;

use axum::{
    Router,
    extract::{RawPathParams, Request, rejection::RawPathParamsRejection},
    response::{IntoResponse as _, Response},
    routing::{MethodFilter, on},
};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use futures::{FutureExt as _, future::BoxFuture};
use http::{Method, request::Parts};
use parking_lot::Mutex;
use quorate_gateway::{
    Call, Class, Credentials, Effect, Gateway, Operation, Protocol, ReadBody, RequestBody, Requirement, json_memory,
};
use quorate_proto::status::Reason;
use serde_json::{Map, Value as Json};

use super::{Shared, error::Failure, json, parameters, rpc::Rpc};

/// The memory of a request for each byte of its body, apart from its JSON tree: the body becomes a message with
/// descriptors, an encoded one, and a decoded one.
const MEMORY_PER_BYTE: usize = 8;

type PathParameters = Result<RawPathParams, RawPathParamsRejection>;

type Handler = Arc<dyn Fn(HttpRequest) -> BoxFuture<'static, Result<Response, Failure>> + Send + Sync>;

/// A row of the table of routes.
#[derive(Clone)]
pub(crate) struct Endpoint {
    pub(super) methods: Vec<Method>,
    pub(super) path: String,
    pub(super) operation: Operation,
    /// A field that its errors have in addition, with its value.
    error_mark: Option<(&'static str, Json)>,
    handler: Handler,
}

/// An admitted request.
pub(crate) struct HttpRequest {
    pub(super) shared: Arc<Shared>,
    pub(super) rpc: Rpc,
    pub(super) head: Parts,
    path_parameters: Option<PathParameters>,
    /// Never locked: the mutex lets handlers hold references to the request while they wait.
    body: Mutex<Option<RequestBody>>,
}

/// An operation about the member itself, which is served under any load.
pub(crate) const fn exempt(name: &'static str, requirement: Requirement) -> Operation {
    Operation {
        protocol: Protocol::Http,
        name,
        class: Class::Exempt,
        requirement,
        effect: Effect::Reads,
        is_for_operators: true,
    }
}

// === impl Endpoint ===

impl Endpoint {
    pub(crate) fn new<F>(
        methods: &[Method],
        path: impl Into<String>,
        operation: Operation,
        handler: impl Fn(HttpRequest) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<Response, Failure>> + Send + 'static,
    {
        Self {
            methods: methods.to_vec(),
            path: path.into(),
            operation,
            error_mark: None,
            handler: Arc::new(move |request| handler(request).boxed()),
        }
    }

    /// Adds a field to its errors.
    pub(super) fn with_error_mark(self, name: &'static str, value: Json) -> Self {
        Self {
            error_mark: Some((name, value)),
            ..self
        }
    }

    pub(super) fn add_to(self, router: Router, shared: &Arc<Shared>) -> Router {
        let filters = self.methods.iter().filter_map(|method| method.clone().try_into().ok());
        let methods = filters.reduce(MethodFilter::or).expect("a route has a usual method");
        // A key may contain slashes, and may end with one.
        let mut paths = vec![self.path.replace("{key}", "{*key}")];
        // Clients and people add a slash at the end now and then.
        let accepts_slash = self.operation.class != Class::Exempt && paths[0] == self.path;
        paths.extend(accepts_slash.then(|| format!("{}/", self.path)));
        let endpoint = Arc::new(self);
        let shared = Arc::clone(shared);
        let handler = async move |parameters: PathParameters, request: Request| {
            let responded = endpoint.respond(shared, parameters, request).await;
            responded.unwrap_or_else(|failure| failure.marked(endpoint.error_mark.clone()).into_response())
        };
        let route = on(methods, handler);
        paths
            .iter()
            .fold(router, |router, path| router.route(path, route.clone()))
    }

    async fn respond(
        &self,
        shared: Arc<Shared>,
        parameters: PathParameters,
        request: Request,
    ) -> Result<Response, Failure> {
        let (head, body) = request.into_parts();
        let gateway = &shared.gateway;
        let credentials = Credentials::of_request(&head);
        let body = gateway.body(body);
        let call = gateway.admit(self.operation, credentials, None).await?;
        let request = HttpRequest {
            rpc: Rpc {
                call: call.clone(),
                services: shared.services.clone(),
                connection: head.extensions.get().cloned(),
            },
            path_parameters: Some(parameters),
            body: Mutex::new(Some(body)),
            head,
            shared,
        };
        call.run((self.handler)(request)).await
    }
}

// === impl HttpRequest ===

impl HttpRequest {
    pub(crate) fn call(&self) -> &Call {
        &self.rpc.call
    }

    pub(crate) fn gateway(&self) -> &Gateway {
        &self.shared.gateway
    }

    /// Takes the fields of the body, the query and the path. Their memory counts until the request ends.
    pub(super) async fn take_fields(&mut self) -> Result<Map<String, Json>, Failure> {
        self.take_fields_with(false).await
    }

    /// The same. With `is_raw`, the body is the field `value`.
    pub(super) async fn take_fields_with(&mut self, is_raw: bool) -> Result<Map<String, Json>, Failure> {
        let call = &self.rpc.call;
        let query = self.head.uri.query();
        let body = match self.body.get_mut().take() {
            Some(body) => call.read(body).await?,
            None => ReadBody::default(),
        };
        let text = text_of(&body);
        let tree_memory = if is_raw { 0 } else { json_memory(text) }.max(text.len() * MEMORY_PER_BYTE);
        call.decode(tree_memory + parameters::query_memory(query)).await?;
        let mut fields = if is_raw {
            Map::from_iter([("value".to_owned(), BASE64_STANDARD.encode(body.bytes()).into())])
        } else {
            call.parse(move || parse_object(text_of(&body))).await??
        };
        parameters::add_query(&mut fields, query)?;
        if let Some(path_parameters) = self.path_parameters.take() {
            parameters::add_path(&mut fields, path_parameters)?;
        }
        Ok(fields)
    }

    /// Parses fields of this request as the message `name` of the registry.
    pub(super) async fn parse<M>(&self, name: &'static str, fields: Map<String, Json>) -> Result<M, Failure>
    where
        M: prost::Message + Default + 'static,
    {
        Ok(self.call().parse(move || json::typed(name, fields)).await??)
    }
}

/// Editors on Windows begin files with a byte-order mark.
fn text_of(body: &ReadBody) -> &[u8] {
    body.bytes().strip_prefix("\u{feff}".as_bytes()).unwrap_or(body.bytes())
}

/// An empty text is an object without fields. So is `null`, which generated clients send for a body that is not set.
fn parse_object(text: &[u8]) -> Result<Map<String, Json>, Failure> {
    if matches!(text.trim_ascii(), b"" | b"null") {
        return Ok(Map::new());
    }
    serde_json::from_slice(text).map_err(|error| {
        let message = if error.is_data() {
            // This error quotes the body, which may be a secret.
            "the body is not a JSON object: write its fields in braces".to_owned()
        } else {
            format!("the body is not a JSON object: {error}")
        };
        Failure::new(Reason::InvalidArgument, message)
    })
}
