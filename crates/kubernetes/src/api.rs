//! Requests to the API server of Kubernetes, with deadlines and classified errors.

use std::time::Duration;

use futures::{StreamExt as _, stream::LocalBoxStream};
use kube::{
    api::{
        DeleteParams, GetParams, ListParams, Patch, PatchParams, PostParams, Preconditions, WatchEvent, WatchParams,
    },
    core::{Request, request::Error as RequestError},
};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::{
    objects::{Metadata, Object, ServiceObject, null_as_empty},
    problem::{Problem, Reason, with_causes},
};

/// The deadline of a request. It allows for one admission webhook that times out.
const DEADLINE: Duration = Duration::from_secs(12);

/// The objects of one page of a list. The text of a page is in memory as a whole.
const PAGE_SIZE: u32 = 100;

/// Shown as the author in the `managedFields` of written objects.
const FIELD_MANAGER: &str = "quorate-kubernetes";

#[derive(Clone)]
pub(crate) struct Api {
    client: kube::Client,
    server: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Pod,
    Slice,
    Service,
    ServiceEntry,
    ConfigMap,
    Secret,
    Claim,
}

/// The objects of one kind in one namespace.
#[derive(Clone)]
pub(crate) struct Collection {
    api: Api,
    pub(crate) kind: Kind,
    pub(crate) namespace: String,
    request: Request,
}

/// A failed request.
#[derive(Debug)]
pub(crate) struct Failure {
    /// The HTTP status, if the API server has responded.
    code: Option<u16>,
    message: String,
}

#[derive(Deserialize)]
#[serde(bound = "T: DeserializeOwned")]
struct Page<T> {
    metadata: PageMetadata,
    #[serde(deserialize_with = "null_as_empty")]
    items: Vec<T>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PageMetadata {
    resource_version: String,
    #[serde(rename = "continue")]
    next: Option<String>,
}

pub(crate) type Events<T> = LocalBoxStream<'static, kube::Result<WatchEvent<T>>>;
type BuiltRequest = Result<http::Request<Vec<u8>>, RequestError>;

impl Api {
    pub(crate) fn new(mut config: kube::Config) -> kube::Result<Self> {
        // Workers retry with a new plan. Retries in the client would hide the error behind the deadline.
        config.default_retry = false;
        let server = config.cluster_url.to_string();
        Ok(Self::with_client(config.try_into()?, server))
    }

    pub(crate) fn with_client(client: kube::Client, server: String) -> Self {
        Self { client, server }
    }

    pub(crate) fn collection(&self, kind: Kind, namespace: &str) -> Collection {
        let prefix = if kind.api_version() == "v1" { "api" } else { "apis" };
        let path = format!(
            "/{prefix}/{}/namespaces/{namespace}/{}",
            kind.api_version(),
            kind.plural()
        );
        Collection {
            api: self.clone(),
            kind,
            namespace: namespace.to_owned(),
            request: Request::new(path),
        }
    }

    /// The UID of the namespace `kube-system`, which identifies the cluster. The API server reads it from its storage.
    pub(crate) async fn cluster_uid(&self) -> Result<String, Problem> {
        let request = Request::new("/api/v1/namespaces").get("kube-system", &GetParams::default());
        match self.send::<ServiceObject>(request).await {
            Ok(namespace) if !namespace.metadata.uid.is_empty() => Ok(namespace.metadata.uid),
            Ok(_) => Err(Failure::without_response("the response has no UID")),
            Err(failure) => Err(failure),
        }
        .map_err(|failure| failure.problem(&format!("get the namespace kube-system from {}", self.server)))
    }

    /// Creates a volume claim by server-side apply, which a role can limit to one name.
    pub(crate) async fn apply_claim(&self, namespace: &str, claim: &Value) -> Result<(), Problem> {
        let name = claim["metadata"]["name"].as_str().unwrap_or_default();
        let claims = self.collection(Kind::Claim, namespace).request;
        let request = claims.patch(name, &patch_params(), &Patch::Apply(claim));
        let applied = self.send::<serde::de::IgnoredAny>(request).await.map(drop);
        applied.map_err(|failure| failure.problem(&format!("create the claim {name}")))
    }

