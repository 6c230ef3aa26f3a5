//! The export: services of Quorate become Services with slices, or service entries of Istio.
//!
//! Server-side apply merges into a foreign Service without an error. So the sync creates objects, and changes only
//! those with its labels, at the version that it has read. One loopback address makes the API server refuse a whole
//! slice.

mod backlog;
mod entry;
mod job;
mod plan;
mod ports;
mod slices;
mod targets;
#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, time::Duration};

use futures::FutureExt as _;
use jiff::Timestamp;
use quorate_client::{
    Client,
    follower::{Checkpoint, Holds},
    model::{ClusterId, Consistency, Filter, NamespaceName, Owner, ResolvedInstance, ServiceName},
};
use tokio::time::Instant;

use self::{
    backlog::Backlog,
    job::{Effect, Job},
    plan::{Context, ObjectChange},
};
use crate::{
    api::{Api, Collection, Kind},
    args::{Args, ExportKind, ExportPattern},
    cache::{Cache, Change},
    feed::{Feed, Start},
    identity::{Identity, NameKey},
    objects::{Labels, ServiceObject, Slice},
    problem::{Problem, Reason},
    worker::{Direction, Next, Work},
};

/// An empty export is checked at least this often, because the wall clock can jump.
const RECHECK_MAX: Duration = Duration::from_hours(1);

/// The holds of one namespace, which each step polls, and those of all, which share the 1,000 subscriptions of a client.
/// Beyond them, `drain --wait` also fails for the other watched services of the namespace.
const HOLDS_MAX: usize = 100;
const ALL_HOLDS_MAX: usize = 500;

pub(crate) struct Export<'a> {
    args: &'a Args,
    client: Client,
    namespace: NamespaceName,
    cluster_id: ClusterId,
    object_api: Collection,
    slice_api: Collection,
    /// All Services or service entries of the namespace, so that foreign ones are known.
    objects: Cache<ServiceObject>,
    /// The exported slices.
    slices: Cache<Slice>,
    /// The available instances of the services that match, without those that this cluster has imported.
    feed: Feed,
    backlog: Backlog<Checkpoint>,
    holds: Holds,
    /// Whether both sides have been current.
    has_started: bool,
    /// The exports of the previous process that are not settled. The feed omits a service that has become empty.
    inherited: BTreeSet<ServiceName>,
    /// The services whose object is being created. They count towards the limit of exports.
    creating: BTreeSet<ServiceName>,
}

impl<'a> Export<'a> {
    pub(crate) fn new(
        args: &'a Args,
        api: &Api,
        client: &Client,
        namespace: &NamespaceName,
        identity: &Identity,
    ) -> Self {
        let client = client.with_namespace(namespace.clone());
        let patterns = args.export.iter().filter(|pattern| pattern.namespace == *namespace);
        let patterns: Vec<ExportPattern> = patterns.cloned().collect();
        let watch = match common_prefix(&patterns).parse() {
            Ok(prefix) => client.watch_prefix(prefix, Filter::default()),
            Err(_) => client.watch_namespace(Filter::default()),
        };
        let watch = if args.is_single_pass() {
            watch
        } else {
            watch.for_mirror()
        };
        let owner = Some(args.cluster_name.owner());
        let keeps = move |instance: &ResolvedInstance| {
            instance.spec().holder().owner != owner
                && patterns.iter().any(|pattern| pattern.matches(&instance.key().service))
        };
        let object_api = api.collection(args.export_as.object_kind(), namespace.as_str());
        let slice_api = api.collection(Kind::Slice, namespace.as_str());
        let selector = Labels::slice_selector(args.cluster_name.as_str());
        Self {
            args,
            namespace: namespace.clone(),
            cluster_id: identity.quorate,
            objects: Cache::new(object_api.clone(), None),
            slices: match args.export_as {
                ExportKind::Service => Cache::new(slice_api.clone(), Some(selector)),
                ExportKind::ServiceEntry => Cache::unused(),
            },
            object_api,
            slice_api,
            feed: Feed::new(
                watch,
                Start {
                    key: NameKey::new(&client, &args.cluster_name),
                    import: None,
                },
                keeps,
            ),
            client,
            backlog: Backlog::new(),
            holds: Holds::new(HOLDS_MAX.min(ALL_HOLDS_MAX / args.export.len().max(1))),
            has_started: false,
            inherited: BTreeSet::new(),
            creating: BTreeSet::new(),
        }
    }

    fn count_exports(&self) -> usize {
        let cluster = self.args.cluster_name.as_str();
        self.objects
            .iter()
            .filter(|object| object.is_export_of(cluster))
            .count()
            + self.creating.len()
    }
}

impl ExportKind {
    fn object_kind(self) -> Kind {
        match self {
            Self::Service => Kind::Service,
            Self::ServiceEntry => Kind::ServiceEntry,
        }
    }
}

