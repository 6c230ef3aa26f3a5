//! Stored format of the objects of the key store.

use std::sync::Arc;

use bytes::Bytes;
use quorate_model::{
    InvalidValue, LeaseId, LogTime, Revision,
    keys::{
        Author, Deletion, Key, KeyEntry, KeyHolder, KeyRange, KeyScope, KeyVersion, Stamp, Value,
        limits::{KEY_LEN_MAX, VALUE_LEN_MAX},
    },
};
use serde::{Deserialize, Serialize};

use super::{RangeV1, parse_depth};
use crate::{
    format::{
        ObjectV1, SenderV1,
        value::{Text, text},
    },
    keys::{Delay, Extension, Gap, GapKind, KeyObject, Place, Settings},
};

/// The length of the pieces of a long value. A piece fits into a chunk of a snapshot.
const PIECE_LEN: usize = 16 << 10;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum KeyObjectV1 {
    Settings {
        size_max: u64,
        floor: u64,
        longest_delay_ms: u64,
        locks_from_ms: u64,
        change_floor: u64,
        sessions_changed_at: u64,
        len_when_limited: u64,
    },
    Depth {
        namespace: Text,
        range: RangeV1,
        depth: u8,
    },
    /// The next bytes of the value of the version that follows. The version itself has the last ones.
    Piece(Bytes),
    Version(VersionV1),
    Delay {
        namespace: Text,
        name: Text,
        until_ms: u64,
        lease: Option<u64>,
    },
    /// The deletion of an ephemeral key.
    Mark {
        namespace: Text,
        name: Text,
        revision: u64,
    },
    /// From feature level 4 on.
    Gap {
        is_lost: bool,
        path: Bytes,
        since: u64,
        until: u64,
    },
    /// The namespace, the name, the end in milliseconds, the lease and the token.
    DelayOfToken(Text, Text, u64, Option<u64>, u64),
    /// From feature level 5 on.
    Extension {
        len_max: u64,
        until_ms: u64,
    },
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct VersionV1 {
    namespace: Text,
    name: Text,
    place: PlaceV1,
    revision: u64,
    at_ms: Option<u64>,
    author: Option<SenderV1>,
    comment: Text,
    /// Absent for a deletion.
    content: Option<ContentV1>,
}

#[derive(Debug, Serialize, Deserialize)]
enum PlaceV1 {
    Latest { since: u64 },
    Replaced { at: u64 },
    LatestOfLock { since: u64 },
}

#[derive(Debug, Serialize, Deserialize)]
struct ContentV1 {
    value: Bytes,
    flags: u64,
    create_revision: u64,
    holder: Option<HolderV1>,
    lock_index: u64,
}

#[derive(Debug, Serialize, Deserialize)]
struct HolderV1 {
    lease: u64,
    token: u64,
    is_ephemeral: bool,
    /// The nonce of a session, and whether it never ends.
    session: Option<(u64, bool)>,
}

/// The stored objects for a part of the store: one, unless it has a long value.
pub(crate) fn key_objects(object: KeyObject) -> impl Iterator<Item = ObjectV1> + Send {
    let mut last = KeyObjectV1::from(object);
    let mut pieces = Vec::new();
    if let Some(value) = last.value_mut() {
        while value.len() > PIECE_LEN {
            pieces.push(KeyObjectV1::Piece(value.split_to(PIECE_LEN)));
        }
    }
    pieces.into_iter().chain([last]).map(ObjectV1::Keys)
}

fn parse_key(namespace: Text, name: Text) -> Result<Key, InvalidValue> {
    Ok(Key::new(namespace.try_into()?, name.try_into()?))
}

fn parse_delay(until_ms: u64, lease: Option<u64>, token: Option<u64>) -> Result<Delay, InvalidValue> {
    Ok(Delay {
        until: LogTime::from_ms(until_ms),
        lease: lease.map(LeaseId::new),
        token: token.map(TryInto::try_into).transpose()?,
    })
}

fn parse_gap(is_lost: bool, path: Bytes, since: u64, until: u64) -> Result<KeyObject, InvalidValue> {
    // A namespace is shorter than the longest key.
    if path.len() > 2 * KEY_LEN_MAX {
        return Err(InvalidValue::new("gap", "its path is too long"));
    }
    let kind = if is_lost { GapKind::Lost } else { GapKind::Skipped };
    let since = Revision::new(since);
    let until = Revision::new(until);
    Ok(KeyObject::Gap(kind, path, Gap { since, until }))
}

// === impl KeyObjectV1 ===

impl KeyObjectV1 {
    /// Collects a piece in `pieces`, or moves those into the value of a version. Returns whether the object is whole.
    pub(crate) fn join(&mut self, pieces: &mut Vec<u8>) -> bool {
        match self {
            Self::Piece(piece) if pieces.len() < VALUE_LEN_MAX => {
                pieces.extend_from_slice(piece);
                return false;
            }
            Self::Piece(_)
            | Self::Settings { .. }
            | Self::Depth { .. }
            | Self::Version(_)
            | Self::Gap { .. }
            | Self::Delay { .. }
            | Self::DelayOfToken(..)
            | Self::Extension { .. }
            | Self::Mark { .. } => {}
        }
        if let Some(value) = self.value_mut().filter(|_| !pieces.is_empty()) {
            *value = [pieces, &value[..]].concat().into();
        }
        pieces.clear();
        true
    }

    fn value_mut(&mut self) -> Option<&mut Bytes> {
        let Self::Version(version) = self else { return None };
        Some(&mut version.content.as_mut()?.value)
    }
}

impl From<KeyObject> for KeyObjectV1 {
    fn from(object: KeyObject) -> Self {
        match object {
            KeyObject::Settings(settings) => Self::Settings {
                size_max: settings.size_max.get(),
                floor: settings.floor.get(),
                longest_delay_ms: settings.longest_delay_ms,
                locks_from_ms: settings.locks_from.as_ms(),
                change_floor: settings.change_floor.get(),
                sessions_changed_at: settings.sessions_changed_at.get(),
                len_when_limited: settings.len_when_limited,
            },
            KeyObject::Depth(scope, depth) => Self::Depth {
                range: (&scope.range).into(),
                namespace: scope.namespace.into(),
                depth: depth.get(),
            },
            KeyObject::Version(version, place) => Self::Version(VersionV1::new(&version, place)),
            KeyObject::Gap(kind, path, gap) => Self::Gap {
                is_lost: kind == GapKind::Lost,
                path,
                since: gap.since.get(),
                until: gap.until.get(),
            },
            KeyObject::Extension(extension) => Self::Extension {
                len_max: extension.len_max,
                until_ms: extension.until.as_ms(),
            },
            KeyObject::Mark(key, revision) => Self::Mark {
                namespace: key.namespace.into(),
                name: key.name.into(),
                revision: revision.get(),
            },
            KeyObject::Delay(key, delay) => {
                let namespace = key.namespace.into();
                let name = key.name.into();
                let until_ms = delay.until.as_ms();
                let lease = delay.lease.map(LeaseId::get);
                match delay.token {
                    Some(token) => Self::DelayOfToken(namespace, name, until_ms, lease, token.get()),
                    None => Self::Delay {
                        namespace,
                        name,
                        until_ms,
                        lease,
                    },
                }
            }
        }
    }
}

impl TryFrom<KeyObjectV1> for KeyObject {
    type Error = InvalidValue;

    fn try_from(object: KeyObjectV1) -> Result<Self, InvalidValue> {
        Ok(match object {
            KeyObjectV1::Settings {
                size_max,
                floor,
                longest_delay_ms,
                locks_from_ms,
                change_floor,
                sessions_changed_at,
                len_when_limited,
            } => Self::Settings(Settings {
                size_max: size_max.try_into()?,
                floor: Revision::new(floor),
                longest_delay_ms,
                locks_from: LogTime::from_ms(locks_from_ms),
                change_floor: Revision::new(change_floor),
                sessions_changed_at: Revision::new(sessions_changed_at),
                len_when_limited,
            }),
            KeyObjectV1::Extension { len_max, until_ms } => Self::Extension(Extension {
                len_max,
                until: LogTime::from_ms(until_ms),
            }),
            KeyObjectV1::Depth {
                namespace,
                range,
                depth,
            } => Self::Depth(
                KeyScope::new(namespace.try_into()?, KeyRange::try_from(range)?),
                parse_depth(depth)?,
            ),
            KeyObjectV1::Mark {
                namespace,
                name,
                revision,
            } => Self::Mark(parse_key(namespace, name)?, Revision::new(revision)),
            KeyObjectV1::Gap {
                is_lost,
                path,
                since,
                until,
            } => parse_gap(is_lost, path, since, until)?,
            KeyObjectV1::Piece(_) => return Err(InvalidValue::new("value", "it has too many pieces")),
            KeyObjectV1::Version(version) => version.parse()?,
            KeyObjectV1::Delay {
                namespace,
                name,
                until_ms,
                lease,
            } => Self::Delay(parse_key(namespace, name)?, parse_delay(until_ms, lease, None)?),
            KeyObjectV1::DelayOfToken(namespace, name, until_ms, lease, token) => {
                Self::Delay(parse_key(namespace, name)?, parse_delay(until_ms, lease, Some(token))?)
            }
        })
    }
}

// === impl VersionV1 ===

impl VersionV1 {
    fn new(version: &KeyVersion, place: Place) -> Self {
        let key = version.key();
        let stamp = version.stamp();
        Self {
            namespace: text(&key.namespace),
            name: text(&key.name),
            place: match place {
                Place::Latest { since, is_lock: true } => PlaceV1::LatestOfLock { since: since.get() },
                Place::Latest { since, is_lock: false } => PlaceV1::Latest { since: since.get() },
                Place::Replaced { at } => PlaceV1::Replaced { at: at.get() },
            },
            revision: stamp.revision.get(),
            at_ms: stamp.at_ms,
            author: stamp.author.map(|author| match author {
                Author::Token(id) => SenderV1::Token(id.get()),
                Author::Administrator => SenderV1::Administrator,
            }),
            comment: text(&stamp.comment),
            content: version.entry().map(|entry| ContentV1 {
                value: entry.value.bytes().clone(),
                flags: entry.flags,
                create_revision: entry.create_revision.get(),
                holder: entry.holder.map(|holder| HolderV1 {
                    lease: holder.lease.get(),
                    token: holder.token.get(),
                    is_ephemeral: holder.is_ephemeral,
                    session: holder.session().map(|id| (id.nonce(), holder.never_ends)),
                }),
                lock_index: entry.lock_index,
            }),
        }
    }

    fn parse(self) -> Result<KeyObject, InvalidValue> {
        let author = self.author.map(|author| match author {
            SenderV1::Token(id) => id.try_into().map(Author::Token),
            SenderV1::Administrator => Ok(Author::Administrator),
            SenderV1::Jwt(_) => Err(InvalidValue::new("author of a key", "it is a whole identity")),
        });
        let revision = Revision::new(self.revision);
        let stamp = Stamp::new(revision, self.at_ms, author.transpose()?, self.comment.try_into()?);
        let key = parse_key(self.namespace, self.name)?;
        let version = match self.content {
            None => KeyVersion::Deleted(Arc::new(Deletion { key, stamp })),
            Some(content) => {
                let mut entry = KeyEntry::new(key, Value::new(content.value)?, stamp);
                entry.flags = content.flags;
                entry.create_revision = Revision::new(content.create_revision);
                entry.holder = content.holder.as_ref().map(HolderV1::parse).transpose()?;
                entry.lock_index = content.lock_index;
                KeyVersion::Put(Arc::new(entry))
            }
        };
        let place = match self.place {
            PlaceV1::Latest { since } | PlaceV1::LatestOfLock { since } => Place::Latest {
                since: Revision::new(since),
                is_lock: matches!(self.place, PlaceV1::LatestOfLock { .. }),
            },
            PlaceV1::Replaced { at } => Place::Replaced { at: Revision::new(at) },
        };
        Ok(KeyObject::Version(version, place))
    }
}

// === impl HolderV1 ===

impl HolderV1 {
    fn parse(&self) -> Result<KeyHolder, InvalidValue> {
        let holder = KeyHolder::new(LeaseId::new(self.lease), Revision::new(self.token), self.is_ephemeral);
        match self.session {
            Some((nonce, never_ends)) => Ok(holder.of_session(nonce.try_into()?, never_ends)),
            None => Ok(holder),
        }
    }
}
