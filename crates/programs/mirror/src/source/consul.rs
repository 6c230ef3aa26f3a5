//! Consul as the source. Consul limits the connections of a client, so three blocking queries detect all changes, and
//! the affected services are then read.

mod dump;

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    time::Duration,
};

use futures::{FutureExt as _, StreamExt as _, future::LocalBoxFuture, future::join4, stream};
use quorate_consul_mapping::discovery::MEMBERS_SERVICE;
use quorate_model::{ClusterId, OriginName, ServiceName};
use serde::de::{DeserializeOwned, IgnoredAny};
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep, sleep_until},
};

use super::{Checkpoint, Event};
use crate::{
    ConsulOptions, Error, Side,
    consul::{self, Api, Check, Entry, REQUESTS_MAX},
    copy::{Format, Items, hash},
};

const CATALOG_PATH: &str = "/v1/catalog/services";
const NODES_PATH: &str = "/v1/catalog/nodes";
const HEALTH_PATH: &str = "/v1/health/state/any";

/// The wait of the query of the catalog. Each response proves that Consul has a leader.
const CATALOG_WAIT: Duration = Duration::from_secs(2);

/// The wait of the queries of all checks and of all nodes, whose responses are large.
const HEALTH_WAIT: Duration = Duration::from_secs(15);

/// The least time between two queries, and between the starts of two rounds of reads.
const PACE: Duration = Duration::from_millis(100);

/// The pause after a failure.
const PAUSE: Duration = Duration::from_secs(2);

/// Some changes wake no query, such as those of the rules of the token.
const SURVEY_INTERVAL: Duration = Duration::from_secs(60);

/// The interval of markers during a long round.
const MARKER_INTERVAL: Duration = Duration::from_secs(1);

const NO_SERVICES: &str = "Consul lists no service, as it does for a token without `read` for services";
const NO_INSTANCES: &str = "Consul lists no instance, as it does for a token without `read` for nodes";

pub(crate) struct ConsulSource {
    task: LocalBoxFuture<'static, ()>,
    events: mpsc::Receiver<Event>,
}

/// The last result of a blocking query. Absent before the first response.
type Latest<T> = Option<Result<Rc<T>, Error>>;

/// The names of all services, with the index of the response.
#[derive(Debug, Default, PartialEq, Eq)]
struct Catalog {
    index: u64,
    names: BTreeSet<String>,
}

/// For each service, a hash of the states of its checks. Those of nodes have the empty name.
type Health = BTreeMap<String, u64>;

/// The response for one service.
#[derive(Debug, Clone, Copy)]
struct Version {
    index: u64,
    /// The number of its instances, in any state.
    count: usize,
    /// The sum of their fingerprints.
    fingerprint: u64,
}

/// Reads services, and sends them to the worker.
struct Reader {
    api: Rc<Api>,
    format: Format,
    included_origin: Option<OriginName>,
    events: mpsc::Sender<Event>,
    /// The results of the queries that the last complete round has covered.
    catalog: Rc<Catalog>,
    health: Rc<Health>,
    nodes_index: u64,
    versions: BTreeMap<String, Version>,
    /// When all services were last checked for changes. Absent before the first comparison.
    surveyed_at: Option<Instant>,
    /// When a dump last failed. Consul does not promise that path, and a proxy may block it.
    dump_failed_at: Option<Instant>,
    /// Whether the last round was complete.
    is_healthy: bool,
}

type Round = Vec<(String, Version, Items)>;

// === impl ConsulSource ===

