//! Withholds the recoveries of checks that keep changing whole services or nodes.
//!
//! One result can cause a failover or another scale of 10,000 weights, and a check can flap each second. Failures are
//! never withheld. The prober repeats a withheld recovery after a later probe.
//!
//! A check that can remove its instance never waits, because its time until the removal would not start again.

use std::{collections::HashMap, time::Duration};

use quorate_model::{Health, InstanceId, ServiceKey, Verdict, traffic::CONSUL_KEY};
use quorate_prober::{CheckTransition, Team};
use quorate_state::State;

/// A service or a node flaps if it fails again within this time after a recovery. A check that has passed for so long
/// is stable, and does not wait for a flapping neighbour.
const FLAP_WINDOW: Duration = Duration::from_secs(60);

/// The instances that the flaps of a team may change at once: ten services of the largest size.
const BURST: u32 = 100_000;

/// A team earns the change of another instance in this time, which takes about 5 % of a processor on each member.
const INSTANCE_INTERVAL: Duration = Duration::from_micros(500);

/// A recovery that changes so many instances is cheap, and does not wait for the flaps of larger nodes or services.
const CHEAP_CHANGES_MAX: usize = 128;

/// The field of the attributes of the Consul API.
const REMOVE_AFTER_KEY: &str = "deregister_after_ms";

/// A service, or the service of the nodes with the id of a node.
type Subject = (ServiceKey, Option<InstanceId>);

/// The recent costly recoveries that this member has reported.
#[derive(Debug, Default)]
pub(super) struct FlapDamping {
    recoveries: HashMap<Subject, Recovery>,
    /// When each team has earned all changes of its flaps.
    earned_at: HashMap<Team, Duration>,
    /// Since the last pruning.
    has_warned: bool,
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
        if state
            .changes_of_recovery(key)
            .take(CHEAP_CHANGES_MAX + 1)
            .sum::<usize>()
            <= CHEAP_CHANGES_MAX
        {
            return true;
        }
        let earlier = self.recoveries.get(&subject);
        if earlier.is_some_and(|it| it.has_failed_since && now < it.at + FLAP_WINDOW) {
            let earned_at = self.earned_at.entry(transition.team).or_default();
            if *earned_at >= now + BURST * INSTANCE_INTERVAL
                && transition.passes_for < FLAP_WINDOW
                && !may_remove_instance(transition, state)
            {
                if !std::mem::replace(&mut self.has_warned, true) {
                    let instance = key;
                    let check = &transition.check;
                    tracing::warn!(%instance, %check, "delaying the recoveries of flapping checks");
                }
                return false;
            }
            let count: usize = state.changes_of_recovery(key).take(BURST as usize).sum();
            let cost = u32::try_from(count).unwrap_or(BURST).min(BURST) * INSTANCE_INTERVAL;
            // Recoveries that cannot be withheld must not leave a debt for hours.
            *earned_at = (now.max(*earned_at) + cost).min(now + 2 * BURST * INSTANCE_INTERVAL);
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
            self.has_warned = false;
            self.recoveries.retain(|_, it| now < it.at + FLAP_WINDOW);
            self.earned_at.retain(|_, at| *at > now);
        }
    }
}

/// Whether a check that stays critical can remove its instance, which a withheld recovery must never cause.
fn may_remove_instance(transition: &CheckTransition, state: &State) -> bool {
    state.instance(&transition.key).is_some_and(|instance| {
        let checks = instance.spec().checks();
        let metadata = instance.spec().metadata();
        let index = checks.iter().position(|it| it.name == transition.check);
        // Below feature level 3, the Consul API has stored that time in its attributes.
        index.is_some_and(|index| checks.options(index).remove_after.is_some())
            || !checks.has_options()
                && (metadata.iter())
                    .any(|(key, text)| key.as_str() == CONSUL_KEY && text.as_str().contains(REMOVE_AFTER_KEY))
    })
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
