//! Instances and their endpoints.

use std::collections::BTreeMap;

use quorate_model::{
    Availability, Endpoint, Health, Incarnation, InstanceKey, LeaseId, Liveness, Load, OverrideKind, ResolvedInstance,
    Weight,
};
use serde::Serialize;

use super::{
    checks::{CheckStateView, check_views},
    format::{comma_separated, escape_controls, or_dash, text_or_empty, value_or_dash},
    json_id::JsonId,
    table::Column,
};

/// The key of an instance.
#[derive(Debug, Serialize)]
pub(super) struct InstanceKeyView {
    namespace: String,
    pub(super) service: String,
    pub(super) id: String,
}

/// The columns of tables of instances.
pub(super) const INSTANCE_COLUMNS: &[Column<InstanceView>] = SEARCH_COLUMNS.split_at(2).1;

/// The columns of tables of instances of several services.
pub(super) const SEARCH_COLUMNS: &[Column<InstanceView>] = &[
    Column::new("NAMESPACE", |instance| instance.namespace.clone()),
    Column::new("SERVICE", |instance| instance.service.clone()),
    Column::new("ID", |instance| instance.id.clone()),
    Column::brief("ADDRESS", InstanceView::main_address),
    Column::wide("ENDPOINTS", InstanceView::endpoints_text),
    Column::new("VERSION", |instance| or_dash(&instance.version)),
    Column::new("ZONE", |instance| or_dash(&instance.zone)),
    Column::brief("STATE", InstanceView::state),
    Column::brief("WEIGHT", InstanceView::weight_text).only_if(InstanceView::has_own_weight),
    Column::wide("WEIGHT", InstanceView::weight_text),
    Column::wide("LOAD", |instance| value_or_dash(instance.load)),
    Column::wide("HEALTH", |instance| instance.health.to_owned()),
    Column::wide("AVAILABILITY", |instance| instance.availability_text().to_owned()),
    Column::wide("LIVENESS", |instance| instance.liveness.to_owned()),
    Column::wide("OVERRIDES", |instance| {
        comma_separated(instance.overrides.iter().map(ToString::to_string))
    }),
    Column::wide("TAGS", |instance| comma_separated(instance.tags.iter().cloned())),
    Column::wide("METADATA", InstanceView::metadata_text),
    Column::wide("GENERATION", |instance| instance.generation.to_string()),
    Column::wide("REGION", |instance| or_dash(&instance.region)),
    Column::optional("ORIGIN", InstanceView::is_copy, InstanceView::origin_text),
];

/// An instance.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct InstanceView {
    namespace: String,
    service: String,
    id: String,
    version: String,
    endpoints: Vec<EndpointView>,
    weight: u16,
    region: String,
    zone: String,
    metadata: BTreeMap<String, String>,
    tags: Vec<String>,
    health: &'static str,
    availability: &'static str,
    owner: String,
    generation: u64,
    create_revision: u64,
    modify_revision: u64,
    registered_at_ms: u64,
    incarnation: JsonId,
    overrides: Vec<&'static str>,
    lease_id: u64,
    liveness: &'static str,
    checks: Vec<CheckStateView>,
    drain_remaining_ms: Option<u64>,
    load: Option<u32>,
    origin: Option<OriginView>,
}

/// The origin of a copy.
#[derive(Debug, Serialize)]
struct OriginView {
    name: String,
    standby: bool,
    idle: bool,
}

/// An endpoint.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct EndpointView {
    address: String,
    port: u16,
    protocol: String,
    /// Host and port in one text, as in a URL.
    #[serde(skip)]
    authority: String,
    #[serde(skip)]
    takes_traffic: bool,
}

// === impl InstanceView ===

impl InstanceView {
    fn weight_text(&self) -> String {
        self.weight.to_string()
    }

    fn has_own_weight(&self) -> bool {
        self.weight != Weight::default().get()
    }

    /// A one-line summary.
    pub(super) fn line(&self) -> String {
        let Self {
            service,
            id,
            health,
            liveness,
            ..
        } = self;
        let endpoints = self.endpoints_text();
        let availability = self.availability_text();
        let origin = text_or_empty(
            self.origin
                .as_ref()
                .map(|origin| format!(", from {}", origin.name))
                .as_ref(),
        );
        format!("{service}/{id} at {endpoints}: {health}, {availability}, {liveness}{origin}")
    }

    pub(super) fn is_copy(&self) -> bool {
        self.origin.is_some()
    }

    /// The value of `--origin` that selects the instance.
    pub(super) fn origin_text(&self) -> String {
        self.origin
            .as_ref()
            .map_or("local", |origin| origin.name.as_str())
            .to_owned()
    }

