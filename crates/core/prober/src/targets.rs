//! The targets of the current list, with the state of their probes.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::Arc,
    time::Duration,
};

use futures::stream::AbortHandle;
use quorate_model::{CheckName, InstanceId, ServiceKey, Verdict};

use crate::{
    CheckTarget, TargetList,
    confirm::{Outages, ReachedBy},
    schedule::{Due, TargetId},
    slots::LastProbe,
    streak::Streak,
};

/// The targets of the current list, by id and by service. Their number is limited by that of the checks in the catalog.
#[derive(Debug, Default)]
pub(crate) struct Targets {
    states: BTreeMap<TargetId, TargetState>,
    services: BTreeMap<ServiceKey, ServiceTargets>,
    next_id: u64,
}

/// A target with the state of its probes.
#[derive(Debug)]
pub(crate) struct TargetState {
    service: Arc<[CheckTarget]>,
    /// The index of the target in `service`.
    index: usize,
    /// Until then, a probe whose initial result is withheld reports no failure.
    pub(crate) failure_deferred_until: Duration,
    /// The end of the time that [`Self::allow_start`] has given.
    starts_until: Duration,
    pub(crate) stage: Stage,
    pub(crate) streak: Streak,
    pub(crate) last: Option<LastProbe>,
    pub(crate) reached_by: ReachedBy,
    pub(crate) outages: Outages,
    /// From when other members are asked again, while the check is critical and no member gets a response.
    pub(crate) confirm_from: Duration,
    /// Whether a retry from this member waits or runs.
    pub(crate) is_retrying: bool,
    /// Whether a registration has aborted a probe since the last result.
    pub(crate) was_interrupted: bool,
    /// Present if the target continues the probes of a removed target: how long the probes that removals have aborted
    /// since the last result had waited, together.
    pub(crate) unanswered: Option<Duration>,
    /// Whether the target already has its own random offset in the interval.
    pub(crate) is_spread: bool,
    /// The time of the last probe that has failed, or that has warned while the check was not critical.
    pub(crate) passes_since: Duration,
    /// The verdict that was reported last, and when, until the state contains it.
    pub(crate) reported: Option<(Verdict, Duration)>,
}

/// The current stage of a target.
#[derive(Debug)]
pub(crate) enum Stage {
    /// It is neither scheduled nor probed: between two steps of the engine only.
    Idle,
    /// It is in the schedule.
    Waiting(Due),
    /// It is being probed.
    Running(RunningProbe),
}

/// A probe that has not finished.
#[derive(Debug)]
pub(crate) struct RunningProbe {
    pub(crate) due: Due,
    pub(crate) started_at: Duration,
    pub(crate) times_out_at: Duration,
    /// The member that had reached the target when the probe started.
    pub(crate) reached_by: ReachedBy,
    /// Whether the leader was confirmed when the probe started.
    pub(crate) leader_confirmed: bool,
    pub(crate) abort: AbortHandle,
}

/// The targets of a service in the order of the list, with their ids.
#[derive(Debug)]
struct ServiceTargets {
    targets: Arc<[CheckTarget]>,
    ids: Vec<TargetId>,
}

/// The differences between two lists.
#[derive(Debug, Default)]
pub(crate) struct TargetChanges {
    pub(crate) removed: Vec<(TargetId, TargetState)>,
    pub(crate) added: Vec<TargetId>,
    /// The targets that keep their state, but have another generation or definition.
    pub(crate) redefined: Vec<TargetId>,
}

// === impl TargetState ===

impl TargetState {
    fn new(service: &Arc<[CheckTarget]>, index: usize) -> Self {
        Self {
            service: Arc::clone(service),
            index,
            failure_deferred_until: Duration::ZERO,
            starts_until: Duration::ZERO,
            stage: Stage::Idle,
            streak: Streak::default(),
            last: None,
            reached_by: ReachedBy::Own,
            outages: Outages::default(),
            confirm_from: Duration::ZERO,
            is_retrying: false,
            was_interrupted: false,
            unanswered: None,
            is_spread: false,
            passes_since: Duration::ZERO,
            reported: None,
        }
    }

    pub(crate) fn target(&self) -> &CheckTarget {
        &self.service[self.index]
    }

    /// The target, for a probe that may outlive this state.
    pub(crate) fn shared_target(&self) -> (Arc<[CheckTarget]>, usize) {
        (Arc::clone(&self.service), self.index)
    }

