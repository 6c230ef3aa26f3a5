//! Limits the cost of the commands that this member has in flight, because every write waits for all earlier log entries.
//!
//! Light and heavy commands have separate queues, so that a light command never waits for the admission of a heavy
//! command. See docs/adr/0060-cost-of-writes.md.

use std::{sync::Arc, time::Duration};

use tokio::{sync::watch, time::timeout};

use super::{
    corrections::Corrections,
    cost::Cost,
    rests::Rests,
    window::{Place, Windows},
};
use crate::{Admission, CallerKey, Error, FairQueue, deadline::Deadline};

/// The cost of the heavy commands that one team has in flight: enough to keep the state machine busy during a commit.
/// No command is charged more.
pub(super) const HEAVY_SHARE: Duration = Duration::from_millis(50);

/// The shares of heavy commands in flight. A team that uses its whole share takes nothing from a second team.
const HEAVY_SHARES: u32 = 2;

/// The cost of light commands in flight: about 4,000 registrations, which a fleet needs to start with slow disks.
const LIGHT_IN_FLIGHT_MAX: Duration = Duration::from_millis(100);

/// A light command has up to 10 KiB, or is a registration of the Consul API with its node, its lease and some checks.
const LIGHT_COST_MAX: Duration = Duration::from_millis(1);

/// While a voter applies late, a command that takes longer to apply is heavy, and is slowed down: ten ordinary writes.
const SLOWED_APPLY_MIN: Duration = Duration::from_micros(250);

/// Such a command waits for this multiple of the cost that its team has in flight. That lets a voter with a quarter of
/// the speed catch up with floods at three members, and a voter that never catches up stops no write.
const SLOWDOWN: u32 = 16;

/// Transactions of the Consul API in flight that write and read. Each outcome may have 2 MiB, and those of all forwarded
/// commands have to fit into one message.
const READING_WRITES_MAX: usize = 2;

/// The commands of a team in flight for one instance. Only repeated changes of an instance can fail and restore the same
/// node again and again, while a fleet that starts or fails changes each instance once.
const SAME_INSTANCE_MAX: usize = 8;

/// The possible cost of the commands that a team has in flight. It is rarely spent, and its first measurement stops the
/// next commands, so it can be higher than a share. A light possible cost is not counted.
pub(super) const POSSIBLE_IN_FLIGHT_MAX: Duration = Duration::from_millis(200);

/// The cost that the callers of this member share.
///
/// A heavy command passes the queues of its caller, of its team and of the member, each in the order of arrival. Each
/// queue passes one share on to the next queue. So callers and teams get equal time, and not equal numbers of commands.
#[derive(Debug)]
pub(super) struct Budget {
    /// For light and for heavy estimates.
    of_instances: [Arc<FairQueue>; 2],
    /// For light and for heavy estimates.
    possible_of_teams: [Arc<FairQueue>; 2],
    light_windows: Arc<Windows>,
    light: Arc<FairQueue>,
    heavy_of_callers: Arc<FairQueue>,
    heavy_of_teams: Arc<FairQueue>,
    heavy_windows: Arc<Windows>,
    heavy: Arc<FairQueue>,
    reading_writes: Arc<FairQueue>,
    /// For light and for heavy estimates, so that the batches of a caller do not make its single writes heavy.
    corrections: [Corrections; 2],
    rests: Rests,
    has_late_voter: watch::Receiver<bool>,
}

/// The part of the budget that a command occupies, until this is dropped.
#[derive(Debug)]
pub(crate) struct Reservation {
    _admissions: [Option<Admission>; 5],
    possible: Option<Admission>,
    place: Place,
    cost: Cost,
    budget: Arc<Budget>,
}

// === impl Budget ===