impl ConsulSource {
    /// Also returns the id of the cluster, if the API is that of Quorate.
    pub(super) async fn open(
        side: &Rc<Side>,
        options: &ConsulOptions,
        format: Format,
    ) -> Result<(Self, Option<ClusterId>), Error> {
        let api = Rc::new(Api::new(side, options)?);
        let (index, names) = api.get(CATALOG_PATH, None).await.map_err(|it| it.error)?;
        let catalog = Catalog::new(&api, index, names)?;
        // A few services are enough to show that the token may read nodes.
        let mut has_instances = false;
        for name in catalog.names.iter().take(REQUESTS_MAX) {
            let entries = api.get::<Vec<IgnoredAny>>(&consul::health_path(name), None).await;
            has_instances |= entries.map_or(true, |(_, entries)| !entries.is_empty());
        }
        if !has_instances {
            return Err(side.denied(NO_INSTANCES));
        }
        let cluster_id = api.cluster_id.get();
        if cluster_id.is_some() && options.included_origin.is_some() {
            return Err(side.failed("this is the Consul API of Quorate; remove --include-origin"));
        }
        let (sender, events) = mpsc::channel(1);
        let reader = Reader {
            api: Rc::clone(&api),
            format,
            included_origin: options.included_origin.clone(),
            events: sender,
            catalog: Rc::default(),
            health: Rc::default(),
            versions: BTreeMap::new(),
            nodes_index: 0,
            surveyed_at: None,
            dump_failed_at: None,
            is_healthy: false,
        };
        let task = async move {
            let catalog = watch::Sender::new(None);
            let health = watch::Sender::new(None);
            let nodes = watch::Sender::new(None);
            let read = reader.run(catalog.subscribe(), health.subscribe(), nodes.subscribe());
            let nodes = follow(&api, NODES_PATH, HEALTH_WAIT, nodes, |_, index, _: IgnoredAny| {
                Ok(index)
            });
            let catalog = follow(&api, CATALOG_PATH, CATALOG_WAIT, catalog, Catalog::new);
            let health = follow(&api, HEALTH_PATH, HEALTH_WAIT, health, |_, _, checks: Vec<Check>| {
                Ok(summarize(&checks))
            });
            join4(Box::pin(read), Box::pin(catalog), Box::pin(health), Box::pin(nodes)).await;
        };
        let task = task.boxed_local();
        Ok((Self { task, events }, cluster_id))
    }

    pub(super) async fn next(&mut self) -> Event {
        tokio::select! {
            Some(event) = self.events.recv() => event,
            () = &mut self.task => unreachable!("the queries never end"),
        }
    }
}

/// Repeats a blocking query forever, and publishes each result.
async fn follow<B: DeserializeOwned, T>(
    api: &Api,
    path: &str,
    wait: Duration,
    latest: watch::Sender<Latest<T>>,
    convert: impl Fn(&Api, u64, B) -> Result<T, Error>,
) {
    let mut index = 0;
    loop {
        let started = Instant::now();
        let response = api.get(path, (index > 0).then_some((index, wait))).await;
        let result = response.map_err(|it| it.error).and_then(|(next, body)| {
            // The index goes back after a restore. Waiting for the previous one would miss changes.
            index = next.max(1);
            convert(api, next, body)
        });
        let has_failed = result.is_err();
        latest.send_replace(Some(result.map(Rc::new)));
        if has_failed {
            index = 0;
            sleep(PAUSE).await;
        }
        sleep_until(started + PACE).await;
    }
}

/// Ignores the output of checks, which changes often and does not affect copies.
fn summarize(checks: &[Check]) -> Health {
    let mut health = Health::new();
    for check in checks {
        let sum = health.entry(check.service_name.clone()).or_default();
        *sum = sum.wrapping_add(hash(check));
    }
    health
}

// === impl Catalog ===

impl Catalog {
    #[expect(
        clippy::zero_sized_map_values,
        reason = "Consul sends an object, and only its keys matter"
    )]
    fn new(api: &Api, index: u64, names: BTreeMap<String, IgnoredAny>) -> Result<Self, Error> {
        if names.is_empty() {
            return Err(api.side.denied(NO_SERVICES));
        }
        let names = names.into_keys().collect();
        Ok(Self { index, names })
    }
}

// === impl Version ===

impl Version {
    /// A real removal advances the index. A narrower token and a restore do not.
    fn hides_instances_of(self, previous: Self) -> bool {
        self.count < previous.count && self.index <= previous.index
    }
}

// === impl Reader ===

