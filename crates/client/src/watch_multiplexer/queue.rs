//! The queue between the task and a watcher: events in one direction, acknowledgements in the other.

use std::{
    collections::VecDeque,
    task::{Context, Poll, Waker},
};

use parking_lot::{Mutex, MutexGuard};
use quorate_model::{Revision, SubscriptionId};
use tokio::time::Instant;

use crate::{Error, WatchEvent};

/// The maximum number of queued instances and changes, in addition to one event of any size. For a slower watcher,
/// further events are discarded, and the watch resumes from the last queued event later.
const WAITING_MAX: usize = 16_384;

/// One of this many acknowledgements is sent without a request. A member sends a progress marker only after all pending
/// changes, so a watcher that stays behind receives none.
const DEFERRALS_MAX: usize = 16;

/// The queue between the task and a watcher.
#[derive(Debug, Default)]
pub(crate) struct EventQueue(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    items: VecDeque<QueuedEvent>,
    /// The weight of all queued events.
    weight: usize,
    /// The error that ended the watch.
    ended: Option<Error>,
    waker: Option<Waker>,
    /// The newest acknowledged position that the task has not read yet.
    acknowledged: Option<AckPosition>,
    /// The newest position that was passed to the task.
    reported: Option<AckPosition>,
    /// A newer applied position, which the member has not requested yet.
    deferred: Option<AckPosition>,
    /// The deferred acknowledgements since the last request or report.
    deferrals: usize,
    /// The position of the last progress marker or reset. A propagation barrier may wait for any revision up to it.
    requested: Option<AckPosition>,
    /// Whether the task was notified and has not checked the queue yet.
    check_requested: bool,
    /// Whether the task waits until the queue is empty.
    is_behind: bool,
}

/// A queued event.
#[derive(Debug)]
pub(crate) struct QueuedEvent {
    pub(crate) event: WatchEvent,
    pub(crate) subscription: SubscriptionId,
    /// The position that acknowledges it. Absent for events without a revision.
    pub(crate) ack: Option<AckPosition>,
    /// When it was received.
    pub(crate) received_at: Instant,
}

/// A position to acknowledge. Only valid on the subscription that sent it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct AckPosition {
    pub(crate) subscription: SubscriptionId,
    pub(crate) revision: Revision,
}

/// An event from the queue, and whether the task has to check the queue.
#[derive(Debug)]
pub(crate) struct TakenEvent {
    pub(crate) item: QueuedEvent,
    pub(crate) needs_check: bool,
}

// === impl EventQueue ===

impl EventQueue {
    /// Adds an event. Returns false if the queue is full. The task is notified when it is empty.
    pub(super) fn push(&self, item: QueuedEvent) -> bool {
        let mut state = self.state();
        let weight = item.event.weight();
        let is_progress = |item: &QueuedEvent| matches!(item.event, WatchEvent::Progress { .. });
        if is_progress(&item) && state.items.back().is_some_and(is_progress) {
            // The newer progress marker includes the older one.
            state.items.pop_back();
            state.weight -= weight;
        } else if !state.items.is_empty() && state.weight + weight > WAITING_MAX {
            state.is_behind = true;
            return false;
        }
        state.weight += weight;
        state.items.push_back(item);
        state.wake();
        true
    }

    /// Ends the watch with an error.
    pub(super) fn end(&self, error: Error) {
        let mut state = self.state();
        state.ended.get_or_insert(error);
        state.wake();
    }

    /// Returns the newest acknowledged position if it has changed, and whether a slow watcher has emptied the queue.
    pub(super) fn check(&self) -> (Option<AckPosition>, bool) {
        let mut state = self.state();
        state.check_requested = false;
        let catches_up = state.is_behind && state.items.is_empty();
        if catches_up {
            state.is_behind = false;
        }
        (state.acknowledged.take(), catches_up)
    }

    /// Whether the task waits until the queue is empty.
    pub(super) fn is_behind(&self) -> bool {
        self.state().is_behind
    }

    /// Returns the next event, or the error that ended the watch.
    pub(crate) fn poll_pop(&self, context: &mut Context<'_>) -> Poll<Result<TakenEvent, Error>> {
        let mut state = self.state();
        let Some(item) = state.items.pop_front() else {
            if let Some(error) = &state.ended {
                return Poll::Ready(Err(error.clone()));
            }
            state.waker = Some(context.waker().clone());
            return Poll::Pending;
        };
        state.weight -= item.event.weight();
        let needs_check = state.is_behind && state.items.is_empty() && state.request_check();
        Poll::Ready(Ok(TakenEvent { item, needs_check }))
    }

    /// Acknowledges a position. Returns whether the task has to check the queue.
    pub(crate) fn acknowledge(&self, position: AckPosition) -> bool {
        self.state().report(position)
    }

    /// Like [`Self::acknowledge`], but defers the acknowledgement until the member requests one.
    pub(crate) fn acknowledge_on_request(&self, position: AckPosition) -> bool {
        let mut state = self.state();
        state.deferrals += 1;
        if state.is_requested() || state.deferrals >= DEFERRALS_MAX {
            return state.report(position);
        }
        state.deferred = (state.reported != Some(position)).then_some(position);
        false
    }

    /// Records a progress marker or a reset. Returns the deferred position, which the task has to send: a barrier must
    /// not wait for a watcher that has applied its write, and is busy with a later event.
    pub(super) fn request_acknowledgement(&self, at: AckPosition) -> Option<AckPosition> {
        let mut state = self.state();
        state.requested = Some(at);
        state.deferrals = 0;
        let deferred = state.deferred.take().filter(|deferred| at.covers(*deferred))?;
        state.reported = Some(deferred);
        Some(deferred)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}

// === impl AckPosition ===

impl AckPosition {
    fn covers(self, other: Self) -> bool {
        self.subscription == other.subscription && self.revision >= other.revision
    }
}

// === impl State ===

impl State {
    fn is_requested(&self) -> bool {
        let is_open = |requested| self.reported.is_none_or(|reported| !reported.covers(requested));
        self.requested.is_some_and(is_open)
    }

    /// Passes a position to the task. Returns whether the task has to be notified.
    fn report(&mut self, position: AckPosition) -> bool {
        self.acknowledged = Some(position);
        self.reported = Some(position);
        self.deferred = None;
        self.deferrals = 0;
        self.request_check()
    }

    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// Returns whether the task has to be notified. One notification at a time is enough.
    fn request_check(&mut self) -> bool {
        !std::mem::replace(&mut self.check_requested, true)
    }
}
