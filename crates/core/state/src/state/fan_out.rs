//! Counts the work of a command for instances that the command does not name.
//!
//! Entries of version 0.4.0 contain the fan-out that their member has allowed for, and the state machine rejects them
//! above that. So this count decides the results of entries, and **each change of it needs a feature level**.

mod service_changes;

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::{InstanceId, InstanceKey, LeaseId, ServiceKey};

use self::service_changes::ServiceChanges;
use super::State;
use crate::{
    Command, ConsulCommand, FanOut, Mutation, Operation, Rejection,
    traffic::{NODES, host_of},
};

/// An instance whose effective state changes costs as much as this many instances that are only examined.
const CHANGED: usize = 6;

/// The minimum of a service counts this many instances in the time in which one instance is examined.
const COUNTED_PER_EXAMINED: usize = 5;

/// The instances on nodes that are counted, so that counting stays cheap.
const ON_NODES_MAX: usize = 16_384;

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
        if let Some(changes) = self.changes_of(key) {
            changes.add(&key.id);
        }
    }

    /// The changes of the service of an instance, if that service has reserves or large weights.
    fn changes_of(&mut self, key: &InstanceKey) -> Option<&mut ServiceChanges<'a>> {
        let state = self.state;
        if !state.has_fallbacks() && state.traffic.oversized.is_empty() {
            return None;
        }
        let service = state.catalog.service(&key.service_key());
        let service = service.filter(|it| it.reserves() > 0 || state.traffic.coarsest(it.key()).is_some())?;
        Some((self.services.entry(service.key())).or_insert_with(|| ServiceChanges::new(state, service)))
    }

    fn total(mut self) -> FanOut {
        let state = self.state;
        let nodes = std::mem::take(&mut self.nodes);
        let on_nodes = nodes.iter().flat_map(|node| state.traffic.instances_on(node));
        // The instances of a node are in the order of their services, so an ordinary service is looked up once.
        let mut total = 0;
        let mut ordinary = None;
        for key in on_nodes.take(ON_NODES_MAX) {
            total += CHANGED;
            let service = Some((&key.namespace, &key.service));
            if service != ordinary {
                match self.changes_of(key) {
                    Some(changes) => changes.add_on_node(&key.id),
                    None => ordinary = service,
                }
            }
        }
        total += self.services.values().map(ServiceChanges::fan_out).sum::<usize>();
        total += self.with_minimum.values().sum::<usize>() / COUNTED_PER_EXAMINED;
        FanOut(u32::try_from(total).unwrap_or(u32::MAX))
    }
}
