//! Describes entries for an observer, and keeps their wall-clock time.

use std::sync::Arc;

use quorate_model::{
    Availability, Filter, Health, Instance, Mismatch, Token,
    envelope::DecodeError,
    keys::{HistoryDepth, Key, KeyEntry, PackedEntry, Stamp},
    traffic::Impairment,
};

use super::State;
use crate::{
    Effect, EntryPosition, KeyChanges, MutationOutcome, Outcome, QuotaOutcome, ServiceChange,
    applied_entry::{AppliedEntry, CLOCK_SKEW_MS_MAX, KeyChange, KeyChangeKind},
    causes::{excluded, maintenance_reason},
};

impl State {
    /// The wall-clock time of the applied entries, in milliseconds since the Unix epoch. Absent below feature
    /// level 4. No rule depends on it, and the hash does not include it.
    pub fn wall_ms(&self) -> Option<u64> {
        (self.wall_ms > 0).then_some(self.wall_ms)
    }

    /// Records the wall-clock time of the next entry, which is 0 if it has none. A slightly earlier time changes nothing.
    /// Returns the previous time if the time steps back.
    pub fn move_wall_time(&mut self, wall_ms: u64) -> Option<u64> {
        if wall_ms > 0 && self.wall_ms.saturating_sub(wall_ms) > CLOCK_SKEW_MS_MAX {
            return Some(std::mem::replace(&mut self.wall_ms, wall_ms));
        }
        self.wall_ms = self.wall_ms.max(wall_ms);
        None
    }

    /// The tokens whose expiry lies between the applied entries and an entry with the wall-clock time `wall_ms`.
    pub fn tokens_expiring_until(&self, wall_ms: u64) -> Vec<Arc<Token>> {
        let Some(applied_ms) = self.wall_ms().filter(|applied_ms| *applied_ms < wall_ms) else {
            return Vec::new();
        };
        let expiring = self.access().tokens_expiring(applied_ms, wall_ms);
        expiring.map(|(_, token)| Arc::clone(token)).collect()
    }

    /// The maintenance or the check of its node, if that takes an instance out of responses.
    pub fn node_cause(&self, instance: &Instance) -> Option<String> {
        if instance.traffic().impairment != Some(Impairment::NodeFails) {
            return None;
        }
        let record = self.node_record(instance)?;
        let check = || excluded(Mismatch::Health, &Filter::default(), record).explanation;
        maintenance_reason(record).or_else(|| (record.health() == Health::Critical).then(check))
    }

    /// Like [`State::apply_with_changes`], but describes the whole entry.
    pub fn apply_observed(
        &mut self,
        at: EntryPosition,
        bytes: &[u8],
    ) -> Result<(Outcome, KeyChanges, AppliedEntry), DecodeError> {
        let mut entry = AppliedEntry::default();
        self.changed_keys = Some(Vec::new());
        let applied = self.apply_and_describe(at, bytes, Some(&mut entry));
        entry.keys = self.changed_keys.take().unwrap_or_default();
        let (outcome, changes, keys) = applied?;
        for key in &mut entry.keys {
            key.is_lock_lost = key.holder_before.is_some_and(|id| self.strict_lease(id).is_none());
        }
        let present = changes.instances.iter().filter_map(|change| change.after.as_ref());
        for resolved in present.clone() {
            if let Some(reason) = self.node_cause(&resolved.instance) {
                entry.node_causes.insert(resolved.instance.key().clone(), reason);
            }
        }
        for resolved in present.filter(|it| it.standing.availability != Availability::Enabled) {
            let key = resolved.instance.key();
            let states = self.effective_states_without_failover(&key.service_key());
            let disabling = states.shared_disabling_override(&resolved.instance);
            entry.disabling.extend(disabling.map(|it| (key.clone(), it)));
        }
        if entry.states.is_none() {
            entry.services = ServiceChange::find(self, &changes.instances);
        }
        entry.revision = self.revision();
        entry.wall_ms = self.wall_ms();
        entry.is_unchanged = is_unchanged(&outcome);
        entry.command_len = bytes.len();
        entry.changes = changes;
        Ok((outcome, keys, entry))
    }

    /// Records the write of a key before it is made, if the entry is observed.
    pub(super) fn observe_key(&mut self, key: &Key, old: Option<&PackedEntry>, new: Option<&KeyEntry>, stamp: &Stamp) {
        let Some(changed) = &mut self.changed_keys else { return };
        changed.push(KeyChange {
            key: key.clone(),
            kind: match (old, new) {
                (_, None) => KeyChangeKind::Deleted,
                (None, Some(_)) => KeyChangeKind::Created,
                (Some(old), Some(new)) if old.has_content_of(new) => KeyChangeKind::Touched,
                (Some(_), Some(_)) => KeyChangeKind::Changed,
            },
            stamp: stamp.clone(),
            has_history: self.keys.depth_of(key) != HistoryDepth::NONE,
            holder_before: old.and_then(PackedEntry::holder).map(|holder| holder.lease),
            holder_after: new.and_then(|it| it.holder).map(|holder| holder.lease),
            is_lock_lost: false,
        });
    }
}

fn is_unchanged(outcome: &Outcome) -> bool {
    if let Outcome::SettingsSet { effect, .. }
    | Outcome::MinimumSet { effect, .. }
    | Outcome::FeatureLevelRaised { effect, .. }
    | Outcome::AccessChanged { effect }
    | Outcome::QueryWritten(effect) = outcome
    {
        return *effect == Effect::Unchanged;
    }
    if let Outcome::Mutated(MutationOutcome::Transacted(transaction)) = outcome {
        return transaction.changed == 0;
    }
    matches!(
        outcome,
        Outcome::AccessRemoved { existed: false } | Outcome::QuotaSet(QuotaOutcome { changed: false, .. })
    )
}
