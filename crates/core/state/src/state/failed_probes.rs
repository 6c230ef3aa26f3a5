//! Changes of the failed probes. Each change also updates the state hash.

use quorate_model::{CheckName, FeatureLevel, Health, Instance, InstanceKey, TokenId, limits};

use super::State;
use crate::{
    failed_probes::{FAILED_IDS_MAX, FailedProbes},
    format::ObjectV1,
};

impl State {
    /// Whether a probe of an id has been critical, and has not passed since.
    pub(crate) fn has_failed_probe(&self, key: &InstanceKey, name: &CheckName) -> bool {
        let current = self.catalog.instance(key).and_then(|it| probe_health(it, name));
        self.feature_level >= FeatureLevel::FAILED_PROBES
            && (current == Some(Health::Critical) || self.failed_ids.checks_of(key).contains(name))
    }

    /// Records the failures that the instance no longer shows, and forgets those of probes that have a new result.
    pub(super) fn follow_failed_probes(&mut self, before: &Instance, after: Option<&Instance>) {
        if self.feature_level < FeatureLevel::FAILED_PROBES || before.check_states().is_empty() {
            return;
        }
        let recorded = self.failed_ids.checks_of(before.key());
        let is_critical = |name: &&CheckName| probe_health(before, name) == Some(Health::Critical);
        let has_no_result = |name: &&CheckName| {
            matches!(
                after.and_then(|it| probe_health(it, name)),
                None | Some(Health::Unknown)
            )
        };
        let critical = before.checks().map(|(check, _)| &check.name).filter(is_critical);
        let failed = critical.chain(recorded.iter().filter(|name| !is_critical(name)));
        let checks: Vec<CheckName> = failed.filter(has_no_result).take(limits::CHECKS_MAX).cloned().collect();
        // Each start renews the record, so that a crash loop is the last to be evicted.
        let continues = after.is_some_and(|it| it.generation() == before.generation());
        if checks == recorded && (continues || checks.is_empty()) {
            return;
        }
        if let Some(outdated) = self.failed_ids.remove(before.key()) {
            self.remove_from_hash(&ObjectV1::from(&outdated));
        }
        if checks.is_empty() {
            return;
        }
        let team = || {
            self.access
                .team_of(&before.key().service_key())
                .map(TokenId::from_random)
        };
        let failed = FailedProbes {
            key: before.key().clone(),
            checks,
            changed_at: self.revision(),
            token: self.lease_token_of(before).or(self.sender_token).or_else(team),
        };
        self.put_failed_probes(failed);
    }

    /// Returns false if there is nothing to record, or the id has a record already.
    pub(super) fn put_failed_probes(&mut self, failed: FailedProbes) -> bool {
        let is_valid = self.feature_level >= FeatureLevel::FAILED_PROBES
            && (1..=limits::CHECKS_MAX).contains(&failed.checks.len())
            && self.failed_ids.checks_of(&failed.key).is_empty();
        if is_valid {
            self.add_to_hash(&ObjectV1::from(&failed));
            if let Some(evicted) = self.failed_ids.insert(failed, FAILED_IDS_MAX) {
                self.remove_from_hash(&ObjectV1::from(&evicted));
            }
        }
        is_valid
    }
}

/// The health of a check that members run.
fn probe_health(instance: &Instance, name: &CheckName) -> Option<Health> {
    let (check, state) = instance.checks().find(|(check, _)| check.name == *name)?;
    check.probe.is_active().then_some(state.health)
}
