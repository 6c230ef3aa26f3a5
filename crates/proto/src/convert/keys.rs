//! Conversions of keys and of transactions.

use std::sync::Arc;

use quorate_model::{
    InvalidValue, LeaseId, NamespaceName, Revision,
    keys::{
        ConsulSessionId, Deletion, HistoryDepth, Key, KeyEntry, KeyHolder, KeyName, KeyPrefix, KeyRange, KeyVersion,
        Operation, Requires, Stamp, Value,
    },
};

use super::{
    InvalidField,
    field::{FieldContext as _, optional_to_wire, text},
};
use crate::registry::{
    self as pb,
    transact_request::{self as wire, condition, operation},
};

/// Parses the fields `key` and `prefix`, of which one must be set.
pub(crate) fn key_range(key: String, prefix: Option<String>) -> Result<KeyRange, InvalidField> {
    match prefix {
        None if key.is_empty() => Err(InvalidField::missing("key", "a key, or a prefix")),
        None => text("key", key).map(KeyRange::Key),
        Some(prefix) if key.is_empty() => text("prefix", prefix).map(KeyRange::Prefix),
        Some(_) => Err(InvalidValue::new("prefix", "it cannot be combined with a key")).field("prefix"),
    }
}

/// Parses the prefix of a write. An unset variable in a script must not select all keys.
fn written_prefix(prefix: String, any_prefix: bool) -> Result<KeyPrefix, InvalidField> {
    if prefix.is_empty() && !any_prefix {
        let problem = "it is empty; for all keys of the namespace, set any_prefix";
        return Err(InvalidValue::new("prefix", problem)).field("prefix");
    }
    text("prefix", prefix)
}

/// Parses the key or the prefix of a write.
fn written_range(key: String, prefix: Option<String>, any_prefix: bool) -> Result<KeyRange, InvalidField> {
    match prefix {
        Some(prefix) if key.is_empty() => written_prefix(prefix, any_prefix).map(KeyRange::Prefix),
        prefix => key_range(key, prefix),
    }
}

/// Parses the key or the prefix of a deletion.
fn deleted_range(message: wire::Range) -> Result<KeyRange, InvalidField> {
    let range = key_range(message.key, message.prefix)?;
    if range.is_prefix() && !message.any_prefix && !range.as_str().ends_with('/') {
        let problem = "it must end with a slash, so that app/ spares apple; to delete all keys that begin with any text, \
                       set any_prefix";
        return Err(InvalidValue::new("prefix", problem)).field("prefix");
    }
    Ok(range)
}

/// The condition for a fencing token. No lock has the token 0: it is a variable that was never set.
pub(crate) fn required_token(token: u64) -> Result<Requires, InvalidField> {
    let given = (token != 0).then(|| Requires::Token(Revision::new(token)));
    given.ok_or_else(|| InvalidField::missing("token", "the fencing token of a lock, which is never 0"))
}

/// The fields `key` and `prefix`.
pub fn key_range_to_wire(range: KeyRange) -> (String, Option<String>) {
    match range {
        KeyRange::Key(name) => (name.into(), None),
        KeyRange::Prefix(prefix) => (String::new(), Some(prefix.into())),
    }
}

/// Parses a version of a key in a namespace.
pub fn key_version(namespace: &NamespaceName, message: pb::KeyEntry) -> Result<KeyVersion, InvalidField> {
    let key = Key::new(namespace.clone(), text("key", message.key)?);
    let author = Some(message.author).filter(|author| !author.is_empty());
    let author = author.map(|author| author.parse()).transpose().field("author")?;
    let comment = text("comment", message.comment)?;
    let stamp = Stamp::new(Revision::new(message.revision), message.written_at_ms, author, comment);
    if message.deleted {
        return Ok(KeyVersion::Deleted(Arc::new(Deletion { key, stamp })));
    }
    let mut entry = KeyEntry::new(key, Value::new(message.value).field("value")?, stamp);
    entry.flags = message.flags;
    entry.create_revision = Revision::new(message.create_revision);
    entry.holder = message.holder.as_ref().map(key_holder).transpose()?;
    Ok(KeyVersion::Put(Arc::new(entry)))
}

fn key_holder(message: &pb::key_entry::Holder) -> Result<KeyHolder, InvalidField> {
    let holder = KeyHolder::new(
        LeaseId::new(message.lease_id),
        Revision::new(message.token),
        message.ephemeral,
    );
    if message.consul_session.is_empty() {
        return Ok(holder);
    }
    let session: ConsulSessionId = message.consul_session.parse().field("consul_session")?;
    Ok(holder.of_session(session.nonce().try_into().field("consul_session")?, message.never_ends))
}

/// The condition for a revision in a request, where 0 means that the key does not exist.
pub(crate) fn required_revision(revision: u64) -> Requires {
    match revision {
        0 => Requires::Absent,
        _ => Requires::Revision(Revision::new(revision)),
    }
}

/// Parses the revision of a rollback. A forgotten one must not delete all keys.
pub(crate) fn rollback_revision(revision: u64) -> Result<Revision, InvalidField> {
    let given = (revision != 0).then(|| Revision::new(revision));
    given.ok_or_else(|| InvalidField::missing("revision", "the revision to return to"))
}

// === impl KeyEntry ===

fn stamped(key: &Key, stamp: &Stamp) -> pb::KeyEntry {
    pb::KeyEntry {
        key: key.name.as_str().to_owned(),
        revision: stamp.revision.get(),
        written_at_ms: stamp.at_ms,
        author: optional_to_wire(stamp.author.as_ref()),
        comment: stamp.comment.as_str().to_owned(),
        ..pb::KeyEntry::default()
    }
}

