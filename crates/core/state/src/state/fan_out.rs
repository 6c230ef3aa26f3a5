//! Counts the work of a command for instances that the command does not name.
//!
//! A member admits a command by its view, and the commands in flight can make that command much costlier. The log entry
//! therefore contains the fan-out that its member has allowed for, and the state machine rejects the entry above that.
//! So this count decides the results of entries, and **each change of it needs a feature level**.
//! See docs/adr/0060-cost-of-writes.md.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::{InstanceId, InstanceKey, LeaseId, ServiceKey, traffic::Scale};

use super::{State, traffic::has_own_weight_in_effect};
use crate::{
    Command, ConsulCommand, Mutation, Operation, Rejection, Service,
    traffic::{NODES, host_of, needed_scale},
};

/// An instance whose effective state changes costs as much as this many instances that are only examined.
const CHANGED: usize = 6;

/// The minimum of a service counts this many instances in the time in which one instance is examined.
const COUNTED_PER_EXAMINED: usize = 5;

/// The search for the first instance that serves, or that needs a scale, passes this many instances in that time.
const SKIPPED_PER_EXAMINED: usize = 8;

/// The instances on nodes that are counted, so that counting stays cheap. So many take the whole share of a team.
const ON_NODES_MAX: usize = 16_384;

/// The instances that a command may examine or change through a node, a failover, a minimum or another scale of weights.
/// The unit is one examined instance.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct FanOut(pub u32);

/// The sum over the instances of a command.
struct Count<'a> {
    state: &'a State,
    /// The nodes whose records the command names.
    nodes: BTreeSet<InstanceId>,
    /// An entry visits a service once, however many of its instances it changes.
    services: BTreeMap<&'a ServiceKey, ServiceChanges<'a>>,
    /// The sizes of the services whose instances are counted for their minimum.
    with_minimum: BTreeMap<&'a ServiceKey, usize>,
}

/// The instances of a service that a command names, or that are on its nodes.
struct ServiceChanges<'a> {
    service: &'a Service,
    instances: usize,
    with_large_weights: usize,
}

// === impl State ===

impl State {
    /// The fan-out of a command, or `None` for a kind of command that names no instances. A view counts no instances on
    /// nodes until an entry has built their index.
    pub fn fan_out(&self, command: &Command) -> Option<FanOut> {
        Count::of(self, command).map(Count::total)
    }

    /// Rejects a command whose fan-out is above `max`.
    pub(super) fn check_fan_out(&mut self, command: &Command, max: FanOut) -> Result<(), Rejection> {
        let Some(count) = Count::of(self, command) else {
            return Ok(());
        };
        // Members may differ in whether they have the index, and must not differ in the result.
        if !count.nodes.is_empty() && !self.traffic.has_index() {
            self.traffic.build_index(&self.catalog);
            return self.check_fan_out(command, max);
        }
        let actual = count.total();
        (actual <= max)
            .then_some(())
            .ok_or(Rejection::FanOutExceeded { actual })
    }
}

// === impl Count ===

