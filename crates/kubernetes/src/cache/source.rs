//! Lists a collection, and then follows it with short watches.
//!
//! A watch without events looks like a dead connection. The API server therefore has to end each watch on time, which
//! proves that all earlier events have arrived.

use std::time::Duration;

use futures::{StreamExt as _, stream};
use kube::api::WatchEvent;
use tokio::time::{Instant, sleep, timeout_at};

use crate::{
    api::{Collection, Events, Failure},
    objects::Object,
    problem::Problem,
    queue::backoff,
};

/// The API server ends each watch after this time.
const WATCH_SECONDS: u32 = 15;
const WATCH_TIME: Duration = Duration::from_secs(WATCH_SECONDS as u64);

/// A watch hangs if it has not ended this long after its time.
const GRACE: Duration = Duration::from_secs(5);

/// The longest pause before a new list, which delays the recovery from an outage.
const PAUSE_MAX: Duration = Duration::from_secs(8);

pub(super) enum Event<T> {
    /// All objects, the resource version of the list, and the time at which it was complete.
    Listed(Vec<T>, String, Instant),
    Put(T),
    Deleted(T),
    /// All changes up to this time have arrived.
    Confirmed(Instant),
    /// Changes may be missing until the next list.
    Failed(Problem),
}

struct Source<T> {
    collection: Collection,
    selector: Option<String>,
    state: State<T>,
    /// The resource version of the last event.
    version: String,
    /// The lists since the last watch that ended on time.
    lists: u32,
}

enum State<T> {
    Unlisted,
    BetweenWatches,
    Watching { events: Events<T>, ends_at: Instant },
}

/// An endless stream of the events of a collection.
pub(super) fn events<T: Object>(
    collection: Collection,
    selector: Option<String>,
) -> stream::LocalBoxStream<'static, Event<T>> {
    let source = Source {
        collection,
        selector,
        state: State::Unlisted,
        version: String::new(),
        lists: 0,
    };
    stream::unfold(source, |mut source| async { Some((source.next().await, source)) }).boxed_local()
}

impl<T: Object> Source<T> {
    async fn next(&mut self) -> Event<T> {
        loop {
            match self.step().await {
                Ok(Some(event)) => return event,
                Ok(None) => {}
                Err(failure) => {
                    let was_listed = !matches!(self.state, State::Unlisted);
                    self.state = State::Unlisted;
                    if !(was_listed && failure.is_expired()) {
                        return Event::Failed(self.collection.read_problem(&failure));
                    }
                }
            }
        }
    }

    async fn step(&mut self) -> Result<Option<Event<T>>, Failure> {
        let (events, ends_at) = match &mut self.state {
            State::Unlisted => return self.list().await.map(Some),
            State::BetweenWatches => return self.watch().await.map(|()| None),
            State::Watching { events, ends_at } => (events, *ends_at),
        };
        let event = timeout_at(ends_at + GRACE, events.next()).await;
        let event = event.map_err(|_| Failure::without_response("the watch hangs"))?;
        match event.transpose()? {
            Some(WatchEvent::Added(object) | WatchEvent::Modified(object)) => {
                object.resource_version().clone_into(&mut self.version);
                Ok(Some(Event::Put(object)))
            }
            Some(WatchEvent::Deleted(object)) => {
                object.resource_version().clone_into(&mut self.version);
                Ok(Some(Event::Deleted(object)))
            }
            Some(WatchEvent::Bookmark(bookmark)) => {
                self.version = bookmark.metadata.resource_version;
                Ok(None)
            }
            Some(WatchEvent::Error(status)) => Err(kube::Error::Api(status).into()),
            // An early end proves nothing: the connection may have been cut.
            None if Instant::now() + Duration::from_secs(1) < ends_at => {
                self.state = State::Unlisted;
                Ok(None)
            }
            None => {
                self.state = State::BetweenWatches;
                self.lists = 0;
                Ok(Some(Event::Confirmed(ends_at)))
            }
        }
    }

    /// Also opens the watch, so that a list does not count without the permission to watch.
    async fn list(&mut self) -> Result<Event<T>, Failure> {
        if self.lists > 0 {
            sleep(backoff(self.lists).min(PAUSE_MAX)).await;
        }
        self.lists = self.lists.saturating_add(1);
        let started = Instant::now();
        let (objects, version) = self.collection.list(self.selector.as_deref()).await?;
        self.version = version;
        self.watch().await?;
        Ok(Event::Listed(objects, self.version.clone(), started))
    }

    async fn watch(&mut self) -> Result<(), Failure> {
        let ends_at = Instant::now() + WATCH_TIME;
        let events = self
            .collection
            .watch(self.selector.as_deref(), &self.version, WATCH_SECONDS);
        self.state = State::Watching {
            events: events.await?,
            ends_at,
        };
        Ok(())
    }
}
