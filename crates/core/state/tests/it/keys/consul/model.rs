//! Random verbs, sessions and checks, compared with a naive model after each entry.

use std::collections::{BTreeMap, BTreeSet};

use proptest::{collection, prelude::*, sample::select, strategy::ValueTree as _, test_runner::TestRunner};
use quorate_model::{
    LeaseId, Revision, Verdict,
    keys::{ConsulSessionId, KeyName, Value},
};
use quorate_state::{
    Command, ConsulEntry, ConsulSession, Content, KeyVerb, Outcome, State, Verb, VerbFailure, VerbOutcome,
};

use super::{
    content, create, dependent_session, destroy, on, register_checked, report, request, scope, session, write,
};
use crate::keys::{Store, lapse, prefix};

const NAMES: [&str; 4] = ["a", "a/1", "a/2", "b"];
const SCOPES: [&str; 6] = ["*", "a*", "a/*", "a", "b", "c"];

/// The ids and revisions in a step are placeholders: a small number counts back from the last session, and the revision
/// 1 is the current one of the key.
#[derive(Debug, Clone)]
enum Step {
    Write(Vec<Verb>, bool),
    Create {
        is_dependent: bool,
        deletes_keys: bool,
        delay_ms: u64,
    },
    Destroy(ConsulSessionId),
    Lapse(ConsulSessionId),
    Report(Verdict),
    Pause(u64),
}

/// Each key with the revision of its acquisition.
type Entries = BTreeMap<KeyName, (ConsulEntry, Option<Revision>)>;

#[derive(Debug, Clone, Default)]
struct Naive {
    entries: Entries,
    changed_at: BTreeMap<KeyName, Revision>,
    /// With their lock delays.
    sessions: BTreeMap<ConsulSessionId, (ConsulSession, u64)>,
    all_ids: Vec<ConsulSessionId>,
    sessions_changed_at: Revision,
    delayed_until_ms: BTreeMap<KeyName, u64>,
    is_critical: bool,
    now: Revision,
    now_ms: u64,
}

fn placeholder() -> impl Strategy<Value = ConsulSessionId> {
    select(vec![0, 0, 0, 1, 1, 2]).prop_map(|age| ConsulSessionId::new(0, LeaseId::new(age)))
}

fn verb() -> impl Strategy<Value = Verb> {
    let content = || (select(vec!["", "1"]), 0..2_u64).prop_map(|(text, flags)| Content { flags, ..content(text) });
    let revision = || select(vec![0, 1, 1, 5]).prop_map(Revision::new);
    let of_key = prop_oneof![
        3 => content().prop_map(KeyVerb::Set),
        2 => (content(), revision()).prop_map(|(content, revision)| KeyVerb::Cas(content, revision)),
        8 => (content(), placeholder()).prop_map(|(content, id)| KeyVerb::Lock(content, id)),
        3 => (content(), placeholder()).prop_map(|(content, id)| KeyVerb::Unlock(content, id)),
        4 => select(vec![KeyVerb::Delete, KeyVerb::Get, KeyVerb::GetOrEmpty, KeyVerb::CheckNotExists]),
        1 => revision().prop_map(KeyVerb::DeleteCas),
        1 => revision().prop_map(KeyVerb::CheckIndex),
        1 => proptest::option::of(placeholder()).prop_map(KeyVerb::CheckSession),
    ];
    let tree = || select(vec!["", "a", "a/"]).prop_map(prefix);
    prop_oneof![
        16 => (select(NAMES.to_vec()), of_key.boxed()).prop_map(|(key, verb)| on(key, verb)),
        2 => tree().prop_map(Verb::GetTree),
        1 => tree().prop_map(Verb::DeleteTree),
    ]
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let terms = (any::<bool>(), any::<bool>(), select(vec![0, 500]));
    let step = prop_oneof![
        8 => verb().prop_map(|verb| Step::Write(vec![verb], false)),
        8 => collection::vec(verb(), 1..5).prop_map(|verbs| Step::Write(verbs, true)),
        4 => terms.prop_map(|(is_dependent, deletes_keys, delay_ms)| Step::Create { is_dependent, deletes_keys, delay_ms }),
        1 => placeholder().prop_map(Step::Destroy),
        1 => placeholder().prop_map(Step::Lapse),
        2 => select(vec![Verdict::Passing, Verdict::Warning, Verdict::Critical]).prop_map(Step::Report),
        1 => select(vec![1, 499, 500]).prop_map(Step::Pause),
    ];
    collection::vec(step.boxed(), 30..70)
}

