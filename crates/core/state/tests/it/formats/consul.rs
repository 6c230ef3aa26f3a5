//! The commands, outcomes and objects of the Consul API, which were added with feature level 3.

use quorate_model::{LeaseId, Revision, keys::ConsulSessionId, old_rules};
use quorate_state::{
    Command, ConsulEntry, ConsulSession, Content, KeyVerb, Limit, Outcome, Rejection, Verb, VerbFailure, VerbOutcome,
    snapshot::{Encoder, RaftMeta},
};

use crate::{
    keys::{
        self, acquire,
        consul::{content, create, dependent_session, destroy, lock, on, register_checked, session, write},
        grant_strict, name, prefix,
    },
    samples::{Node, lapse},
};

const ID: ConsulSessionId = ConsulSessionId::new(9, LeaseId::new(300));
const REVISION: Revision = Revision::new(301);

fn flagged() -> Content {
    Content {
        flags: u64::MAX,
        ..content("1")
    }
}

pub(super) fn commands() -> Vec<Command> {
    let of_key = [
        KeyVerb::Set(flagged()),
        KeyVerb::Cas(content(""), REVISION),
        KeyVerb::Lock(content("1"), ID),
        KeyVerb::Unlock(content("2"), ID),
        KeyVerb::Delete,
        KeyVerb::DeleteCas(REVISION),
        KeyVerb::Get,
        KeyVerb::GetOrEmpty,
        KeyVerb::CheckIndex(REVISION),
        KeyVerb::CheckSession(Some(ID)),
        KeyVerb::CheckNotExists,
    ];
    let verbs = of_key.into_iter().map(|verb| on("a", verb));
    let verbs = verbs.chain([Verb::GetTree(prefix("a/")), Verb::DeleteTree(prefix(""))]);
    let deletes_keys = true;
    vec![
        write(verbs.collect(), true),
        create(
            9,
            ConsulSession {
                deletes_keys,
                ..session()
            },
            60_000,
        ),
        create(9, dependent_session(), 0),
        destroy(ID),
    ]
}

pub(super) fn outcomes() -> Vec<Outcome> {
    let entry = ConsulEntry {
        name: name("a"),
        content: flagged(),
        lock_index: 5,
        session: Some(ID),
        create_revision: Revision::new(6),
        revision: REVISION,
    };
    let failures = [
        VerbFailure::Missing,
        VerbFailure::Exists,
        VerbFailure::OtherRevision(REVISION),
        VerbFailure::OtherHolder(Some(ID)),
        VerbFailure::InvalidSession,
        VerbFailure::Delayed,
        VerbFailure::NativeLock(ID.lease()),
    ];
    let of_verbs = [
        VerbOutcome::Done(vec![entry]),
        VerbOutcome::Partial,
        VerbOutcome::Failed((0..).zip(failures).collect()),
    ];
    let limits = [
        Limit::Sessions,
        Limit::EndlessSessions,
        Limit::DependentSessions,
        Limit::DependentLocks,
        Limit::Read,
        Limit::ReadWithWrites,
    ];
    let over = limits.map(|limit| Outcome::Rejected(Rejection::LimitExceeded { limit }));
    of_verbs.into_iter().map(Outcome::Verbs).chain(over).collect()
}

/// Sessions with their keys, and the mark of an ephemeral key.
pub(super) fn snapshot() -> Vec<bytes::Bytes> {
    let mut node = Node::at_level(old_rules::KEYS);
    let id = |nonce, lease| ConsulSessionId::new(nonce, LeaseId::new(lease));
    for command in [
        register_checked(),
        create(7, dependent_session(), 500),
        create(8, ConsulSession { ttl: None, ..session() }, 0),
        write(vec![lock("a", id(7, 3)), lock("b", id(8, 4))], true),
        grant_strict(1, 0),
        keys::write(acquire("c", LeaseId::new(6))),
        lapse(&[(6, 6)]),
    ] {
        node.apply(&command);
    }
    assert_eq!(node.state.keys().counts().locks, 2);
    Encoder::new(&node.state, RaftMeta::default())
        .expect("no membership")
        .collect()
}
