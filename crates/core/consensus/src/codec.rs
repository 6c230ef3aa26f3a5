//! Encoding of raft log entries, log ids, votes and memberships on disk.
//!
//! The formats are defined here and frozen. openraft's serde layouts are not used, because they may change between
//! releases. Each value is a schema byte followed by the bincode encoding of a struct that never changes. Commands keep
//! the bytes that the proposer encoded, so that all members store the same bytes.

use bincode::Options as _;
use bytes::Bytes;
use openraft::EntryPayload;
use quorate_model::LogTime;
use quorate_storage::{CodecError, ENTRY_LEN_MAX, EntryCodec};
use serde::{Deserialize, Serialize};

use crate::type_config::{EncodedCommand, Entry, LeaderId, LogId, Payload, TypeConfig, Vote};

mod cause;
mod membership;

pub(crate) use cause::{decode_cause, encode_cause};
use membership::{MembershipV1, MembershipV2, MembershipV3, MembershipV4, has_name, has_spare_or_zone, has_successor};
pub(crate) use membership::{decode_membership, encode_membership};

/// Schema of the formats in this file.
const SCHEMA: u8 = 1;

/// Schema of an entry that is followed by its wall-clock time and its encoded cause.
const TIMED_SCHEMA: u8 = 2;

/// Encodes the raft values of [`TypeConfig`] for the log.
#[derive(Debug, Clone, Copy)]
pub struct Codec;

impl EntryCodec<TypeConfig> for Codec {
    fn encode_entry(entry: &Entry) -> Result<Bytes, CodecError> {
        let payload = match &entry.payload.content {
            EntryPayload::Blank => PayloadV1::Blank,
            EntryPayload::Normal(command) if command.stamp() == LogTime::ZERO => {
                PayloadV1::Command(command.as_bytes().clone())
            }
            EntryPayload::Normal(command) => PayloadV1::StampedCommand {
                stamp_ms: command.stamp().as_ms(),
                bytes: command.as_bytes().clone(),
            },
            EntryPayload::Membership(membership) if has_spare_or_zone(membership) => {
                PayloadV1::MembershipV4(membership.into())
            }
            EntryPayload::Membership(membership) if has_name(membership) => PayloadV1::MembershipV3(membership.into()),
            EntryPayload::Membership(membership) if has_successor(membership) => {
                PayloadV1::MembershipV2(membership.into())
            }
            EntryPayload::Membership(membership) => PayloadV1::Membership(membership.into()),
        };
        let stored = EntryV1 {
            log_id: (&entry.log_id).into(),
            payload,
        };
        match (entry.payload.wall_ms, entry.payload.cause.clone()) {
            (0, None) => encode(&stored),
            (wall_ms, cause) => encode_as(TIMED_SCHEMA, &(stored, wall_ms, encode_cause(cause))),
        }
    }

    fn decode_entry(bytes: Bytes) -> Result<Entry, CodecError> {
        let (entry, wall_ms, cause) = if bytes.first() == Some(&TIMED_SCHEMA) {
            let (entry, wall_ms, cause): (EntryV1<&[u8]>, u64, &[u8]) = decode_as(TIMED_SCHEMA, &bytes)?;
            (entry, wall_ms, decode_cause(cause)?)
        } else {
            (decode(&bytes)?, 0, None)
        };
        // The command is a slice of the input, not a copy.
        let command = |stamp, command| EntryPayload::Normal(EncodedCommand::new(stamp, bytes.slice_ref(command)));
        let content = match entry.payload {
            PayloadV1::Blank => EntryPayload::Blank,
            PayloadV1::Command(bytes) => command(LogTime::ZERO, bytes),
            PayloadV1::StampedCommand { stamp_ms, bytes } => command(LogTime::from_ms(stamp_ms), bytes),
            PayloadV1::Membership(membership) => EntryPayload::Membership(membership.try_into()?),
            PayloadV1::MembershipV2(membership) => EntryPayload::Membership(membership.try_into()?),
            PayloadV1::MembershipV3(membership) => EntryPayload::Membership(membership.try_into()?),
            PayloadV1::MembershipV4(membership) => EntryPayload::Membership(membership.try_into()?),
        };
        Ok(Entry {
            log_id: entry.log_id.into(),
            payload: Payload {
                content,
                wall_ms,
                cause,
            },
        })
    }