    async fn send<T: DeserializeOwned>(&self, request: BuiltRequest) -> Result<T, Failure> {
        let request = request.map_err(kube::Error::BuildRequest)?;
        with_deadline(self.client.request(request)).await
    }
}

impl Kind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Pod => "Pod",
            Self::Slice => "EndpointSlice",
            Self::Service => "Service",
            Self::ServiceEntry => "ServiceEntry",
            Self::ConfigMap => "ConfigMap",
            Self::Secret => "Secret",
            Self::Claim => "PersistentVolumeClaim",
        }
    }

    pub(crate) fn plural(self) -> &'static str {
        match self {
            Self::Pod => "pods",
            Self::Slice => "endpointslices",
            Self::Service => "services",
            Self::ServiceEntry => "serviceentries",
            Self::ConfigMap => "configmaps",
            Self::Secret => "secrets",
            Self::Claim => "persistentvolumeclaims",
        }
    }

    pub(crate) fn api_version(self) -> &'static str {
        match self {
            Self::Pod | Self::Service | Self::ConfigMap | Self::Secret | Self::Claim => "v1",
            Self::Slice => "discovery.k8s.io/v1",
            Self::ServiceEntry => "networking.istio.io/v1",
        }
    }
}

impl Collection {
    /// Returns all objects that match the selector, and the resource version of the list.
    pub(crate) async fn list<T: Object>(&self, selector: Option<&str>) -> Result<(Vec<T>, String), Failure> {
        let mut objects = Vec::new();
        let mut params = ListParams::default().limit(PAGE_SIZE);
        params.label_selector = selector.map(str::to_owned);
        loop {
            let request = if self.kind == Kind::Pod {
                self.request.list_metadata(&params)
            } else {
                self.request.list(&params)
            };
            let page: Page<T> = self.api.send(request).await?;
            objects.extend(page.items);
            params.continue_token = page.metadata.next.filter(|token| !token.is_empty());
            if params.continue_token.is_none() {
                return Ok((objects, page.metadata.resource_version));
            }
        }
    }

    /// Opens a watch after `version`, which the API server ends after `seconds`.
    pub(crate) async fn watch<T: Object>(
        &self,
        selector: Option<&str>,
        version: &str,
        seconds: u32,
    ) -> Result<Events<T>, Failure> {
        let mut params = WatchParams::default().timeout(seconds);
        params.label_selector = selector.map(str::to_owned);
        let request = if self.kind == Kind::Pod {
            self.request.watch_metadata(&params, version)
        } else {
            self.request.watch(&params, version)
        };
        let request = request.map_err(kube::Error::BuildRequest)?;
        Ok(with_deadline(self.api.client.request_events(request))
            .await?
            .boxed_local())
    }

    pub(crate) async fn uid(&self, name: &str) -> Result<String, Failure> {
        let request = self.request.get(name, &GetParams::default());
        Ok(self.api.send::<ServiceObject>(request).await?.metadata.uid)
    }

    /// Returns the object, if it exists.
    pub(crate) async fn find<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, Problem> {
        match self.api.send(self.request.get(name, &GetParams::default())).await {
            Ok(object) => Ok(Some(object)),
            Err(failure) if failure.code == Some(404) => Ok(None),
            Err(failure) => Err(failure.problem(&format!("get the {} {name}", self.kind.name()))),
        }
    }

    /// Creates an empty object by server-side apply, which a role can limit to one name. Returns the current object.
    pub(crate) async fn create_if_absent<T: DeserializeOwned>(&self, name: &str) -> Result<T, Failure> {
        let version = self.kind.api_version();
        let kind = self.kind.name();
        let object = json!({ "apiVersion": version, "kind": kind, "metadata": { "name": name } });
        let request = self.request.patch(name, &patch_params(), &Patch::Apply(&object));
        self.api.send(request).await
    }

    /// Fails if the name exists. Server-side apply would merge into a foreign object instead.
    pub(crate) async fn create<T: Object>(&self, object: &Value) -> Result<T, Failure> {
        let request = self.request.create(&post_params(), object.to_string().into_bytes());
        self.api.send(request).await
    }

