//! The fields of Kubernetes objects that the sync uses. Parsing drops all other fields, which bounds the memory.

use std::collections::BTreeMap;

use quorate_client::model::ServiceName;
use serde::{
    Deserialize, Deserializer, Serialize,
    de::{DeserializeOwned, IgnoredAny},
};
use serde_json::Value;

/// The value of the label `app.kubernetes.io/managed-by` of exports.
const MANAGER: &str = "quorate-kubernetes";

/// The value of the label `endpointslice.kubernetes.io/managed-by` of exported slices.
pub(crate) const SLICE_MANAGER: &str = "quorate.io";

/// An object that a [`Cache`](crate::cache::Cache) can store.
pub(crate) trait Object: DeserializeOwned + Clone + 'static {
    fn name(&self) -> &str;
    fn resource_version(&self) -> &str;
    /// The service to which the object belongs.
    fn service(&self) -> Option<ServiceName>;
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Metadata {
    pub(crate) name: String,
    pub(crate) uid: String,
    pub(crate) resource_version: String,
    pub(crate) deletion_timestamp: Option<IgnoredAny>,
    pub(crate) finalizers: Vec<String>,
    pub(crate) labels: Labels,
    pub(crate) annotations: Annotations,
    pub(crate) owner_references: Vec<Reference>,
}

#[derive(Debug, Clone, Default, Deserialize, Serialize)]
pub(crate) struct Labels {
    #[serde(rename = "app.kubernetes.io/managed-by")]
    manager: Option<String>,
    #[serde(rename = "quorate.io/cluster")]
    cluster: Option<String>,
    #[serde(rename = "kubernetes.io/service-name", skip_serializing_if = "Option::is_none")]
    service: Option<String>,
    #[serde(
        rename = "endpointslice.kubernetes.io/managed-by",
        skip_serializing_if = "Option::is_none"
    )]
    slice_manager: Option<String>,
}

/// An absent value is written as `null`, which removes the annotation in a merge patch.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Annotations {
    /// The id of the Quorate cluster whose instances the export contains.
    #[serde(rename = "quorate.io/cluster-id")]
    pub(crate) cluster_id: Option<String>,
    #[serde(rename = "quorate.io/empty-since")]
    pub(crate) empty_since: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(crate) struct Reference {
    pub(crate) kind: String,
    pub(crate) name: String,
    pub(crate) uid: String,
}

#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Pod {
    metadata: PodMetadata,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PodMetadata {
    name: String,
    uid: String,
    resource_version: String,
    labels: PodLabels,
}

#[derive(Debug, Clone, Default, Deserialize)]
struct PodLabels {
    #[serde(rename = "app.kubernetes.io/version")]
    recommended_version: Option<String>,
    version: Option<String>,
}

/// A Service with the label of the import.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct ImportedService {
    metadata: ImportedMetadata,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ImportedMetadata {
    name: String,
    resource_version: String,
    annotations: ImportedAnnotations,
}

#[derive(Debug, Clone, Default, Deserialize)]
struct ImportedAnnotations {
    #[serde(rename = "quorate.io/main-port")]
    main_port: Option<String>,
}

/// An `EndpointSlice`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Slice {
    pub(crate) metadata: Metadata,
    pub(crate) address_type: String,
    #[serde(deserialize_with = "null_as_empty")]
    pub(crate) ports: Vec<SlicePort>,
    #[serde(deserialize_with = "null_as_empty")]
    pub(crate) endpoints: Vec<SliceEndpoint>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct SlicePort {
    pub(crate) name: String,
    pub(crate) port: Option<i32>,
    pub(crate) protocol: String,
    #[serde(skip_serializing)]
    pub(crate) app_protocol: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct SliceEndpoint {
    /// Kubernetes defines a meaning only for the first address.
    pub(crate) addresses: Vec<String>,
    pub(crate) conditions: Conditions,
    pub(crate) zone: Option<String>,
    #[serde(skip_serializing)]
    pub(crate) node_name: Option<String>,
    #[serde(skip_serializing)]
    pub(crate) target_ref: Option<Box<Reference>>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Conditions {
    pub(crate) ready: Option<bool>,
    pub(crate) serving: Option<bool>,
    pub(crate) terminating: Option<bool>,
}

/// A Service or a `ServiceEntry`, which may be an export.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ServiceObject {
    pub(crate) metadata: Metadata,
    pub(crate) spec: ServiceSpec,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ServiceSpec {
    /// Complete, so that an update keeps the fields that an operator has set.
    pub(crate) ports: Vec<Value>,
    pub(crate) selector: Option<IgnoredAny>,
    pub(crate) workload_selector: Option<IgnoredAny>,
    pub(crate) endpoints: Vec<EntryEndpoint>,
}

/// An endpoint of a `ServiceEntry`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct EntryEndpoint {
    pub(crate) address: String,
    pub(crate) ports: BTreeMap<String, u32>,
    pub(crate) weight: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) locality: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) labels: Option<EntryLabels>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct EntryLabels {
    pub(crate) version: String,
}

