//! Stored format of the commands of the Consul API, of their results, and of sessions.

use std::sync::Arc;

use bytes::Bytes;
use quorate_model::{
    InvalidValue, LeaseId, LeaseTtl, Revision,
    keys::{ConsulSessionId, LockDelay, Value},
};
use serde::{Deserialize, Serialize};

use super::query::QueryWriteV1;
use super::value::{KeyV1, Text, optional_text, parse_optional, text};
use crate::{
    ConsulCommand, ConsulEntry, ConsulSession, Content, Dependency, KeyVerb, SessionGrant, Verb, VerbFailure,
    VerbOutcome, Verbs,
};

/// The nonce and the lease.
type SessionIdV1 = (u64, u64);

/// The value and the flags.
type ContentV1 = (Bytes, u64);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ConsulCommandV1 {
    Write {
        is_transaction: bool,
        written_at_ms: u64,
        /// Each with its key or prefix.
        verbs: Vec<(Text, VerbV1)>,
    },
    CreateSession {
        nonce: u64,
        lock_delay_ms: u64,
        granted_at_ms: u64,
        session: SessionV1,
    },
    DestroySession(SessionIdV1),
    ImportToken(super::access::TokenV1, bool),
    WriteQuery(QueryWriteV1),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum VerbV1 {
    Set(ContentV1),
    Cas(ContentV1, u64),
    Lock(ContentV1, SessionIdV1),
    Unlock(ContentV1, SessionIdV1),
    Delete,
    DeleteCas(u64),
    Get,
    GetOrEmpty,
    CheckIndex(u64),
    CheckSession(Option<SessionIdV1>),
    CheckNotExists,
    GetTree,
    DeleteTree,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SessionV1 {
    node: String,
    description: String,
    ttl_ms: Option<u64>,
    deletes_keys: bool,
    /// The instance, the check, and whether the lease must be live.
    dependencies: Vec<(KeyV1, Option<Text>, bool)>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum VerbOutcomeV1 {
    Done(Vec<EntryV1>),
    Partial,
    Failed(Vec<(u32, FailureV1)>),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct EntryV1 {
    name: Text,
    content: ContentV1,
    lock_index: u64,
    session: Option<SessionIdV1>,
    create_revision: u64,
    revision: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum FailureV1 {
    Missing,
    Exists,
    OtherRevision(u64),
    OtherHolder(Option<SessionIdV1>),
    InvalidSession,
    Delayed,
    NativeLock(u64),
}

fn id_v1(id: ConsulSessionId) -> SessionIdV1 {
    (id.nonce(), id.lease().get())
}

fn parse_id((nonce, lease): SessionIdV1) -> ConsulSessionId {
    ConsulSessionId::new(nonce, LeaseId::new(lease))
}

fn content_v1(content: &Content) -> ContentV1 {
    (content.value.bytes().clone(), content.flags)
}

fn parse_content((value, flags): ContentV1) -> Result<Content, InvalidValue> {
    Value::new(value).map(|value| Content { value, flags })
}

fn verb_v1(verb: &Verb) -> (Text, VerbV1) {
    let (name, verb) = match verb {
        Verb::Key(name, verb) => (name, verb),
        Verb::GetTree(prefix) => return (text(prefix), VerbV1::GetTree),
        Verb::DeleteTree(prefix) => return (text(prefix), VerbV1::DeleteTree),
    };
    let verb = match verb {
        KeyVerb::Set(content) => VerbV1::Set(content_v1(content)),
        KeyVerb::Cas(content, revision) => VerbV1::Cas(content_v1(content), revision.get()),
        KeyVerb::Lock(content, id) => VerbV1::Lock(content_v1(content), id_v1(*id)),
        KeyVerb::Unlock(content, id) => VerbV1::Unlock(content_v1(content), id_v1(*id)),
        KeyVerb::Delete => VerbV1::Delete,
        KeyVerb::DeleteCas(revision) => VerbV1::DeleteCas(revision.get()),
        KeyVerb::Get => VerbV1::Get,
        KeyVerb::GetOrEmpty => VerbV1::GetOrEmpty,
        KeyVerb::CheckIndex(revision) => VerbV1::CheckIndex(revision.get()),
        KeyVerb::CheckSession(id) => VerbV1::CheckSession(id.map(id_v1)),
        KeyVerb::CheckNotExists => VerbV1::CheckNotExists,
    };
    (text(name), verb)
}

fn parse_verb((name, verb): (Text, VerbV1)) -> Result<Verb, InvalidValue> {
    let verb = match verb {
        VerbV1::Set(content) => KeyVerb::Set(parse_content(content)?),
        VerbV1::Cas(content, revision) => KeyVerb::Cas(parse_content(content)?, Revision::new(revision)),
        VerbV1::Lock(content, id) => KeyVerb::Lock(parse_content(content)?, parse_id(id)),
        VerbV1::Unlock(content, id) => KeyVerb::Unlock(parse_content(content)?, parse_id(id)),
        VerbV1::Delete => KeyVerb::Delete,
        VerbV1::DeleteCas(revision) => KeyVerb::DeleteCas(Revision::new(revision)),
        VerbV1::Get => KeyVerb::Get,
        VerbV1::GetOrEmpty => KeyVerb::GetOrEmpty,
        VerbV1::CheckIndex(revision) => KeyVerb::CheckIndex(Revision::new(revision)),
        VerbV1::CheckSession(id) => KeyVerb::CheckSession(id.map(parse_id)),
        VerbV1::CheckNotExists => KeyVerb::CheckNotExists,
        VerbV1::GetTree => return name.try_into().map(Verb::GetTree),
        VerbV1::DeleteTree => return name.try_into().map(Verb::DeleteTree),
    };
    Ok(Verb::Key(name.try_into()?, verb))
}

// === impl ConsulCommandV1 ===

impl From<&ConsulCommand> for ConsulCommandV1 {
    fn from(command: &ConsulCommand) -> Self {
        match command {
            ConsulCommand::Write(verbs) => Self::Write {
                is_transaction: verbs.is_transaction,
                written_at_ms: verbs.written_at_ms,
                verbs: verbs.verbs.iter().map(verb_v1).collect(),
            },
            ConsulCommand::CreateSession(grant) => Self::CreateSession {
                nonce: grant.nonce.get(),
                lock_delay_ms: grant.lock_delay.as_ms(),
                granted_at_ms: grant.granted_at_ms,
                session: grant.session.as_ref().into(),
            },
            ConsulCommand::WriteQuery(write) => Self::WriteQuery(QueryWriteV1::new(write)),
            ConsulCommand::ImportToken(token, replaces) => Self::ImportToken(token.into(), *replaces),
            ConsulCommand::DestroySession(id) => Self::DestroySession(id_v1(*id)),
        }
    }
}

impl TryFrom<ConsulCommandV1> for ConsulCommand {
    type Error = InvalidValue;

    fn try_from(command: ConsulCommandV1) -> Result<Self, InvalidValue> {
        Ok(match command {
            ConsulCommandV1::Write {
                is_transaction,
                written_at_ms,
                verbs,
            } => Self::Write(Verbs {
                verbs: verbs.into_iter().map(parse_verb).collect::<Result<_, _>>()?,
                is_transaction,
                written_at_ms,
            }),
            ConsulCommandV1::CreateSession {
                nonce,
                lock_delay_ms,
                granted_at_ms,
                session,
            } => Self::CreateSession(SessionGrant {
                nonce: nonce.try_into()?,
                lock_delay: LockDelay::from_ms(lock_delay_ms)?,
                session: session.parse()?,
                granted_at_ms,
            }),
            ConsulCommandV1::WriteQuery(write) => Self::WriteQuery(write.parse()?),
            ConsulCommandV1::ImportToken(token, replaces) => Self::ImportToken(token.try_into()?, replaces),
            ConsulCommandV1::DestroySession(id) => Self::DestroySession(parse_id(id)),
        })
    }
}

// === impl SessionV1 ===

impl From<&ConsulSession> for SessionV1 {
    fn from(session: &ConsulSession) -> Self {
        let stored = |it: &Dependency| {
            let check = optional_text(it.check.as_ref());
            ((&it.instance).into(), check, it.needs_live_lease)
        };
        Self {
            node: session.node.clone(),
            description: session.description.clone(),
            ttl_ms: session.ttl.map(LeaseTtl::as_ms),
            deletes_keys: session.deletes_keys,
            dependencies: session.dependencies.iter().map(stored).collect(),
        }
    }
}

impl SessionV1 {
    pub(super) fn parse(self) -> Result<Arc<ConsulSession>, InvalidValue> {
        let dependencies = self.dependencies.into_iter().map(|(key, check, needs_live_lease)| {
            Ok(Dependency {
                instance: key.try_into()?,
                check: parse_optional(check)?,
                needs_live_lease,
            })
        });
        let session = ConsulSession {
            node: self.node,
            description: self.description,
            ttl: self.ttl_ms.map(LeaseTtl::from_ms).transpose()?,
            deletes_keys: self.deletes_keys,
            dependencies: dependencies.collect::<Result<_, InvalidValue>>()?,
        };
        session.check_size()?;
        Ok(Arc::new(session))
    }
}

// === impl VerbOutcomeV1 ===

impl From<&VerbOutcome> for VerbOutcomeV1 {
    fn from(outcome: &VerbOutcome) -> Self {
        let entry = |entry: &ConsulEntry| EntryV1 {
            name: text(&entry.name),
            content: content_v1(&entry.content),
            lock_index: entry.lock_index,
            session: entry.session.map(id_v1),
            create_revision: entry.create_revision.get(),
            revision: entry.revision.get(),
        };
        let failure = |failure: VerbFailure| match failure {
            VerbFailure::Missing => FailureV1::Missing,
            VerbFailure::Exists => FailureV1::Exists,
            VerbFailure::OtherRevision(revision) => FailureV1::OtherRevision(revision.get()),
            VerbFailure::OtherHolder(id) => FailureV1::OtherHolder(id.map(id_v1)),
            VerbFailure::InvalidSession => FailureV1::InvalidSession,
            VerbFailure::Delayed => FailureV1::Delayed,
            VerbFailure::NativeLock(lease) => FailureV1::NativeLock(lease.get()),
        };
        match outcome {
            VerbOutcome::Done(entries) => Self::Done(entries.iter().map(entry).collect()),
            VerbOutcome::Partial => Self::Partial,
            VerbOutcome::Failed(all) => Self::Failed(all.iter().map(|(index, it)| (*index, failure(*it))).collect()),
        }
    }
}

impl TryFrom<VerbOutcomeV1> for VerbOutcome {
    type Error = InvalidValue;

    fn try_from(outcome: VerbOutcomeV1) -> Result<Self, InvalidValue> {
        let entry = |entry: EntryV1| -> Result<_, InvalidValue> {
            Ok(ConsulEntry {
                name: entry.name.try_into()?,
                content: parse_content(entry.content)?,
                lock_index: entry.lock_index,
                session: entry.session.map(parse_id),
                create_revision: Revision::new(entry.create_revision),
                revision: Revision::new(entry.revision),
            })
        };
        let failure = |failure: FailureV1| match failure {
            FailureV1::Missing => VerbFailure::Missing,
            FailureV1::Exists => VerbFailure::Exists,
            FailureV1::OtherRevision(revision) => VerbFailure::OtherRevision(Revision::new(revision)),
            FailureV1::OtherHolder(id) => VerbFailure::OtherHolder(id.map(parse_id)),
            FailureV1::InvalidSession => VerbFailure::InvalidSession,
            FailureV1::Delayed => VerbFailure::Delayed,
            FailureV1::NativeLock(lease) => VerbFailure::NativeLock(LeaseId::new(lease)),
        };
        Ok(match outcome {
            VerbOutcomeV1::Done(entries) => Self::Done(entries.into_iter().map(entry).collect::<Result<_, _>>()?),
            VerbOutcomeV1::Partial => Self::Partial,
            VerbOutcomeV1::Failed(all) => {
                Self::Failed(all.into_iter().map(|(index, it)| (index, failure(it))).collect())
            }
        })
    }
}
