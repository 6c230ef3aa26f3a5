//! Plans the verbs of the Consul API. A failed verb changes nothing, and the later ones are still judged.

use std::sync::Arc;

use quorate_model::{
    NamespaceName, Revision,
    keys::{
        Comment, ConsulSessionId, Key, KeyEntry, KeyHolder, KeyName, KeyScope, PackedEntry, Stamp, Value,
        limits::CHANGES_MAX,
    },
};

use super::{operations::EXAMINED_AT_ONCE_MAX, plan::Plan};
use crate::rejection::EXAMINED_KEYS_MAX;
use crate::{
    ConsulEntry, Content, Counted, KeyRejection, KeyVerb, Limit, Rejection, State, Verb, VerbFailure, VerbOutcome,
    Verbs,
};

/// What a key that is read counts beside its name and its value: the other fields of its JSON.
const ENTRY_LEN: usize = 256;

/// Why a verb has no effect.
enum Stop {
    /// The later verbs are judged.
    Failed(VerbFailure),
    /// The whole command is rejected.
    Rejected(Rejection),
}

/// Verbs that are being planned.
struct Planner<'a> {
    state: &'a State,
    plan: Plan,
    is_transaction: bool,
    results: Vec<ConsulEntry>,
    /// The limit for `read_len`.
    read_limit: Limit,
    read_len: usize,
    examined: usize,
    /// The further keys that sessions with dependencies acquire.
    dependent_locks: usize,
}

/// Returns the outcome of verbs, and their changes unless one has failed.
pub(super) fn plan(state: &State, verbs: &Verbs, stamp: Stamp) -> Result<(VerbOutcome, Option<Plan>), Rejection> {
    if verbs.verbs.len() > Verbs::COUNT_MAX {
        let reason = format!("a transaction has at most {} verbs", Verbs::COUNT_MAX);
        return Err(Rejection::Invalid { reason });
    }
    let mut planner = Planner {
        state,
        plan: Plan::new(stamp),
        is_transaction: verbs.is_transaction || verbs.verbs.len() > 1,
        results: Vec::new(),
        read_limit: if verbs.writes() {
            Limit::ReadWithWrites
        } else {
            Limit::Read
        },
        read_len: 0,
        examined: 0,
        dependent_locks: 0,
    };
    let mut failures = Vec::new();
    for (index, verb) in (0..).zip(&verbs.verbs) {
        match planner.add(verb) {
            Ok(()) => {}
            Err(Stop::Failed(failure)) => failures.push((index, failure)),
            Err(Stop::Rejected(rejection)) => return Err(rejection),
        }
    }
    if !failures.is_empty() {
        return Ok((VerbOutcome::Failed(failures), None));
    }
    let Planner { plan, results, .. } = planner;
    // The keys of sessions outlast their locks, so they cannot be exempt from a lowered limit.
    let reserve_above = verbs.leases().next().map(|_| state.keys().len_when_limited());
    plan.check_size(state, verbs.grows(), reserve_above)?;
    let outcome = if plan.outcome.has_more {
        VerbOutcome::Partial
    } else {
        VerbOutcome::Done(results)
    };
    Ok((outcome, Some(plan)))
}

// === impl State ===

impl State {
    /// The outcome that verbs would have in the next entry, if no time passed until then. Changes nothing.
    pub fn evaluate(&self, verbs: &Verbs) -> Result<VerbOutcome, Rejection> {
        let next = Revision::new(self.revision().get().saturating_add(1));
        plan(self, verbs, Stamp::new(next, None, None, Comment::default())).map(|(outcome, _)| outcome)
    }
}

// === impl Planner ===

