//! The import: the endpoints of labelled Services become instances.
//!
//! With `publishNotReadyAddresses`, slices mark failing and terminating pods as `ready`, so the import reads `serving`
//! and `terminating`. Kubernetes abandons the slices of a Service that loses its selector, so each pod has to exist
//! too.

mod instances;
mod job;
mod plan;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use futures::FutureExt as _;
use quorate_client::{
    Client, LeaseOptions,
    model::{Filter, Include, NamespaceName, ResolvedInstance, Selectors, ServiceName},
};
use tokio::time::Instant;

use self::{
    instances::CLUSTER_KEY,
    job::{Effect, Job},
    plan::{Hidden, LeaseFamily},
};
use crate::{
    api::{Api, Kind},
    args::Args,
    cache::{Cache, Change},
    feed::{Feed, Start},
    identity::{Identity, NameKey},
    objects::{ImportedService, Object as _, Pod, SLICE_MANAGER, Slice},
    problem::{Problem, Reason},
    queue::backoff,
    worker::{Direction, Next, Work},
};

pub(crate) struct Import<'a> {
    args: &'a Args,
    client: Client,
    namespace: NamespaceName,
    cluster_uid: String,
    slices: Cache<Slice>,
    pods: Cache<Pod>,
    /// Kubernetes does not copy the annotations of a Service to its slices.
    services: Cache<ImportedService>,
    /// The services with several ports and no main port, for which a warning was logged.
    warned: BTreeSet<ServiceName>,
    /// The instances that this cluster owns.
    feed: Feed,
    /// For each pod, the names of the slices that contain it.
    slices_of_pod: BTreeMap<String, Vec<String>>,
    /// When the leases of each service are due. A service without an entry is due now.
    renew_at: BTreeMap<ServiceName, Instant>,
    /// What the last job of each service has written behind overrides.
    hidden: BTreeMap<ServiceName, Hidden>,
    has_listed_slices: bool,
}

impl<'a> Import<'a> {
    pub(crate) fn new(
        args: &'a Args,
        api: &Api,
        client: &Client,
        namespace: &NamespaceName,
        identity: &Identity,
    ) -> Self {
        let client = client.with_namespace(namespace.clone());
        let metadata = Selectors::parse([format!("{CLUSTER_KEY}={}", args.cluster_name.as_str())]);
        let filter = Filter {
            include: Include::All,
            metadata: metadata.expect("a cluster name is a short DNS label"),
            ..Filter::default()
        };
        let owner = Some(args.cluster_name.owner());
        let is_own = move |instance: &ResolvedInstance| instance.spec().holder().owner == owner;
        let collection = |kind| api.collection(kind, namespace.as_str());
        // Kubernetes copies the labels of a Service to its slices.
        let selector = format!("quorate.io/sync=true,endpointslice.kubernetes.io/managed-by!={SLICE_MANAGER}");
        let (slices, pods, services) = if args.purge {
            (Cache::unused(), Cache::unused(), Cache::unused())
        } else {
            (
                Cache::new(collection(Kind::Slice), Some(selector)),
                Cache::new(collection(Kind::Pod), None),
                Cache::new(collection(Kind::Service), Some("quorate.io/sync=true".to_owned())),
            )
        };
        Self {
            args,
            feed: Feed::new(
                client.watch_namespace(filter),
                Start {
                    key: NameKey::new(&client, &args.cluster_name),
                    import: Some((client.clone(), namespace.clone())),
                },
                is_own,
            ),
            client,
            namespace: namespace.clone(),
            cluster_uid: identity.kubernetes.clone(),
            slices,
            pods,
            services,
            warned: BTreeSet::new(),
            slices_of_pod: BTreeMap::new(),
            renew_at: BTreeMap::new(),
            hidden: BTreeMap::new(),
            has_listed_slices: false,
        }
    }

    /// A namespace with a misspelled name looks empty.
    fn warn_if_empty(&mut self) {
        let is_first_list = self.slices.is_current() && !std::mem::replace(&mut self.has_listed_slices, true);
        if is_first_list && self.slices.iter().next().is_none() {
            tracing::warn!(
                "import {}: no Service with the label quorate.io/sync=true yet; check the namespace and the label",
                self.namespace
            );
        }
    }

    /// The permission for Services is optional, because the roles for earlier versions lack it.
    fn are_services_denied(&self) -> bool {
        self.services.problem().is_some_and(|it| it.reason == Reason::Denied)
    }

    /// Warns once while the main port of a service is `guessed` from the order of the names.
    fn warn_if_guessed(&mut self, service: &ServiceName, guessed: Option<&str>) {
        let Some(port) = guessed else {
            self.warned.remove(service);
            return;
        };
        if self.warned.insert(service.clone()) {
            let permission = if self.are_services_denied() {
                ", and let the sync list and watch services"
            } else {
                ""
            };
            tracing::warn!(
                "import {}/{service}: the Service has several ports, and {port:?} gets the traffic; choose one with the \
                 annotation quorate.io/main-port{permission}",
                self.namespace
            );
        }
    }

