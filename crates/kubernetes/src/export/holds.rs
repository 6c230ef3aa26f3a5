//! Fails the waits of outdated exports, while the feed acknowledges the changes of all other services.

use std::{cell::Cell, collections::BTreeMap, future::poll_fn, rc::Rc, task::Poll, time::Duration};

use futures::{FutureExt as _, future::LocalBoxFuture};
use quorate_client::{Reason, WatchBuilder, model::ServiceName};
use tokio::time::sleep;

/// The holds of one namespace, which each step polls, and those of all, which share the 1,000 subscriptions of a client.
const HOLDS_MAX: usize = 100;
const ALL_HOLDS_MAX: usize = 500;

/// The pause after a failed watch.
const PAUSE: Duration = Duration::from_secs(2);

/// Whether barriers wait for the hold, and its watch of one service, which never acknowledges or completes.
type Hold = (Rc<Cell<bool>>, LocalBoxFuture<'static, ()>);

pub(super) struct Holds {
    running: BTreeMap<ServiceName, Hold>,
    /// The new holds, and those beyond the limit.
    queued: BTreeMap<ServiceName, WatchBuilder>,
    limit: usize,
}

impl Holds {
    /// `namespaces` is at least the number of exported namespaces.
    pub(super) fn new(namespaces: usize) -> Self {
        Self {
            running: BTreeMap::new(),
            queued: BTreeMap::new(),
            limit: HOLDS_MAX.min(ALL_HOLDS_MAX / namespaces.max(1)),
        }
    }

    pub(super) fn add(&mut self, service: &ServiceName, watch: WatchBuilder) {
        if !self.running.contains_key(service) {
            self.queued.insert(service.clone(), watch);
        }
    }

    pub(super) fn remove(&mut self, service: &ServiceName) {
        self.queued.remove(service);
        self.running.remove(service);
    }

    /// Whether barriers wait for all holds. Otherwise the feed must not acknowledge.
    pub(super) fn are_effective(&self) -> bool {
        self.queued.is_empty() && self.running.values().all(|(is_effective, _)| is_effective.get())
    }

    /// Never returns. Cancel safe.
    pub(super) async fn run(&mut self) {
        while self.running.len() < self.limit
            && let Some((service, watch)) = self.queued.pop_first()
        {
            let is_effective = Rc::new(Cell::new(false));
            let future = hold(watch.acknowledge_by_hand(), Rc::clone(&is_effective)).boxed_local();
            self.running.insert(service, (is_effective, future));
        }
        poll_fn(|context| {
            for (_, future) in self.running.values_mut() {
                let _pending = future.poll_unpin(context);
            }
            Poll::<()>::Pending
        })
        .await;
    }
}

async fn hold(watch: WatchBuilder, is_effective: Rc<Cell<bool>>) {
    loop {
        let mut watcher = watch.clone().open();
        let error = loop {
            match watcher.next().await {
                Ok(_) => is_effective.set(true),
                Err(error) => break error,
            }
        };
        // The feed cannot delay a service that the token may not read either, and would only delay the others.
        is_effective.set(error.reason() == Some(Reason::PermissionDenied));
        sleep(PAUSE).await;
    }
}
