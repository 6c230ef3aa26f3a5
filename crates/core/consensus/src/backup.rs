//! Saves the state of a cluster to a snapshot file, and reads such files.
//!
//! The file has the format of the snapshot files in a data directory, byte for byte, with the same checksums.

#[cfg(test)]
mod fuzz;
mod restore;
mod saved;
mod stopped;

use std::io;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use quorate_state::{State, snapshot::Encoder};
use quorate_storage::SnapshotFramer;

use crate::Compaction;
use crate::{snapshot, state_machine::SnapshotBuilder, view::Stopping};

pub use restore::NewCluster;
pub use saved::{SavedError, SavedMember, SavedState, SnapshotSummary};

/// The state of this member at one moment, to be written to a snapshot file.
#[derive(Debug)]
pub struct Capture {
    state: State,
    encoder: Encoder,
}

/// Iterator over the bytes of a snapshot file. Each piece is encoded on demand from an immutable state.
#[derive(Debug)]
pub struct SnapshotPieces {
    encoder: Encoder,
    /// `None` once the trailer was returned.
    framer: Option<SnapshotFramer>,
    /// A piece that is already encoded and returned next.
    next: Option<Bytes>,
}

// === impl Compaction ===

impl Compaction<'_> {
    /// Captures the state at a moment after the call, with the raft metadata of a snapshot.
    #[boxed]
    pub async fn capture(&self) -> Result<Capture, Stopping> {
        let builder = self
            .consensus
            .raft()
            .with_state_machine(|machine| Box::pin(machine.builder()));
        let builder = builder.await.map_err(|_| Stopping)?;
        Capture::new(builder).map_err(|error| {
            tracing::error!(%error, "the state cannot be captured");
            Stopping
        })
    }
}

// === impl Capture ===

impl Capture {
    fn new(builder: SnapshotBuilder) -> io::Result<Self> {
        let (state, encoder) = builder.into_encoder()?;
        Ok(Self { state, encoder })
    }

    /// The captured state.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Returns the pieces of the snapshot file.
    pub fn into_pieces(self) -> SnapshotPieces {
        let (framer, begin) = SnapshotFramer::begin(snapshot::name(self.encoder.header()));
        SnapshotPieces {
            encoder: self.encoder,
            framer: Some(framer),
            next: Some(begin),
        }
    }
}

// === impl SnapshotPieces ===

impl Iterator for SnapshotPieces {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        if let Some(encoded) = self.next.take() {
            return Some(encoded);
        }
        let Some(chunk) = self.encoder.next() else {
            return self.framer.take().map(SnapshotFramer::end);
        };
        let framer = self.framer.as_mut()?;
        let head = framer.before_chunk(&chunk);
        Some([&head, chunk.as_ref()].concat().into())
    }
}
