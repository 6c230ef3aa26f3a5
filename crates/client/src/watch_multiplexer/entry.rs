//! The state of one watch in the task.

use std::{sync::Arc, time::Duration};

use quorate_model::{Revision, SubscriptionId, WatchTarget};
use quorate_proto::{
    registry::watch_response::Told,
    request::watch::{ResumePoint, Subscribe, WatchMessage},
};
use tokio::time::Instant;

use super::{
    AckPosition, NewWatch, QueuedEvent,
    queue::EventQueue,
    resume_state::{ResumeState, Violation},
};
use crate::{Error, WatchEvent, WatchPosition};

/// The number of consecutive contract violations at the same position after which a watch fails. They may be on
/// different members: then no member sends what this version understands.
const VIOLATIONS_MAX: u32 = 8;

/// The shortest timeout for the first message of a subscription. A member that lags behind first waits up to 5 s to
/// catch up.
pub(crate) const FIRST_MESSAGE_TIMEOUT_MIN: Duration = Duration::from_secs(7);

/// A watch.
#[derive(Debug)]
pub(super) struct Entry {
    target: WatchTarget,
    loads: bool,
    mirror: bool,
    queue: Arc<EventQueue>,
    resume: ResumeState,
    /// The id of its subscription on the current stream, if there is one.
    pub(super) subscription: Option<SubscriptionId>,
    /// The time of the last message, or when the member could first have sent one.
    last_received: Instant,
    /// Whether the member has sent anything on this subscription.
    has_received: bool,
    /// The position of the last contract violation, and the number of consecutive ones there.
    violations: (Option<WatchPosition>, u32),
}

/// The result of a received message.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Delivery {
    /// The event is incomplete. More messages follow.
    Partial,
    /// The event is complete, and was queued.
    Complete(Option<WatchPosition>),
    /// The event was discarded because the queue is full. The watch resumes from the last queued event when the queue
    /// is empty.
    Dropped,
}

// === impl Entry ===

impl Entry {
    pub(super) fn new(watch: NewWatch) -> Self {
        let NewWatch {
            target,
            from,
            loads,
            mirror,
            queue,
            token: _,
        } = watch;
        Self {
            resume: ResumeState::new(target.scope.clone(), from),
            target,
            loads,
            mirror,
            queue,
            subscription: None,
            last_received: Instant::now(),
            has_received: false,
            violations: (None, 0),
        }
    }

    pub(super) fn queue(&self) -> &EventQueue {
        &self.queue
    }

    /// Returns the request that resumes the watch with a new subscription.
    pub(super) fn subscribe(&mut self, id: SubscriptionId) -> WatchMessage {
        self.resume.discard_partial();
        self.subscription = Some(id);
        self.has_received = false;
        self.reset_silence();
        WatchMessage::Subscribe(Subscribe {
            id,
            watched: self.target.clone(),
            from: self.resume.cursor().map(|position| ResumePoint {
                epoch: Some(position.epoch),
                revision: position.revision,
            }),
            loads: self.loads,
            mirror: self.mirror,
        })
    }

    /// Restarts the timeout for messages.
    pub(super) fn reset_silence(&mut self) {
        self.last_received = Instant::now();
    }

    /// Returns when the member counts as unresponsive, with this timeout.
    pub(super) fn silence_deadline(&self, timeout: Duration) -> Instant {
        let timeout = if self.has_received {
            timeout
        } else {
            timeout.max(FIRST_MESSAGE_TIMEOUT_MIN)
        };
        self.last_received + timeout
    }

    /// Returns the deferred acknowledgement, if a message of the member requests it.
    pub(super) fn requested_acknowledgement(&self, id: SubscriptionId, message: &Told) -> Option<WatchMessage> {
        let revision = match message {
            Told::Progress(progress) => progress.revision,
            Told::Reset(reset) => reset.revision,
            Told::Opened(_) | Told::Batch(_) | Told::Ended(_) | Told::Loads(_) => return None,
        };
        let requested = AckPosition {
            subscription: id,
            revision: Revision::new(revision),
        };
        let revision = self.queue.request_acknowledgement(requested)?.revision;
        Some(WatchMessage::Acknowledge { id, revision })
    }

    /// Handles a message of the member.
    pub(super) fn apply(&mut self, id: SubscriptionId, message: Told) -> Result<Delivery, Violation> {
        let previous = self.resume.cursor();
        let now = Instant::now();
        self.last_received = now;
        self.has_received = true;
        if self.queue.is_behind() {
            return Ok(Delivery::Dropped);
        }
        let event = match self.resume.apply(message) {
            Ok(Some(event)) => event,
            Ok(None) => return Ok(Delivery::Partial),
            Err(violation) => {
                self.violations = match self.violations {
                    (position, count) if position == previous => (position, count + 1),
                    _ => (previous, 1),
                };
                return Err(violation);
            }
        };
        let position = event.position();
        if matches!(event, WatchEvent::Loads(_)) && !self.loads {
            // Loads were not requested.
            return Ok(Delivery::Partial);
        }
        let ack = position.map(|position| AckPosition {
            subscription: id,
            revision: position.revision,
        });
        let queued = QueuedEvent {
            event,
            subscription: id,
            ack,
            received_at: now,
        };
        if self.queue.push(queued) {
            return Ok(Delivery::Complete(position));
        }
        self.resume.rewind(previous);
        Ok(Delivery::Dropped)
    }

    /// Whether the members repeatedly violated the contract at the same position.
    pub(super) fn has_too_many_violations(&self) -> bool {
        self.violations.1 >= VIOLATIONS_MAX
    }

    /// Ends the watch with an error.
    pub(super) fn end(&self, error: Error) {
        self.queue.end(error);
    }
}
