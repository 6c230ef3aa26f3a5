//! Plans the writes that turn the objects of one service in Kubernetes into the desired ones.

use std::{rc::Rc, time::Duration};

use jiff::Timestamp;
use quorate_client::model::{ClusterId, NamespaceName, ResolvedInstance, ServiceName};
use serde_json::{Value, json};

use super::{
    entry, ports,
    slices::{self, Draft, SLICES_MAX},
    targets::{self, Target},
};
use crate::{
    api::Kind,
    args::{Args, ExportKind},
    objects::{Annotations, Labels, ServiceObject, Slice, is_dns_label},
    problem::{Problem, Reason},
};

/// The exports of one namespace. Each Service takes a cluster address, of which a cluster often has only 4,096.
pub(super) const EXPORTS_MAX: usize = 1_000;

/// How often a service above [`EXPORTS_MAX`] checks for room.
const ROOM_INTERVAL: Duration = Duration::from_secs(30);

/// New pods get variables for each Service. Those of these names would replace `KUBERNETES_SERVICE_HOST` or
/// `KUBERNETES_SERVICE_PORT`, which lead to the API server.
const RESERVED_NAMES: [&str; 2] = ["kubernetes", "kubernetes-service"];

pub(super) struct Context<'a> {
    pub(super) args: &'a Args,
    pub(super) namespace: &'a NamespaceName,
    pub(super) service: &'a ServiceName,
    pub(super) cluster_id: ClusterId,
    pub(super) now: Timestamp,
    /// The number of exports in the namespace, including empty ones.
    pub(super) exports: usize,
}

#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) object: Option<ObjectChange>,
    /// The UID of the exported Service, if it exists.
    pub(super) owner: Option<String>,
    pub(super) slices: Vec<Draft>,
    pub(super) instances: usize,
    pub(super) skipped: Vec<Problem>,
    /// The time until an empty export is deleted, or until a service checks for room.
    pub(super) recheck_after: Option<Duration>,
}

/// A change of the Service or the service entry.
#[derive(Debug)]
pub(super) enum ObjectChange {
    Create(Value),
    /// A merge patch, which keeps the fields that the sync does not manage.
    Update(Value),
    Delete(Rc<ServiceObject>),
}

/// `object` is the Service or the service entry with the name of the service, and `existing` are the exported slices.
pub(super) fn plan(
    context: &Context<'_>,
    instances: &[&ResolvedInstance],
    object: Option<&Rc<ServiceObject>>,
    existing: &[Rc<Slice>],
) -> Plan {
    let Context { args, service, .. } = context;
    if args.only_matching && !args.exports(context.namespace, context.service) {
        return Plan::default();
    }
    let own = object.filter(|object| object.is_export_of(args.cluster_name.as_str()));
    let mut plan = Plan {
        owner: own.map(|object| object.metadata.uid.clone()),
        ..Plan::default()
    };
    let mut targets = Vec::new();
    if let Some(object) = own.filter(|object| args.purge && !object.metadata.finalizers.is_empty()) {
        let kind = args.export_as.object_kind().name();
        let finalizers = object.metadata.finalizers.join(", ");
        let message = format!("the {kind} remains until its finalizers have finished: {finalizers}");
        plan.skipped.push(Problem::new(Reason::Refused, message));
    }
    if own.is_some_and(|object| object.metadata.deletion_timestamp.is_some()) {
        // The export is created again when its finalizers have finished. Until then, it has no slices.
    } else if args.purge {
        plan.object = own.cloned().map(ObjectChange::Delete);
    } else if let Some(problem) = own.and_then(|object| other_cluster(context, object)) {
        plan.skipped.push(problem);
        return plan;
    } else if let Some(problem) = obstacle(context, object.is_some() && own.is_none()) {
        plan.skipped.extend((!instances.is_empty()).then_some(problem));
    } else if own.is_none() && context.exports >= EXPORTS_MAX && !instances.is_empty() {
        let message = format!("skipped, because a namespace has at most {EXPORTS_MAX} exports; delete empty exports");
        plan.skipped.push(Problem::new(Reason::Limit, message));
        plan.recheck_after = Some(ROOM_INTERVAL);
    } else {
        targets = targets::of_instances(instances, args.export_as, &mut plan.skipped);
        plan.change_object(context, &mut targets, own);
        plan.instances = targets.chunk_by(|a, b| a.instance.key() == b.instance.key()).count();
    }
    if args.export_as == ExportKind::Service {
        let (slices, excess) = slices::plan(service, &targets, existing, plan.owner.as_deref());
        plan.slices = slices;
        if excess > 0 {
            plan.instances = plan.instances.min(targets.len() - excess);
            let message = format!(
                "skipped addresses, because an export has at most {SLICES_MAX} EndpointSlices; instances with the \
                 same port numbers share them"
            );
            plan.skipped.insert(0, Problem::new(Reason::Limit, message));
        }
    }
    plan
}