/// Commands for the tests of decoders.
pub(crate) fn command() -> impl Strategy<Value = Command> {
    prop_oneof![
        3 => (collection::vec(verb(), 0..4), any::<bool>()).prop_map(|(verbs, flag)| write(verbs, flag)),
        1 => (1..3_u64, select(vec![session(), dependent_session()])).prop_map(|(nonce, it)| create(nonce, it, 500)),
        1 => placeholder().prop_map(destroy),
    ]
}

/// States, each with the outcomes of the commands that led to it.
pub(crate) fn states() -> impl Strategy<Value = (State, Vec<Outcome>)> {
    steps().prop_map(|steps| {
        let (mut store, mut naive) = start();
        let outcomes = steps.iter().filter_map(|step| naive.apply(&mut store, step)).collect();
        (store.state, outcomes)
    })
}

fn start() -> (Store, Naive) {
    let mut store = Store::new();
    store.apply(&register_checked());
    (store, Naive::default())
}

fn without_value(mut entry: ConsulEntry) -> ConsulEntry {
    entry.content.value = Value::default();
    entry
}

impl Naive {
    /// Applies a step to the model and to the store, and compares the outcomes.
    fn apply(&mut self, store: &mut Store, step: &Step) -> Option<Outcome> {
        let before = self.entries.clone();
        self.now = Revision::new(store.state.revision().get() + 1);
        let outcome = match step.clone() {
            Step::Pause(ms) => {
                self.now_ms += ms;
                store.now_ms = self.now_ms;
                // An evaluation has the time of the last entry.
                store.apply(&Command::PassTime)
            }
            Step::Write(verbs, is_transaction) => {
                let verbs: Vec<Verb> = verbs.into_iter().map(|verb| self.resolve(verb)).collect();
                let expected = self.transact(&verbs, is_transaction);
                let evaluated = store.state.evaluate(&request(verbs.clone(), is_transaction));
                assert_eq!(evaluated.as_ref(), Ok(&expected), "{verbs:?}");
                assert_eq!(store.verbs(verbs, is_transaction), expected);
                Outcome::Verbs(expected)
            }
            Step::Create {
                is_dependent,
                deletes_keys,
                delay_ms,
            } => {
                let base = if is_dependent { dependent_session() } else { session() };
                let (session, id) = (
                    ConsulSession { deletes_keys, ..base },
                    ConsulSessionId::new(self.now.get(), self.now.into()),
                );
                if !(is_dependent && self.is_critical) {
                    self.sessions.insert(id, (session.clone(), delay_ms));
                    self.all_ids.push(id);
                    self.sessions_changed_at = self.now;
                }
                store.apply(&create(id.nonce(), session, delay_ms))
            }
            Step::Destroy(id) => {
                let id = self.id(id);
                self.end(|other, _| other == id);
                store.apply(&destroy(id))
            }
            Step::Lapse(id) => {
                let id = self.id(id);
                self.end(|other, session| other == id && session.ttl.is_some());
                store.apply(&lapse(id.lease()))
            }
            Step::Report(verdict) => {
                self.is_critical = verdict == Verdict::Critical;
                self.end(|_, session| verdict == Verdict::Critical && !session.dependencies.is_empty());
                store.apply(&report(verdict))
            }
        };
        let names: BTreeSet<&KeyName> = before.keys().chain(self.entries.keys()).collect();
        let changed: Vec<&KeyName> = names
            .into_iter()
            .filter(|it| before.get(*it) != self.entries.get(*it))
            .collect();
        assert_eq!(
            store.changes.iter().map(|it| &it.key().name).collect::<Vec<_>>(),
            changed,
            "{step:?}"
        );
        self.changed_at
            .extend(changed.into_iter().map(|name| (name.clone(), self.now)));
        (!matches!(step, Step::Pause(_))).then_some(outcome)
    }

