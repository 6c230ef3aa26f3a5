//! Plans the operations of a transaction, and checks its conditions and the limits.

use std::collections::BTreeSet;

use quorate_model::{
    FeatureLevel, Revision,
    keys::{
        Comment, Key, KeyAction, KeyName, KeyPermission, KeyScope, Operation, PackedEntry, Requires, Stamp,
        TransactionParts,
        limits::{CHANGES_MAX, DEPTH_RULES_MAX, DEPTH_RULES_PER_GROUP_MAX},
    },
    limits::ROLES_MAX,
    old_rules,
};

use super::{locks::held, plan::Plan};
use crate::rejection::EXAMINED_KEYS_MAX;
use crate::{
    KeyRejection, KeyWrite, Limit, Rejection, RollbackPreview, State,
    keys::{Group, Undo},
};

/// The same for a transaction that is not a step, so that repeating an operation does not multiply the work of an entry.
pub(super) const EXAMINED_AT_ONCE_MAX: usize = 2 * CHANGES_MAX;

/// Comparing so many bytes takes about as long as looking up a version.
const COMPARED_LEN_PER_KEY: usize = 8 << 10;

/// The depth rules that a token can have even if others have used up the reserve.
const DEPTH_RULES_FLOOR: usize = 2;

/// The reserve, and a floor for each role. One response lists them all.
const ALL_DEPTH_RULES_MAX: usize = 2 * DEPTH_RULES_MAX + ROLES_MAX * DEPTH_RULES_FLOOR;

/// A transaction that is being planned.
struct Planner<'a> {
    state: &'a State,
    transaction: &'a TransactionParts,
    may_stop_early: bool,
    /// Whether all steps of a rollback are planned, so that none is applied unless all can be.
    plans_all_steps: bool,
    /// The held keys for which the transaction has given the token.
    owned: BTreeSet<&'a KeyName>,
    examined: usize,
    purged: usize,
    plan: Plan,
}

/// Returns the changes of a transaction.
pub(super) fn plan(state: &State, write: &KeyWrite, stamp: Stamp) -> Result<Plan, Rejection> {
    let may_stop_early = write.step.is_some() && write.transaction.operations.len() == 1;
    let has_level = state.feature_level() >= FeatureLevel::COMPLETE_ROLLBACKS;
    let mut planner = Planner {
        state,
        transaction: &write.transaction,
        may_stop_early,
        plans_all_steps: may_stop_early && has_level && write.transaction.rolls_prefix_back(),
        owned: BTreeSet::new(),
        examined: 0,
        purged: 0,
        plan: Plan::new(stamp),
    };
    planner.check_conditions()?;
    for operation in &write.transaction.operations {
        planner.add(operation)?;
    }
    planner.check_capacity()?;
    if planner.plans_all_steps {
        planner.plan.reduce_to_step(state)?;
    }
    Ok(planner.plan)
}

impl State {
    /// The changes that a rollback would make from the next entry on, or its rejection.
    pub fn preview_rollback(&self, scope: &KeyScope, to: Revision) -> Result<RollbackPreview, Rejection> {
        let range = scope.range.clone();
        let write = KeyWrite {
            transaction: TransactionParts {
                namespace: scope.namespace.clone(),
                operations: vec![Operation::Rollback { range, to }],
                ..TransactionParts::default()
            },
            key: None,
            step: Some(0),
            written_at_ms: 0,
        };
        let next = Revision::new(self.revision().get().saturating_add(1));
        let first_step = plan(self, &write, Stamp::new(next, None, None, Comment::default()))?;
        Ok(self.keys().preview(scope, to, first_step.outcome.skipped)?)
    }
}