    /// An idle copy has the availability `disabled`, although no operator has disabled it.
    fn availability_text(&self) -> &'static str {
        let idle = self.origin.as_ref().filter(|origin| origin.idle);
        idle.map_or(
            self.availability,
            |origin| if origin.standby { "standby" } else { "demoted" },
        )
    }

    pub(super) fn id(&self) -> &str {
        &self.id
    }

    /// The main endpoint, and an ellipsis if further endpoints take traffic. Only the address, if there is no port.
    pub(super) fn main_address(&self) -> String {
        let mut usable = self.endpoints.iter().filter(|endpoint| endpoint.takes_traffic);
        let main = usable.next().map(|endpoint| endpoint.authority.clone());
        let main = main.or_else(|| Some(self.endpoints.first()?.address.clone()));
        let more = usable.next().map(|_| "…".to_owned());
        comma_separated(main.into_iter().chain(more))
    }

    /// `passing`, or the availability, liveness and health that keep the instance from being fully available.
    fn state(&self) -> String {
        let is_alive = [Liveness::Persistent.as_str(), Liveness::Live.as_str()].contains(&self.liveness);
        let problems = [
            (
                self.availability_text(),
                self.availability == Availability::Enabled.as_str(),
            ),
            (self.liveness, is_alive),
            (self.health, self.health == Health::Passing.as_str()),
        ];
        let mut problems = problems.iter().filter(|(_, is_fine)| !is_fine).peekable();
        if problems.peek().is_none() {
            return self.health.to_owned();
        }
        comma_separated(problems.map(|(state, _)| (*state).to_owned()))
    }

    fn endpoints_text(&self) -> String {
        comma_separated(self.endpoints.iter().map(EndpointView::url))
    }

    fn metadata_text(&self) -> String {
        let entries = self.metadata.iter();
        comma_separated(entries.map(|(key, value)| format!("{key}={}", escape_controls(value))))
    }
}

impl From<&ResolvedInstance> for InstanceView {
    fn from(instance: &ResolvedInstance) -> Self {
        let key = instance.key();
        let spec = instance.spec();
        let metadata = spec.metadata().iter();
        Self {
            namespace: key.namespace.to_string(),
            service: key.service.to_string(),
            id: key.id.to_string(),
            version: text_or_empty(spec.version()),
            endpoints: spec.endpoints().iter().map(EndpointView::from).collect(),
            weight: instance.weight().get(),
            region: text_or_empty(spec.locality().region.as_ref()),
            zone: text_or_empty(spec.locality().zone.as_ref()),
            metadata: metadata
                .map(|(key, value)| (key.to_string(), value.to_string()))
                .collect(),
            tags: spec.tags().iter().map(ToString::to_string).collect(),
            health: instance.health().as_str(),
            availability: instance.availability().as_str(),
            owner: text_or_empty(spec.holder().owner.as_ref()),
            generation: instance.generation().get(),
            create_revision: instance.create_revision().get(),
            modify_revision: instance.modify_revision().get(),
            registered_at_ms: instance.registered_at_ms(),
            incarnation: JsonId(spec.holder().incarnation.map_or(0, Incarnation::get)),
            overrides: instance.overrides().iter().map(OverrideKind::as_str).collect(),
            lease_id: instance.lease().map_or(0, LeaseId::get),
            liveness: instance.liveness().as_str(),
            checks: check_views(&instance.instance),
            drain_remaining_ms: instance.standing.drain_remaining_ms,
            load: instance.standing.load.map(Load::get),
            origin: instance.origin().map(|origin| OriginView {
                name: origin.name.to_string(),
                standby: origin.standby,
                idle: instance.is_idle(),
            }),
        }
    }
}

// === impl EndpointView ===

impl EndpointView {
    /// The endpoint as a URL, or host and port if it has no protocol.
    pub(super) fn url(&self) -> String {
        let Self {
            protocol, authority, ..
        } = self;
        if protocol.is_empty() {
            authority.clone()
        } else {
            format!("{protocol}://{authority}")
        }
    }
}

impl From<&Endpoint> for EndpointView {
    fn from(endpoint: &Endpoint) -> Self {
        Self {
            address: endpoint.address.to_string(),
            port: endpoint.port.get(),
            protocol: text_or_empty(endpoint.protocol.as_ref()),
            takes_traffic: endpoint.takes_traffic(),
            authority: endpoint.to_string(),
        }
    }
}

// === impl InstanceKeyView ===

impl InstanceKeyView {
    pub(super) fn path(&self) -> String {
        let Self { namespace, service, id } = self;
        format!("{namespace}/{service}/{id}")
    }
}

impl From<&InstanceKey> for InstanceKeyView {
    fn from(key: &InstanceKey) -> Self {
        Self {
            namespace: key.namespace.to_string(),
            service: key.service.to_string(),
            id: key.id.to_string(),
        }
    }
}
