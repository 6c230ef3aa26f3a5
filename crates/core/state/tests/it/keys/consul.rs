//! The verbs and the sessions of the Consul API.

mod limits;
pub(crate) mod model;
mod sessions;

use std::sync::Arc;

use quorate_model::{
    Check, CheckOptions, CheckOutput, Checks, LeaseId, NamespaceName, Probe, Revision, SpecParts, Verdict,
    keys::{ConsulSessionId, KeyScope, LockDelay, Requires},
    old_rules,
};
use quorate_state::{
    Command, ConsulCommand, ConsulSession, Content, Dependency, KeyRejection, KeyVerb, Mutation, Outcome, Rejection,
    SessionGrant, Verb, VerbFailure, VerbOutcome, Verbs,
};

use super::{Store, acquire, name, prefix, put, transaction, value};
use crate::samples::{self, Node, parts, register, spec, ttl};

const DONE: VerbOutcome = VerbOutcome::Done(Vec::new());

pub(crate) fn content(text: &str) -> Content {
    Content {
        value: value(text),
        flags: 0,
    }
}

pub(crate) fn on(key: &str, verb: KeyVerb) -> Verb {
    Verb::Key(name(key), verb)
}

fn set(key: &str, text: &str) -> Verb {
    on(key, KeyVerb::Set(content(text)))
}

pub(crate) fn lock(key: &str, session: ConsulSessionId) -> Verb {
    on(key, KeyVerb::Lock(content("held"), session))
}

fn request(verbs: Vec<Verb>, is_transaction: bool) -> Verbs {
    Verbs {
        verbs,
        is_transaction,
        written_at_ms: 1_000,
    }
}

pub(crate) fn write(verbs: Vec<Verb>, is_transaction: bool) -> Command {
    Command::Consul(Box::new(ConsulCommand::Write(request(verbs, is_transaction))))
}

/// A session with a TTL of 10 s.
pub(crate) fn session() -> ConsulSession {
    ConsulSession {
        node: "n1".to_owned(),
        description: "{}".to_owned(),
        ttl: Some(ttl(10_000)),
        deletes_keys: false,
        dependencies: Vec::new(),
    }
}

/// A session that depends on the check of [`register_checked`], and has no TTL.
pub(crate) fn dependent_session() -> ConsulSession {
    let dependency = Dependency {
        instance: samples::key("a"),
        check: Some("alive".parse().unwrap()),
        needs_live_lease: true,
    };
    ConsulSession {
        ttl: None,
        dependencies: vec![dependency],
        ..session()
    }
}

pub(crate) fn create(nonce: u64, session: ConsulSession, lock_delay_ms: u64) -> Command {
    Command::Consul(Box::new(ConsulCommand::CreateSession(SessionGrant {
        nonce: nonce.try_into().unwrap(),
        lock_delay: LockDelay::from_ms(lock_delay_ms).unwrap(),
        session: Arc::new(session),
        granted_at_ms: 1_000,
    })))
}

pub(crate) fn destroy(id: ConsulSessionId) -> Command {
    Command::Consul(Box::new(ConsulCommand::DestroySession(id)))
}

/// Registers the instance `a` with a passing check that has a TTL.
pub(crate) fn register_checked() -> Command {
    let mut options = CheckOptions::default();
    (options.ttl, options.initial) = (Some(ttl(5_000)), Some(Verdict::Passing));
    let check = Check::new("alive".parse().unwrap(), Probe::Reported);
    let checks = Checks::with_options(vec![(check, options)]).unwrap();
    register("a", spec(SpecParts { checks, ..parts(80) }))
}

fn report(verdict: Verdict) -> Command {
    Command::Mutate(Mutation::ReportCheck {
        key: samples::key("a"),
        generation: None,
        check: "alive".parse().unwrap(),
        verdict,
        output: CheckOutput::default(),
    })
}

/// A prefix if the text ends with a star.
fn scope(text: &str) -> KeyScope {
    match text.strip_suffix('*') {
        Some(text) => KeyScope::new(NamespaceName::default(), prefix(text)),
        None => KeyScope::new(NamespaceName::default(), name(text)),
    }
}

fn failed(failure: VerbFailure) -> VerbOutcome {
    VerbOutcome::Failed(vec![(0, failure)])
}

impl Store {
    #[track_caller]
    fn verbs(&mut self, verbs: Vec<Verb>, is_transaction: bool) -> VerbOutcome {
        let outcome = self.apply(&write(verbs, is_transaction));
        let Outcome::Verbs(outcome) = outcome else {
            panic!("not the outcome of verbs: {outcome:?}");
        };
        outcome
    }

    #[track_caller]
    fn verb(&mut self, verb: Verb) -> VerbOutcome {
        self.verbs(vec![verb], false)
    }

