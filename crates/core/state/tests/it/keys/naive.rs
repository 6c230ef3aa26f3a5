//! A naive model of the keys of one namespace. A transaction changes a copy, and dropped versions stay known.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use quorate_model::{
    FeatureLevel, LeaseId, Revision,
    keys::{
        Comment, Deletion, HistoryDepth, KeyEntry, KeyHolder, KeyName, KeyPrefix, KeyRange, KeyVersion, Operation,
        Requires, Stamp, TransactionParts, Value,
    },
    old_rules,
};
use quorate_state::{Command, PastVersion, TransactionOutcome};

use super::{TAKEN_DELAY_MS, arbitrary::NAMES, key, lapse, name};

pub(super) type Entries = BTreeMap<KeyName, Arc<KeyEntry>>;

/// The kind of a rejection.
pub(super) type Refusal = &'static str;

#[derive(Debug, Clone, Default)]
pub(super) struct Naive {
    pub(super) entries: Entries,
    /// All versions of each key, the oldest first, each with whether it was dropped. An ephemeral key counts as absent.
    versions: BTreeMap<KeyName, Vec<(KeyVersion, bool)>>,
    /// When the keys may have existed that were deleted without a history.
    gaps: BTreeMap<KeyName, Range<Revision>>,
    level: FeatureLevel,
    depths: BTreeMap<KeyPrefix, HistoryDepth>,
    /// All leases that ever existed.
    pub(super) leases: BTreeMap<LeaseId, NaiveLease>,
    /// Until when a key is delayed, and the lease that has to lapse as well.
    delays: BTreeMap<KeyName, (u64, LeaseId)>,
    now_ms: u64,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct NaiveLease {
    lock_delay_ms: u64,
    pub(super) is_live: bool,
    pub(super) exists: bool,
}

/// An entry that is being applied.
struct Change<'a> {
    before: &'a Naive,
    after: Naive,
    stamp: Stamp,
    purged: Vec<KeyRange>,
    outcome: TransactionOutcome,
}

pub(super) fn names() -> impl Iterator<Item = KeyName> {
    NAMES.into_iter().map(name)
}

fn is_held(version: &KeyVersion) -> bool {
    version.entry().is_some_and(|entry| entry.holder.is_some())
}

// === impl Naive ===

impl Naive {
    pub(super) fn new(level: FeatureLevel) -> Self {
        Self {
            level,
            ..Self::default()
        }
    }

    /// Replaces the placeholders of the command for the entry at `now`.
    pub(super) fn resolve(&self, command: &Command, now: Revision) -> Command {
        let lease = |id: LeaseId| {
            let mut recent = self.leases.keys().rev();
            recent.nth(id.get().try_into().unwrap()).copied().unwrap_or(id)
        };
        let mut command = command.clone();
        if let Command::LapseLeases { leases, .. } = &command {
            return lapse(lease(leases[0].0));
        } else if let Command::RevokeLease { id } = &mut command {
            *id = lease(*id);
        } else if let Command::GrantStrictLease(grant, _) = &mut command {
            grant.incarnation = now.get().try_into().unwrap();
        } else if let Command::WriteKeys(write) = &mut command {
            let token_of = |name: &KeyName| self.holder(name).map(|holder| holder.token);
            let fill = |number: &mut Revision, current: Option<Revision>| {
                *number = current.filter(|_| *number == Revision::ZERO).unwrap_or(*number);
            };
            for (name, required) in &mut write.transaction.conditions {
                match required {
                    Requires::Revision(revision) => fill(revision, self.entries.get(name).map(|it| it.revision())),
                    Requires::Token(token) => fill(token, token_of(name)),
                    Requires::Absent | Requires::Exists => {}
                }
            }
            for operation in &mut write.transaction.operations {
                if let Operation::Acquire { lease: id, .. } = operation {
                    *id = lease(*id);
                } else if let Operation::Release { name, lease: id, token } = operation {
                    let own = self.holder(name).filter(|_| id.get() == 0);
                    *id = own.map_or(lease(*id), |holder| holder.lease);
                    fill(token, token_of(name));
                } else if let Operation::Rollback { to, .. } = operation {
                    *to = Revision::new(now.get().saturating_sub(to.get()));
                }
            }
        }
        command
    }