impl From<&KeyEntry> for pb::KeyEntry {
    fn from(entry: &KeyEntry) -> Self {
        Self {
            value: entry.value.bytes().clone(),
            size: u32::try_from(entry.value.len()).unwrap_or(u32::MAX),
            flags: entry.flags,
            create_revision: entry.create_revision.get(),
            holder: entry.holder.map(|holder| pb::key_entry::Holder {
                lease_id: holder.lease.get(),
                token: holder.token.get(),
                ephemeral: holder.is_ephemeral,
                consul_session: optional_to_wire(holder.session().as_ref()),
                never_ends: holder.never_ends,
            }),
            ..stamped(&entry.key, &entry.stamp)
        }
    }
}

impl From<&KeyVersion> for pb::KeyEntry {
    fn from(version: &KeyVersion) -> Self {
        match version {
            KeyVersion::Put(entry) => entry.as_ref().into(),
            KeyVersion::Deleted(deletion) => Self {
                deleted: true,
                ..stamped(&deletion.key, &deletion.stamp)
            },
        }
    }
}

// === impl Condition ===

impl TryFrom<wire::Condition> for (KeyName, Requires) {
    type Error = InvalidField;

    fn try_from(message: wire::Condition) -> Result<Self, InvalidField> {
        let required = match message.requires {
            Some(condition::Requires::Revision(revision)) => required_revision(revision),
            Some(condition::Requires::Exists(true)) => Requires::Exists,
            Some(condition::Requires::Exists(false)) => Requires::Absent,
            Some(condition::Requires::Token(token)) => required_token(token)?,
            None => return Err(InvalidField::missing("revision", "a revision, a token, or exists")),
        };
        Ok((text("key", message.key)?, required))
    }
}

impl From<(KeyName, Requires)> for wire::Condition {
    fn from((name, needed): (KeyName, Requires)) -> Self {
        let requires = match needed {
            Requires::Absent => condition::Requires::Exists(false),
            Requires::Exists => condition::Requires::Exists(true),
            Requires::Revision(revision) => condition::Requires::Revision(revision.get()),
            Requires::Token(token) => condition::Requires::Token(token.get()),
        };
        Self {
            key: name.into(),
            requires: Some(requires),
        }
    }
}

// === impl Operation ===

impl TryFrom<operation::Operation> for Operation {
    type Error = InvalidField;

    fn try_from(message: operation::Operation) -> Result<Self, InvalidField> {
        Ok(match message {
            operation::Operation::Put(put) => Self::Put {
                name: text("key", put.key)?,
                value: Value::new(put.value).field("value")?,
                flags: put.flags,
            },
            operation::Operation::Delete(range) => Self::Delete(deleted_range(range)?),
            operation::Operation::Rollback(rollback) => Self::Rollback {
                range: written_range(rollback.key, rollback.prefix, rollback.any_prefix)?,
                to: rollback_revision(rollback.revision)?,
            },
            operation::Operation::Purge(range) => {
                Self::Purge(written_range(range.key, range.prefix, range.any_prefix)?)
            }
            operation::Operation::Acquire(acquire) if acquire.lease_id == 0 => {
                return Err(InvalidField::missing("lease_id", "the id of a strict lease"));
            }
            operation::Operation::Acquire(acquire) => Self::Acquire {
                name: text("key", acquire.key)?,
                lease: LeaseId::new(acquire.lease_id),
                value: acquire.value.map(Value::new).transpose().field("value")?,
                keep: acquire.keep,
            },
            operation::Operation::Release(release) => match (release.token, release.lease_id, release.force) {
                (0, 0, true) => Self::Break(text("key", release.key)?),
                (1.., 1.., false) => Self::Release {
                    name: text("key", release.key)?,
                    lease: LeaseId::new(release.lease_id),
                    token: Revision::new(release.token),
                },
                _ => {
                    let problem = "to take the lock from another process, give only force: a release would not notify it; \
                                   the holder itself gives its token and its lease_id";
                    return Err(InvalidValue::new("release", problem)).field("token");
                }
            },
            operation::Operation::SetHistoryDepth(setting) => Self::SetHistoryDepth {
                prefix: written_prefix(setting.prefix, setting.any_prefix)?,
                depth: setting.depth.map(HistoryDepth::try_from).transpose().field("depth")?,
            },
        })
    }
}

impl From<Operation> for operation::Operation {
    fn from(operation: Operation) -> Self {
        let (key, prefix) = key_range_to_wire(operation.range());
        let any_prefix = prefix.is_some();
        match operation {
            Operation::Put { value, flags, .. } => Self::Put(wire::Put {
                key,
                value: value.bytes().clone(),
                flags,
            }),
            Operation::Delete(_) => Self::Delete(wire::Range {
                key,
                prefix,
                any_prefix,
            }),
            Operation::Rollback { to, .. } => Self::Rollback(wire::RollbackTo {
                key,
                prefix,
                revision: to.get(),
                any_prefix,
            }),
            Operation::Purge(_) => Self::Purge(wire::Range {
                key,
                prefix,
                any_prefix,
            }),
            Operation::Acquire { lease, value, keep, .. } => Self::Acquire(wire::Acquire {
                key,
                lease_id: lease.get(),
                value: value.map(|value| value.bytes().clone()),
                keep,
            }),
            Operation::Release { lease, token, .. } => Self::Release(wire::Release {
                key,
                lease_id: lease.get(),
                token: token.get(),
                force: false,
            }),
            Operation::Break(_) => Self::Release(wire::Release {
                key,
                token: 0,
                lease_id: 0,
                force: true,
            }),
            Operation::SetHistoryDepth { prefix, depth } => Self::SetHistoryDepth(wire::HistoryDepth {
                prefix: prefix.into(),
                depth: depth.map(|depth| depth.get().into()),
                any_prefix,
            }),
        }
    }
}
