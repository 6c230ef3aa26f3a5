//! Checks writes that waited for their propagation: all watchers that were not named as laggards must have received the
//! change.

use std::time::Duration;

use crate::{
    checker::Violation,
    watching::record::{Barrier, RecordedEvent, WatchRecord, Watcher, WatcherEvent},
};

/// How long a disconnected session counts: the 15 seconds of the contract, less the tolerance of clocks.
const SESSION_GRACE: Duration = Duration::from_secs(14);

/// State of a watcher when a write was reported as propagated.
enum WatcherPosition {
    /// It did not have to receive the change.
    NotRequired,
    /// It was at this revision, and had to receive the change.
    At(u64),
}

/// Compares all watchers with all barriers. Returns how often a watcher had to receive a change.
pub(super) fn check(watch_record: &WatchRecord) -> Result<usize, Violation> {
    let mut required = 0;
    for barrier in &watch_record.barriers {
        let unnamed = watch_record.watchers.iter().filter(|watcher| {
            let is_affected = watcher.watched.scope.covers(&barrier.key.service_key());
            is_affected && !barrier.sessions.contains(&watcher.session)
        });
        if barrier.unnamed > 0 {
            // The response does not name all laggards, so that nothing is known about the other watchers.
            continue;
        }
        for watcher in unnamed {
            let WatcherPosition::At(revision) = position(watcher, barrier) else {
                continue;
            };
            required += 1;
            if revision < barrier.at.revision {
                return Err(missed(watcher, barrier, revision));
            }
        }
    }
    Ok(required)
}

/// State of a watcher at the time of the response.
fn position(watcher: &Watcher, barrier: &Barrier) -> WatcherPosition {
    let mut revision = None;
    // A listed member stands for all sessions that it had during the wait. Another member that responded before such a
    // session arrived cannot list it.
    let (mut is_at_laggard, mut has_left_laggard) = (false, false);
    // When the stream broke, and whether the watcher is subscribed.
    let (mut disconnected, mut is_subscribed) = (None, false);
    for event in watcher.events.iter().take_while(|it| it.sequence < barrier.returned) {
        match &event.event {
            WatcherEvent::Subscribed { member, .. } => {
                has_left_laggard |= is_at_laggard && event.sequence > barrier.called;
                is_at_laggard = barrier.members.contains(member);
            }
            WatcherEvent::Reset { at, .. } | WatcherEvent::Batch { at, .. } | WatcherEvent::Progress { at } => {
                if at.epoch == barrier.at.epoch {
                    revision = revision.max(Some(at.revision));
                }
                // A watcher that subscribed later begins with a later state.
                is_subscribed |= event.sequence < barrier.called;
                disconnected = None;
            }
            WatcherEvent::Disconnected => disconnected = Some(event),
            WatcherEvent::Closed | WatcherEvent::Ended(_) => is_subscribed = false,
            WatcherEvent::Acknowledged { .. } | WatcherEvent::Invalid(_) => {}
        }
    }
    let is_required = is_subscribed && disconnected.is_none_or(|event| is_recent(event, barrier));
    match revision {
        Some(revision) if is_required && !is_at_laggard && !has_left_laggard => WatcherPosition::At(revision),
        Some(_) | None => WatcherPosition::NotRequired,
    }
}

/// Whether a stream broke so recently that its session still counted at the time of the response.
fn is_recent(disconnected: &RecordedEvent, barrier: &Barrier) -> bool {
    barrier.returned_at.saturating_sub(disconnected.at) < SESSION_GRACE
}

fn missed(watcher: &Watcher, barrier: &Barrier, revision: u64) -> Violation {
    let mut proof = vec![
        watcher.to_string(),
        format!(
            "a write of {} reported the propagation of {}, except to the members {:?} and the sessions {:?}",
            barrier.key, barrier.at, barrier.members, barrier.sessions
        ),
        format!("the watcher was at {revision} at the time of the response, and was not named"),
    ];
    let around = watcher
        .events
        .iter()
        .rev()
        .skip_while(|event| event.sequence > barrier.returned);
    proof.extend(around.take(5).map(ToString::to_string));
    Violation {
        what: "a write was reported as propagated too early".to_owned(),
        proof,
    }
}