    /// Returns the changes of keys, and the outcome if the command is a transaction.
    pub(super) fn apply(
        &mut self,
        (now, now_ms): (Revision, u64),
        command: &Command,
    ) -> Result<(TransactionOutcome, Vec<KeyVersion>), Refusal> {
        self.now_ms = now_ms;
        let mut change = Change {
            before: self,
            after: self.clone(),
            stamp: Stamp::new(now, Some(1_000), None, Comment::default()),
            purged: Vec::new(),
            outcome: TransactionOutcome::default(),
        };
        if let Command::WriteKeys(write) = command {
            change.transact(&write.transaction)?;
        } else if let Command::GrantStrictLease(_, lock_delay) = command {
            let lease = NaiveLease {
                lock_delay_ms: lock_delay.as_ms(),
                is_live: true,
                exists: true,
            };
            change.after.leases.insert(now.into(), lease);
        } else if let Command::LapseLeases { leases, .. } = command {
            change.lose_lease(leases[0].0, true);
        } else if let Command::RevokeLease { id } = command {
            change.lose_lease(*id, false);
        }
        let (after, outcome, changes) = change.finish();
        *self = after;
        Ok((outcome, changes))
    }

    pub(super) fn holder(&self, name: &KeyName) -> Option<KeyHolder> {
        self.entries.get(name)?.holder
    }

    /// The keys that a lease holds.
    pub(super) fn keys_of(&self, lease: LeaseId) -> Vec<KeyName> {
        let is_own = |name: &KeyName| self.holder(name).is_some_and(|holder| holder.lease == lease);
        names().filter(is_own).collect()
    }

    pub(super) fn delay_ms(&self, name: &KeyName) -> Option<u64> {
        let (until_ms, lease) = self.delays.get(name)?;
        (*until_ms > self.now_ms || self.leases[lease].exists).then(|| until_ms.saturating_sub(self.now_ms))
    }

    fn all_versions(&self, name: &KeyName) -> &[(KeyVersion, bool)] {
        self.versions.get(name).map_or(&[], Vec::as_slice)
    }

    /// The versions that a read returns, the newest first.
    pub(super) fn versions(&self, name: &KeyName) -> Vec<KeyVersion> {
        let ephemeral = self.entries.get(name).filter(|entry| entry.is_ephemeral());
        let kept = self
            .all_versions(name)
            .iter()
            .rev()
            .filter(|(_, is_dropped)| !is_dropped);
        let kept = kept.map(|(version, _)| version.clone());
        ephemeral
            .cloned()
            .map(KeyVersion::Put)
            .into_iter()
            .chain(kept)
            .collect()
    }

    pub(super) fn get_at(&self, name: &KeyName, revision: Revision) -> PastVersion {
        if let Some(current) = self.entries.get(name).filter(|entry| entry.revision() <= revision) {
            return PastVersion::Known(Some(Arc::clone(current)));
        }
        let until = self.all_versions(name).iter().rev();
        let mut until = until
            .filter(|(version, _)| version.stamp().revision <= revision)
            .peekable();
        let was_held = until.peek().is_some_and(|(version, _)| is_held(version));
        match until.find(|(version, _)| !is_held(version)) {
            None if self.is_in_gap(name, revision) => PastVersion::Gone,
            None => PastVersion::Known(None),
            Some((_, true)) => PastVersion::Gone,
            Some((version, false)) if was_held => PastVersion::Held(version.entry().cloned()),
            Some((version, false)) => PastVersion::Known(version.entry().cloned()),
        }
    }