    fn index_pods(&mut self, change: &Change<Slice>) {
        if let Some(slice) = &change.old {
            for pod in slice.endpoints.iter().filter_map(|endpoint| endpoint.pod()) {
                let names = self.slices_of_pod.get_mut(&pod.name);
                if names.is_some_and(|names| {
                    names.retain(|name| name != slice.name());
                    names.is_empty()
                }) {
                    self.slices_of_pod.remove(&pod.name);
                }
            }
        }
        if let Some(slice) = &change.new {
            for pod in slice.endpoints.iter().filter_map(|endpoint| endpoint.pod()) {
                let names = self.slices_of_pod.entry(pod.name.clone()).or_default();
                names.push(slice.name().to_owned());
            }
        }
    }

    fn remember_hidden(&mut self, service: &ServiceName, hidden: Hidden) {
        if !hidden.is_empty() {
            self.hidden.insert(service.clone(), hidden);
        }
    }

    fn services_of_pod(&self, change: &Change<Pod>) -> Vec<ServiceName> {
        let slices = changed_pod(change).and_then(|name| self.slices_of_pod.get(name));
        let slices = slices.into_iter().flatten();
        slices.filter_map(|name| self.slices.get(name)?.service()).collect()
    }
}

/// The name of a pod that is new, deleted or replaced, or has another version.
fn changed_pod(change: &Change<Pod>) -> Option<&str> {
    let old = change.old.as_deref();
    let new = change.new.as_deref();
    let [before, after] = [old, new].map(|pod| pod.map(|pod| (pod.uid(), pod.version())));
    old.or(new).filter(|_| before != after).map(Pod::name)
}

impl Direction for Import<'_> {
    type Effect = Effect;

    async fn observe(&mut self) -> Vec<ServiceName> {
        tokio::select! {
            services = self.feed.next() => services,
            changes = self.slices.next() => {
                self.warn_if_empty();
                for change in &changes {
                    self.index_pods(change);
                }
                changes.iter().flat_map(Change::services).collect()
            }
            changes = self.services.next() => changes.iter().flat_map(Change::services).collect(),
            changes = self.pods.next() => changes.iter().flat_map(|change| self.services_of_pod(change)).collect(),
        }
    }

    fn is_current(&self) -> bool {
        let knows_services = self.services.is_current() || self.are_services_denied();
        knows_services && self.feed.is_current() && self.slices.is_current() && self.pods.is_current()
    }

    fn problems(&self) -> Vec<Problem> {
        let services = self.services.problem().filter(|_| !self.are_services_denied());
        let problems = [
            self.slices.problem(),
            self.pods.problem(),
            services,
            self.feed.problem(),
        ];
        problems.into_iter().flatten().cloned().collect()
    }

    fn plan(&mut self, service: &ServiceName) -> Work<Self::Effect> {
        let slices = self.slices.of_service(service);
        let pod = |name: &str| self.pods.get(name).map(|pod| &**pod);
        let main_port = self.services.get(service.as_str()).and_then(|it| it.main_port());
        let (desired, skipped) = instances::of_slices(&self.args.cluster_name, &slices, main_port, pod);
        let guessed = instances::first_of_several_ports(&slices).filter(|_| main_port.is_none());
        self.warn_if_guessed(service, guessed);
        let instances = desired.len();
        let family = LeaseFamily::new(&self.cluster_uid, &self.namespace, service);
        let mut plan = plan::plan(desired, self.feed.instances(service), family);
        if plan.leases.is_empty() {
            self.renew_at.remove(service);
        }
        // The leases are renewed only here, after the instances were compared with current slices.
        let renew_at = self.renew_at.get(service).copied().filter(|at| *at > Instant::now());
        let must_renew = !plan.leases.is_empty() && (renew_at.is_none() || plan.has_lapsed);
        let changes = plan.describe(&format!("{}/{service}", self.namespace));
        plan.write_hidden(&self.hidden.remove(service).unwrap_or_default());
        let next = if changes.is_empty() && plan.availabilities.is_empty() && !must_renew {
            self.remember_hidden(service, plan.hidden);
            Next::Wait(renew_at)
        } else {
            let job = Job {
                client: self.client.clone(),
                service: service.clone(),
                lease: LeaseOptions {
                    owner: Some(self.args.cluster_name.owner()),
                    ttl: self.args.lease_ttl,
                    remove_after: None,
                },
                must_renew,
                seen: self.feed.revision(),
            };
            Next::Job {
                check: None,
                writes: job.run(plan).boxed_local(),
            }
        };
        Work {
            instances,
            skipped,
            changes,
            next,
        }
    }

    fn record(&mut self, service: &ServiceName, effect: Effect) -> Option<Instant> {
        self.remember_hidden(service, effect.hidden);
        if let Some(at) = effect.renew_at {
            self.renew_at.insert(service.clone(), at);
        }
        // An overdue renewal that keeps failing must not be repeated without a pause.
        let due = self.renew_at.get(service).copied();
        due.map(|at| at.max(Instant::now() + backoff(1)))
    }

    fn acknowledge(&mut self) {
        self.feed.acknowledge(None);
    }
}
