//! The progress of probes whose instance was removed or lapsed while it was healthy without a successful probe.
//!
//! The next registration continues from there. Otherwise an initial result would give a dead instance traffic for ever
//! if each of its registrations ended before a full count of failures.

use std::{collections::BTreeMap, mem, time::Duration};

use quorate_model::{CheckName, InstanceKey};

use crate::{
    CheckTarget,
    streak::Streak,
    targets::{Stage, TargetState},
};

/// A record outlasts this many later records. Twice as many take some MiB.
const RECENT_MAX: usize = 10_000;

/// Twice the longest pause that Kubernetes makes in a crash loop.
const AGE_MAX: Duration = Duration::from_secs(600);

/// The records of removed targets. When `recent` is full, it replaces `older`.
#[derive(Debug, Default)]
pub(crate) struct RemovedTargets {
    recent: BTreeMap<(InstanceKey, CheckName), Progress>,
    older: BTreeMap<(InstanceKey, CheckName), Progress>,
}

#[derive(Debug)]
struct Progress {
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
        if self.recent.len() >= RECENT_MAX {
            self.older = mem::take(&mut self.recent);
        }
        let mut progress = Progress {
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
        self.recent.insert(key(target), progress);
    }

    /// Gives a new target the failures of its predecessor. Returns the time until its first probe.
    pub(crate) fn resume(&mut self, state: &mut TargetState, now: Duration) -> Option<Duration> {
        let key = key(state.target());
        let progress = self.recent.remove(&key).or_else(|| self.older.remove(&key))?;
        if now > progress.removed_at + AGE_MAX {
            return None;
        }
        (state.streak, state.unanswered) = (progress.streak, Some(progress.unanswered));
        state.allow_start(now);
        Some(progress.wait)
    }
}

fn key(target: &CheckTarget) -> (InstanceKey, CheckName) {
    (target.instance.key().clone(), target.check().name.clone())
}
