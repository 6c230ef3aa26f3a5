//! Results of the commands that cover several services.

use quorate_client::{ClusterResponse, HostChanged, NamespaceSummary};
use quorate_model::ResolvedInstance;
use serde::Serialize;

use super::{
    format::count_text,
    header::HeaderView,
    instance::{InstanceView, SEARCH_COLUMNS},
    propagation::{PropagationView, append_propagation},
    table::{Column, table},
    view::{Detail, View},
};

/// The output of `namespaces`.
#[derive(Debug, Serialize)]
pub(crate) struct NamespacesView {
    header: HeaderView,
    namespaces: Vec<NamespaceView>,
}

#[derive(Debug, Serialize)]
struct NamespaceView {
    name: String,
    services: u32,
    instances: u32,
}

/// The output of `instances` for several services.
#[derive(Debug, Serialize)]
pub(crate) struct FoundView {
    header: HeaderView,
    instances: Vec<InstanceView>,
}

/// The output of `drain`, `enable` and `disable` for a host.
#[derive(Debug, Serialize)]
pub(crate) struct HostChangedView {
    header: HeaderView,
    instances: Vec<ChangeView>,
    propagation: Option<PropagationView>,
}

#[derive(Debug, Serialize)]
struct ChangeView {
    namespace: String,
    service: String,
    id: String,
    changed: bool,
    /// Why the write failed; empty if it succeeded.
    problem: String,
}

const NAMESPACE_COLUMNS: &[Column<NamespaceView>] = &[
    Column::new("NAMESPACE", |namespace| namespace.name.clone()),
    Column::new("SERVICES", |namespace| namespace.services.to_string()),
    Column::new("INSTANCES", |namespace| namespace.instances.to_string()),
];

const CHANGE_COLUMNS: &[Column<ChangeView>] = &[
    Column::new("NAMESPACE", |change| change.namespace.clone()),
    Column::new("SERVICE", |change| change.service.clone()),
    Column::new("ID", |change| change.id.clone()),
    Column::new("RESULT", |change| match (change.problem.as_str(), change.changed) {
        ("", true) => "changed".to_owned(),
        ("", false) => "unchanged".to_owned(),
        (problem, _) => problem.to_owned(),
    }),
];

impl View for NamespacesView {
    fn text(&self, detail: Detail) -> String {
        let table = table(NAMESPACE_COLUMNS, &self.namespaces, detail);
        let count = count_text(self.namespaces.len() as u64, "namespace");
        format!("{table}\n\n{count}; {}", self.header.line())
    }
}

impl View for FoundView {
    fn text(&self, detail: Detail) -> String {
        let table = table(SEARCH_COLUMNS, &self.instances, detail);
        let count = count_text(self.instances.len() as u64, "instance");
        format!("{table}\n\n{count}; {}", self.header.line())
    }
}

impl View for HostChangedView {
    fn text(&self, detail: Detail) -> String {
        let table = table(CHANGE_COLUMNS, &self.instances, detail);
        let count = count_text(self.instances.len() as u64, "instance");
        let result = format!("{table}\n\n{count}; {}", self.header.line());
        append_propagation(result, self.propagation.as_ref())
    }
}

impl From<&ClusterResponse<Vec<NamespaceSummary>>> for NamespacesView {
    fn from(response: &ClusterResponse<Vec<NamespaceSummary>>) -> Self {
        let namespaces = response.value.iter().map(|namespace| NamespaceView {
            name: namespace.name.to_string(),
            services: namespace.services,
            instances: namespace.instances,
        });
        Self {
            header: (&response.header).into(),
            namespaces: namespaces.collect(),
        }
    }
}

impl From<&ClusterResponse<Vec<ResolvedInstance>>> for FoundView {
    fn from(response: &ClusterResponse<Vec<ResolvedInstance>>) -> Self {
        Self {
            header: (&response.header).into(),
            instances: response.value.iter().map(InstanceView::from).collect(),
        }
    }
}

impl From<&ClusterResponse<HostChanged>> for HostChangedView {
    fn from(response: &ClusterResponse<HostChanged>) -> Self {
        let instances = response.value.instances.iter().map(|instance| ChangeView {
            namespace: instance.key.namespace.to_string(),
            service: instance.key.service.to_string(),
            id: instance.key.id.to_string(),
            changed: instance.changed == Ok(true),
            problem: instance.changed.as_ref().err().map_or_default(ToString::to_string),
        });
        Self {
            header: (&response.header).into(),
            instances: instances.collect(),
            propagation: response.value.propagation.as_ref().map(PropagationView::from),
        }
    }
}