impl Budget {
    pub(super) fn new(has_late_voter: watch::Receiver<bool>) -> Self {
        let in_turn = |capacity| Arc::new(FairQueue::new(capacity, capacity));
        let for_each = |share| Arc::new(FairQueue::for_each_caller(share));
        Self {
            of_instances: [SAME_INSTANCE_MAX; 2].map(for_each),
            possible_of_teams: [micros(POSSIBLE_IN_FLIGHT_MAX); 2].map(for_each),
            light_windows: Arc::default(),
            light: in_turn(micros(LIGHT_IN_FLIGHT_MAX)),
            heavy_of_callers: for_each(micros(HEAVY_SHARE)),
            heavy_of_teams: for_each(micros(HEAVY_SHARE)),
            heavy_windows: Arc::default(),
            heavy: in_turn(micros(HEAVY_SHARES * HEAVY_SHARE)),
            reading_writes: in_turn(READING_WRITES_MAX),
            corrections: Default::default(),
            rests: Rests::default(),
            has_late_voter,
        }
    }

    pub(super) fn is_light(&self, cost: &Cost) -> bool {
        self.charge(cost) <= micros(LIGHT_COST_MAX) && !self.is_slowed(cost)
    }

    /// Whether a command needs a part of the possible cost of its team.
    pub(super) fn limits_possible(cost: &Cost) -> bool {
        cost.possible > LIGHT_COST_MAX
    }

    /// Waits for the turn of the caller, and for room in the budget.
    pub(super) async fn reserve_within(
        self: &Arc<Self>,
        cost: &Cost,
        deadline: &Deadline,
    ) -> Result<Arc<Reservation>, Error> {
        let reservation = deadline.wait_for(self.reserve(cost)).await?;
        // A backlog gets room when its earlier commands time out. The route would report that it has found no leader.
        deadline.left()?;
        Ok(Arc::new(reservation))
    }

    async fn reserve(self: &Arc<Self>, cost: &Cost) -> Reservation {
        let (mut of_instance, mut possible, class) = (None, None, class_of(cost));
        if let Some(instance) = cost.instance {
            of_instance = Some(self.of_instances[class].enter(instance, 1).await);
        }
        if Self::limits_possible(cost) {
            possible = Some(
                self.possible_of_teams[class]
                    .enter(cost.team, micros(cost.possible))
                    .await,
            );
        }
        // Also before the queues, so that other heavy commands of the team pass meanwhile.
        self.rest(cost).await;
        let (first, light_place) = self.enter_first_queue(cost).await;
        let (mut of_team, mut reading, mut of_member) = (None, None, None);
        let place = if let Some(place) = light_place {
            place
        } else {
            of_team = Some(self.heavy_of_teams.enter(cost.team, self.charge(cost)).await);
            let place = self.heavy_windows.enter(cost.team, cost.caller).await;
            self.rest(cost).await;
            if self.is_slowed(cost) {
                Box::pin(self.wait_for_late_voters(cost.team)).await;
            }
            if cost.returns_values {
                reading = Some(self.reading_writes.enter(cost.caller, 1).await);
            }
            of_member = Some(self.heavy.enter(CallerKey::Unknown, self.charge(cost)).await);
            place
        };
        Reservation {
            _admissions: [of_instance, Some(first), of_team, reading, of_member],
            possible,
            place,
            cost: *cost,
            budget: Arc::clone(self),
        }
    }

    /// The report of a failure does not rest: repeating it takes a recovery.
    async fn rest(&self, cost: &Cost) {
        if may_be_long(cost) && !cost.takes_out {
            Box::pin(self.rests.wait(cost.team)).await;
        }
    }

    pub(super) fn reopen_windows(&self) {
        self.light_windows.reopen();
        self.heavy_windows.reopen();
    }

