//! Estimates the time that a member needs to apply a command.
//!
//! Only the admission of writes uses estimates, so they can change without a feature level. An estimate does not assume
//! that a command succeeds or fails, because other commands are applied first. See docs/adr/0060-cost-of-writes.md.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_model::{
    AnyOverrideTarget, CheckName, GuardScope, Health, InstanceId, InstanceKey, InstanceSpec, LeaseId, Metadata,
    ServiceKey, Verdict,
    keys::{self, Key, KeyScope, PackedEntry, TransactionParts, limits::VALUE_LEN_MAX},
    old_rules,
    traffic::{ExactWeights, Scale},
};

use super::State;
use crate::{
    Command, ConsulCommand, CopyWrite, FanOut, LeaseRecord, Mutation, Operation, Service, Verb, Verbs,
    traffic::{NODES, host_of, stated_weights, states_maintenance},
};

/// The write of an instance, a check, a key or a lease.
const WRITE: Duration = Duration::from_micros(20);

/// A byte of an instance or a value, which is copied and hashed.
const BYTE: Duration = Duration::from_nanos(2);

/// An instance that is counted for the minimum of its service.
const COUNTED: Duration = Duration::from_nanos(100);

/// An instance that is examined, and that changes only in rare cases such as a failover.
const EXAMINED: Duration = Duration::from_nanos(500);

/// An instance whose effective state changes, or a session whose checks are examined.
const AFFECTED: Duration = Duration::from_micros(3);

/// A key or a version below the prefix of an operation.
const BELOW_PREFIX: Duration = Duration::from_micros(10);

/// The compilation of the regular expression of a prepared query.
const QUERY: Duration = Duration::from_millis(1);

/// An operation on an empty prefix. Earlier commands in flight may fill the prefix.
const PREFIX: Duration = Duration::from_micros(500);

/// A command that examines as many objects as an entry may. An estimate stops counting at this time, to stay cheap.
const FULL_ENTRY: Duration = Duration::from_millis(50);

/// The instances that commands in flight are assumed to add to a service. Overrides and guards of a service are thus
/// heavy even if the view has no instances yet.
const ADDED_MEANWHILE: usize = 400;

/// A change of all instances of a smaller service costs a few writes, so its weights are not parsed.
const LARGE_SERVICE_MIN: usize = 32;

/// The serving instances above the minimum with which no failover is expected before a command is applied.
const FAILOVER_MARGIN: usize = 256;

/// The sum of the parts of a command.
struct Estimate<'a> {
    state: &'a State,
    time: Duration,
    /// The time for each instance of these services. An entry visits a service once, however many items it has.
    services: BTreeMap<ServiceKey, Duration>,
    /// Whether the command states that a node warns or fails.
    impairs_node: bool,
    /// The registered checks of nodes without a result. Such a check fails its node, unless the same batch reports a
    /// result, as the Consul API does.
    unknown_checks: BTreeSet<(InstanceId, CheckName)>,
}

// === impl State ===

impl State {
    /// Estimates the time that an optimized build needs to apply `command` to a state like this state. Never zero.
    pub fn estimate_apply_time(&self, command: &Command) -> Duration {
        let mut estimate = Estimate {
            state: self,
            time: Duration::ZERO,
            services: BTreeMap::new(),
            impairs_node: false,
            unknown_checks: BTreeSet::new(),
        };
        estimate.add_command(command);
        if estimate.impairs_node || !estimate.unknown_checks.is_empty() {
            estimate.add(self.unindexed_instances(), AFFECTED);
        }
        for (key, each) in std::mem::take(&mut estimate.services) {
            estimate.add(self.catalog.service(&key).map_or(0, |it| it.len()), each);
        }
        estimate.time.max(WRITE)
    }

    /// The instances that may be on any node, until the first record of a node builds their index.
    fn unindexed_instances(&self) -> usize {
        let is_unindexed = self.feature_level >= old_rules::TRAFFIC && !self.traffic.has_index();
        usize::from(is_unindexed) * self.instance_count()
    }
}

// === impl FanOut ===

impl FanOut {
    /// The time that a command takes if it causes its whole fan-out, which earlier commands in flight can bring about.
    pub fn possible_time(self) -> Duration {
        EXAMINED.saturating_mul(self.0)
    }
}