/// A new or restored cluster has an empty or old catalog, which must not empty the exports by accident.
fn other_cluster(context: &Context<'_>, object: &ServiceObject) -> Option<Problem> {
    let earlier = object.metadata.annotations.cluster_id.as_ref()?;
    let id = context.cluster_id;
    if *earlier == id.to_string() || context.args.accept_cluster == Some(id) {
        return None;
    }
    let message = format!(
        "left unchanged, because it was exported from the Quorate cluster {earlier:.64?}; when the catalog of the \
         current cluster is complete, start the sync with --accept-cluster {id}"
    );
    Some(Problem::new(Reason::ClusterChanged, message))
}

/// Why the service cannot be exported.
fn obstacle(context: &Context<'_>, is_foreign: bool) -> Option<Problem> {
    let name = context.service.as_str();
    let kind = context.args.export_as.object_kind().name();
    if is_foreign {
        let message = format!("skipped, because a {kind} of this name exists that this sync does not manage");
        return Some(Problem::new(Reason::Foreign, message));
    }
    if context.args.export_as == ExportKind::Service && RESERVED_NAMES.contains(&name) {
        let message = "skipped, because a Service of this name would replace the address of the API server in new pods";
        return Some(Problem::new(Reason::InvalidName, message));
    }
    let is_valid = is_dns_label(name) && name.starts_with(|c: char| c.is_ascii_lowercase());
    let message =
        "skipped, because its name needs up to 63 characters of a-z, 0-9 and -, with a letter first and no - last";
    (!is_valid).then(|| Problem::new(Reason::InvalidName, message))
}

impl Plan {
    fn change_object(&mut self, context: &Context<'_>, targets: &mut Vec<Target<'_>>, own: Option<&Rc<ServiceObject>>) {
        let kind = context.args.export_as;
        let mut annotations = Annotations {
            cluster_id: Some(context.cluster_id.to_string()),
            empty_since: None,
        };
        if kind == ExportKind::ServiceEntry {
            entry::limit(targets, &mut self.skipped);
        }
        let old_ports = own.map_or(&[][..], |object| &object.spec.ports);
        let ports = match own {
            None if targets.is_empty() => return,
            Some(object) if targets.is_empty() => {
                let since = object
                    .metadata
                    .annotations
                    .empty_since
                    .as_ref()
                    .and_then(|text| text.parse().ok());
                let since: Timestamp = since.unwrap_or(context.now);
                let elapsed = Duration::try_from(context.now.duration_since(since)).unwrap_or_default();
                if elapsed >= context.args.keep_empty {
                    self.object = Some(ObjectChange::Delete(Rc::clone(object)));
                    return;
                }
                self.recheck_after = Some(context.args.keep_empty.saturating_sub(elapsed));
                annotations.empty_since = Some(since.to_string());
                old_ports.to_vec()
            }
            Some(_) | None => ports::assign(targets, old_ports, kind, &mut self.skipped),
        };
        let endpoints = match kind {
            ExportKind::Service => None,
            ExportKind::ServiceEntry => Some(entry::endpoints(targets, &mut self.skipped)),
        };
        if own.is_some_and(|object| {
            let has_endpoints = endpoints
                .as_ref()
                .is_none_or(|endpoints| *endpoints == object.spec.endpoints);
            has_endpoints && ports == old_ports && annotations == object.metadata.annotations
        }) {
            return;
        }
        let mut spec = json!({ "ports": ports });
        if let Some(endpoints) = endpoints {
            spec["endpoints"] = json!(endpoints);
        }
        self.object = Some(match own {
            Some(object) => {
                let metadata =
                    json!({ "resourceVersion": object.metadata.resource_version, "annotations": annotations });
                ObjectChange::Update(json!({ "metadata": metadata, "spec": spec }))
            }
            None => ObjectChange::Create(new_object(context, spec)),
        });
    }

    /// A line for each change.
    pub(super) fn describe(&self, context: &Context<'_>) -> Vec<String> {
        let Context {
            args,
            namespace,
            service,
            ..
        } = context;
        let kind = args.export_as.object_kind().name();
        let object = self
            .object
            .iter()
            .map(|change| format!("{} {kind} {namespace}/{service}", change.verb()));
        let slices = self.slices.iter().map(|draft| {
            let line = format!("{} {} {namespace}/{}", draft.verb(), Kind::Slice.name(), draft.name);
            match draft.endpoints.len() {
                0 => line,
                1 => format!("{line} with 1 endpoint"),
                count => format!("{line} with {count} endpoints"),
            }
        });
        object.chain(slices).collect()
    }
}

impl ObjectChange {
    pub(super) fn verb(&self) -> &'static str {
        match self {
            Self::Create(_) => "create",
            Self::Update(_) => "update",
            Self::Delete(_) => "delete",
        }
    }
}

fn new_object(context: &Context<'_>, mut spec: Value) -> Value {
    let kind = context.args.export_as.object_kind();
    if kind == Kind::ServiceEntry {
        spec["hosts"] = json!([entry::host(context.namespace, context.service)]);
        spec["location"] = json!("MESH_EXTERNAL");
        spec["resolution"] = json!("STATIC");
    }
    let metadata = json!({
        "name": context.service.as_str(),
        "labels": Labels::of_export(context.args.cluster_name.as_str()),
        "annotations": { "quorate.io/cluster-id": context.cluster_id.to_string() },
    });
    json!({ "apiVersion": kind.api_version(), "kind": kind.name(), "metadata": metadata, "spec": spec })
}