impl Planner<'_> {
    fn add(&mut self, verb: &Verb) -> Result<(), Stop> {
        match verb {
            Verb::Key(name, verb) => self.add_for_key(name, verb),
            Verb::GetTree(_) => self.get_tree(&verb.scope()),
            Verb::DeleteTree(_) => self.delete_tree(&verb.scope()),
        }
    }

    fn add_for_key(&mut self, name: &KeyName, verb: &KeyVerb) -> Result<(), Stop> {
        let key = Key::new(NamespaceName::default(), name.clone());
        let current = self.plan.get(self.state, &key);
        let revision = current.as_ref().map_or(Revision::ZERO, |entry| entry.revision());
        let existing = current.as_deref().ok_or(VerbFailure::Missing);
        let holder = current.as_deref().and_then(ConsulEntry::session_of);
        match verb {
            KeyVerb::Cas(_, expected) | KeyVerb::DeleteCas(expected) | KeyVerb::CheckIndex(expected)
                if current.is_some() && revision != *expected =>
            {
                return Err(VerbFailure::OtherRevision(revision).into());
            }
            KeyVerb::Cas(_, expected) if revision != *expected => {
                return Err(VerbFailure::OtherRevision(revision).into());
            }
            KeyVerb::Set(content) | KeyVerb::Cas(content, _) => {
                check_not_native(current.as_ref().and_then(|entry| entry.holder))?;
                self.write(&key, content, |entry| entry.lock_index = 0);
            }
            KeyVerb::Lock(content, session) => self.lock(&key, content, *session)?,
            KeyVerb::Unlock(content, session) => {
                if current.and_then(|entry| entry.holder?.session()) != Some(*session) {
                    return Err(VerbFailure::OtherHolder(holder).into());
                }
                self.write(&key, content, |entry| entry.holder = None);
            }
            KeyVerb::Delete | KeyVerb::DeleteCas(_) => {
                check_not_native(current.as_ref().and_then(|entry| entry.holder))?;
                self.plan.set(self.state, key, None);
            }
            KeyVerb::Get => self.read(existing?)?,
            KeyVerb::GetOrEmpty => {
                let never = Stamp::new(Revision::ZERO, None, None, Comment::default());
                self.read(existing.unwrap_or(&KeyEntry::new(key, Value::default(), never)))?;
            }
            KeyVerb::CheckSession(expected) if current.is_some() && holder != *expected => {
                return Err(VerbFailure::OtherHolder(holder).into());
            }
            KeyVerb::CheckIndex(_) | KeyVerb::CheckSession(_) => self.return_without_value(existing?),
            KeyVerb::CheckNotExists if current.is_some() => return Err(VerbFailure::Exists.into()),
            KeyVerb::CheckNotExists => {}
        }
        Ok(())
    }

    fn lock(&mut self, key: &Key, content: &Content, id: ConsulSessionId) -> Result<(), Stop> {
        let state = self.state;
        // Consul reports the delay before an invalid session.
        if state.lock_delay(key).is_some() {
            return Err(VerbFailure::Delayed.into());
        }
        let record = state.consul_session(id).ok_or(VerbFailure::InvalidSession)?;
        let session = record.session().ok_or(VerbFailure::InvalidSession)?;
        match self.plan.get(state, key).as_deref().and_then(ConsulEntry::session_of) {
            Some(holder) if holder == id => {
                self.write(key, content, |_| {});
                return Ok(());
            }
            holder @ Some(_) => return Err(VerbFailure::OtherHolder(holder).into()),
            None => self.plan.check_acquirable(state, key, id.lease())?,
        }
        // The first key always passes, so that other programs cannot stop an election.
        if !session.dependencies.is_empty() && !self.plan.keys_of(state, id.lease()).is_empty() {
            self.dependent_locks += 1;
            let shares = &state.leases().sessions().dependent_locks;
            shares.check(Counted::DependentLocks, record.token(), self.dependent_locks)?;
        }
        let holder = KeyHolder::new(id.lease(), self.plan.stamp.revision, false);
        let holder = holder.of_session(record.lease().incarnation, session.never_ends());
        self.write(key, content, |entry| {
            (entry.holder, entry.lock_index) = (Some(holder), entry.lock_index.saturating_add(1));
        });
        Ok(())
    }

    fn write(&mut self, key: &Key, content: &Content, change: impl FnOnce(&mut KeyEntry)) {
        let new = || KeyEntry::new(key.clone(), Value::default(), self.plan.stamp.clone());
        let mut entry = self.plan.get(self.state, key).map_or_else(new, Arc::unwrap_or_clone);
        entry.value = content.value.clone();
        entry.flags = content.flags;
        change(&mut entry);
        self.plan.set(self.state, key.clone(), Some(entry));
        if self.is_transaction
            && let Some(written) = self.plan.get(self.state, key)
        {
            self.return_without_value(&written);
        }
    }

    fn return_without_value(&mut self, entry: &KeyEntry) {
        let mut result = ConsulEntry::from(entry);
        result.content.value = Value::default();
        self.results.push(result);
    }

    fn read(&mut self, entry: &KeyEntry) -> Result<(), Stop> {
        self.count_read(entry.key.name.as_str().len() + entry.value.len())?;
        self.results.push(entry.into());
        Ok(())
    }

    fn count_read(&mut self, len: usize) -> Result<(), Stop> {
        self.read_len += ENTRY_LEN + len;
        if self.read_len as u64 > self.read_limit.max() {
            return Err(self.read_limit.into());
        }
        Ok(())
    }

    fn get_tree(&mut self, scope: &KeyScope) -> Result<(), Stop> {
        let state = self.state;
        let first = self.results.len();
        let planned = self.plan.planned_in(scope);
        let stored = state.keys().list(scope, None).map(PackedEntry::unpack);
        for entry in stored.filter(|entry| !planned.contains(&entry.key)) {
            self.read(&entry)?;
        }
        for key in &planned {
            match self.plan.get(state, key) {
                Some(entry) => self.read(&entry)?,
                None => self.count_read(0)?,
            }
        }
        self.results[first..].sort_by(|one, other| one.name.cmp(&other.name));
        Ok(())
    }

    fn delete_tree(&mut self, scope: &KeyScope) -> Result<(), Stop> {
        let store = self.state.keys();
        if self.is_transaction && store.list(scope, None).nth(CHANGES_MAX).is_some() {
            return Err(Limit::KeysPerTransaction.into());
        }
        let mut keys = self.plan.planned_in(scope);
        if !self.is_transaction {
            // The first step finds a lock that would stop a later one.
            let mut held = store.list_held(scope, None).take(EXAMINED_KEYS_MAX);
            held.try_for_each(|entry| check_not_native(entry.holder()))?;
        }
        for (count, entry) in store.list(scope, None).enumerate() {
            if count == CHANGES_MAX {
                self.plan.outcome.has_more = true;
                break;
            }
            self.examined += 1;
            if self.examined > EXAMINED_AT_ONCE_MAX {
                return Err(Limit::ExaminedKeys.into());
            }
            check_not_native(entry.holder())?;
            keys.insert(entry.key());
        }
        for key in keys {
            self.plan.set(self.state, key, None);
        }
        if self.plan.writes.len() > CHANGES_MAX {
            return Err(Limit::KeysPerTransaction.into());
        }
        Ok(())
    }
}

/// The holder of a native lock relies on it until its lease lapses, and the Consul API cannot notify it.
fn check_not_native(holder: Option<KeyHolder>) -> Result<(), VerbFailure> {
    let holder = holder.filter(|it| it.session().is_none());
    holder.map_or(Ok(()), |holder| Err(VerbFailure::NativeLock(holder.lease)))
}

// === impl Stop ===

impl From<VerbFailure> for Stop {
    fn from(failure: VerbFailure) -> Self {
        Self::Failed(failure)
    }
}

impl From<Limit> for Stop {
    fn from(limit: Limit) -> Self {
        Self::Rejected(Rejection::LimitExceeded { limit })
    }
}

impl From<Rejection> for Stop {
    fn from(rejection: Rejection) -> Self {
        if let Rejection::Keys(KeyRejection::Delayed { .. } | KeyRejection::Restored { .. }) = rejection {
            return Self::Failed(VerbFailure::Delayed);
        }
        Self::Rejected(rejection)
    }
}
