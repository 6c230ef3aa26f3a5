//! Withholds the recoveries of checks that keep changing whole services or nodes.
//!
//! One result can cause a failover or another scale of 10,000 weights, and a check can flap each second. Failures are
//! never withheld. The prober repeats a withheld recovery after a later probe. See docs/adr/0060-cost-of-writes.md.

use std::{collections::HashMap, time::Duration};

use quorate_model::{Health, InstanceId, ServiceKey, Verdict};
use quorate_prober::{CheckTransition, Team};
use quorate_state::State;

/// A service or a node flaps if it fails again within this time after a recovery. Later, its next recovery is reported.
const FLAP_WINDOW: Duration = Duration::from_secs(60);

/// The instances that the flaps of a team may change at once: ten services of the largest size.
const BURST: u32 = 100_000;

/// A team earns the change of another instance in this time, which takes about 5 % of a processor on each member.
const INSTANCE_INTERVAL: Duration = Duration::from_micros(500);

/// A service, or the service of the nodes with the id of a node.
type Subject = (ServiceKey, Option<InstanceId>);

/// The recent costly recoveries that this member has reported.
#[derive(Debug, Default)]
pub(super) struct FlapDamping {
    recoveries: HashMap<Subject, Recovery>,
    /// When each team has earned all changes of its flaps.
    earned_at: HashMap<Team, Duration>,
    pruned_at: Duration,
}

#[derive(Debug)]
struct Recovery {
    at: Duration,
    has_failed_since: bool,
}

impl FlapDamping {
    /// Whether a result may be reported now.
    pub(super) fn admits(&mut self, transition: &CheckTransition, state: &State, now: Duration) -> bool {
        self.prune(now);
        let key = &transition.key;
        let subject = (key.service_key(), State::is_node_record(key).then(|| key.id.clone()));
        if !is_recovery(transition, state) {
            (self.recoveries.entry(subject)).and_modify(|it| it.has_failed_since = true);
            return true;
        }
        let mut changes = state.changes_of_recovery(key).peekable();
        if changes.peek().is_none() {
            return true;
        }
        let earlier = self.recoveries.get(&subject);
        if earlier.is_some_and(|it| it.has_failed_since && now < it.at + FLAP_WINDOW) {
            let earned_at = self.earned_at.entry(transition.team).or_default();
            if *earned_at >= now + BURST * INSTANCE_INTERVAL {
                return false;
            }
            let count: usize = changes.take(BURST as usize).sum();
            *earned_at = now.max(*earned_at) + u32::try_from(count).unwrap_or(BURST).min(BURST) * INSTANCE_INTERVAL;
        }
        let recovery = Recovery {
            at: now,
            has_failed_since: false,
        };
        self.recoveries.insert(subject, recovery);
        true
    }

    fn prune(&mut self, now: Duration) {
        if now >= self.pruned_at + FLAP_WINDOW {
            self.pruned_at = now;
            self.recoveries.retain(|_, it| now < it.at + FLAP_WINDOW);
            self.earned_at.retain(|_, at| *at > now);
        }
    }
}

fn is_recovery(transition: &CheckTransition, state: &State) -> bool {
    match transition.verdict {
        Verdict::Passing => true,
        Verdict::Warning => state.instance(&transition.key).is_some_and(|instance| {
            let mut checks = instance.checks();
            checks.any(|(check, state)| check.name == transition.check && state.health == Health::Critical)
        }),
        Verdict::Critical => false,
    }
}