impl<'a> Count<'a> {
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "other commands change no instances, or are estimated as changes of whole services"
    )]
    fn of(state: &'a State, command: &Command) -> Option<Self> {
        let mut count = Self {
            state,
            nodes: BTreeSet::new(),
            services: BTreeMap::new(),
            with_minimum: BTreeMap::new(),
        };
        match command {
            Command::Mutate(mutation) => count.add_mutation(mutation),
            Command::Batch { items, .. } => items.iter().for_each(|(_, it)| count.add_mutation(it)),
            Command::Atomic(batch) => batch.operations.iter().for_each(|operation| match operation {
                Operation::Mutate(mutation) => count.add_mutation(mutation),
                Operation::Revive(id) => count.add_lease(*id),
                Operation::Grant(_) | Operation::Release(_) => {}
            }),
            Command::WriteCopies(write) => write.changes.iter().for_each(|it| count.add_named(&write.key_of(it))),
            Command::SetOverride { spec, .. } => count.add_judged(spec.target().instance()?),
            Command::ClearOverride { target, .. } => count.add_judged(target.instance()?),
            Command::RevokeLease { id } | Command::FailDeniedChecks(id, _) => count.add_lease(*id),
            Command::Consul(command) => match &**command {
                ConsulCommand::DestroySession(id) => count.add_lease(id.lease()),
                _ => return None,
            },
            _ => return None,
        }
        Some(count)
    }

    fn add_mutation(&mut self, mutation: &Mutation) {
        if let Mutation::SetAvailability {
            key, generation: None, ..
        } = mutation
        {
            self.add_judged(key);
        } else {
            self.add_named(mutation.key());
        }
    }

    /// Adds a change that the minimum of its service judges.
    fn add_judged(&mut self, key: &InstanceKey) {
        let service = self.state.catalog.service(&key.service_key());
        if let Some(service) = service.filter(|it| self.state.min_available(it.key()).is_set()) {
            self.with_minimum.insert(service.key(), service.len());
        }
        self.add_named(key);
    }

    fn add_lease(&mut self, id: LeaseId) {
        self.state.lease_instances(id).for_each(|key| self.add_named(&key));
    }

    fn add_named(&mut self, key: &InstanceKey) {
        if key.namespace == NODES.namespace && key.service == NODES.service {
            self.nodes.extend([key.id.clone(), host_of(&key.id)]);
        }
        self.add_service_of(key);
    }

    /// Notes the change of an instance. Returns whether its service has reserves or large weights.
    fn add_service_of(&mut self, key: &InstanceKey) -> bool {
        let state = self.state;
        if !state.has_fallbacks() && state.traffic.oversized.is_empty() {
            return false;
        }
        let service = state.catalog.service(&key.service_key());
        let Some(service) = service.filter(|it| it.reserves() > 0 || state.traffic.coarsest(it.key()).is_some()) else {
            return false;
        };
        let changes = self.services.entry(service.key()).or_insert(ServiceChanges {
            service,
            instances: 0,
            with_large_weights: 0,
        });
        let has_large_weight = service.get(&key.id).is_some_and(|it| needed_scale(it) != Scale::Fine);
        changes.instances += 1;
        changes.with_large_weights += usize::from(has_large_weight);
        true
    }

    fn total(mut self) -> FanOut {
        let (state, nodes) = (self.state, std::mem::take(&mut self.nodes));
        let on_nodes = nodes.iter().flat_map(|node| state.traffic.instances_on(node));
        // The instances of a node are in the order of their services, so an ordinary service is looked up once.
        let (mut total, mut ordinary) = (0, None);
        for key in on_nodes.take(ON_NODES_MAX) {
            total += CHANGED;
            let service = Some((&key.namespace, &key.service));
            if service != ordinary && !self.add_service_of(key) {
                ordinary = service;
            }
        }
        total += self.services.values().map(|it| it.fan_out(state)).sum::<usize>();
        total += self.with_minimum.values().sum::<usize>() / COUNTED_PER_EXAMINED;
        FanOut(u32::try_from(total).unwrap_or(u32::MAX))
    }
}

// === impl ServiceChanges ===

impl ServiceChanges<'_> {
    /// Small while enough other instances serve, so that neither a mass failure nor the start of a fleet is slowed down.
    fn fan_out(&self, state: &State) -> usize {
        let (service, key) = (self.service, self.service.key());
        // The numbers of serving instances do not include the effects of overrides.
        let has_overrides = !state.overrides.of_service(key).is_empty();
        let may_fail_over = service.reserves() > 0 && !self.leaves_enough_serving(state, has_overrides);
        let coarsest = state.traffic.coarsest(key);
        if coarsest.is_some() && (may_fail_over || self.may_refine_scale(state)) {
            service.len() + CHANGED * service.len()
        } else if may_fail_over {
            // A failover changes standby copies and lapsed instances.
            service.len() + CHANGED * (service.len() - service.serving())
        } else if has_overrides {
            service.len() / SKIPPED_PER_EXAMINED
        } else {
            coarsest.map_or(0, |(_, count)| service.len() - service.serving_among(count)) / SKIPPED_PER_EXAMINED
        }
    }

    /// Whether the local instances that the command does not change rule out a failover.
    fn leaves_enough_serving(&self, state: &State, has_overrides: bool) -> bool {
        let (service, key) = (self.service, self.service.key());
        let required = usize::from(state.min_available(key).get()).max(1) + self.instances;
        if service.serving() < required || !has_overrides {
            return service.serving() >= required;
        }
        let states = state.effective_states_without_failover(key);
        let mut serving = service.instances().filter(|it| {
            let is_local_and_live = !it.is_standby() && it.lapse().is_none();
            is_local_and_live && it.main_endpoint().is_some() && states.effective_state(it).gets_traffic(it)
        });
        serving.nth(required - 1).is_some()
    }

    /// Whether the command can take out all instances that need the current scale.
    ///
    /// A change to a coarser scale is not counted, like the first standby copy of a service. Repeating such a change takes
    /// a command that reverses it, and that command is counted.
    fn may_refine_scale(&self, state: &State) -> bool {
        let scale = state.traffic.scale_of(self.service.key());
        if scale == Scale::Fine || self.with_large_weights == 0 {
            return false;
        }
        let states = state.effective_states(self.service.key());
        let mut needing =
            (self.service.instances()).filter(|it| needed_scale(it) == scale && has_own_weight_in_effect(&states, it));
        needing.nth(self.with_large_weights).is_none()
    }
}