impl Reader {
    async fn run(
        mut self,
        mut catalog: watch::Receiver<Latest<Catalog>>,
        mut health: watch::Receiver<Latest<Health>>,
        mut nodes: watch::Receiver<Latest<u64>>,
    ) {
        loop {
            tokio::select! {
                _ = catalog.changed() => {}
                _ = health.changed() => {}
                _ = nodes.changed() => {}
            }
            let started = Instant::now();
            let latest = (
                catalog.borrow_and_update().clone(),
                health.borrow_and_update().clone(),
                nodes.borrow_and_update().clone(),
            );
            let result = match latest {
                (Some(Err(error)), _, _) | (_, Some(Err(error)), _) | (_, _, Some(Err(error))) => Err(error),
                (Some(Ok(catalog)), Some(Ok(health)), Some(Ok(nodes))) => self.round(catalog, health, *nodes).await,
                (None, _, _) | (_, None, _) | (_, _, None) => continue,
            };
            self.is_healthy = result.is_ok();
            match result {
                Ok(()) => self.mark().await,
                Err(error) => {
                    self.send(Event::Failed(error)).await;
                    sleep(PAUSE).await;
                }
            }
            sleep_until(started + PACE).await;
        }
    }

    /// Reads the services that may have changed. Sends them only if all reads succeed, so that the effect of a narrower
    /// token is judged as a whole.
    async fn round(&mut self, catalog: Rc<Catalog>, health: Rc<Health>, nodes_index: u64) -> Result<(), Error> {
        let surveys = catalog != self.catalog
            || nodes_index != self.nodes_index
            || health.get("") != self.health.get("")
            || self.surveyed_at.is_none_or(|at| at.elapsed() >= SURVEY_INTERVAL);
        let affected = if surveys {
            self.find_changed(&catalog).await
        } else {
            let names = health.keys().chain(self.health.keys());
            Some(
                names
                    .filter(|it| health.get(*it) != self.health.get(*it))
                    .cloned()
                    .collect(),
            )
        };
        let all = || {
            catalog
                .names
                .iter()
                .chain(self.versions.keys())
                .collect::<BTreeSet<_>>()
        };
        let names = affected.as_ref().map_or_else(all, |names| names.iter().collect());
        let mut round = self.read(names, &catalog).await?;
        let is_hidden = round.iter().any(|(name, version, _)| {
            let previous = self.versions.get(name);
            previous.is_some_and(|previous| version.hides_instances_of(*previous))
        });
        if is_hidden && affected.is_some() {
            round = self.read(all(), &catalog).await?;
        }
        let is_comparison = is_hidden || self.surveyed_at.is_none();
        let mut services = Vec::new();
        for (name, version, items) in round {
            services.push((consul::service_name(&name), items));
            if version.count > 0 || catalog.names.contains(&name) {
                self.versions.insert(name, version);
            } else {
                self.versions.remove(&name);
            }
        }
        self.catalog = catalog;
        self.health = health;
        self.nodes_index = nodes_index;
        if surveys {
            self.surveyed_at = Some(Instant::now());
        }
        self.send(event(services, is_comparison)).await;
        Ok(())
    }

    /// The services that differ from their last read. Absent if there is no dump, so that all have to be read.
    async fn find_changed(&mut self, catalog: &Catalog) -> Option<BTreeSet<String>> {
        if self.surveyed_at.is_none()
            || self.api.cluster_id.get().is_some()
            || self.dump_failed_at.is_some_and(|at| at.elapsed() < SURVEY_INTERVAL)
            || self.versions.values().map(|it| it.count).sum::<usize>() > dump::INSTANCES_MAX
        {
            return None;
        }
        let Ok((index, nodes)) = self.api.get::<Vec<dump::Node>>(dump::PATH, None).await else {
            self.dump_failed_at = Some(Instant::now());
            return None;
        };
        let sums = dump::fingerprints(nodes);
        let names = sums.keys().chain(&catalog.names);
        let mut changed: BTreeSet<_> = names.filter(|it| !self.versions.contains_key(*it)).cloned().collect();
        for (name, version) in &mut self.versions {
            if sums.get(name).copied().unwrap_or(0) == version.fingerprint {
                // Any later removal has a higher index.
                version.index = index;
            } else {
                changed.insert(name.clone());
            }
        }
        Some(changed)
    }