    fn is_in_gap(&self, name: &KeyName, revision: Revision) -> bool {
        self.gaps.get(name).is_some_and(|gap| gap.contains(&revision))
    }

    /// Whether the key is held, or one of its last two versions was, apart from a final deletion.
    fn is_lock(&self, name: &KeyName) -> bool {
        let versions = self.all_versions(name).iter().rev().map(|(version, _)| version);
        self.holder(name).is_some() || versions.skip_while(|it| it.entry().is_none()).take(2).any(is_held)
    }

    /// Whether a kept value was replaced without a lock.
    fn was_overwritten(&self, name: &KeyName) -> bool {
        let is_free = |version: &KeyVersion| version.entry().is_some() && !is_held(version);
        let mut pairs = self.all_versions(name).windows(2);
        pairs.any(|pair| matches!(pair, [(old, false), (new, _)] if is_free(old) && is_free(new)))
    }

    /// Replaces the versions of a deleted key by a gap.
    fn forget(&mut self, name: &KeyName, now: Revision) {
        let versions = self.versions.remove(name).unwrap();
        let (first, _) = versions.iter().find(|(version, _)| !is_held(version)).unwrap();
        self.gaps.entry(name.clone()).or_insert(first.stamp().revision..now).end = now;
    }

    fn depth_of(&self, name: &KeyName) -> usize {
        let prefixes = (0..=name.as_str().len()).rev().map(|len| &name.as_str()[..len]);
        let mut depths = prefixes.filter_map(|prefix| {
            let own = self.depths.get(&super::prefix(prefix)).map(|depth| depth.get().into());
            own.or((prefix == "vault/").then_some(0))
        });
        depths.next().unwrap_or(10)
    }

    /// Drops the earlier versions of a key that were held, or are beyond a depth. Returns their number.
    fn trim(&mut self, name: &KeyName, mut depth: usize) -> u32 {
        let mut count = 0;
        let earlier = self.versions.entry(name.clone()).or_default().iter_mut().rev().skip(1);
        for (version, is_dropped) in earlier.filter(|(_, is_dropped)| !is_dropped) {
            if is_held(version) || depth == 0 {
                *is_dropped = true;
                count += 1;
            } else {
                depth -= 1;
            }
        }
        count
    }
}

// === impl Change ===