    fn id(&self, placeholder: ConsulSessionId) -> ConsulSessionId {
        let mut recent = self.all_ids.iter().rev().copied();
        recent
            .nth(placeholder.lease().get().try_into().unwrap())
            .unwrap_or(ConsulSessionId::NIL)
    }

    fn resolve(&self, mut verb: Verb) -> Verb {
        if let Verb::Key(_, KeyVerb::Lock(_, id) | KeyVerb::Unlock(_, id) | KeyVerb::CheckSession(Some(id))) = &mut verb
        {
            *id = self.id(*id);
        }
        if let Verb::Key(name, KeyVerb::Cas(_, it) | KeyVerb::DeleteCas(it) | KeyVerb::CheckIndex(it)) = &mut verb
            && it.get() == 1
        {
            *it = self.entries.get(name).map_or(*it, |(entry, _)| entry.revision);
        }
        verb
    }

    fn end(&mut self, ends: impl Fn(ConsulSessionId, &ConsulSession) -> bool) {
        for (id, (session, delay_ms)) in self.sessions.clone().into_iter().filter(|(id, (it, _))| ends(*id, it)) {
            self.sessions.remove(&id);
            self.sessions_changed_at = self.now;
            self.entries.retain(|name, (entry, token)| {
                if entry.session != Some(id) {
                    return true;
                }
                self.delayed_until_ms.insert(name.clone(), self.now_ms + delay_ms);
                (entry.session, entry.revision, *token) = (None, self.now, None);
                !session.deletes_keys
            });
        }
    }

    fn transact(&mut self, verbs: &[Verb], is_transaction: bool) -> VerbOutcome {
        let (mut after, mut results, mut failures) = (self.entries.clone(), Vec::new(), Vec::new());
        for (index, verb) in (0..).zip(verbs) {
            let is_in_tree = |name: &KeyName| verb.scope().range.contains(name);
            match verb {
                Verb::GetTree(_) => {
                    results.extend(after.values().map(|it| it.0.clone()).filter(|it| is_in_tree(&it.name)));
                }
                Verb::DeleteTree(_) => after.retain(|name, _| !is_in_tree(name)),
                Verb::Key(name, verb) => match self.operate(&mut after, name, verb) {
                    Ok(result) => {
                        results.extend(result.filter(|_| is_transaction || on("a", verb.clone()).change().is_none()));
                    }
                    Err(failure) => failures.push((index, failure)),
                },
            }
        }
        if !failures.is_empty() {
            return VerbOutcome::Failed(failures);
        }
        self.entries = after;
        VerbOutcome::Done(results)
    }

