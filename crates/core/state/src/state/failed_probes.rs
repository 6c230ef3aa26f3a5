//! Changes of the failed probes. Each change also updates the state hash.

use std::collections::BTreeMap;

use quorate_model::{Check, FeatureLevel, Health, Instance, InstanceKey, InstanceSpec, TokenId};

use super::State;
use crate::{
    failed_probes::{FAILURES_MAX, Failure, Subject},
    format::{ObjectV1, request_digest},
};

impl State {
    /// Whether a probe of a new registration has something in common with a failed probe.
    pub(crate) fn has_failed_probe(&self, key: &InstanceKey, spec: &InstanceSpec, check: &Check) -> bool {
        if self.feature_level < FeatureLevel::FAILED_PROBES || !check.probe.is_active() {
            return false;
        }
        let team = self.access.team_of(&key.service_key());
        let new = subjects(team, key, spec, check);
        if let Some(current) = self.catalog.instance(key) {
            // A healthy probe stays healthy beside a failed probe, because sessions can depend on it.
            let mut healthy = probes(current, is_healthy);
            if healthy.any(|old| old.name == check.name && subjects(team, key, current.spec(), old) == new) {
                return false;
            }
            if probes(current, is_critical).next().is_some() {
                return true;
            }
        }
        new.iter().any(|subject| self.failed_probes.contains(subject))
    }

    /// Records the probes that are or were critical, and ends the records of probes that have become healthy.
    pub(super) fn follow_failed_probes(&mut self, before: &Instance, after: Option<&Instance>) {
        if self.feature_level < FeatureLevel::FAILED_PROBES
            || are_all_healthy(before) && after.is_none_or(are_all_healthy)
            || after.is_some_and(|after| has_same_results(before, after))
        {
            return;
        }
        let team = self.access.team_of(&before.key().service_key());
        let token = self.lease_token_of(before).or(self.sender_token);
        for (subject, has_failed) in self.probe_results(team, before, after) {
            if let Some(outdated) = self.failed_probes.remove(&subject) {
                self.remove_from_hash(&ObjectV1::from(&outdated));
            }
            if has_failed {
                self.put_failure(Failure {
                    subject,
                    renewed_at: self.revision(),
                    token: token.or(team.map(TokenId::from_random)),
                });
            }
        }
    }

    /// Whether each subject of a changed instance has failed or has passed. Later results replace earlier results.
    fn probe_results(&self, team: Option<u64>, before: &Instance, after: Option<&Instance>) -> BTreeMap<Subject, bool> {
        let of = |instance: &Instance, check: &Check| subjects(team, instance.key(), instance.spec(), check);
        // A start without a result renews its records, so that a crash loop is the last to be evicted.
        let waiting = probes(before, |health| health == Health::Unknown).flat_map(|check| of(before, check));
        let renewed = waiting.filter(|subject| self.failed_probes.contains(subject));
        let failed = probes(before, is_critical).flat_map(|check| of(before, check));
        let mut results: BTreeMap<_, _> = renewed.chain(failed).map(|subject| (subject, true)).collect();
        if let Some(after) = after {
            for check in probes(after, is_healthy) {
                let [instance, name, request] = of(after, check);
                results.extend(are_all_healthy(after).then_some((instance, false)));
                if probes(before, is_healthy).all(|old| old.name != check.name) {
                    results.extend([(name, false), (request, false)]);
                }
            }
            let failed = probes(after, is_critical).flat_map(|check| of(after, check));
            results.extend(failed.map(|subject| (subject, true)));
        }
        results
    }

    /// Returns false if the feature level has no records, or the subject has a record already.
    pub(super) fn put_failure(&mut self, failure: Failure) -> bool {
        let is_valid =
            self.feature_level >= FeatureLevel::FAILED_PROBES && !self.failed_probes.contains(&failure.subject);
        if is_valid {
            self.add_to_hash(&ObjectV1::from(&failure));
            if let Some(evicted) = self.failed_probes.insert(failure, FAILURES_MAX) {
                self.remove_from_hash(&ObjectV1::from(&evicted));
            }
        }
        is_valid
    }
}

fn subjects(team: Option<u64>, key: &InstanceKey, spec: &InstanceSpec, check: &Check) -> [Subject; 3] {
    let digest = request_digest(&key.namespace, spec, check);
    [
        Subject::Instance(key.clone()),
        Subject::Check(key.clone(), check.name.clone()),
        Subject::Request { team, digest },
    ]
}

/// The checks that members run, and whose health `matches`.
fn probes(instance: &Instance, matches: fn(Health) -> bool) -> impl Iterator<Item = &Check> {
    let checks = instance.checks();
    checks.filter_map(move |(check, state)| (check.probe.is_active() && matches(state.health)).then_some(check))
}

fn has_same_results(before: &Instance, after: &Instance) -> bool {
    let [old, new] = [before, after].map(|it| it.checks().map(|(check, state)| (check, state.health)));
    before.generation() == after.generation() && old.eq(new)
}

fn are_all_healthy(instance: &Instance) -> bool {
    probes(instance, |health| !is_healthy(health)).next().is_none()
}

fn is_healthy(health: Health) -> bool {
    matches!(health, Health::Passing | Health::Warning)
}

fn is_critical(health: Health) -> bool {
    health == Health::Critical
}
