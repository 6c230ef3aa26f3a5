//! The progress of probes whose instance was removed or lapsed while it was healthy without a successful probe.
//!
//! The next registration continues from there. Otherwise an initial result would give a dead instance traffic for ever
//! if each of its registrations ended before a full count of failures.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{BuildHasher as _, RandomState},
    time::Duration,
};

use crate::{
    CheckTarget, Team,
    streak::Streak,
    targets::{Stage, TargetState},
};

/// The records of 20,000 targets, which take about 10 MiB. Beyond that, the team with the most records loses its
/// oldest record.
const RECORDS_MAX: usize = 60_000;

/// Twice the longest pause that Kubernetes makes in a crash loop.
const AGE_MAX: Duration = Duration::from_secs(600);

/// A hash of what a target and its successor have in common.
type Fingerprint = u64;

/// The records of removed targets. Each fingerprint has its own copy, so that a healthy target that matches one
/// fingerprint does not end the failures for the real successor.
#[derive(Debug, Default)]
pub(crate) struct RemovedTargets {
    records: BTreeMap<Fingerprint, Progress>,
    /// In the order of removal. No team is empty.
    by_team: BTreeMap<Team, BTreeSet<(Duration, Fingerprint)>>,
    hasher: RandomState,
}

#[derive(Debug, Clone, Copy)]
struct Progress {
    team: Team,
    streak: Streak,
    /// The time that was left until the next probe.
    wait: Duration,
    unanswered: Duration,
    removed_at: Duration,
}

impl RemovedTargets {
    pub(crate) fn record(&mut self, state: &TargetState, now: Duration) {
        let target = state.target();
        let is_trusted = target.options().initial.is_some() && target.is_healthy();
        if !(is_trusted || state.unanswered.is_some()) || state.streak.ends_with_success() {
            return;
        }
        let mut progress = Progress {
            team: target.team,
            streak: state.streak,
            wait: Duration::ZERO,
            unanswered: state.unanswered.unwrap_or_default(),
            removed_at: now,
        };
        match &state.stage {
            Stage::Waiting(due) => progress.wait = due.at.saturating_sub(now),
            Stage::Running(probe) if probe.leader_confirmed => {
                progress.unanswered += now.saturating_sub(probe.started_at);
            }
            Stage::Idle | Stage::Running(_) => {}
        }
        for fingerprint in self.fingerprints(target) {
            self.take(fingerprint);
            self.records.insert(fingerprint, progress);
            self.by_team.entry(target.team).or_default().insert((now, fingerprint));
        }
        while self.records.len() > RECORDS_MAX
            && let Some(largest) = self.by_team.values().max_by_key(|records| records.len())
            && let Some((_, oldest)) = largest.first()
        {
            self.take(*oldest);
        }
    }

    /// Gives a new target the failures of its predecessor. Returns the time until its first probe.
    pub(crate) fn resume(&mut self, state: &mut TargetState, now: Duration) -> Option<Duration> {
        let [names, request, instance] = self.fingerprints(state.target());
        // Several instances of one process can have the same request, so its record stays until a success.
        let matches = [
            self.take(names),
            self.records.get(&request).copied(),
            self.take(instance),
        ];
        let progress = matches
            .into_iter()
            .flatten()
            .find(|it| now <= it.removed_at + AGE_MAX)?;
        state.streak = progress.streak;
        state.unanswered = Some(progress.unanswered);
        state.allow_start(now);
        Some(progress.wait)
    }

    /// Ends the record of a request that has succeeded.
    pub(crate) fn forget_request(&mut self, target: &CheckTarget) {
        if self.by_team.contains_key(&target.team) {
            let [_, request, _] = self.fingerprints(target);
            self.take(request);
        }
    }

    fn take(&mut self, fingerprint: Fingerprint) -> Option<Progress> {
        let progress = self.records.remove(&fingerprint)?;
        let of_team = self.by_team.entry(progress.team).or_default();
        of_team.remove(&(progress.removed_at, fingerprint));
        if of_team.is_empty() {
            self.by_team.remove(&progress.team);
        }
        Some(progress)
    }

    /// The closest match first: the names, the request with its address, and the request of the instance.
    fn fingerprints(&self, target: &CheckTarget) -> [Fingerprint; 3] {
        let key = target.instance.key();
        let check = target.check();
        let options = target.options();
        let address = (&target.endpoint().address, target.endpoint().port);
        let request = (&check.probe, &options.method, &options.body, target.timeout());
        [
            self.hasher.hash_one((key, &check.name)),
            self.hasher.hash_one((target.team, &key.namespace, address, request)),
            self.hasher.hash_one((key, target.check_index, request)),
        ]
    }
}
