//! Estimates the time that a member needs to apply a command.
//!
//! Only the admission of writes uses estimates, so they can change without a feature level. An estimate does not assume
//! that a command succeeds or fails, because other commands are applied first. See docs/adr/0060-cost-of-writes.md.

use std::{collections::BTreeMap, time::Duration};

use quorate_model::{
    AnyOverrideTarget, GuardScope, InstanceKey, InstanceSpec, LeaseId, Metadata, ServiceKey,
    keys::{self, Key, KeyScope, TransactionParts},
    traffic::Scale,
};

use super::State;
use crate::{
    Command, ConsulCommand, CopyWrite, LeaseRecord, Mutation, Operation, Verb, Verbs,
    traffic::{NODES, may_state_weights},
};

/// The write of an instance, a check, a key or a lease.
const WRITE: Duration = Duration::from_micros(20);

/// A byte of an instance or a value, which is copied and hashed.
const BYTE: Duration = Duration::from_nanos(2);

/// An instance that is examined, and that changes only in rare cases such as a failover.
const EXAMINED: Duration = Duration::from_nanos(500);

/// An instance whose effective state changes.
const AFFECTED: Duration = Duration::from_micros(3);

/// The compilation of the regular expression of a prepared query.
const QUERY: Duration = Duration::from_millis(1);

/// The deletion of a prefix. Counting its keys would take nearly as long.
const PREFIX: Duration = Duration::from_millis(12);

/// A command that examines as many objects as an entry may.
const FULL_ENTRY: Duration = Duration::from_millis(50);

/// The instances of nodes that an estimate counts: those of a full entry.
const ON_NODES_MAX: usize = 16_384;

/// The instances that a node is assumed to have until a node has failed, which builds the index of all nodes.
const ON_UNINDEXED_NODE: usize = 256;

/// The sum of the parts of a command.
struct Estimate<'a> {
    state: &'a State,
    time: Duration,
    /// The time for each instance of these services. An entry visits a service once, however many items it has.
    services: BTreeMap<ServiceKey, Duration>,
    on_nodes: usize,
}

// === impl State ===

impl State {
    /// Estimates the time that an optimized build needs to apply `command` to a state like this one. Never zero.
    pub fn estimate_apply_time(&self, command: &Command) -> Duration {
        let mut estimate = Estimate {
            state: self,
            time: Duration::ZERO,
            services: BTreeMap::new(),
            on_nodes: 0,
        };
        estimate.add_command(command);
        for (key, each) in std::mem::take(&mut estimate.services) {
            estimate.add(self.catalog.service(&key).map_or(0, |it| it.len()), each);
        }
        estimate.add(estimate.on_nodes, AFFECTED);
        estimate.time.max(WRITE)
    }
}

// === impl Estimate ===