impl Direction for Export<'_> {
    type Effect = Effect;

    async fn observe(&mut self) -> Vec<ServiceName> {
        let before = self.feed.checkpoint();
        let services: Vec<ServiceName> = tokio::select! {
            services = self.feed.next() => {
                self.backlog.add(&services, before);
                services
            }
            changes = self.objects.next() => changes.iter().flat_map(Change::services).collect(),
            changes = self.slices.next() => changes.iter().flat_map(Change::services).collect(),
            _ = self.holds.next() => Vec::new(),
        };
        if !self.has_started {
            self.inherited.extend(services.iter().cloned());
            self.has_started = self.is_current();
        }
        services
    }

    fn is_current(&self) -> bool {
        self.feed.is_current() && self.objects.is_current() && self.slices.is_current()
    }

    fn problems(&self) -> Vec<Problem> {
        let problems = [self.objects.problem(), self.slices.problem(), self.feed.problem()];
        problems.into_iter().flatten().cloned().collect()
    }

    fn plan(&mut self, service: &ServiceName) -> Work<Effect> {
        self.backlog.plan(service);
        let context = Context {
            args: self.args,
            namespace: &self.namespace,
            service,
            cluster_id: self.cluster_id,
            now: Timestamp::now(),
            exports: self.count_exports(),
        };
        let instances: Vec<&ResolvedInstance> = self.feed.instances(service).collect();
        let object = self.objects.get(service.as_str());
        let mut plan = plan::plan(&context, &instances, object, &self.slices.of_service(service));
        if matches!(plan.object, Some(ObjectChange::Create(_))) {
            self.creating.insert(service.clone());
        }
        let count = plan.instances;
        let skipped = std::mem::take(&mut plan.skipped);
        let changes = plan.describe(&context);
        let recheck_at = plan.recheck_after.map(|time| Instant::now() + time.min(RECHECK_MAX));
        let next = if changes.is_empty() {
            Next::Wait(recheck_at)
        } else {
            let is_selected = !self.args.purge && self.args.exports(&self.namespace, service);
            let job = Job {
                cluster: self.args.cluster_name.clone(),
                service: service.clone(),
                objects: self.object_api.clone(),
                slices: self.slice_api.clone(),
                recheck_at,
            };
            let check = (is_selected && instances.is_empty()).then(|| {
                confirm_empty(self.client.clone(), service.clone(), self.args.cluster_name.owner()).boxed_local()
            });
            Next::Job {
                check,
                writes: job.run(plan).boxed_local(),
            }
        };
        Work {
            instances: count,
            skipped,
            changes,
            next,
        }
    }

    /// Stores the responses, so that the next plan does not depend on the delay of the watches.
    fn record(&mut self, service: &ServiceName, effect: Effect) -> Option<Instant> {
        self.creating.remove(service);
        if let Some(object) = effect.written_object {
            self.objects.put_response(object);
        }
        if let Some(object) = effect.deleted_object {
            self.objects.remove(&object);
        }
        for slice in effect.written_slices {
            self.slices.put_response(slice);
        }
        for slice in effect.deleted_slices {
            self.slices.remove(&slice);
        }
        effect.recheck_at
    }

    fn settle(&mut self, service: &ServiceName) {
        self.backlog.settle(service);
        self.inherited.remove(service);
        self.holds.remove(service);
    }

    fn give_up(&mut self, service: &ServiceName) {
        let object = self.objects.get(service.as_str());
        let is_exported = object.is_some_and(|it| it.is_export_of(self.args.cluster_name.as_str()))
            || !self.slices.of_service(service).is_empty();
        if !is_exported || self.args.is_single_pass() {
            return self.settle(service);
        }
        self.backlog.settle(service);
        self.inherited.remove(service);
        self.holds.add(service, self.client.watch(service, Filter::default()));
    }

    /// Lets `drain --wait` wait for the export.
    fn acknowledge(&mut self) {
        // Without the CRD of Istio, no export exists.
        let lacks_kind = self.args.export_as == ExportKind::ServiceEntry
            && self.objects.problem().is_some_and(|it| it.reason == Reason::Refused);
        let is_starting = !self.has_started || !self.inherited.is_empty();
        if (is_starting || !self.holds.are_effective()) && !lacks_kind {
            return;
        }
        if self.backlog.is_empty() || lacks_kind {
            self.backlog = Backlog::new();
            self.feed.acknowledge(None);
        } else if let Some(checkpoint) = self.backlog.take_checkpoint() {
            self.feed.acknowledge(Some(checkpoint));
        }
    }
}

/// A watch omits the services that the token may not read, so they look empty. A read of one service fails instead.
async fn confirm_empty(client: Client, service: ServiceName, importer: Owner) -> Result<(), Problem> {
    let client = client.with_consistency(Consistency::Linearizable);
    let found = client.resolve(&service, Filter::default()).await;
    let found = found.map_err(|error| Problem::of_quorate("confirm that the service is empty", &error))?;
    let is_import = |instance: &ResolvedInstance| instance.spec().holder().owner.as_ref() == Some(&importer);
    if found.value.instances.iter().all(is_import) {
        return Ok(());
    }
    let message = "the service has instances that the watch of Quorate does not contain yet";
    Err(Problem::new(Reason::Conflict, message))
}

/// The prefix of all names that the patterns match. Patterns are ASCII.
fn common_prefix(patterns: &[ExportPattern]) -> &str {
    let texts = patterns.iter().map(|pattern| pattern.text.as_str());
    let common = texts.reduce(|prefix, text| {
        let len = prefix.bytes().zip(text.bytes()).take_while(|(a, b)| a == b).count();
        &prefix[..len]
    });
    common.unwrap_or_default()
}
