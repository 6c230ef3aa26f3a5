//! Log positions and votes, as the engine stores them in slots.

use bytes::Bytes;
use quorate_model::envelope::{self, DecodeError, Kind};
use serde::{Deserialize, Serialize};

const SCHEMA: u8 = 1;

/// A log position that is saved in a slot: the last committed or the last purged one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogPosition {
    /// Index of the entry.
    pub index: u64,
    /// The log id of the entry, encoded by the codec.
    pub log_id: Bytes,
    /// Checksum of the record at `index`, to which the next record is chained. Used for the purged position only.
    pub(crate) checksum: u32,
}

/// Payload of a log position, schema 1. Frozen.
#[derive(Serialize, Deserialize)]
struct LogPositionV1 {
    index: u64,
    checksum: u32,
    log_id: Bytes,
}

// === impl LogPosition ===

impl LogPosition {
    pub(crate) fn seal(&self) -> Vec<u8> {
        let position = LogPositionV1 {
            index: self.index,
            checksum: self.checksum,
            log_id: self.log_id.clone(),
        };
        envelope::seal(Kind::LogId, SCHEMA, &position).expect("a log id is far shorter than the limit of an envelope")
    }

    pub(crate) fn open(bytes: &[u8]) -> Result<Self, DecodeError> {
        let envelope = envelope::open(Kind::LogId, bytes)?;
        if envelope.schema() != SCHEMA {
            return Err(envelope.unknown_schema());
        }
        let LogPositionV1 {
            index,
            checksum,
            log_id,
        } = envelope.decode()?;
        Ok(Self {
            index,
            log_id,
            checksum,
        })
    }
}

/// Puts an encoded vote into an envelope.
pub(crate) fn seal_vote(vote: &Bytes) -> Vec<u8> {
    envelope::seal(Kind::Vote, SCHEMA, vote).expect("a vote is far shorter than the limit of an envelope")
}

/// Returns the encoded vote in an envelope.
pub(crate) fn open_vote(bytes: &[u8]) -> Result<Bytes, DecodeError> {
    let envelope = envelope::open(Kind::Vote, bytes)?;
    if envelope.schema() != SCHEMA {
        return Err(envelope.unknown_schema());
    }
    envelope.decode()
}
