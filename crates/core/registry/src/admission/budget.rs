//! Limits the cost of the commands that this member has in flight, because every write waits for all earlier log entries.
//!
//! Light and heavy commands have separate queues, so that a light command never waits for the admission of a heavy
//! command. See docs/adr/0060-cost-of-writes.md.

use std::{sync::Arc, time::Duration};

use super::{corrections::Corrections, cost::Cost};
use crate::{Admission, CallerKey, FairQueue};

/// The cost of heavy commands in flight: enough to keep the state machine busy during a commit.
pub(super) const HEAVY_IN_FLIGHT_MAX: Duration = Duration::from_millis(50);

/// The cost of light commands in flight: about 4,000 registrations, which a fleet needs to start with slow disks.
const LIGHT_IN_FLIGHT_MAX: Duration = Duration::from_millis(100);

/// A light command has up to 10 KiB, or is a registration of the Consul API with its node, its lease and some checks.
const LIGHT_COST_MAX: Duration = Duration::from_millis(1);

/// The cost that the callers of this member share.
#[derive(Debug, Clone)]
pub(super) struct Budget {
    light: Arc<FairQueue>,
    heavy: Arc<FairQueue>,
    corrections: Arc<Corrections>,
}

/// The part of the budget that a command occupies, until this is dropped.
#[derive(Debug)]
pub(crate) struct Reservation {
    _admission: Admission,
    caller: CallerKey,
    estimate: Duration,
    corrections: Arc<Corrections>,
}

// === impl Budget ===

impl Budget {
    pub(super) fn new() -> Self {
        let queue = |capacity| Arc::new(FairQueue::new(micros(capacity), micros(capacity)));
        Self {
            light: queue(LIGHT_IN_FLIGHT_MAX),
            heavy: queue(HEAVY_IN_FLIGHT_MAX),
            corrections: Arc::default(),
        }
    }

    pub(super) fn is_light(&self, caller: CallerKey, cost: Cost) -> bool {
        self.charge(caller, cost) <= LIGHT_COST_MAX
    }

    /// Waits for the turn of the caller, and for room in the budget.
    pub(super) async fn reserve(&self, caller: CallerKey, cost: Cost) -> Reservation {
        let mut charge = self.charge(caller, cost);
        loop {
            let queue = if charge <= LIGHT_COST_MAX {
                &self.light
            } else {
                &self.heavy
            };
            let admission = queue.enter(caller, micros(charge)).await;
            // Measurements that arrived during the wait apply to a backlog too. The charge can double only a few times.
            let corrected = self.charge(caller, cost);
            if corrected < 2 * charge {
                return Reservation {
                    _admission: admission,
                    caller,
                    estimate: cost.apply,
                    corrections: Arc::clone(&self.corrections),
                };
            }
            charge = corrected;
        }
    }

    fn charge(&self, caller: CallerKey, cost: Cost) -> Duration {
        let apply = cost
            .apply
            .min(HEAVY_IN_FLIGHT_MAX)
            .mul_f64(self.corrections.factor(caller));
        apply.max(cost.transfer).min(HEAVY_IN_FLIGHT_MAX)
    }
}

fn micros(time: Duration) -> usize {
    usize::try_from(time.as_micros()).unwrap_or(usize::MAX)
}

// === impl Reservation ===

impl Reservation {
    /// Records the time that the leader needed to apply the command.
    pub(crate) fn record(&self, apply_time: Duration) {
        // No charge is higher, and a longer time may be a pause of the leader's process.
        let ratio = apply_time.min(HEAVY_IN_FLIGHT_MAX).div_duration_f64(self.estimate);
        self.corrections.record(self.caller, ratio);
    }
}
