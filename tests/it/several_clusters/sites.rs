//! Registrations, watches and conditions that the tests with several sites share.

use std::{collections::BTreeSet, time::Duration};

use quorate_client::{WatchChange, WatchEvent, Watcher};
use quorate_model::{Filter, Origin};
use quorate_tests::{SETTLED_WITHIN, Site, ensure, eventually, id, parts, registration, service};
use tokio::time::Instant;

/// A log is at rest after this time without an entry: two progress markers of a source, or 30 round trips.
pub(super) const REST: Duration = Duration::from_secs(6);

/// Instance ids.
pub(super) type Ids = BTreeSet<String>;

/// A watch of `web` that acknowledges only on request.
pub(super) struct View {
    pub(super) watcher: Watcher,
    ids: Ids,
}

pub(super) fn ids<T: ToString>(ids: impl IntoIterator<Item = T>) -> Ids {
    ids.into_iter().map(|id| id.to_string()).collect()
}

/// The id that the copy of an instance has at other sites.
pub(super) fn copy_id(source: &Site, instance: &str) -> String {
    let origin = Origin::new(source.name.parse().unwrap(), false);
    origin.copy_id(&id(instance)).to_string()
}

/// Registers a persistent instance of `web`.
pub(super) async fn register(site: &Site, instance: &str, port: u16) {
    let (client, options) = (site.cluster.client(), registration(parts(port)));
    client.register(&service("web"), &id(instance), options).await.unwrap();
}

pub(super) async fn deregister(site: &Site, instance: &str) {
    let client = site.cluster.client();
    client.deregister(&service("web"), &id(instance), None).await.unwrap();
}

/// The default response for a service.
pub(super) async fn resolve(site: &Site, name: &str) -> Ids {
    let client = site.cluster.client();
    let response = client.resolve(&service(name), Filter::default()).await.unwrap();
    ids(response.value.instances.iter().map(|instance| &instance.key().id))
}

pub(super) async fn wait_for_response(site: &Site, name: &str, expected: &Ids) {
    let what = format!("{} resolves {name} to {expected:?}", site.name);
    eventually(SETTLED_WITHIN, &what, async || {
        let found = resolve(site, name).await;
        ensure(found == *expected, format!("{found:?}"))
    })
    .await;
}

/// Waits until no site has written a log entry for the time `rest`.
pub(super) async fn wait_for_rest(sites: &[&Site], rest: Duration) {
    let (mut known, mut since) = (Vec::new(), Instant::now());
    eventually(SETTLED_WITHIN, "the logs come to rest", async || {
        let mut indexes = Vec::new();
        for site in sites {
            indexes.push(site.last_log_index().await);
        }
        if indexes != known {
            (known, since) = (indexes, Instant::now());
        }
        let quiet = since.elapsed();
        ensure(quiet >= rest, format!("they have ended at {known:?} for {quiet:.1?}"))
    })
    .await;
}

// === impl View ===

impl View {
    pub(super) fn open(site: &Site) -> Self {
        let watch = site.cluster.client().watch(&service("web"), Filter::default());
        Self {
            watcher: watch.acknowledge_by_hand().open(),
            ids: Ids::new(),
        }
    }

    /// Applies events until the watch has exactly these instances. Panics if it has none in between.
    pub(super) async fn wait_for(&mut self, expected: &Ids) {
        eventually(SETTLED_WITHIN, &format!("the watch has {expected:?}"), async || {
            if self.ids != *expected {
                let event = self.watcher.next().await.unwrap();
                self.apply(event);
                assert!(!self.ids.is_empty(), "the watch has no instance");
            }
            ensure(self.ids == *expected, format!("{:?}", self.ids))
        })
        .await;
    }

    fn apply(&mut self, event: WatchEvent) {
        if let WatchEvent::Reset { instances, .. } = event {
            self.ids = ids(instances.iter().map(|instance| &instance.key().id));
        } else if let WatchEvent::Batch { changes, .. } = event {
            for change in changes {
                if let WatchChange::Put(instance) = change {
                    self.ids.insert(instance.key().id.to_string());
                } else if let WatchChange::Deleted(key) = change {
                    self.ids.remove(key.id.as_str());
                }
            }
        }
    }
}