    /// Gives an instance that may have restarted the time of a full count of failures for its start. It gets no traffic
    /// for that, but earlier failures must not lead to its removal.
    pub(crate) fn allow_start(&mut self, now: Duration) {
        let pace = self.target().check().pace;
        self.starts_until = now + pace.interval() * pace.fall().into();
    }

    pub(crate) fn is_starting(&self, now: Duration) -> bool {
        now < self.starts_until
    }

    pub(crate) fn is_failure_deferred(&self, now: Duration) -> bool {
        now < self.failure_deferred_until && self.target().is_initial_result_withheld()
    }

    /// Replaces the target with its newer version.
    fn update_target(&mut self, service: &Arc<[CheckTarget]>, index: usize) {
        // A report for an earlier generation has no effect.
        if self.target().instance.generation() != service[index].instance.generation() {
            self.reported = None;
        }
        self.service = Arc::clone(service);
        self.index = index;
        let current = self.target().current_health();
        self.reported = self.reported.filter(|(verdict, _)| current != (*verdict).into());
    }
}

// === impl Targets ===

impl Targets {
    pub(crate) fn get_mut(&mut self, id: TargetId) -> Option<&mut TargetState> {
        self.states.get_mut(&id)
    }

    /// Replaces the list. Targets that are probed in the same way as before, or whose failures still count, keep their state.
    pub(crate) fn replace(&mut self, list: &TargetList) -> TargetChanges {
        let mut changes = TargetChanges::default();
        let services = std::mem::take(&mut self.services);
        let (mut remaining, removed): (BTreeMap<_, _>, BTreeMap<_, _>) = services
            .into_iter()
            .partition(|(key, _)| list.services.contains_key(key));
        for id in removed.into_values().flat_map(|service| service.ids) {
            self.remove(id, &mut changes);
        }
        for (key, targets) in &list.services {
            let service = match remaining.remove(key) {
                Some(unchanged) if Arc::ptr_eq(&unchanged.targets, targets) => unchanged,
                previous => self.replace_service(previous.as_ref(), targets, &mut changes),
            };
            self.services.insert(key.clone(), service);
        }
        changes
    }

    fn replace_service(
        &mut self,
        previous: Option<&ServiceTargets>,
        targets: &Arc<[CheckTarget]>,
        changes: &mut TargetChanges,
    ) -> ServiceTargets {
        let mut previous_ids: BTreeMap<(InstanceId, CheckName), TargetId> = BTreeMap::new();
        for (target, id) in previous
            .into_iter()
            .flat_map(|previous| previous.targets.iter().zip(&previous.ids))
        {
            previous_ids.insert(check_key(target), *id);
        }
        let mut ids = Vec::with_capacity(targets.len());
        for (index, target) in targets.iter().enumerate() {
            let id = previous_ids.remove(&check_key(target));
            ids.push(match id {
                Some(id) if self.update_state(id, targets, index, changes) => id,
                other => {
                    if let Some(id) = other {
                        self.remove(id, changes);
                    }
                    self.add(TargetState::new(targets, index), changes)
                }
            });
        }
        for id in previous_ids.into_values() {
            self.remove(id, changes);
        }
        ServiceTargets {
            targets: Arc::clone(targets),
            ids,
        }
    }

    /// Gives the state its new target if earlier probes still count. Returns whether they do.
    fn update_state(
        &mut self,
        id: TargetId,
        service: &Arc<[CheckTarget]>,
        index: usize,
        changes: &mut TargetChanges,
    ) -> bool {
        let Entry::Occupied(mut state) = self.states.entry(id) else {
            return false;
        };
        let old = state.get().target();
        let new = &service[index];
        if !old.is_same_probe(new) {
            // A healthy target gets traffic without a result of its own. Earlier failures must then still count, or
            // repeated registrations could keep a dead instance healthy, also with a new port each time.
            if !new.is_healthy() {
                return false;
            }
            changes.redefined.push(id);
        }
        state.get_mut().update_target(service, index);
        true
    }

    fn add(&mut self, state: TargetState, changes: &mut TargetChanges) -> TargetId {
        let id = TargetId(self.next_id);
        self.next_id += 1;
        self.states.insert(id, state);
        changes.added.push(id);
        id
    }

    fn remove(&mut self, id: TargetId, changes: &mut TargetChanges) {
        if let Some(state) = self.states.remove(&id) {
            changes.removed.push((id, state));
        }
    }
}

fn check_key(target: &CheckTarget) -> (InstanceId, CheckName) {
    (target.instance.key().id.clone(), target.check().name.clone())
}
