//! Watches of services.

use std::{
    future::poll_fn,
    pin::Pin,
    task::{Context, Poll},
};

use quorate_model::{Filter, NamePrefix, ServiceName, WatchScope, WatchTarget};
use tokio::time::timeout;
use tokio_stream::Stream;

use crate::{
    Client, Error,
    watch_multiplexer::{AckPosition, CLOSE_TIMEOUT, QueuedEvent, WatchHandle},
};

mod event;
mod parse;

pub use event::{InstanceLoad, ResetReason, WatchChange, WatchEvent, WatchPosition};

/// Configures a [`Watcher`]. Created by [`Client::watch`], [`Client::watch_prefix`] and [`Client::watch_namespace`].
#[derive(Debug, Clone)]
pub struct WatchBuilder {
    client: Client,
    target: WatchTarget,
    from: Option<WatchPosition>,
    loads: bool,
    mirror: bool,
    manual_acks: bool,
}

/// Receives the changes of services: first the complete state, then each change exactly once, ordered by revision, with
/// all changes of a revision in one event.
///
/// If a member fails, the watcher automatically resumes through another one, without lost, repeated or reordered
/// events. If that is impossible, it receives a [`WatchEvent::Reset`], which replaces the whole state. While no member
/// responds, there are no events. A [`WatchEvent::Progress`] confirms that there were no changes.
///
/// ```no_run
/// # use quorate_client::{Client, Error, WatchChange, WatchEvent, model::{Filter, ServiceName}};
/// # async fn example(client: Client, service: ServiceName) -> Result<(), Error> {
/// let mut watcher = client.watch(&service, Filter::default()).open();
/// loop {
///     match watcher.next().await? {
///         WatchEvent::Reset { instances, .. } => println!("{} instances", instances.len()),
///         WatchEvent::Batch { revision, changes, .. } => {
///             for change in changes {
///                 match change {
///                     WatchChange::Put(instance) => println!("{revision}: put {}", instance.key()),
///                     WatchChange::Deleted(key) => println!("{revision}: deleted {key}"),
///                     other => println!("{revision}: {other:?}"),
///                 }
///             }
///         }
///         _ => {}
///     }
/// }
/// # }
/// ```
///
/// A watcher is also a [`Stream`]. All watchers of a client and its clones, at most 1,000, share one connection.
///
/// # Acknowledgement
///
/// Writes with a propagation barrier, see [`Client::with_propagation`], wait until all watchers have applied them. An
/// event returned by [`next`](Self::next) counts as applied when the next one is requested, so apply it before that. If
/// this takes longer, see [`WatchBuilder::acknowledge_by_hand`].
///
/// # Shutdown
///
/// A watch only fails if the cluster rejects it permanently. [`close`](Self::close) ends it, and so does dropping the
/// watcher while the runtime continues. If the process exits without either, propagation barriers wait for this watcher
/// until a timeout.
#[derive(Debug)]
#[must_use = "the watch ends when this is dropped"]
pub struct Watcher {
    handle: WatchHandle,
    manual_acks: bool,
    /// The last returned event, if it is not acknowledged yet.
    unacknowledged: Option<AckPosition>,
    position: Option<WatchPosition>,
    /// Whether the [`Stream`] has returned the error.
    is_over: bool,
}

/// The events that a [`Watcher`] had returned at some time. See [`Watcher::checkpoint`].
#[derive(Debug, Clone, Copy)]
pub struct WatchCheckpoint(AckPosition);

// === impl Client ===

impl Client {
    /// Starts to configure a watch of the instances that match `filter`: by default the available ones. The service
    /// need not exist. See [`Watcher`].
    #[must_use]
    pub fn watch(&self, service: &ServiceName, filter: Filter) -> WatchBuilder {
        WatchBuilder::new(self, WatchScope::Service(self.service_key(service)), filter)
    }

    /// As [`watch`](Self::watch), for all services of the namespace with names that start with `prefix`.
    #[must_use]
    pub fn watch_prefix(&self, prefix: NamePrefix, filter: Filter) -> WatchBuilder {
        WatchBuilder::new(self, WatchScope::Prefix(self.namespace.clone(), prefix), filter)
    }

    /// As [`watch`](Self::watch), for all services of the namespace.
    #[must_use]
    pub fn watch_namespace(&self, filter: Filter) -> WatchBuilder {
        WatchBuilder::new(self, WatchScope::Namespace(self.namespace.clone()), filter)
    }
}

// === impl WatchBuilder ===

impl WatchBuilder {
    fn new(client: &Client, scope: WatchScope, filter: Filter) -> Self {
        Self {
            client: client.clone(),
            target: WatchTarget { scope, filter },
            from: None,
            loads: false,
            mirror: false,
            manual_acks: false,
        }
    }

