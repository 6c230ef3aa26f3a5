//! The progress of probes whose instance was removed or lapsed while it was healthy without a successful probe.
//!
//! The next registration continues from there. Otherwise an initial result would give a dead instance traffic for ever
//! if each of its registrations ended before a full count of failures.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{BuildHasher as _, RandomState},
    time::Duration,
};

use quorate_model::CheckName;

use crate::{
    CheckTarget, Team,
    streak::Streak,
    targets::{Stage, TargetState},
};

/// The records of a member, which take some MiB. Beyond that, the team with the most records loses its oldest record.
const RECORDS_MAX: usize = 20_000;

/// Twice the longest pause that Kubernetes makes in a crash loop.
const AGE_MAX: Duration = Duration::from_secs(600);

/// The records of removed targets.
#[derive(Debug, Default)]
pub(crate) struct RemovedTargets {
    /// By team and number. No team is empty.
    records: BTreeMap<Team, BTreeMap<u64, Progress>>,
    /// The numbers of the records by each of their fingerprints.
    index: BTreeSet<(u64, u64)>,
    len: usize,
    next_number: u64,
    hasher: RandomState,
}

#[derive(Debug)]
struct Progress {
    fingerprints: [u64; 3],
    check: CheckName,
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
            fingerprints: self.fingerprints(target),
            check: target.check().name.clone(),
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
        let number = self.next_number;
        self.next_number += 1;
        self.len += 1;
        self.index.extend(progress.fingerprints.map(|it| (it, number)));
        self.records.entry(target.team).or_default().insert(number, progress);
        if self.len > RECORDS_MAX
            && let Some((team, records)) = self.records.iter().max_by_key(|(_, records)| records.len())
            && let Some(oldest) = records.keys().next()
        {
            self.take(*team, *oldest);
        }
    }

    /// Gives a new target the failures of its predecessor. Returns the time until its first probe.
    pub(crate) fn resume(&mut self, state: &mut TargetState, now: Duration) -> Option<Duration> {
        let target = state.target();
        let records = self.records.get(&target.team)?;
        let [name, request, instance] = self.fingerprints(target);
        let latest = |it| {
            let numbers = self.index.range((it, 0)..=(it, u64::MAX)).rev();
            let found = numbers.filter_map(|(_, number)| records.get_key_value(number));
            found.take_while(|(_, progress)| now <= progress.removed_at + AGE_MAX)
        };
        let renamed = latest(instance).filter(|(_, old)| target.instance.spec().checks().get(&old.check).is_none());
        let number = *latest(name).chain(latest(request)).chain(renamed).next()?.0;
        let progress = self.take(target.team, number)?;
        (state.streak, state.unanswered) = (progress.streak, Some(progress.unanswered));
        state.allow_start(now);
        Some(progress.wait)
    }

    fn take(&mut self, team: Team, number: u64) -> Option<Progress> {
        let records = self.records.get_mut(&team)?;
        let progress = records.remove(&number)?;
        if records.is_empty() {
            self.records.remove(&team);
        }
        self.len -= 1;
        for fingerprint in progress.fingerprints {
            self.index.remove(&(fingerprint, number));
        }
        Some(progress)
    }

    /// What a successor can have in common with a target: all names, the request and its address, or the instance id.
    fn fingerprints(&self, target: &CheckTarget) -> [u64; 3] {
        let (key, check) = (target.instance.key(), target.check());
        let address = (&target.endpoint().address, target.endpoint().port);
        let request = (&check.probe, &target.options().method, &target.options().body);
        [
            self.hasher.hash_one((target.team, key, &check.name)),
            self.hasher.hash_one((target.team, &key.namespace, address, request)),
            self.hasher.hash_one((target.team, key)),
        ]
    }
}