    fn operate(&self, after: &mut Entries, name: &KeyName, verb: &KeyVerb) -> Result<Option<ConsulEntry>, VerbFailure> {
        let found = after.get(name).cloned();
        let empty = ConsulEntry {
            name: name.clone(),
            content: content(""),
            lock_index: 0,
            session: None,
            create_revision: Revision::ZERO,
            revision: Revision::ZERO,
        };
        let (mut entry, mut token) = found.clone().unwrap_or((empty, None));
        let require = |holds: bool, failure| holds.then_some(()).ok_or(failure);
        let (stale, other) = (
            VerbFailure::OtherRevision(entry.revision),
            VerbFailure::OtherHolder(entry.session),
        );
        if let KeyVerb::Get | KeyVerb::CheckIndex(_) | KeyVerb::CheckSession(_) = verb {
            require(found.is_some(), VerbFailure::Missing)?;
        }
        match verb {
            KeyVerb::Get | KeyVerb::GetOrEmpty => return Ok(Some(entry)),
            KeyVerb::CheckNotExists => return require(found.is_none(), VerbFailure::Exists).map(|()| None),
            KeyVerb::CheckIndex(it) => {
                return require(entry.revision == *it, stale).map(|()| Some(without_value(entry)));
            }
            KeyVerb::CheckSession(it) => {
                return require(entry.session == *it, other).map(|()| Some(without_value(entry)));
            }
            KeyVerb::DeleteCas(it) if found.is_some() && entry.revision != *it => return Err(stale),
            KeyVerb::Cas(_, it) if entry.revision != *it => return Err(stale),
            KeyVerb::Delete | KeyVerb::DeleteCas(_) => return Ok(after.remove(name).and(None)),
            KeyVerb::Set(content) | KeyVerb::Cas(content, _) => {
                (entry.content, entry.lock_index) = (content.clone(), 0);
            }
            KeyVerb::Unlock(content, id) => {
                require(entry.session == Some(*id), other)?;
                (entry.content, entry.session, token) = (content.clone(), None, None);
            }
            KeyVerb::Lock(content, id) => {
                let is_free = self
                    .delayed_until_ms
                    .get(name)
                    .is_none_or(|until| *until <= self.now_ms);
                require(is_free, VerbFailure::Delayed)?;
                require(self.sessions.contains_key(id), VerbFailure::InvalidSession)?;
                require(entry.session.is_none_or(|holder| holder == *id), other)?;
                if entry.session.is_none() {
                    (entry.session, entry.lock_index, token) = (Some(*id), entry.lock_index + 1, Some(self.now));
                }
                entry.content = content.clone();
            }
        }
        (entry.revision, entry.create_revision) = (self.now, found.map_or(self.now, |_| entry.create_revision));
        // A key whose content is that before the entry keeps its version.
        let is_same = |(old, old_token): &&(ConsulEntry, _)| {
            (&old.content, old.lock_index, old.session, *old_token)
                == (&entry.content, entry.lock_index, entry.session, token)
        };
        let written = self
            .entries
            .get(name)
            .filter(is_same)
            .cloned()
            .unwrap_or((entry.clone(), token));
        after.insert(name.clone(), written.clone());
        Ok(Some(without_value(written.0)))
    }

    fn check(&self, store: &Store) {
        let (state, all) = (&store.state, scope("*"));
        let entries = state
            .keys()
            .list(&all, None)
            .map(|it| (ConsulEntry::from(&*it.unpack()), it.holder().map(|it| it.token)));
        assert_eq!(
            entries.collect::<Vec<_>>(),
            self.entries.values().cloned().collect::<Vec<_>>()
        );
        let sessions = state
            .consul_sessions()
            .filter_map(quorate_state::LeaseRecord::session_id);
        assert_eq!(
            sessions.collect::<Vec<_>>(),
            self.sessions.keys().copied().collect::<Vec<_>>()
        );
        assert_eq!(state.keys().sessions_changed_at(), self.sessions_changed_at);
        for text in SCOPES {
            let changes = self
                .changed_at
                .iter()
                .filter(|(name, _)| scope(text).range.contains(name));
            assert_eq!(
                store.index(text),
                changes.map(|(_, at)| *at).max().unwrap_or_default(),
                "{text}"
            );
        }
    }
}

proptest! {
    #[test]
    fn verbs_and_sessions_match_the_naive_model_after_every_entry(steps in steps()) {
        let (mut store, mut naive) = start();
        for step in &steps {
            naive.apply(&mut store, step);
            naive.check(&store);
            store.verify();
        }
    }
}

/// Otherwise the test above would prove nothing.
#[test]
fn generated_steps_reach_all_failures_and_all_ends_of_sessions() {
    let mut runner = TestRunner::deterministic();
    let mut seen = BTreeMap::<String, usize>::new();
    let variant = |text: String| text.split('(').next().unwrap().to_owned();
    for _ in 0..64 {
        let (mut store, mut naive) = start();
        for step in steps().new_tree(&mut runner).unwrap().current() {
            if let Some(Outcome::Verbs(VerbOutcome::Failed(failures))) = naive.apply(&mut store, &step) {
                *seen.entry(variant(format!("{:?}", failures[0].1))).or_default() += 1;
            } else if !store.changes.is_empty() {
                *seen.entry(variant(format!("{step:?}"))).or_default() += 1;
            }
        }
    }
    assert!(
        seen.len() == 6 + 4 && seen.values().all(|count| *count >= 3),
        "{seen:?}"
    );
}