impl Planner<'_> {
    fn key(&self, name: &KeyName) -> Key {
        Key::new(self.transaction.namespace.clone(), name.clone())
    }

    fn check_conditions(&mut self) -> Result<(), Rejection> {
        for (index, (name, required)) in (0..).zip(&self.transaction.conditions) {
            let entry = self.state.keys().get(&self.key(name));
            let holds = match *required {
                Requires::Absent => entry.is_none(),
                Requires::Exists => entry.is_some(),
                Requires::Revision(revision) => entry.is_some_and(|entry| entry.revision() == revision),
                Requires::Token(token) => {
                    self.owned.insert(name);
                    entry.and_then(PackedEntry::holder).is_some_and(|it| it.token == token)
                }
            };
            if !holds {
                let key = KeyRejection::name(name.as_str());
                if matches!(required, Requires::Token(_)) {
                    return Err(KeyRejection::LockLost(key).into());
                }
                let current = entry.map(PackedEntry::revision);
                return Err(KeyRejection::ConditionFailed { index, key, current }.into());
            }
        }
        Ok(())
    }

    fn add(&mut self, operation: &Operation) -> Result<(), Rejection> {
        if self.must_stop()? {
            return Ok(());
        }
        let state = self.state;
        let scope = KeyScope::new(self.transaction.namespace.clone(), operation.range());
        match operation {
            Operation::Put { value, flags, .. } => {
                let key = scope.first();
                let stored = state.keys().get(&key);
                let may_be_held = stored.and_then(PackedEntry::holder).is_some() || self.plan.writes.contains_key(&key);
                if may_be_held && !self.owned.contains(&key.name) {
                    self.break_lock(&key, self.transaction.force)?;
                }
                let revision = stored.map_or_default(PackedEntry::revision);
                self.plan.outcome.revision = self.plan.outcome.revision.max(revision);
                self.plan.put(stored, key, value, *flags);
            }
            Operation::Delete(_) => self.delete(&scope)?,
            Operation::Rollback { to, .. } => self.rollback(&scope, *to)?,
            Operation::Purge(_) => self.purge(scope)?,
            Operation::Acquire { lease, value, keep, .. } => {
                self.plan
                    .acquire(state, scope.first(), *lease, (value.as_ref(), *keep))?;
            }
            Operation::Release { lease, token, .. } => self.plan.release(state, scope.first(), *lease, *token)?,
            Operation::Break(_) => {
                if let Some(holder) = self.plan.holder(state, &scope.first()) {
                    self.plan.free_all(state, holder.lease, false);
                }
            }
            Operation::SetHistoryDepth { depth, .. } => {
                self.plan.depths.insert(scope, *depth);
            }
        }
        Ok(())
    }

    /// Before a write: ends the lease that holds the key, or rejects the write. A lock that this transaction has acquired
    /// is its own, and that of a session is advisory.
    fn break_lock(&mut self, key: &Key, may_break: bool) -> Result<(), Rejection> {
        let holder = self.plan.holder(self.state, key);
        match holder.filter(|holder| holder.token != self.plan.stamp.revision && holder.session().is_none()) {
            Some(holder) if may_break => self.plan.free_all(self.state, holder.lease, false),
            Some(holder) => return Err(held(key, holder)),
            None => {}
        }
        Ok(())
    }

    fn delete(&mut self, scope: &KeyScope) -> Result<(), Rejection> {
        let store = self.state.keys();
        let may_break = self.transaction.force || scope.range.is_prefix();
        let stored = store.list(scope, None).map(PackedEntry::key);
        for key in self.plan.planned_in(scope).into_iter().chain(stored) {
            self.examine(0)?;
            if self.must_stop()? {
                break;
            }
            // Any reader has the token, so it does not show that the holder knows of the deletion.
            self.break_lock(&key, may_break || self.owned.contains(&key.name))?;
            self.plan.set(self.state, key, None);
        }
        Ok(())
    }

    /// Examines all keys even if the step is full, so that the first step finds a version that is gone.
    fn rollback(&mut self, scope: &KeyScope, to: Revision) -> Result<(), Rejection> {
        let store = self.state.keys();
        if to >= self.plan.stamp.revision {
            let reason = format!("the cluster has not reached revision {to}: choose one from the history");
            return Err(Rejection::Invalid { reason });
        }
        let mut forgotten = 0;
        let mut deleted = self.plan.outcome.deleted.unwrap_or(0);
        if scope.range.is_prefix() {
            if store.has_lost_keys(scope, to) {
                return Err(KeyRejection::VersionGone(KeyRejection::name(scope.range.as_str())).into());
            }
            forgotten = store.skipped_gaps(scope, to);
        }
        let mut others = self.plan.planned_in(scope);
        others.extend((!scope.range.is_prefix()).then(|| scope.first()));
        let stored = store.names(scope, None).filter(|key| !others.contains(key));
        for key in others.iter().cloned().chain(stored) {
            let current = self.plan.get(self.state, &key);
            self.examine(current.as_ref().map_or(0, |entry| entry.value.len()))?;
            if forgotten > 0 && store.has_skipped_gap(&key, to) {
                forgotten -= 1;
            }
            match store.undo((scope, to), &key, current.as_deref())? {
                Undo::Skip => self.plan.outcome.skipped += 1,
                Undo::Write(wanted) if !self.must_stop()? => {
                    self.plan.put(store.get(&key), key, &wanted.value, wanted.flags);
                }
                Undo::Delete if !self.must_stop()? => {
                    deleted += 1;
                    self.plan.set(self.state, key, None);
                }
                Undo::Keep | Undo::Write(_) | Undo::Delete => {}
            }
        }
        self.plan.outcome.skipped += u32::try_from(forgotten).expect("the number of gaps is limited");
        self.plan.outcome.deleted = (self.state.feature_level() >= old_rules::UNDO).then_some(deleted);
        Ok(())
    }

    fn purge(&mut self, scope: KeyScope) -> Result<(), Rejection> {
        let left = CHANGES_MAX.saturating_sub(self.purged);
        let count = self.state.keys().history_of(&scope).take(left + 1).count();
        self.purged += count;
        if count > left {
            self.stop_early()?;
        }
        self.plan
            .purges
            .push((scope, if count > left { left } else { usize::MAX }));
        Ok(())
    }

    fn examine(&mut self, value_len: usize) -> Result<(), Rejection> {
        self.examined += 1 + value_len / COMPARED_LEN_PER_KEY;
        let limit = Limit::ExaminedKeys;
        let max = if self.may_stop_early {
            EXAMINED_KEYS_MAX
        } else {
            EXAMINED_AT_ONCE_MAX
        };
        (self.examined <= max)
            .then_some(())
            .ok_or(Rejection::LimitExceeded { limit })
    }

    /// Whether the next change belongs to another step. Without steps, it is rejected.
    fn must_stop(&mut self) -> Result<bool, Rejection> {
        let is_full = self.plan.writes.len() >= CHANGES_MAX && !self.plans_all_steps;
        if is_full {
            self.stop_early()?;
        }
        Ok(is_full)
    }

    fn stop_early(&mut self) -> Result<(), Rejection> {
        self.plan.outcome.has_more = true;
        let limit = Limit::KeysPerTransaction;
        (self.may_stop_early)
            .then_some(())
            .ok_or(Rejection::LimitExceeded { limit })
    }

    fn check_capacity(&self) -> Result<(), Rejection> {
        let reserve_above = self.transaction.leases().next().map(|_| 0);
        self.plan
            .check_size(self.state, self.transaction.grows(), reserve_above)?;
        self.check_depth_rules()
    }

    /// The rules that the sender may not change. They count half, which is the reserve of [`crate::token_shares`].
    fn foreign_depth_rules(&self) -> Vec<&KeyScope> {
        let Some(sender) = self.state.sender_with_token() else {
            return Vec::new();
        };
        let roles = self.state.access().roles_of(sender);
        let is_foreign = |scope: &KeyScope| {
            let permission = KeyPermission::Scope(KeyAction::Write, scope.clone()).into();
            !roles.iter().any(|role| role.allows(&permission))
        };
        let scopes = self.state.keys().depths().map(|(scope, _)| scope);
        scopes.filter(|scope| is_foreign(scope)).collect()
    }

    fn check_depth_rules(&self) -> Result<(), Rejection> {
        let store = self.state.keys();
        let group = |scope: &KeyScope| store.group(&scope.namespace, scope.range.as_str());
        let new =
            (self.plan.depths.iter()).filter(|(scope, depth)| depth.is_some() && store.depth_rule(scope).is_none());
        let new: Vec<Group> = new.map(|(scope, _)| group(scope)).collect();
        if new.is_empty() {
            return Ok(());
        }
        let all: Vec<Group> = store
            .depths()
            .map(|(scope, _)| group(scope))
            .chain(new.iter().cloned())
            .collect();
        let foreign: Vec<Group> = self.foreign_depth_rules().into_iter().map(group).collect();
        if all.len() - foreign.len() <= DEPTH_RULES_FLOOR && all.len() <= ALL_DEPTH_RULES_MAX {
            return Ok(());
        }
        let count = |groups: &[Group], own: &Group| groups.iter().filter(|other| *other == own).count();
        let is_full = |own: &Group| count(&all, own) > DEPTH_RULES_PER_GROUP_MAX + count(&foreign, own) / 2;
        let limit = if all.len() > DEPTH_RULES_MAX + foreign.len() / 2 {
            Limit::HistoryDepths
        } else if new.iter().any(is_full) {
            Limit::HistoryDepthsPerGroup
        } else {
            return Ok(());
        };
        Err(Rejection::LimitExceeded { limit })
    }
}