    #[track_caller]
    fn session(&mut self, session: ConsulSession, lock_delay_ms: u64) -> ConsulSessionId {
        let nonce = 7 + self.state.revision().get();
        let outcome = self.apply(&create(nonce, session, lock_delay_ms));
        let Outcome::LeaseGranted { id, .. } = outcome else {
            panic!("no session: {outcome:?}");
        };
        ConsulSessionId::new(nonce, id)
    }

    fn has_session(&self, id: ConsulSessionId) -> bool {
        self.state.consul_session(id).is_some()
    }

    fn index(&self, text: &str) -> Revision {
        self.state.keys().last_change(&scope(text), usize::MAX).unwrap()
    }
}

#[test]
fn commands_need_the_level_of_keys() {
    let mut node = Node::at_level(old_rules::ACCESS);
    for command in [
        write(vec![set("a", "1")], false),
        create(1, session(), 0),
        destroy(ConsulSessionId::NIL),
    ] {
        let outcome = node.apply_unchanged(&command);
        assert!(
            matches!(outcome, Outcome::Rejected(Rejection::Invalid { .. })),
            "{outcome:?}"
        );
    }
}

#[test]
fn verbs_cannot_change_a_key_that_a_native_lease_holds() {
    let mut store = Store::new();
    let (lease, session) = (store.lease(0), store.session(session(), 0));
    store.put("jobs/a", "1");
    let token = store.lock("jobs/b", lease);
    let shown = ConsulSessionId::new(0, lease);
    for verb in [
        set("jobs/b", "1"),
        on("jobs/b", KeyVerb::Cas(content("1"), token)),
        on("jobs/b", KeyVerb::Delete),
        on("jobs/b", KeyVerb::DeleteCas(token)),
        Verb::DeleteTree(prefix("jobs/")),
    ] {
        for is_transaction in [false, true] {
            let outcome = store.verbs(vec![verb.clone()], is_transaction);
            assert_eq!(outcome, failed(VerbFailure::NativeLock(lease)), "{verb:?}");
        }
    }
    for verb in [
        lock("jobs/b", session),
        on("jobs/b", KeyVerb::Unlock(content(""), shown)),
    ] {
        assert_eq!(store.verb(verb), failed(VerbFailure::OtherHolder(Some(shown))));
    }
    assert_eq!(store.verb(lock("other", shown)), failed(VerbFailure::InvalidSession));
    assert_eq!(store.apply(&destroy(shown)), Outcome::LeaseRevoked { existed: false });
    assert_eq!((store.holder("jobs/b"), store.text("jobs/a")), (Some(lease), Some("1")));
}

#[test]
fn lock_of_a_session_is_advisory_for_native_writers_and_has_a_fencing_token() {
    let mut store = Store::new();
    let (lease, id) = (store.lease(0), store.session(session(), 0));
    assert_eq!(store.verb(lock("a", id)), DONE);
    let token = store.state.revision();
    store.run(put("b", "1").require(name("a"), Requires::Token(token)));
    store.put("a", "native");
    assert_eq!((store.text("a"), store.holder("a")), (Some("native"), Some(id.lease())));
    let refused = store.reject(acquire("a", lease));
    assert!(
        matches!(refused, Rejection::Keys(KeyRejection::Held { .. })),
        "{refused}"
    );
    let refused = store.reject(acquire("c", id.lease()));
    assert!(matches!(refused, Rejection::Invalid { .. }), "{refused}");
    store.run(transaction().delete(prefix("")));
    assert!(store.has_session(id));
    store.lock("a", lease);
    store.verify();
}

#[test]
fn deletion_of_an_ephemeral_key_raises_the_index_of_its_scopes_only() {
    let mut store = Store::new();
    let (lease, written) = (store.lease(0), store.put("jobs/config", "1"));
    let token = store.lock("jobs/a", lease);
    let released = store.run(transaction().release(name("jobs/a"), lease, token)).revision;
    let found = ["jobs/a", "jobs/*", "jobs/c*", "jobs/b"].map(|scope| store.index(scope));
    assert_eq!(found, [released, released, written, Revision::ZERO]);
    assert_eq!(store.state.keys().last_change(&scope("jobs/*"), 1), None);
    store.verify();
}

#[test]
fn id_with_another_nonce_is_not_the_session() {
    let mut store = Store::new();
    let id = store.session(session(), 0);
    let other = ConsulSessionId::new(id.nonce() + 1, id.lease());
    assert_eq!(store.verb(lock("a", other)), failed(VerbFailure::InvalidSession));
    store.apply(&destroy(other));
    store.apply(&destroy(ConsulSessionId::new(id.nonce(), LeaseId::new(99))));
    assert!(store.has_session(id));
}
