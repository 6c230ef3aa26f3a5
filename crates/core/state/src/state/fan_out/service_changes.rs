//! Whether a command can cause a failover of a service, or another scale of its weights.
//!
//! The count is small while other instances rule that out, so that a mass failure or the start of a fleet stays fast.

use quorate_model::{
    Instance, InstanceId,
    traffic::{Impairment, Scale, Traffic},
};

use super::CHANGED;
use crate::{EffectiveStates, Service, State, state::traffic::has_own_weight_in_effect, traffic::needed_scale};

/// The search for the first instance that serves, or that needs a scale, passes this many instances in the time in which
/// one instance is examined.
const SKIPPED_PER_EXAMINED: usize = 8;

/// The number of coarse scales.
const SCALES: usize = 8;

/// The instances of a service that a command can change.
pub(super) struct ServiceChanges<'a> {
    state: &'a State,
    service: &'a Service,
    /// Without the failover.
    states: EffectiveStates,
    /// Whether the command can change the availability of any instance, or add an instance.
    changes_any: bool,
    /// The available local instances.
    available: usize,
    with_large_weights: usize,
}

impl<'a> ServiceChanges<'a> {
    pub(super) fn new(state: &'a State, service: &'a Service) -> Self {
        Self {
            state,
            service,
            states: state.effective_states_without_failover(service.key()),
            changes_any: false,
            available: 0,
            with_large_weights: 0,
        }
    }

    /// Adds an instance that the command names.
    pub(super) fn add(&mut self, id: &InstanceId) {
        self.changes_any = true;
        if let Some(instance) = self.service.get(id) {
            self.available += usize::from(!instance.is_standby() && self.is_available(instance));
            self.with_large_weights += usize::from(needed_scale(instance) != Scale::Fine);
        }
    }

    /// Adds an instance on a node that the command changes. Skips an instance that is unavailable even on a healthy node,
    /// so that the failed service of one team does not slow down the reports of shared nodes.
    pub(super) fn add_on_node(&mut self, id: &InstanceId) {
        let Some(instance) = self.service.get(id) else { return };
        let depends_on_node = if instance.traffic().impairment == Some(Impairment::NodeFails) {
            let traffic = Traffic {
                impairment: None,
                ..instance.traffic().clone()
            };
            self.is_available(&Instance::clone(instance).with_traffic(traffic))
        } else {
            self.is_available(instance)
        };
        if depends_on_node {
            self.add(id);
        }
    }

    pub(super) fn fan_out(&self) -> usize {
        let service = self.service;
        let key = self.service.key();
        // The numbers of serving instances do not include the effects of overrides.
        let has_overrides = !self.state.overrides.of_service(key).is_empty();
        let may_fail_over = self.changes_any && service.reserves() > 0 && !self.leaves_enough_serving(has_overrides);
        let coarsest = self.state.traffic.coarsest(key);
        if coarsest.is_some() && (may_fail_over || self.may_refine_scale()) {
            // Changes to coarser scales are not counted, like the first standby copy of a service. Repeating them takes
            // a command that reverses them, so that command counts for each step.
            let steps = (self.state.traffic.scale_of(key).unit() as usize - 1).clamp(1, SCALES);
            steps * (service.len() + CHANGED * service.len())
        } else if may_fail_over {
            // A failover changes standby copies and lapsed instances.
            service.len() + CHANGED * (service.len() - service.serving())
        } else if has_overrides || service.serving() == 0 {
            service.len() / SKIPPED_PER_EXAMINED
        } else {
            coarsest.map_or(0, |(_, count)| service.len() - service.serving_among(count)) / SKIPPED_PER_EXAMINED
        }
    }

    fn is_available(&self, instance: &Instance) -> bool {
        self.states.effective_state(instance).is_available(instance)
    }

    /// Whether the local instances that the command does not change rule out a failover.
    fn leaves_enough_serving(&self, has_overrides: bool) -> bool {
        let service = self.service;
        // Only demoted copies depend on the minimum.
        let minimum = usize::from(service.has_demoted()) * usize::from(self.state.min_available(service.key()).get());
        let required = minimum.max(1) + self.available;
        let needs_port = service.has_local_with_port() || service.has_standby_with_port();
        if needs_port && (!has_overrides || service.serving() < required) {
            return service.serving() >= required;
        }
        let mut serving = service.instances().filter(|it| {
            let is_local_and_live = !it.is_standby() && it.lapse().is_none();
            let is_usable = !needs_port || it.main_endpoint().is_some();
            is_local_and_live && is_usable && self.states.effective_state(it).gets_traffic(it)
        });
        serving.nth(required - 1).is_some()
    }

    /// Whether the command can take out all instances that need the current scale.
    fn may_refine_scale(&self) -> bool {
        let scale = self.state.traffic.scale_of(self.service.key());
        if scale == Scale::Fine || self.with_large_weights == 0 {
            return false;
        }
        let states = self.state.effective_states(self.service.key());
        let instances = self.service.instances();
        let mut needing = instances.filter(|it| needed_scale(it) == scale && has_own_weight_in_effect(&states, it));
        needing.nth(self.with_large_weights).is_none()
    }
}