    fn encode_log_id(log_id: &LogId) -> Result<Bytes, CodecError> {
        encode(&LogIdV1::from(log_id))
    }

    fn decode_log_id(bytes: &[u8]) -> Result<LogId, CodecError> {
        decode::<LogIdV1>(bytes).map(Into::into)
    }

    fn encode_vote(vote: &Vote) -> Result<Bytes, CodecError> {
        let leader_id = &vote.leader_id;
        encode(&VoteV1 {
            term: leader_id.term,
            member_id: leader_id.node_id,
            committed: vote.committed,
        })
    }

    fn decode_vote(bytes: &[u8]) -> Result<Vote, CodecError> {
        let vote: VoteV1 = decode(bytes)?;
        let leader_id = LeaderId {
            term: vote.term,
            node_id: vote.member_id,
        };
        Ok(Vote {
            leader_id,
            committed: vote.committed,
        })
    }
}

fn options() -> impl bincode::Options {
    bincode::DefaultOptions::new().with_limit(ENTRY_LEN_MAX as u64)
}

fn encode(value: &impl Serialize) -> Result<Bytes, CodecError> {
    encode_as(SCHEMA, value)
}

fn encode_as(schema: u8, value: &impl Serialize) -> Result<Bytes, CodecError> {
    let len = options().serialized_size(value).map_err(CodecError::new)?;
    let mut bytes = Vec::with_capacity(1 + usize::try_from(len).map_err(CodecError::new)?);
    bytes.push(schema);
    options().serialize_into(&mut bytes, value).map_err(CodecError::new)?;
    Ok(bytes.into())
}

fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, CodecError> {
    decode_as(SCHEMA, bytes)
}

fn decode_as<'a, T: Deserialize<'a>>(schema: u8, bytes: &'a [u8]) -> Result<T, CodecError> {
    match bytes.split_first() {
        Some((found, payload)) if *found == schema => options().deserialize(payload).map_err(CodecError::new),
        Some((schema, _)) => Err(CodecError::new(format_args!(
            "unknown schema {schema}: written by a newer version"
        ))),
        None => Err(CodecError::new("no bytes")),
    }
}

// --- the frozen formats ---

#[derive(Serialize, Deserialize)]
struct LogIdV1 {
    term: u64,
    member_id: u64,
    index: u64,
}

#[derive(Serialize, Deserialize)]
struct VoteV1 {
    term: u64,
    member_id: u64,
    committed: bool,
}

/// `B` is the type of the command bytes: [`Bytes`] for encoding, a slice of the entry for decoding.
#[derive(Serialize, Deserialize)]
struct EntryV1<B> {
    log_id: LogIdV1,
    payload: PayloadV1<B>,
}

/// Append only: the position of a variant is its number on disk.
#[derive(Serialize, Deserialize)]
enum PayloadV1<B> {
    Blank,
    Command(B),
    Membership(MembershipV1),
    MembershipV2(MembershipV2),
    StampedCommand { stamp_ms: u64, bytes: B },
    MembershipV3(MembershipV3),
    MembershipV4(MembershipV4),
}

// --- conversions ---

impl From<&LogId> for LogIdV1 {
    fn from(log_id: &LogId) -> Self {
        Self {
            term: log_id.leader_id.term,
            member_id: log_id.leader_id.node_id,
            index: log_id.index,
        }
    }
}

impl From<LogIdV1> for LogId {
    fn from(log_id: LogIdV1) -> Self {
        Self::new(
            LeaderId {
                term: log_id.term,
                node_id: log_id.member_id,
            },
            log_id.index,
        )
    }
}

#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod tests;