    async fn read(&self, names: BTreeSet<&String>, catalog: &Catalog) -> Result<Round, Error> {
        let names = names.into_iter().filter(|name| *name != MEMBERS_SERVICE);
        let reads = stream::iter(names).map(|name| self.read_service(name, catalog.names.contains(name)));
        let mut reads = reads.buffer_unordered(REQUESTS_MAX);
        let mut round = Round::new();
        let mut marked_at = Instant::now();
        while let Some(service) = reads.next().await {
            round.push(service?);
            // The copies of a large catalog must not become suspect while it is read.
            if self.is_healthy && marked_at.elapsed() >= MARKER_INTERVAL {
                self.mark().await;
                marked_at = Instant::now();
            }
        }
        Ok(round)
    }

    async fn read_service(&self, name: &str, is_listed: bool) -> Result<(String, Version, Items), Error> {
        let (index, mut entries, problem) = match self.api.get::<Vec<Entry>>(&consul::health_path(name), None).await {
            Ok((index, entries)) => (index, entries, None),
            Err(failure) => match failure.refusal {
                Some(problem) => (0, Vec::new(), is_listed.then_some(problem)),
                None => return Err(failure.error),
            },
        };
        // Consul ignores the letter case of names, and lists each spelling.
        entries.retain(|entry| entry.service.name == name);
        let count = entries.len();
        let fingerprint = entries.iter().map(Entry::fingerprint).fold(0, u64::wrapping_add);
        if let Some(origin) = &self.included_origin {
            for entry in &mut entries {
                entry.include(origin);
            }
        }
        let mut items: Items = entries.iter().filter_map(|entry| entry.listed(&self.format)).collect();
        if let Some(problem) = problem {
            let (key, item) = consul::skipped(name, "", problem);
            items.insert(key, Some(item));
        }
        Ok((
            name.to_owned(),
            Version {
                index,
                count,
                fingerprint,
            },
            items,
        ))
    }

    async fn mark(&self) {
        let is_fresh = true;
        let checkpoint = Some(Checkpoint::Index(self.catalog.index));
        self.send(Event::Marker { is_fresh, checkpoint }).await;
    }

    async fn send(&self, event: Event) {
        // The receiver is dropped together with this task.
        let _closed = self.events.send(event).await;
    }
}

fn event(services: Vec<(ServiceName, Items)>, is_comparison: bool) -> Event {
    if is_comparison {
        Event::All(services.into_iter().flat_map(|(_, items)| items).collect())
    } else {
        Event::Services(services)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::source::Source;

    impl Source {
        /// A source that is never polled.
        pub(crate) fn for_tests() -> Self {
            Self::Consul(ConsulSource {
                task: std::future::pending().boxed_local(),
                events: mpsc::channel(1).1,
            })
        }
    }

    #[test]
    fn only_a_loss_without_a_newer_index_counts_as_hidden() {
        let previous = Version {
            index: 7,
            count: 2,
            fingerprint: 0,
        };
        for (index, count, is_hidden) in [(8, 0, false), (7, 1, true), (3, 0, true), (7, 2, false), (7, 3, false)] {
            let version = Version {
                index,
                count,
                ..previous
            };
            assert_eq!(version.hides_instances_of(previous), is_hidden, "{version:?}");
        }
    }

    #[test]
    fn health_of_a_service_depends_on_the_status_of_its_checks_and_not_on_their_output() {
        let health = |status: &str, output: &str| {
            let checks = json!([
                { "Node": "n", "CheckID": "serfHealth", "Status": "passing", "ServiceName": "" },
                { "Node": "n", "CheckID": "c", "Status": status, "ServiceName": "web", "Output": output },
            ]);
            summarize(&serde_json::from_value::<Vec<Check>>(checks).unwrap())
        };
        assert_eq!(health("passing", "a"), health("passing", "b"));
        assert_eq!(health("passing", "a")[""], health("critical", "a")[""]);
        assert_ne!(health("passing", "a")["web"], health("critical", "a")["web"]);
    }
}
