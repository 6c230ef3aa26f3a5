//! Changes of the failed probes. Each change also updates the state hash.

use std::collections::BTreeMap;

use quorate_model::{Check, Health, Instance, InstanceKey, InstanceSpec, TokenId, old_rules};

use super::State;
use crate::{
    failed_probes::{FAILURES_MAX, Failure, Subject},
    format::{ObjectV1, request_digest},
};

/// The failed probes of an instance that get records. One record keeps the traffic away, and records for all probes
/// would make a batch several times as costly for every member.
const RECORDED_PROBES_MAX: usize = 2;

impl State {
    /// Whether a probe of a new registration has something in common with a failed probe.
    pub(crate) fn has_failed_probe(&self, key: &InstanceKey, spec: &InstanceSpec, check: &Check) -> bool {
        if self.feature_level < old_rules::FAILED_PROBES || !check.probe.is_active() {
            return false;
        }
        let team = self.access.team_of(&key.service_key());
        let new = subjects(team, key, spec, check);
        let is_recorded = |subject| self.failed_probes.contains(subject);
        let Some(current) = self.catalog.instance(key) else {
            return new.iter().any(is_recorded);
        };
        // A healthy probe stays healthy when it is edited or renamed, because traffic and sessions depend on it.
        let [instance, name, request] = &new;
        let continues = probes(current, is_healthy).any(|old| {
            let [_, old_name, old_request] = subjects(team, key, current.spec(), old);
            if old_name == *name {
                old_request == *request || !is_recorded(request)
            } else {
                old_request == *request && are_all_healthy(current)
            }
        });
        // An instance that works can add probes, even if it has once dropped a failed probe.
        let works = are_all_healthy(current) && probes(current, is_healthy).next().is_some();
        let has_failed = probes(current, is_critical).next().is_some() || is_recorded(instance) && !works;
        !continues && (has_failed || is_recorded(name) || is_recorded(request))
    }

    /// Records the probes of a new instance that start critical, or inherit a failure.
    pub(crate) fn record_failed_start(&mut self, instance: &Instance) {
        self.follow_failed_probes(instance, None);
    }

    /// Records the probes that have failed, and ends the records of probes that have become healthy.
    pub(super) fn follow_failed_probes(&mut self, before: &Instance, after: Option<&Instance>) {
        if self.feature_level < old_rules::FAILED_PROBES
            || are_all_healthy(before) && after.is_none_or(are_all_healthy)
            || after.is_some_and(|after| has_same_results(before, after))
        {
            return;
        }
        let team = self.access.team_of(&before.key().service_key());
        let token = self.lease_token_of(before).or(self.sender_token());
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
        let mut results: BTreeMap<_, _> = self.failures(team, before).map(|it| (it, true)).collect();
        if let Some(after) = after {
            for check in probes(after, is_healthy) {
                let [instance, name, request] = subjects(team, after.key(), after.spec(), check);
                if probes(before, is_healthy).all(|old| old.name != check.name) {
                    results.extend([(name, false), (request, false)]);
                    results.extend(are_all_healthy(after).then_some((instance, false)));
                }
            }
            results.extend(self.failures(team, after).map(|it| (it, true)));
        }
        results
    }

    /// The subjects of critical probes, and of their successors whose initial result is withheld. So each start renews
    /// the records of a crash loop, and adds its new names and addresses.
    fn failures(&self, team: Option<u64>, instance: &Instance) -> impl Iterator<Item = Subject> {
        let has_one_probe = probes(instance, |_| true).count() == 1;
        let failed = instance
            .checks()
            .enumerate()
            .filter_map(move |(index, (check, state))| {
                let is_withheld =
                    state.health == Health::Unknown && instance.spec().checks().options(index).initial.is_some();
                if !(check.probe.is_active() && (is_withheld || is_critical(state.health))) {
                    return None;
                }
                let subjects = subjects(team, instance.key(), instance.spec(), check);
                let [_, name, request] = subjects.each_ref().map(|it| self.failed_probes.contains(it));
                (!is_withheld || has_one_probe || name || request).then_some(subjects)
            });
        failed.take(RECORDED_PROBES_MAX).flatten()
    }

    /// Returns false if the feature level has no records, or the subject has a record already.
    pub(super) fn put_failure(&mut self, failure: Failure) -> bool {
        let is_valid = self.feature_level >= old_rules::FAILED_PROBES && !self.failed_probes.contains(&failure.subject);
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
    before.generation() == after.generation() && before.spec().endpoints() == after.spec().endpoints() && old.eq(new)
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