    /// Also returns the place of a light command in its window. A backlog waits here, and follows the measurements that
    /// arrive meanwhile: a command whose charge has doubled waits again, until its deadline at most.
    async fn enter_first_queue(&self, cost: &Cost) -> (Admission, Option<Place>) {
        let mut place = None;
        loop {
            let (charge, is_light) = (self.charge(cost), self.is_light(cost));
            if !is_light {
                place = None;
            } else if place.is_none() {
                place = Some(self.light_windows.enter(cost.team, cost.caller).await);
                continue;
            }
            let queue = if is_light { &self.light } else { &self.heavy_of_callers };
            let mut admission = queue.enter(cost.caller, charge).await;
            let corrected = self.charge(cost);
            if corrected < 2 * charge {
                admission.shrink_to(corrected);
                return (admission, place);
            }
        }
    }

    fn is_slowed(&self, cost: &Cost) -> bool {
        let has_late_voter = *self.has_late_voter.borrow();
        // A failed instance gets traffic while the report of its failure waits.
        let slowed_min = if cost.takes_out {
            LIGHT_COST_MAX
        } else {
            SLOWED_APPLY_MIN
        };
        has_late_voter && self.apply_time(cost) >= slowed_min
    }

    /// Without this wait, one team could leave a slower voter ever further behind, until it serves no team.
    async fn wait_for_late_voters(&self, team: CallerKey) {
        let in_flight = Duration::from_micros(self.heavy_of_teams.used_by(team) as u64);
        let mut has_late_voter = self.has_late_voter.clone();
        drop(timeout(SLOWDOWN * in_flight, has_late_voter.wait_for(|it| !it)).await);
    }

    fn corrections_for(&self, cost: &Cost) -> &Corrections {
        &self.corrections[class_of(cost)]
    }

    fn apply_time(&self, cost: &Cost) -> Duration {
        cost.apply + self.corrections_for(cost).of(cost.caller)
    }

    /// The corrected cost in microseconds.
    fn charge(&self, cost: &Cost) -> usize {
        micros(self.apply_time(cost).max(cost.transfer).min(HEAVY_SHARE))
    }
}

/// 0 for a light estimate, and 1 for a heavy estimate.
fn class_of(cost: &Cost) -> usize {
    usize::from(cost.apply.max(cost.transfer) > LIGHT_COST_MAX)
}

/// Whether a command can change so many instances that its entry takes longer than a share.
fn may_be_long(cost: &Cost) -> bool {
    cost.apply >= HEAVY_SHARE && Budget::limits_possible(cost)
}

fn micros(time: Duration) -> usize {
    usize::try_from(time.as_micros()).unwrap_or(usize::MAX)
}

// === impl Reservation ===

impl Reservation {
    /// Whether the command occupies a part of the possible cost of its team.
    pub(crate) fn has_fan_out(&self) -> bool {
        self.possible.is_some()
    }

    pub(super) fn possible(&self) -> Duration {
        self.cost.possible
    }

    pub(super) fn lower_possible(&mut self, possible: Duration) {
        self.cost.possible = possible;
        self.possible.take_if(|_| possible <= LIGHT_COST_MAX);
        if let Some(admission) = &mut self.possible {
            admission.shrink_to(micros(possible));
        }
    }

    pub(super) fn budget_and_cost(&self) -> (Arc<Budget>, Cost) {
        (Arc::clone(&self.budget), self.cost)
    }

    /// Records the time that the leader needed to apply the command.
    pub(crate) fn record(&self, apply_time: Duration) {
        if may_be_long(&self.cost) && apply_time > HEAVY_SHARE {
            self.budget.rests.begin(self.cost.team, apply_time);
        }
        // No charge is higher, and a longer time may be a pause of the leader's process.
        let apply_time = apply_time.min(HEAVY_SHARE);
        self.budget
            .corrections_for(&self.cost)
            .record(self.cost.caller, self.cost.apply, apply_time);
        self.place.record(apply_time);
    }

    /// Records that this member has reached no leader. The window grows, so that an isolated member refuses the backlog
    /// of the team while its callers have time to use another member.
    pub(crate) fn record_refusal(&self) {
        self.place.record(Duration::ZERO);
    }

    /// Records that the leader has not applied the command in time.
    pub(crate) fn record_loss(&self) {
        self.place.record_loss();
    }
}
