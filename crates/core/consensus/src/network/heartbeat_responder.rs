//! Responds to heartbeats without waiting for the disk.
//!
//! Raft responds to no heartbeat while it syncs a vote, or while the queue of the log is full. But the leader concludes
//! only that this member has not voted for a later leader. Every vote is in the log before any member learns of it, so
//! the vote in the log proves that, even while it is being synced. The response names no entry, so it acknowledges none.

use std::pin::pin;

use futures::{Stream, StreamExt as _, stream};
use openraft::{
    errors::Fatal,
    raft::{AppendEntriesRequest, AppendResult},
};
use quorate_proto::peer as pb;
use tokio::time::Instant;

use super::wire;
use crate::{handle::Consensus, type_config::TypeConfig};

type Heartbeat = AppendEntriesRequest<TypeConfig>;

/// Returns the responses to a stream of heartbeats.
pub(super) fn respond(
    consensus: Consensus,
    heartbeats: impl Stream<Item = Heartbeat> + Unpin,
) -> impl Stream<Item = Result<AppendResult<TypeConfig>, Fatal<TypeConfig>>> {
    let start = (consensus, heartbeats, Instant::now());
    stream::unfold(start, |(consensus, mut heartbeats, mut next_for_raft)| async move {
        let heartbeat = heartbeats.next().await?;
        let response = if confirms(&consensus, &heartbeat) {
            // Raft needs heartbeats only for its timers, and reads cause thousands in a second.
            if Instant::now() >= next_for_raft {
                next_for_raft = Instant::now() + consensus.timing().heartbeat / 4;
                consensus.deliver(heartbeat);
            }
            Ok(Ok(None))
        } else {
            pin!(consensus.raft().stream_append(stream::iter([heartbeat])))
                .next()
                .await?
        };
        Some((response, (consensus, heartbeats, next_for_raft)))
    })
}

/// Returns a function that records the confirmation in each request of one stream, when it arrives.
pub(super) fn note_confirmations(consensus: Consensus) -> impl FnMut(&pb::AppendRequest) {
    let mut last_arrival = None;
    move |request| {
        let confirmations = &consensus.health().confirmations;
        if let Some(previous_arrival) = last_arrival.replace(confirmations.clock.now())
            && let Some(message) = request.confirmation
            && let Some(confirmation) = wire::confirmation_from_wire(message, previous_arrival)
        {
            confirmations.last.send_replace(Some(confirmation));
        }
    }
}

/// Whether this member has no later vote, and still has what it acknowledged to the sender. Otherwise raft decides.
fn confirms(consensus: &Consensus, heartbeat: &Heartbeat) -> bool {
    let Some(vote) = consensus.newest_vote().filter(|_| heartbeat.entries.is_empty()) else {
        return false;
    };
    match heartbeat.prev_log_id {
        None => vote <= heartbeat.vote,
        Some(acknowledged) => vote == heartbeat.vote && consensus.log().last() >= Some(acknowledged.index),
    }
}
