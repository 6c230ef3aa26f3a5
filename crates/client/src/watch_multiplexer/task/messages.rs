//! Handling of messages from members.

use std::{sync::Arc, time::Duration};

use quorate_model::SubscriptionId;
use quorate_proto::{
    registry::{
        self as pb,
        watch_response::{Ended, Opened, Told},
    },
    status::{self, Reason, Retry},
};
use tonic::Status;

use super::{Task, new_backoff};
use crate::{Error, revision_tracker::SeenRevision, rpc::MemberChannel, watch_multiplexer::entry::Delivery};

/// The maximum staleness of a stream while there are other members, even if none of them is known to be current.
pub(crate) const STALENESS_MAX: Duration = Duration::from_secs(15);

// === impl Task ===

impl Task {
    /// Handles a message, or the end of the stream.
    pub(super) async fn handle_message(&mut self, received: Result<Option<pb::WatchResponse>, Status>) {
        let message = match received {
            Ok(Some(message)) => message,
            Ok(None) => return self.fail_over(&unavailable("the member ended the stream")),
            Err(status) => {
                let reason = Reason::of(&status);
                self.record_retry_after(status::retry_after(&status).unwrap_or_default());
                return self.fail_over(&rejection(reason, status.message().to_owned()));
            }
        };
        let Some(payload) = message.told else {
            // An unknown message of a later version.
            return;
        };
        let is_opened = self.stream.as_ref().is_some_and(|stream| stream.is_opened);
        match (payload, SubscriptionId::try_from(message.subscription_id)) {
            (Told::Opened(opened), Err(_)) if !is_opened => self.handle_opened(opened).await,
            (_, _) if !is_opened => self.fail_over(&self.violation_error("the first message is not a header")),
            (Told::Ended(ended), Err(_)) => self.fail_over(&ended_error(ended).1),
            (payload, Ok(id)) => self.handle_event(id, payload),
            (_, Err(_)) => self.fail_over(&self.violation_error("the message has no subscription id")),
        }
    }

    async fn handle_opened(&mut self, opened: Opened) {
        let Some(stream) = self.stream.as_mut() else {
            return;
        };
        let member = Arc::clone(stream.member());
        match self.rpc.check_message::<_, ()>(&member, opened) {
            Ok(response) => {
                stream.is_opened = true;
                self.rpc.record_header(&member, &response.header);
                if self.rpc.is_left_behind(&member, &response.header).await {
                    return self.fail_over(&unavailable("the member is outdated"));
                }
                self.refresh_members(member);
            }
            Err(error) => self.fail_over(&error),
        }
    }

    fn refresh_members(&mut self, member: Arc<MemberChannel>) {
        while self.refreshing.try_join_next().is_some() {}
        if self.rpc.is_refresh_due() && self.refreshing.is_empty() {
            let rpc = Arc::clone(&self.rpc);
            self.refreshing.spawn(async move { rpc.refresh_members(&member).await });
        }
    }

    fn handle_event(&mut self, id: SubscriptionId, payload: Told) {
        // While a member sends a large state in parts, it sends nothing else.
        if matches!(payload, Told::Reset(_)) {
            self.reset_silence();
        }
        let Some(token) = self.subscriptions.get(&id).copied() else {
            return self.handle_cancelled(id, &payload);
        };
        let Some(entry) = self.entries.get_mut(&token) else {
            return;
        };
        let staleness = match payload {
            Told::Ended(ended) => return self.handle_ended(token, ended),
            Told::Progress(progress) => {
                if let Some(stream) = &self.stream {
                    self.rpc.record_progress(stream.member(), progress.staleness_ms);
                }
                progress.staleness_ms
            }
            Told::Opened(_) | Told::Reset(_) | Told::Batch(_) | Told::Loads(_) => None,
        };
        let acknowledgement = entry.requested_acknowledgement(id, &payload);
        match entry.apply(id, payload) {
            // A dropped event is not acknowledged, so that propagation barriers wait for this watcher.
            Ok(Delivery::Partial | Delivery::Dropped) => {}
            Ok(Delivery::Complete(position)) => {
                if let Some(position) = position {
                    let epoch = position.epoch;
                    let revision = position.revision;
                    self.rpc.revisions().observe(SeenRevision { epoch, revision });
                }
                self.record_success(staleness.map(Duration::from_millis));
            }
            Err(violation) => {
                let error = self.violation_error(&violation);
                if let Some(entry) = self.entries.get(&token).filter(|entry| entry.has_too_many_violations()) {
                    entry.end(error.clone());
                    self.entries.remove(&token);
                }
                self.fail_over(&error);
            }
        }
        self.send(acknowledgement);
    }

    /// Records that a complete event was received.
    fn record_success(&mut self, staleness: Option<Duration>) {
        let is_alone = self.has_no_alternative();
        let Some(stream) = self.stream.as_mut() else {
            return;
        };
        stream.has_received = true;
        self.refused_rounds = 0;
        self.backoff = new_backoff();
        let member = Arc::clone(stream.member());
        let lags = staleness.is_some_and(|staleness| staleness > STALENESS_MAX);
        if lags && !is_alone && stream.age() > STALENESS_MAX {
            return self.fail_over(&unavailable("the member lags far behind the cluster"));
        }
        self.refresh_members(member);
    }

    /// Handles a message for a subscription that was cancelled. The member may send more of them until it has read the
    /// cancellation.
    fn handle_cancelled(&mut self, id: SubscriptionId, payload: &Told) {
        match (self.unsubscribing.contains_key(&id), payload) {
            (true, Told::Ended(_)) => drop(self.unsubscribing.remove(&id)),
            (true, _) => {}
            // The member ended the subscription before it read the cancellation, and reports the end twice.
            (false, Told::Ended(_)) if id.get() <= self.last_subscription => {}
            (false, _) => self.fail_over(&self.violation_error("the subscription does not exist")),
        }
    }

    /// Handles the end of a subscription by the member.
    fn handle_ended(&mut self, token: u64, ended: Ended) {
        let (reason, error) = ended_error(ended);
        if reason.is_none_or(|reason| reason.retry() != Retry::Never) {
            return self.fail_over(&error);
        }
        if let Some(entry) = self.entries.remove(&token) {
            entry.end(error);
            if let Some(id) = entry.subscription {
                self.subscriptions.remove(&id);
            }
        }
        if self.entries.is_empty() {
            self.close(None);
        }
    }

    pub(super) fn violation_error(&self, violation: &str) -> Error {
        let endpoint = self.stream.as_ref().map(|stream| stream.member().to_string());
        Error::BadAnswer {
            endpoint: endpoint.unwrap_or_default(),
            problem: violation.to_owned(),
        }
    }
}

/// Converts the reason for an end to an error.
pub(crate) fn rejection(reason: Reason, message: String) -> Error {
    match reason.retry() {
        Retry::Never => Error::refused(reason, message),
        Retry::AnyMember | Retry::SameKeyOnly => Error::Unavailable {
            reason: Some(reason),
            message,
        },
    }
}

/// Converts the end of a subscription or stream to an error. An unknown reason, of a later version, does not apply to
/// other members.
fn ended_error(ended: Ended) -> (Option<Reason>, Error) {
    let Ended { reason, message } = ended;
    match Reason::from_word(&reason) {
        Some(reason) => (Some(reason), rejection(reason, message)),
        None => (
            None,
            unavailable(&format!("the member ended the watch: {message} ({reason})")),
        ),
    }
}

pub(crate) fn unavailable(message: &str) -> Error {
    Error::Unavailable {
        reason: None,
        message: message.to_owned(),
    }
}
