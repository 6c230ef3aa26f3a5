//! Snapshots: a state as a sequence of chunks. Each chunk is an envelope of at most
//! [`SNAPSHOT_CHUNK_LEN_MAX`](quorate_model::limits::SNAPSHOT_CHUNK_LEN_MAX) bytes.
//!
//! ```text
//! header · objects · objects · … · trailer
//! ```
//!
//! The header contains the log index, the number of objects and the hash of the state.
//!
//! The objects have the same order on all members: the cluster, its feature level if it is above 0, the join nonces,
//! the instances without a lease, limited drain or checks, the log time, the aging cursor if it is behind the log time,
//! the leases, their retained outcomes, the overrides, the settings of services, the guards, the other instances, the
//! probers, the enforcement of access unless it is the default, the roles, the tokens, the deadlines of checks, the
//! tokens for backups, the retained drains, the use of xDS, and the objects of the key store, in which long values are
//! split into pieces. Objects of one kind are in the order of their keys.
//!
//! The trailer contains a checksum. The schema number of each envelope is its format version. A [`Decoder`] returns a
//! state only if everything matches.

mod decoder;
mod encoder;
mod header;

use quorate_model::{InvalidValue, StateHash, envelope::DecodeError};

pub use decoder::Decoder;
pub use encoder::Encoder;
pub use header::{Header, LastLog, RaftMeta};

/// Maximum length of an encoded membership, in bytes: it has to fit into the chunk of the header.
pub const MEMBERSHIP_LEN_MAX: usize = 32 << 10;

/// Why a snapshot cannot be encoded or decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The membership does not fit into the header.
    #[error("a membership of {0} bytes is over the limit of {MEMBERSHIP_LEN_MAX}: there are too many members")]
    MembershipTooLong(usize),
    /// A chunk is longer than those of an [`Encoder`].
    #[error("a snapshot chunk of {0} bytes is over the limit: this is not a Quorate snapshot")]
    ChunkTooLong(usize),
    /// A chunk is damaged, out of order, or written by a newer version.
    #[error("cannot decode the snapshot; fetch it again or upgrade this member: {0}")]
    Unreadable(#[from] DecodeError),
    /// An object contains an invalid value.
    #[error("the snapshot contains an {0}")]
    Invalid(#[from] InvalidValue),
    /// The objects contradict each other or the header. For example, an object exists twice.
    #[error("the snapshot is inconsistent: {0}")]
    Contradiction(&'static str),
    /// The trailer does not match the chunks.
    #[error("the chunks do not match the trailer of the snapshot: fetch it again")]
    Trailer,
    /// The state does not match the header.
    #[error("the hash of the state in the snapshot is {found}, its header has {expected}: fetch it again")]
    Hash {
        /// The hash in the header.
        expected: StateHash,
        /// The hash of the decoded objects.
        found: StateHash,
    },
    /// The trailer is missing.
    #[error("the snapshot is incomplete: chunks are missing")]
    Unfinished,
    /// A chunk follows the trailer, or an error.
    #[error("a chunk follows the end of the snapshot")]
    AfterEnd,
}