impl Change<'_> {
    fn transact(&mut self, transaction: &TransactionParts) -> Result<(), Refusal> {
        for (name, required) in &transaction.conditions {
            let entry = self.before.entries.get(name);
            let holds = match *required {
                Requires::Absent => entry.is_none(),
                Requires::Exists => entry.is_some(),
                Requires::Revision(revision) => entry.map(|entry| entry.revision()) == Some(revision),
                Requires::Token(token) => self.before.holder(name).map(|holder| holder.token) == Some(token),
            };
            holds.then_some(()).ok_or("condition")?;
        }
        (transaction.operations.iter()).try_for_each(|operation| self.operate(operation, transaction))
    }

    fn operate(&mut self, operation: &Operation, transaction: &TransactionParts) -> Result<(), Refusal> {
        match operation {
            Operation::Put { name, value, flags } => {
                if !self.has_token(name, transaction) {
                    self.take(name, transaction.force)?;
                }
                let stored = self.before.entries.get(name).map(|entry| entry.revision());
                self.outcome.revision = self.outcome.revision.max(stored.unwrap_or_default());
                self.update(name, |entry| (entry.value, entry.flags) = (value.clone(), *flags));
            }
            Operation::Delete(range) => {
                let mut names: Vec<_> = names().filter(|name| range.contains(name)).collect();
                // The order decides whether an own key is deleted before another one ends its lease.
                names.sort_by_key(|name| self.after.entries.get(name) == self.before.entries.get(name));
                for name in names {
                    self.take(
                        &name,
                        transaction.force || range.is_prefix() || self.has_token(&name, transaction),
                    )?;
                    self.after.entries.remove(&name);
                }
            }
            Operation::Rollback { range, to } => self.rollback(range, *to)?,
            Operation::Purge(range) => self.purged.push(range.clone()),
            Operation::Acquire {
                name,
                lease,
                value,
                keep,
            } => self.acquire(name, *lease, value.as_ref(), *keep)?,
            Operation::Release { name, lease, token } => {
                if let Some(holder) = self.after.holder(name).filter(|holder| holder.token == *token) {
                    (holder.lease == *lease).then_some(()).ok_or("held")?;
                    self.free(name);
                }
            }
            Operation::Break(name) => {
                if let Some(holder) = self.after.holder(name) {
                    self.end_lease(holder.lease, TAKEN_DELAY_MS);
                }
            }
            Operation::SetHistoryDepth { prefix, depth } => {
                self.after.depths.remove(prefix);
                self.after.depths.extend(depth.map(|depth| (prefix.clone(), depth)));
            }
        }
        Ok(())
    }

    /// Changes or creates a key. If that restores its content before the entry, it keeps its version.
    fn update(&mut self, name: &KeyName, change: impl FnOnce(&mut KeyEntry)) {
        let new = KeyEntry::new(key(name.as_str()), Value::default(), self.stamp.clone());
        let mut entry = self.after.entries.remove(name).map_or(new, Arc::unwrap_or_clone);
        change(&mut entry);
        entry.stamp = self.stamp.clone();
        let content = |entry: &KeyEntry| (entry.value.clone(), entry.flags, entry.holder);
        let same = self
            .before
            .entries
            .get(name)
            .filter(|old| content(old) == content(&entry));
        let entry = same.cloned().unwrap_or(Arc::new(entry));
        self.after.entries.insert(name.clone(), entry);
    }

    fn has_token(&self, name: &KeyName, parts: &TransactionParts) -> bool {
        let holder = self.after.holder(name);
        holder.is_some_and(|holder| {
            parts
                .conditions
                .contains(&(name.clone(), Requires::Token(holder.token)))
        })
    }

    fn take(&mut self, name: &KeyName, may_take: bool) -> Result<(), Refusal> {
        if let Some(holder) = self.after.holder(name)
            && holder.token != self.stamp.revision
        {
            may_take.then_some(()).ok_or("held")?;
            self.end_lease(holder.lease, TAKEN_DELAY_MS);
        }
        Ok(())
    }

    fn rollback(&mut self, range: &KeyRange, to: Revision) -> Result<(), Refusal> {
        (to < self.stamp.revision).then_some(()).ok_or("invalid")?;
        let is_level_4 = self.before.level >= old_rules::UNDO;
        let mut deleted = self.outcome.deleted.unwrap_or(0);
        for name in names().filter(|name| range.contains(name)) {
            if self.after.holder(&name).is_some() {
                self.outcome.skipped += 1;
                continue;
            }
            let (PastVersion::Known(wanted) | PastVersion::Held(wanted)) = self.before.get_at(&name, to) else {
                let is_lock = self.before.is_lock(&name) && !self.before.was_overwritten(&name);
                let is_exempt = is_level_4 && (is_lock || self.before.is_in_gap(&name, to));
                if range.is_prefix() && (is_exempt || self.before.depth_of(&name) == 0) {
                    self.outcome.skipped += 1;
                    continue;
                }
                return Err("gone");
            };
            let wanted = wanted.as_ref().filter(|entry| !entry.is_ephemeral());
            let loses_value = (self.after.entries.get(&name))
                .is_some_and(|now| wanted.is_none_or(|old| (old.flags, &old.value) != (now.flags, &now.value)));
            if is_level_4 && range.is_prefix() && loses_value && self.before.depth_of(&name) == 0 {
                self.outcome.skipped += 1;
                continue;
            }
            match wanted {
                Some(old) => self.update(&name, |entry| {
                    (entry.value, entry.flags) = (old.value.clone(), old.flags);
                }),
                None => deleted += u32::from(self.after.entries.remove(&name).is_some()),
            }
        }
        self.outcome.deleted = is_level_4.then_some(deleted);
        Ok(())
    }

    fn acquire(&mut self, name: &KeyName, lease: LeaseId, value: Option<&Value>, keep: bool) -> Result<(), Refusal> {
        self.after.leases.get(&lease).filter(|it| it.is_live).ok_or("lease")?;
        let holder = match self.after.holder(name) {
            Some(holder) if holder.lease == lease => holder,
            Some(_) => return Err("held"),
            None if self.after.delay_ms(name).is_some() => return Err("delayed"),
            None => KeyHolder::new(
                lease,
                self.stamp.revision,
                !keep && !self.after.entries.contains_key(name),
            ),
        };
        self.outcome.token = holder.token;
        self.update(name, |entry| {
            entry.holder = Some(holder);
            entry.value = value.unwrap_or(&entry.value).clone();
        });
        Ok(())
    }

    fn free(&mut self, name: &KeyName) {
        if self.after.entries[name].is_ephemeral() {
            self.after.entries.remove(name);
        } else {
            self.update(name, |entry| entry.holder = None);
        }
    }

    fn end_lease(&mut self, id: LeaseId, least_delay_ms: u64) {
        let lease = self.after.leases.get_mut(&id).unwrap();
        lease.is_live = false;
        let until_ms = self.before.now_ms + lease.lock_delay_ms.max(least_delay_ms);
        for name in self.after.keys_of(id) {
            self.free(&name);
            self.after.delays.insert(name, (until_ms, id));
        }
    }

    /// A lapse, or else a revocation.
    fn lose_lease(&mut self, id: LeaseId, is_lapse: bool) {
        let Some(lease) = self.after.leases.get_mut(&id) else {
            return;
        };
        let (comment, least_delay_ms) = if is_lapse {
            ("the lease has lapsed", 0)
        } else {
            ("the lease was revoked", TAKEN_DELAY_MS)
        };
        if is_lapse || lease.is_live && self.before.keys_of(id).is_empty() {
            lease.exists = false;
        }
        self.stamp = Stamp::new(self.stamp.revision, None, None, comment.parse().unwrap());
        self.end_lease(id, least_delay_ms);
    }

    /// Derives the changes and the new versions from the difference between the two states.
    fn finish(self) -> (Naive, TransactionOutcome, Vec<KeyVersion>) {
        let (before, mut after, mut outcome, mut changes) = (self.before, self.after, self.outcome, Vec::new());
        for name in names() {
            let (old, new) = (before.entries.get(&name), after.entries.get(&name).cloned());
            let (key, stamp) = (key(name.as_str()), self.stamp.clone());
            let deletion = KeyVersion::Deleted(Arc::new(Deletion { key, stamp }));
            if old != new.as_ref() {
                changes.push(new.clone().map_or(deletion.clone(), KeyVersion::Put));
                outcome.revision = self.stamp.revision;
                outcome.changed += 1;
            }
            let lasting = new.filter(|entry| !entry.is_ephemeral());
            if old.filter(|entry| !entry.is_ephemeral()) != lasting.as_ref() {
                let is_forgotten = after.level >= old_rules::UNDO && lasting.is_none() && after.depth_of(&name) == 0;
                let versions = after.versions.entry(name.clone()).or_default();
                versions.push((lasting.map_or(deletion, KeyVersion::Put), false));
                after.trim(&name, after.depth_of(&name));
                if is_forgotten {
                    after.forget(&name, self.stamp.revision);
                }
            }
            if self.purged.iter().any(|range| range.contains(&name)) {
                outcome.changed += after.trim(&name, 0);
            }
        }
        let mut prefixes = before.depths.clone();
        prefixes.extend(after.depths.clone());
        for prefix in prefixes.keys() {
            outcome.changed += u32::from(before.depths.get(prefix) != after.depths.get(prefix));
        }
        (after, outcome, changes)
    }
}
