//! Snapshots of the state machine: building, sending, receiving and loading them.
//!
//! A received snapshot gets its final file name only when raft installs it. Until then raft may still truncate the log,
//! and a snapshot that became durable earlier would contradict the log after a power loss.

mod cache;
pub(crate) mod catch_ups;
mod cooldown;
mod receiver;
pub(crate) mod transfers;

use std::io;

use bytes::Bytes;
use futures::{Stream, StreamExt as _, stream};
use openraft::alias::SnapshotOf;
use quorate_model::{FeatureLevel, LogIndex, Term};
use quorate_state::{
    State,
    snapshot::{Decoder, Encoder, Header, LastLog, RaftMeta},
};
use quorate_storage::{CompleteSnapshot, SnapshotFile, SnapshotName, SnapshotStore};

use crate::{
    codec,
    type_config::{LeaderId, LogId, SnapshotMeta, StoredMembership, TypeConfig},
};

pub(crate) use cache::{RetainedSnapshots, SnapshotCache};
pub(crate) use receiver::SnapshotReceiver;

pub(crate) type Snapshot = SnapshotOf<TypeConfig, SnapshotData>;

/// The data of a snapshot.
#[derive(Debug)]
pub(crate) enum SnapshotData {
    /// Stored by this member.
    Stored(StoredSnapshot),
    /// Received from a peer: complete and checked, but not published.
    Received(Box<ReceivedSnapshot>),
    /// No data: the first snapshot of this member was postponed.
    Postponed,
}

/// A snapshot that this member has stored.
#[derive(Debug, Clone)]
pub(crate) struct StoredSnapshot {
    store: SnapshotStore,
    file: SnapshotFile,
}

/// A snapshot from a peer: decoded and durable, but not published.
#[derive(Debug)]
pub(crate) struct ReceivedSnapshot {
    state: State,
    complete: CompleteSnapshot,
}

// === impl SnapshotData ===

impl SnapshotData {
    /// Number of chunks; 0 for one that is not stored, which is never sent.
    pub(crate) fn chunk_count(&self) -> u64 {
        match self {
            Self::Stored(stored) => stored.file.chunks(),
            Self::Received(_) | Self::Postponed => 0,
        }
    }

    /// Feature level of the state, as far as it is known before the snapshot is installed.
    pub(crate) fn feature_level(&self) -> FeatureLevel {
        match self {
            Self::Stored(_) | Self::Postponed => FeatureLevel::ZERO,
            Self::Received(received) => received.state.feature_level(),
        }
    }

    /// Returns the chunks to send to a peer.
    pub(crate) fn into_chunks(self) -> impl Stream<Item = io::Result<Bytes>> + Send + 'static {
        match self {
            Self::Stored(stored) => stored.into_chunks().left_stream(),
            Self::Received(_) | Self::Postponed => stream::empty().right_stream(),
        }
    }
}

// === impl StoredSnapshot ===

impl StoredSnapshot {
    fn into_chunks(self) -> impl Stream<Item = io::Result<Bytes>> + Send + 'static {
        let opening = async move { Ok(self.store.open(self.file.name()).await?) };
        stream::once(opening).flat_map(|opened| match opened {
            Ok(reader) => stream::try_unfold(reader, |mut reader| async move {
                let chunk = reader.next_chunk().await?;
                Ok(chunk.map(|chunk| (chunk, reader)))
            })
            .left_stream(),
            Err(error) => stream::iter([Err(error)]).right_stream(),
        })
    }

    async fn load(self) -> io::Result<State> {
        let mut decoder = Decoder::new();
        let mut chunks = std::pin::pin!(self.into_chunks());
        while let Some(chunk) = chunks.next().await {
            decoder.push(&chunk?).map_err(damaged)?;
        }
        decoder.finish().map(|(_, state)| state).map_err(damaged)
    }

    /// Reads the raft metadata from the first chunk.
    async fn meta(&self) -> io::Result<SnapshotMeta> {
        let mut reader = self.store.open(self.file.name()).await?;
        let mut decoder = Decoder::new();
        let chunk = reader.next_chunk().await?;
        decoder.push(&chunk.unwrap_or_default()).map_err(damaged)?;
        decoder
            .header()
            .map_or_else(|| Err(damaged("the header is missing")), meta)
    }
}

pub(crate) fn meta(header: &Header) -> io::Result<SnapshotMeta> {
    let log_id = |last: &LastLog| {
        LogId::new(
            LeaderId {
                term: last.term.get(),
                node_id: last.member_id,
            },
            last.index.get(),
        )
    };
    Ok(SnapshotMeta {
        last_log_id: header.raft.last_log.as_ref().map(log_id),
        last_membership: codec::decode_membership(&header.raft.membership).map_err(damaged)?,
    })
}

/// Returns an encoder of `state`, which covers the log up to `last_log_id`.
pub(crate) fn encoder(state: &State, last_log_id: Option<LogId>, membership: &StoredMembership) -> io::Result<Encoder> {
    let raft = RaftMeta {
        last_log: last_log_id.as_ref().map(last_log),
        membership: codec::encode_membership(membership).map_err(io::Error::other)?,
    };
    Encoder::new(state, raft).map_err(io::Error::other)
}

pub(crate) fn name(header: &Header) -> SnapshotName {
    let last = header.raft.last_log.as_ref();
    SnapshotName {
        index: last.map_or(0, |last| last.index.get()),
        term: last.map_or(0, |last| last.term.get()),
    }
}

fn last_log(log_id: &LogId) -> LastLog {
    LastLog {
        term: Term::new(log_id.leader_id.term),
        member_id: log_id.leader_id.node_id,
        index: LogIndex::new(log_id.index),
    }
}

fn damaged(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}