    pub(crate) async fn replace<T: Object>(&self, name: &str, object: &Value) -> Result<T, Failure> {
        let request = self
            .request
            .replace(name, &post_params(), object.to_string().into_bytes());
        self.api.send(request).await
    }

    pub(crate) async fn merge<T: Object>(&self, name: &str, patch: &Value) -> Result<T, Failure> {
        self.api
            .send(self.request.patch(name, &patch_params(), &Patch::Merge(patch)))
            .await
    }

    /// Deletes the object unless it has changed. Succeeds if it does not exist.
    pub(crate) async fn delete(&self, object: &Metadata) -> Result<(), Failure> {
        let params = DeleteParams::default().preconditions(Preconditions {
            uid: Some(object.uid.clone()),
            resource_version: Some(object.resource_version.clone()),
        });
        match self
            .api
            .send::<serde::de::IgnoredAny>(self.request.delete(&object.name, &params))
            .await
        {
            Err(failure) if failure.code != Some(404) => Err(failure),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Describes the failure of a list or a watch.
    pub(crate) fn read_problem(&self, failure: &Failure) -> Problem {
        let action = format!(
            "list and watch {} in the namespace {}",
            self.kind.plural(),
            self.namespace
        );
        if self.kind == Kind::ServiceEntry && failure.code == Some(404) {
            let advice = "Kubernetes has no ServiceEntry of networking.istio.io/v1; install the CRDs of Istio";
            return Problem::new(Reason::Refused, format!("cannot {action}: {advice}"));
        }
        failure.problem(&action)
    }
}

impl Failure {
    pub(crate) fn without_response(message: &str) -> Self {
        let message = message.to_owned();
        Self { code: None, message }
    }

    /// Whether the API server no longer has the requested resource version.
    pub(crate) fn is_expired(&self) -> bool {
        self.code == Some(410)
    }

    /// The status 500 can concern one object alone, such as with a broken admission webhook.
    pub(crate) fn write_problem(&self, action: &str) -> Problem {
        let problem = self.problem(action);
        if self.code == Some(500) {
            return Problem::new(Reason::ServerError, problem.message);
        }
        problem
    }

    /// Classifies the failure. `action` follows the word "cannot".
    pub(crate) fn problem(&self, action: &str) -> Problem {
        let (reason, advice) = match self.code {
            Some(401) => (Reason::Denied, "; check the credentials for Kubernetes"),
            // Quotas and admission policies use this status too.
            Some(403) if self.message.contains(" cannot ") => (Reason::Denied, "; grant this verb with a role"),
            Some(404 | 409 | 410) => (Reason::Conflict, ""),
            None | Some(408 | 429 | 500..) => (Reason::Unavailable, ""),
            Some(_) => (Reason::Refused, ""),
        };
        Problem::new(reason, format!("cannot {action}: {}{advice}", self.message))
    }
}

impl From<kube::Error> for Failure {
    fn from(error: kube::Error) -> Self {
        let kube::Error::Api(status) = error else {
            return Self::without_response(&with_causes(&error));
        };
        // A proxy can respond with a whole page, and a validation error can list every endpoint.
        let text = status.message.chars().map(|c| if c.is_control() { ' ' } else { c });
        let text: String = text.take(500).collect();
        Self {
            code: Some(status.code),
            message: format!("{text} (status {})", status.code),
        }
    }
}

fn patch_params() -> PatchParams {
    PatchParams {
        field_manager: Some(FIELD_MANAGER.to_owned()),
        ..PatchParams::default()
    }
}

fn post_params() -> PostParams {
    PostParams {
        field_manager: Some(FIELD_MANAGER.to_owned()),
        ..PostParams::default()
    }
}

async fn with_deadline<T>(request: impl Future<Output = kube::Result<T>>) -> Result<T, Failure> {
    match timeout(DEADLINE, request).await {
        Ok(result) => Ok(result?),
        Err(_) => Err(Failure::without_response("the API server did not respond in time")),
    }
}