// === impl Estimate ===

impl Estimate<'_> {
    fn add(&mut self, count: usize, each: Duration) {
        self.time = self.time.saturating_add(times(count, each));
    }

    fn add_each<T>(&mut self, objects: impl Iterator<Item = T>, each: Duration) {
        let room = FULL_ENTRY.saturating_sub(self.time).as_nanos() / each.as_nanos();
        self.add(objects.take(usize::try_from(room).unwrap_or(usize::MAX)).count(), each);
    }

    fn add_command(&mut self, command: &Command) {
        match command {
            Command::Mutate(mutation) => self.add_mutation(mutation),
            Command::Batch { items, .. } => items.iter().for_each(|(_, it)| self.add_mutation(it)),
            Command::Atomic(batch) => batch.operations.iter().for_each(|operation| match operation {
                Operation::Mutate(mutation) => self.add_mutation(mutation),
                Operation::Revive(id) => self.add_lease(*id),
                Operation::Grant(_) | Operation::Release(_) => self.add(1, WRITE),
            }),
            Command::WriteCopies(write) => self.add_copies(write),
            Command::RevokeLease { id } | Command::FailDeniedChecks(id, _) => self.add_lease(*id),
            Command::SetOverride { spec, .. } => self.add_override(spec.target()),
            Command::ClearOverride { target, .. } => self.add_override(target),
            Command::SetServiceSettings { service, .. } => self.add_whole_service(service.clone(), EXAMINED),
            Command::RaiseGuard { scope, .. } | Command::DropGuard { scope } => match scope {
                GuardScope::Service(key) if *key != *NODES => self.add_whole_service(key.clone(), AFFECTED),
                GuardScope::Service(_) | GuardScope::Zone(_) | GuardScope::Namespace(_) | GuardScope::Cluster => {
                    self.add(1, FULL_ENTRY);
                }
            },
            Command::WriteKeys(write) => self.add_transaction(&write.transaction),
            Command::Consul(command) => match &**command {
                ConsulCommand::Write(verbs) => self.add_verbs(verbs),
                ConsulCommand::DestroySession(id) => self.add_lease(id.lease()),
                ConsulCommand::WriteQuery(_) => self.add(1, QUERY),
                ConsulCommand::CreateSession(_) | ConsulCommand::ImportToken(..) => self.add(1, WRITE),
            },
            Command::SetQuota(..)
            | Command::EndLeases(_)
            | Command::ExpireOverrides
            | Command::LapseLeases { .. }
            | Command::LapseRestoredLeases { .. }
            | Command::ReviveLeases { .. }
            | Command::PassTime
            | Command::ReportChecks { .. }
            | Command::RaiseFeatureLevel { .. } => self.add(1, FULL_ENTRY),
            Command::Bootstrap { .. }
            | Command::AllocateMember { .. }
            | Command::ClaimMember { .. }
            | Command::SetProbers { .. }
            | Command::RecordUse(_)
            | Command::GrantLease { .. }
            | Command::GrantStrictLease(..)
            | Command::GrantUnguardedLease(_)
            | Command::GrantWithSecret(..)
            | Command::SetStoreSize(_)
            | Command::SetEnforcement { .. }
            | Command::SetRole { .. }
            | Command::SetRoleIf(..)
            | Command::DeleteRole { .. }
            | Command::CreateToken { .. }
            | Command::RevokeToken { .. } => self.add(1, WRITE),
        }
    }

    fn add_mutation(&mut self, mutation: &Mutation) {
        let key = mutation.key();
        if key.service_key() == *NODES {
            self.note_node_health(mutation);
        }
        match mutation {
            Mutation::Register { spec, .. } => self.add_new_spec(key, spec),
            Mutation::Update { patch, .. } => patch.metadata.iter().for_each(|it| self.add_new_metadata(key, it)),
            Mutation::SetAvailability { generation: None, .. } => self.add_minimum(key),
            Mutation::SetAvailability { .. }
            | Mutation::ForceAvailability { .. }
            | Mutation::Deregister { .. }
            | Mutation::ReportCheck { .. } => {}
        }
        self.add_instance(key);
    }

    /// Adds any change of an instance, with its effects on its service, on sessions, and on the instances of a node.
    fn add_instance(&mut self, key: &InstanceKey) {
        let state = self.state;
        self.add(1, WRITE);
        let service_key = key.service_key();
        if service_key == *NODES {
            self.add_node(&key.id);
        }
        let Some(service) = state.catalog.service(&service_key) else {
            return;
        };
        if service.has_standby() || service.has_demoted() {
            self.add_failover(service);
        }
        // The search for the scale ends at the first available instance that needs the scale.
        if let Some((_, count)) = state.traffic.coarsest(&service_key)
            && 2 * service.serving_among(count) < service.len()
        {
            self.add_service(service_key, EXAMINED);
        }
        if let Some(stored) = service.get(&key.id) {
            self.add_spec(stored.spec());
            self.add_weights(service, stored.traffic().weights);
            self.add_each(state.leases().sessions().depending_on(key), AFFECTED);
        }
    }

    fn add_spec(&mut self, spec: &InstanceSpec) {
        self.add(spec.checks().iter().count(), WRITE);
        self.add(spec.encoded_len(), BYTE);
    }

    fn add_new_spec(&mut self, key: &InstanceKey, spec: &InstanceSpec) {
        self.add_spec(spec);
        self.add_new_metadata(key, spec.metadata());
    }

    fn add_new_metadata(&mut self, key: &InstanceKey, metadata: &Metadata) {
        let service = self.state.catalog.service(&key.service_key());
        if let Some(service) = service.filter(|it| it.len() >= LARGE_SERVICE_MIN) {
            self.add_weights(service, stated_weights(metadata));
        }
    }

    /// The largest weight of a service decides the scale of all its weights.
    fn add_weights(&mut self, service: &Service, weights: Option<ExactWeights>) {
        let Some(weights) = weights else { return };
        let needed = Scale::fitting(weights.at(Health::Passing).max(weights.at(Health::Warning)));
        let (coarsest, count) = self.state.traffic.coarsest(service.key()).unwrap_or((Scale::Fine, 0));
        if needed == Scale::Fine || self.state.feature_level < old_rules::TRAFFIC {
            return;
        }
        if needed > coarsest || needed == coarsest && service.serving_among(count) <= 1 {
            self.add_service(service.key().clone(), AFFECTED);
        }
    }

    fn add_failover(&mut self, service: &Service) {
        let (state, key) = (self.state, service.key());
        let is_near = service.serving() <= usize::from(state.min_available(key).get()) + FAILOVER_MARGIN;
        if is_near || !state.overrides.of_service(key).is_empty() {
            self.add_service(key.clone(), EXAMINED);
        }
    }

    /// Adds the instances on the node whose record is changed. A host name has lost its letter case.
    fn add_node(&mut self, node: &InstanceId) {
        let state = self.state;
        for id in BTreeSet::from([node, &host_of(node)]) {
            self.add_each(state.traffic.instances_on(id), AFFECTED);
        }
    }

    fn note_node_health(&mut self, mutation: &Mutation) {
        let node = &mutation.key().id;
        if states_impairment(mutation) {
            self.impairs_node = true;
        } else if let Mutation::Register { spec, .. } = mutation {
            let checks = spec.checks().iter().enumerate();
            let unknown = checks.filter(|(index, _)| spec.checks().options(*index).initial.is_none());
            self.unknown_checks
                .extend(unknown.map(|(_, check)| (node.clone(), check.name.clone())));
        } else if let Mutation::ReportCheck { check, .. } = mutation {
            self.unknown_checks.remove(&(node.clone(), check.clone()));
        }
    }

    fn add_minimum(&mut self, key: &InstanceKey) {
        if self.state.min_available(&key.service_key()).is_set() {
            self.add_service(key.service_key(), COUNTED);
        }
    }

    fn add_service(&mut self, key: ServiceKey, each: Duration) {
        let time = self.services.entry(key).or_default();
        *time = each.max(*time);
    }

    fn add_whole_service(&mut self, key: ServiceKey, each: Duration) {
        self.add(ADDED_MEANWHILE, each);
        self.add_service(key, each);
    }

    fn add_override(&mut self, target: &AnyOverrideTarget) {
        if let Some(key) = target.instance() {
            self.add_minimum(key);
            self.add_instance(key);
        } else if let Some(service) = target.service_key() {
            self.add_whole_service(service, AFFECTED);
        } else {
            self.add(1, FULL_ENTRY);
        }
    }

    fn add_copies(&mut self, write: &CopyWrite) {
        for change in &write.changes {
            let key = write.key_of(change);
            self.add_instance(&key);
            change.spec.iter().for_each(|spec| self.add_new_spec(&key, spec));
            if write.origin.standby
                && let Some(service) = self.state.catalog.service(&key.service_key())
            {
                self.add_failover(service);
            }
        }
    }

    /// Adds the change of all instances and keys of a lease.
    fn add_lease(&mut self, id: LeaseId) {
        let state = self.state;
        self.add(state.lease(id).map_or(0, LeaseRecord::key_count), WRITE);
        if self.time < FULL_ENTRY {
            state.lease_instances(id).for_each(|key| self.add_instance(&key));
        }
    }

    fn add_transaction(&mut self, transaction: &TransactionParts) {
        let store = self.state.keys();
        // The time depends on earlier versions, and finding them costs as much as the rollback.
        self.add(transaction.rolls_prefix_back().into(), FULL_ENTRY);
        for operation in &transaction.operations {
            let scope = KeyScope::new(transaction.namespace.clone(), operation.range());
            let mut may_break = transaction.force;
            match operation {
                keys::Operation::Rollback { .. } => self.add(VALUE_LEN_MAX, BYTE),
                keys::Operation::Purge(_) => self.add_each(store.history_of(&scope), BELOW_PREFIX),
                keys::Operation::Break(_) | keys::Operation::Delete(_) => may_break = true,
                keys::Operation::Put { .. }
                | keys::Operation::Acquire { .. }
                | keys::Operation::Release { .. }
                | keys::Operation::SetHistoryDepth { .. } => {}
            }
            if scope.range.is_prefix() {
                self.add_prefix(&scope);
            } else {
                self.add_key(&scope.first(), may_break);
            }
        }
    }

    fn add_verbs(&mut self, verbs: &Verbs) {
        for verb in &verbs.verbs {
            match verb {
                Verb::Key(..) => self.add_key(&verb.scope().first(), false),
                Verb::GetTree(_) | Verb::DeleteTree(_) => self.add_prefix(&verb.scope()),
            }
        }
    }

    fn add_prefix(&mut self, scope: &KeyScope) {
        self.add(1, PREFIX);
        for stored in self.state.keys().list(scope, None) {
            if self.time >= FULL_ENTRY {
                break;
            }
            self.add(1, BELOW_PREFIX);
            self.add_stored_key(stored, true);
        }
    }

    fn add_key(&mut self, key: &Key, may_break: bool) {
        self.add(1, WRITE);
        if let Some(stored) = self.state.keys().get(key) {
            self.add_stored_key(stored, may_break);
        }
    }

    /// Breaking a lock frees all keys of its lease.
    fn add_stored_key(&mut self, stored: &PackedEntry, may_break: bool) {
        self.add(stored.size(), BYTE);
        if let Some(holder) = stored.holder().filter(|_| may_break) {
            self.add_lease(holder.lease);
        }
    }
}

fn times(count: usize, each: Duration) -> Duration {
    each.saturating_mul(u32::try_from(count).unwrap_or(u32::MAX))
}

/// Whether a mutation of its record states that a node warns or fails.
fn states_impairment(mutation: &Mutation) -> bool {
    match mutation {
        Mutation::Register { spec, .. } => {
            let mut initial = (0..spec.checks().iter().count()).map(|index| spec.checks().options(index).initial);
            initial.any(|it| it.is_some_and(|it| it != Verdict::Passing)) || states_maintenance(spec.metadata())
        }
        Mutation::Update { patch, .. } => patch.metadata.as_ref().is_some_and(states_maintenance),
        Mutation::ReportCheck { verdict, .. } => *verdict != Verdict::Passing,
        Mutation::SetAvailability { .. } | Mutation::ForceAvailability { .. } => true,
        Mutation::Deregister { .. } => false,
    }
}
