//! Counts the work of a command for instances that the command does not name.
//!
//! A member admits a command by its view, and the commands in flight can make that command much costlier. The log entry
//! therefore contains the fan-out that its member has allowed for, and the state machine rejects the entry above that.
//! So this count decides the results of entries, and **each change of it needs a feature level**.
//! See docs/adr/0060-cost-of-writes.md.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::{InstanceId, InstanceKey, LeaseId, ServiceKey, traffic::Scale};

use super::State;
use crate::{
    Command, ConsulCommand, Operation, Rejection,
    traffic::{NODES, host_of},
};

/// An instance whose effective state changes costs as much as this many instances that are only examined.
const CHANGED: usize = 6;

/// The instances that a command may examine or change through a node, a failover or another scale of weights. The unit
/// is one examined instance.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct FanOut(pub u32);

/// The sum over the instances of a command.
struct Count<'a> {
    state: &'a State,
    /// The nodes whose records the command names.
    nodes: BTreeSet<InstanceId>,
    /// An entry visits a service once, however many of its instances it changes.
    services: BTreeMap<ServiceKey, usize>,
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
        };
        match command {
            Command::Mutate(mutation) => count.add_named(mutation.key()),
            Command::Batch { items, .. } => items.iter().for_each(|(_, it)| count.add_named(it.key())),
            Command::Atomic(batch) => batch.operations.iter().for_each(|operation| match operation {
                Operation::Mutate(mutation) => count.add_named(mutation.key()),
                Operation::Revive(id) => count.add_lease(*id),
                Operation::Grant(_) | Operation::Release(_) => {}
            }),
            Command::WriteCopies(write) => write.changes.iter().for_each(|it| count.add_named(&write.key_of(it))),
            Command::SetOverride { spec, .. } => count.add_named(spec.target().instance()?),
            Command::ClearOverride { target, .. } => count.add_named(target.instance()?),
            Command::RevokeLease { id } | Command::FailDeniedChecks(id, _) => count.add_lease(*id),
            Command::Consul(command) => match &**command {
                ConsulCommand::DestroySession(id) => count.add_lease(id.lease()),
                _ => return None,
            },
            _ => return None,
        }
        Some(count)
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

    /// Adds the failover and the change of scale that a change of this instance can cause.
    ///
    /// The first large weight and the first standby copy of a service are not counted. Repeating their effect takes a
    /// command that removes them, and that command is counted.
    fn add_service_of(&mut self, key: &InstanceKey) {
        let state = self.state;
        if !state.has_fallbacks() && state.traffic.oversized.is_empty() {
            return;
        }
        let Some(service) = state.catalog.service(&key.service_key()) else {
            return;
        };
        let (has_scale, reserves) = (state.traffic.coarsest(service.key()).is_some(), service.reserves());
        if !has_scale && reserves == 0 {
            return;
        }
        let weights = service.get(&key.id).and_then(|instance| instance.traffic().weights);
        let has_large_weight = weights.is_some_and(|it| Scale::fitting(it.passing.max(it.warning)) != Scale::Fine);
        // A failover can give traffic to a copy with a large weight.
        let may_rescale = has_scale && (has_large_weight || reserves > 0);
        let changed = if may_rescale { service.len() } else { reserves };
        let counted = self.services.entry(service.key().clone()).or_default();
        *counted = (service.len() + CHANGED * changed).max(*counted);
    }

    fn total(mut self) -> FanOut {
        let (state, mut on_nodes) = (self.state, 0);
        for node in std::mem::take(&mut self.nodes) {
            for key in state.traffic.instances_on(&node) {
                on_nodes += 1;
                self.add_service_of(key);
            }
        }
        let total = CHANGED * on_nodes + self.services.values().sum::<usize>();
        FanOut(u32::try_from(total).unwrap_or(u32::MAX))
    }
}