impl Labels {
    /// The labels of an exported Service or `ServiceEntry`.
    pub(crate) fn of_export(cluster: &str) -> Self {
        Self {
            manager: Some(MANAGER.to_owned()),
            cluster: Some(cluster.to_owned()),
            ..Self::default()
        }
    }

    pub(crate) fn of_slice(cluster: &str, service: &str) -> Self {
        Self {
            service: Some(service.to_owned()),
            slice_manager: Some(SLICE_MANAGER.to_owned()),
            ..Self::of_export(cluster)
        }
    }

    /// Selects the exported slices of a cluster.
    pub(crate) fn slice_selector(cluster: &str) -> String {
        format!("endpointslice.kubernetes.io/managed-by={SLICE_MANAGER},quorate.io/cluster={cluster}")
    }
}

impl ServiceObject {
    /// An object with a selector was merged into an export by `kubectl apply`, which keeps the labels. It belongs to
    /// the user from then on.
    pub(crate) fn is_export_of(&self, cluster: &str) -> bool {
        let labels = &self.metadata.labels;
        let has_selector = self.spec.selector.is_some() || self.spec.workload_selector.is_some();
        labels.manager.as_deref() == Some(MANAGER) && labels.cluster.as_deref() == Some(cluster) && !has_selector
    }
}

impl Pod {
    pub(crate) fn uid(&self) -> &str {
        &self.metadata.uid
    }

    pub(crate) fn version(&self) -> Option<&str> {
        let labels = &self.metadata.labels;
        let versions = [&labels.recommended_version, &labels.version];
        versions
            .into_iter()
            .flatten()
            .map(String::as_str)
            .find(|version| !version.is_empty())
    }
}

impl ImportedService {
    /// The name of the port that becomes the first endpoint.
    pub(crate) fn main_port(&self) -> Option<&str> {
        let name = self.metadata.annotations.main_port.as_deref();
        name.filter(|name| !name.is_empty())
    }
}

impl SliceEndpoint {
    pub(crate) fn pod(&self) -> Option<&Reference> {
        let target = self.target_ref.as_deref();
        target.filter(|target| target.kind == "Pod" && !target.name.is_empty())
    }
}

impl Object for Pod {
    fn name(&self) -> &str {
        &self.metadata.name
    }

    fn resource_version(&self) -> &str {
        &self.metadata.resource_version
    }

    fn service(&self) -> Option<ServiceName> {
        None
    }
}

impl Object for ImportedService {
    fn name(&self) -> &str {
        &self.metadata.name
    }

    fn resource_version(&self) -> &str {
        &self.metadata.resource_version
    }

    fn service(&self) -> Option<ServiceName> {
        self.metadata.name.parse().ok()
    }
}

impl Object for Slice {
    fn name(&self) -> &str {
        &self.metadata.name
    }

    fn resource_version(&self) -> &str {
        &self.metadata.resource_version
    }

    fn service(&self) -> Option<ServiceName> {
        self.metadata.labels.service.as_ref()?.parse().ok()
    }
}

impl Object for ServiceObject {
    fn name(&self) -> &str {
        &self.metadata.name
    }

    fn resource_version(&self) -> &str {
        &self.metadata.resource_version
    }

    fn service(&self) -> Option<ServiceName> {
        self.metadata.name.parse().ok()
    }
}

/// Whether the text is a label by RFC 1123, in lower case.
pub(crate) fn is_dns_label(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    (1..=63).contains(&text.len()) && text.bytes().all(is_allowed) && !text.starts_with('-') && !text.ends_with('-')
}

pub(crate) fn null_as_empty<'de, D: Deserializer<'de>, T: Deserialize<'de>>(input: D) -> Result<Vec<T>, D::Error> {
    Ok(Option::deserialize(input)?.unwrap_or_default())
}