    /// Resumes from a position of an earlier watch with the same scope and filter: only later changes are received, not
    /// the complete state. If that is impossible, the first event is a [`WatchEvent::Reset`] with the reason.
    #[must_use]
    pub fn from(mut self, position: WatchPosition) -> Self {
        self.from = Some(position);
        self
    }

    /// Also receives the load of the instances, as [`WatchEvent::Loads`].
    #[must_use]
    pub fn with_loads(mut self) -> Self {
        self.loads = true;
        self
    }

    /// Disables automatic acknowledgement, for applications that apply events asynchronously. They have to call
    /// [`Watcher::acknowledge`]. Without acknowledgements, writes with a propagation barrier wait until a timeout.
    #[must_use]
    pub fn acknowledge_by_hand(mut self) -> Self {
        self.manual_acks = true;
        self
    }

    /// Marks the watch as that of a mirror: writes keep waiting for it for a while after it has ended.
    #[doc(hidden)]
    #[must_use]
    pub fn for_mirror(mut self) -> Self {
        self.mirror = true;
        self
    }

    /// Starts the watch. It runs in the background until the watcher is dropped.
    ///
    /// # Panics
    ///
    /// If called outside of a tokio runtime.
    pub fn open(self) -> Watcher {
        let Self {
            client,
            target,
            from,
            loads,
            mirror,
            manual_acks,
        } = self;
        Watcher {
            handle: client.watches.watch(&client.rpc, target, from, loads, mirror),
            manual_acks,
            unacknowledged: None,
            position: from,
            is_over: false,
        }
    }
}

// === impl Watcher ===

impl Watcher {
    /// Returns the next event. Waits as long as necessary. Cancel safe. Acknowledges the previous event, unless that
    /// was disabled.
    ///
    /// # Errors
    ///
    /// [`Error::AccessDenied`] if the client needs another token or role, [`Error::Refused`] if the cluster rejects the
    /// watch permanently, [`Error::BadAnswer`] if no member sends events
    /// that this version understands, [`Error::InvalidArgument`] if the client has too many watches, and
    /// [`Error::Unavailable`] if the runtime of the watch has ended. All later calls return the same error.
    pub async fn next(&mut self) -> Result<WatchEvent, Error> {
        poll_fn(|context| self.poll_event(context)).await
    }

    /// Acknowledges all events returned so far.
    pub fn acknowledge(&mut self) {
        if let Some(position) = self.unacknowledged.take() {
            self.handle.acknowledge(position);
        }
    }

    /// Marks the events returned so far, so that they can be acknowledged while later ones are still being applied.
    /// Absent if [`acknowledge`](Self::acknowledge) would have no effect.
    pub fn checkpoint(&self) -> Option<WatchCheckpoint> {
        self.unacknowledged.map(WatchCheckpoint)
    }

    /// Acknowledges the events up to a checkpoint of this watcher. Pass checkpoints in the order of their creation.
    pub fn acknowledge_checkpoint(&self, checkpoint: WatchCheckpoint) {
        self.handle.acknowledge(checkpoint.0);
    }

    /// Returns the position of the last returned event, for [`WatchBuilder::from`]. Absent before the first event.
    pub fn position(&self) -> Option<WatchPosition> {
        self.position
    }

    /// Ends the watch: acknowledges the last event, and waits briefly until the member has ended the subscription.
    pub async fn close(mut self) {
        if !self.manual_acks {
            self.acknowledge();
        }
        // If the member does not respond in time, the application need not care.
        let _timed_out = timeout(CLOSE_TIMEOUT, self.handle.close()).await;
    }

    /// Returns the next event without acknowledging the previous one.
    pub(crate) fn poll_item(&mut self, context: &mut Context<'_>) -> Poll<Result<QueuedEvent, Error>> {
        self.handle.poll_next(context).map_ok(|item| {
            self.position = item.event.position().or(self.position);
            item
        })
    }

    /// Acknowledges all events up to this position. The member learns that when it sends a progress marker.
    pub(crate) fn acknowledge_up_to(&self, position: AckPosition) {
        self.handle.acknowledge_on_request(position);
    }

    fn poll_event(&mut self, context: &mut Context<'_>) -> Poll<Result<WatchEvent, Error>> {
        if !self.manual_acks
            && let Some(position) = self.unacknowledged.take()
        {
            self.acknowledge_up_to(position);
        }
        self.poll_item(context).map_ok(|item| {
            self.unacknowledged = item.ack.or(self.unacknowledged);
            item.event
        })
    }
}

impl Stream for Watcher {
    type Item = Result<WatchEvent, Error>;

    /// Ends after an error.
    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let watcher = self.get_mut();
        if watcher.is_over {
            return Poll::Ready(None);
        }
        watcher.poll_event(context).map(|event| {
            watcher.is_over = event.is_err();
            Some(event)
        })
    }
}
