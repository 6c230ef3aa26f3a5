//! Trait for encoding openraft's values. Implemented next to the raft type configuration.

use std::fmt;

use bytes::Bytes;
use openraft::{
    RaftTypeConfig,
    alias::{LogIdOf, VoteOf},
};

/// Encodes the raft types of `C`.
///
/// The encodings are on-disk formats: versioned, frozen, and independent of openraft's serde. Storage adds checksums
/// and lengths, so that a decoder receives only bytes that an encoder wrote.
pub trait EntryCodec<C: RaftTypeConfig>: Send + Sync + 'static {
    /// Encodes an entry with its log id and payload. At most [`ENTRY_LEN_MAX`](crate::ENTRY_LEN_MAX) bytes.
    fn encode_entry(entry: &C::Entry) -> Result<Bytes, CodecError>;

    /// Decodes an entry. The entry may hold slices of `bytes`.
    fn decode_entry(bytes: Bytes) -> Result<C::Entry, CodecError>;

    /// Encodes a log id.
    fn encode_log_id(log_id: &LogIdOf<C>) -> Result<Bytes, CodecError>;

    /// Decodes a log id.
    fn decode_log_id(bytes: &[u8]) -> Result<LogIdOf<C>, CodecError>;

    /// Encodes a vote.
    fn encode_vote(vote: &VoteOf<C>) -> Result<Bytes, CodecError>;

    /// Decodes a vote.
    fn decode_vote(bytes: &[u8]) -> Result<VoteOf<C>, CodecError>;
}

/// A raft value could not be encoded or decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("cannot encode or decode a raft value: {problem}")]
pub struct CodecError {
    problem: String,
}

// === impl CodecError ===

impl CodecError {
    /// Creates an error with the message `problem`.
    pub fn new(problem: impl fmt::Display) -> Self {
        Self {
            problem: problem.to_string(),
        }
    }
}
