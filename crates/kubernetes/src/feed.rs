//! Keeps a copy of instances of Quorate current with a watch.

mod catalog;
mod start;

use std::time::Duration;

use futures::{FutureExt as _, future::LocalBoxFuture};
use quorate_client::{
    WatchBuilder,
    follower::{Checkpoint, Follower},
    model::{ResolvedInstance, Revision, ServiceName},
};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout_at},
};

use self::catalog::{CURRENT_FOR, Catalog};
pub(crate) use self::start::Start;
use crate::problem::{Problem, Reason};

/// The interval of progress markers.
pub(crate) const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// The pause after a failed watch.
const PAUSE: Duration = Duration::from_secs(2);

/// A watch is opened again after this time, because only then does it contain newly permitted services.
const REOPEN_AFTER: Duration = Duration::from_mins(1);

pub(crate) struct Feed {
    watch: WatchBuilder,
    start: Start,
    state: State,
    follower: Follower,
    catalog: Catalog,
    problem: Option<Problem>,
}

enum State {
    /// A linearizable read determines the revision that the watch has to reach.
    Reading(LocalBoxFuture<'static, Result<(Revision, Instant), Problem>>),
    Watching {
        opened_at: Instant,
    },
}

impl Feed {
    /// `keeps` selects the instances that are stored.
    pub(crate) fn new(watch: WatchBuilder, start: Start, keeps: impl Fn(&ResolvedInstance) -> bool + 'static) -> Self {
        Self {
            watch,
            state: State::reading(start.clone(), Duration::ZERO),
            follower: Follower::default(),
            start,
            catalog: Catalog::new(keeps),
            problem: None,
        }
    }

    /// Waits for the next event, and returns the services that it has changed. Cancel safe.
    pub(crate) async fn next(&mut self) -> Vec<ServiceName> {
        let failure = |error| Problem::of_quorate("watch", &error);
        let result = match &mut self.state {
            State::Reading(read) => read.await.map(|(revision, read_at)| {
                self.catalog.require(revision, Some(read_at));
                self.follower.open(self.watch.clone());
                self.state = State::Watching {
                    opened_at: Instant::now(),
                };
                Vec::new()
            }),
            State::Watching { .. } if self.problem.is_some() => {
                let event = self.follower.next().await;
                event.map(|event| self.catalog.apply(event)).map_err(failure)
            }
            State::Watching { opened_at } => {
                let deadline = self.catalog.confirmed_at().unwrap_or(*opened_at) + CURRENT_FOR;
                let Ok(event) = timeout_at(deadline, self.follower.next()).await else {
                    let message = "cannot watch in Quorate: no member with a quorum responds";
                    self.problem = Some(Problem::new(Reason::Unavailable, message));
                    return Vec::new();
                };
                event.map(|event| self.catalog.apply(event)).map_err(failure)
            }
        };
        if self.is_current() {
            self.problem = None;
        }
        result.unwrap_or_else(|problem| {
            self.follower.release_replaced();
            self.catalog.invalidate();
            self.problem = Some(problem);
            self.state = State::reading(self.start.clone(), PAUSE);
            Vec::new()
        })
    }

    pub(crate) fn is_current(&self) -> bool {
        self.catalog.is_current()
    }

    pub(crate) fn problem(&self) -> Option<&Problem> {
        self.problem.as_ref()
    }

    /// The instances of a service, ordered by id.
    pub(crate) fn instances(&self, service: &ServiceName) -> impl Iterator<Item = &ResolvedInstance> {
        self.catalog.instances(service)
    }

    /// Follows the revision of the stored instances.
    pub(crate) fn revision(&self) -> watch::Receiver<Revision> {
        self.catalog.revision()
    }

    /// Absent if there are no events to acknowledge.
    pub(crate) fn checkpoint(&self) -> Option<Checkpoint> {
        self.follower.checkpoint()
    }

    /// Tells propagation barriers that the events up to `limit`, or else all events so far, have taken effect. Also
    /// replaces an old watch.
    pub(crate) fn acknowledge(&mut self, limit: Option<Checkpoint>) {
        let (State::Watching { opened_at }, Some(position)) = (&mut self.state, self.follower.position()) else {
            return;
        };
        if !self.follower.acknowledge(limit) {
            return;
        }
        self.follower.release_replaced();
        if self.catalog.is_current() && opened_at.elapsed() > REOPEN_AFTER {
            self.catalog.require(position.revision, None);
            self.follower.open(self.watch.clone());
            *opened_at = Instant::now();
        }
    }
}

impl State {
    fn reading(start: Start, pause: Duration) -> Self {
        let read = async move {
            sleep(pause).await;
            let started = Instant::now();
            Ok((start.read().await?, started))
        };
        Self::Reading(read.boxed_local())
    }
}