impl Estimate<'_> {
    fn add(&mut self, count: usize, each: Duration) {
        let time = each.saturating_mul(u32::try_from(count).unwrap_or(u32::MAX));
        self.time = self.time.saturating_add(time);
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
            Command::SetServiceSettings { service, .. } => self.add_service(service.clone(), EXAMINED),
            Command::RaiseGuard { scope, .. } | Command::DropGuard { scope } => match scope {
                GuardScope::Service(key) => self.add_service(key.clone(), AFFECTED),
                GuardScope::Zone(_) | GuardScope::Namespace(_) | GuardScope::Cluster => self.add(1, FULL_ENTRY),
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
        match mutation {
            Mutation::Register { spec, .. } => return self.add_instance(key, Some(spec)),
            Mutation::Update { patch, .. } => self.add_weights(key, patch.metadata.as_ref()),
            Mutation::SetAvailability { generation: None, .. } => self.add_minimum(key),
            Mutation::SetAvailability { .. }
            | Mutation::ForceAvailability { .. }
            | Mutation::Deregister { .. }
            | Mutation::ReportCheck { .. } => {}
        }
        self.add_instance(key, None);
    }

    /// Adds the change of an instance, and its effects on other instances.
    fn add_instance(&mut self, key: &InstanceKey, new: Option<&InstanceSpec>) {
        let (state, service_key) = (self.state, key.service_key());
        let service = state.catalog.service(&service_key);
        let stored = service.and_then(|it| it.get(&key.id));
        self.add(1, WRITE);
        for spec in stored.map(|it| it.spec()).into_iter().chain(new) {
            self.add(spec.checks().iter().count(), WRITE);
            self.add(spec.encoded_len(), BYTE);
        }
        self.add_weights(key, new.map(InstanceSpec::metadata));
        if service_key == *NODES {
            let count = state
                .traffic
                .count_on(&key.id, ON_NODES_MAX.saturating_sub(self.on_nodes));
            self.on_nodes += count.unwrap_or(state.instance_count().min(ON_UNINDEXED_NODE));
        }
        let oversized = state.traffic.oversized.get_next(&(service_key.clone(), Scale::Fine));
        let may_change_scale = oversized.is_some_and(|((next, _), _)| *next == service_key)
            || stored.is_some_and(|it| it.traffic().weights.is_some());
        if may_change_scale || service.is_some_and(|it| it.has_standby() || it.has_demoted()) {
            self.add_service(service_key, EXAMINED);
        }
    }

    /// One large weight changes the scale of all weights of its service.
    fn add_weights(&mut self, key: &InstanceKey, metadata: Option<&Metadata>) {
        if metadata.is_some_and(may_state_weights) {
            self.add_service(key.service_key(), EXAMINED);
        }
    }

    fn add_minimum(&mut self, key: &InstanceKey) {
        if self.state.min_available(&key.service_key()).is_set() {
            self.add_service(key.service_key(), EXAMINED);
        }
    }

    fn add_service(&mut self, key: ServiceKey, each: Duration) {
        let time = self.services.entry(key).or_default();
        *time = each.max(*time);
    }

    fn add_override(&mut self, target: &AnyOverrideTarget) {
        if let Some(key) = target.instance() {
            self.add_minimum(key);
            self.add_instance(key, None);
        } else if let Some(service) = target.service_key() {
            self.add_service(service, AFFECTED);
        } else {
            self.add(1, FULL_ENTRY);
        }
    }

    fn add_copies(&mut self, write: &CopyWrite) {
        for change in &write.changes {
            let key = InstanceKey {
                namespace: write.namespace.clone(),
                service: change.service.clone(),
                id: change.id.clone(),
            };
            self.add_instance(&key, change.spec.as_ref());
            if write.origin.standby {
                self.add_service(key.service_key(), EXAMINED);
            }
        }
    }

    /// Adds the change of all instances and keys of a lease. Stops at a full entry, so that the estimate stays cheap.
    fn add_lease(&mut self, id: LeaseId) {
        let state = self.state;
        self.add(state.lease(id).map_or(0, LeaseRecord::key_count), WRITE);
        if self.time < FULL_ENTRY {
            state.lease_instances(id).for_each(|key| self.add_instance(&key, None));
        }
    }

    fn add_transaction(&mut self, transaction: &TransactionParts) {
        self.add(transaction.rolls_prefix_back().into(), FULL_ENTRY);
        for operation in &transaction.operations {
            let scope = KeyScope::new(transaction.namespace.clone(), operation.range());
            match operation {
                _ if scope.range.is_prefix() => self.add(1, PREFIX),
                keys::Operation::Break(_) | keys::Operation::Delete(_) => self.add_key(&scope.first(), true),
                keys::Operation::Put { .. }
                | keys::Operation::Rollback { .. }
                | keys::Operation::Purge(_)
                | keys::Operation::Acquire { .. }
                | keys::Operation::Release { .. }
                | keys::Operation::SetHistoryDepth { .. } => self.add_key(&scope.first(), transaction.force),
            }
        }
    }

    fn add_verbs(&mut self, verbs: &Verbs) {
        for verb in &verbs.verbs {
            match verb {
                Verb::Key(..) => self.add_key(&verb.scope().first(), false),
                Verb::GetTree(_) => self.add(1, PREFIX),
                Verb::DeleteTree(_) => self.add(1, FULL_ENTRY),
            }
        }
    }

    /// Breaking a lock frees all keys of its lease.
    fn add_key(&mut self, key: &Key, may_break: bool) {
        self.add(1, WRITE);
        let Some(stored) = self.state.keys.get(key) else { return };
        self.add(stored.size(), BYTE);
        if let Some(holder) = stored.holder().filter(|_| may_break) {
            self.add_lease(holder.lease);
        }
    }
}
