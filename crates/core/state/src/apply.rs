//! Handlers of the commands, one file per command.
//!
//! A command either takes full effect or is rejected without any. In a batch, this holds for each item.

mod allocate_member;
mod atomic;
mod batch;
mod bootstrap;
mod check_rules;
mod claim_member;
mod clear_override;
mod create_token;
mod delete_role;
mod deregister;
mod drop_guard;
mod end_leases;
mod expire_overrides;
mod fail_denied_checks;
mod grant_lease;
mod guard_rules;
mod keys;
mod lapse_leases;
mod lease_rules;
mod logins;
mod minimum_rules;
mod pass_time;
mod quota_rules;
pub(crate) mod raise_feature_level;
mod raise_guard;
mod record_use;
mod register;
mod report_check;
mod report_checks;
mod revive_leases;
mod revoke_lease;
mod revoke_token;
mod set_availability;
mod set_enforcement;
mod set_override;
mod set_probers;
mod set_role;
mod set_service_settings;
mod update;
mod write_copies;

use std::sync::Arc;

use quorate_model::{
    FeatureLevel, Generation, Instance, InstanceKey, InstanceParts, Leadership, LeaseId, Revision, ServiceKey,
};

use crate::{Command, Event, Mutation, MutationOutcome, Outcome, Rejection, Sender, State};

use grant_lease::Guarding;
pub(crate) use keys::{LeaseEnd, end_failed_sessions, end_lease as end_strict_lease};

/// Outcome of a command, with all its changes of the catalog, the overrides and the guards.
pub(crate) type Applied = Result<(Outcome, Vec<Event>), Rejection>;

/// Outcome of a mutation, with its change of the catalog, if any.
type MutationApplied = Result<(MutationOutcome, Option<Event>), Rejection>;

/// Applies `command` from a log entry of `leadership`, at the revision to which `state` has been advanced.
#[expect(clippy::too_many_lines, reason = "one arm for each command")]
pub(crate) fn dispatch(
    state: &mut State,
    leadership: Leadership,
    command: &Command,
    sender: Option<&Sender>,
) -> Applied {
    check(state, command, sender)?;
    let leads = |by: &Leadership| *by == leadership;
    match command {
        Command::Bootstrap {
            cluster_id,
            epoch,
            level,
            enforces_access,
        } => bootstrap::apply(state, (*cluster_id, *epoch), *level, *enforces_access),
        Command::AllocateMember { nonce } => allocate_member::apply(state, *nonce),
        Command::Mutate(mutation) => mutate_alone(state, mutation),
        Command::Batch { key, items } => batch::apply(state, key.as_ref(), items),
        Command::Atomic(batch) => atomic::apply(state, batch, sender),
        Command::GrantLease {
            owner,
            incarnation,
            ttl,
            remove_after,
            granted_at_ms: at_ms,
        } => grant_lease::apply_guarded(
            state,
            (owner.clone(), *incarnation),
            (*ttl, *remove_after),
            *at_ms,
            sender,
        ),
        Command::GrantUnguardedLease(grant) => grant_lease::apply(state, grant, Guarding::Unguarded, sender),
        Command::GrantWithSecret(grant, hash) => grant_lease::apply_with_secret(state, grant, *hash, sender),
        Command::EndLeases(request) => Ok(end_leases::apply(state, request)),
        Command::RevokeLease { id } => revoke_lease::apply(state, *id),
        Command::SetOverride {
            spec,
            expires_after,
            set_at_ms,
            force,
        } => set_override::apply(state, spec, *expires_after, *set_at_ms, *force),
        Command::ClearOverride { target, force } => clear_override::apply(state, target, *force),
        Command::ExpireOverrides => Ok(expire_overrides::apply(state)),
        Command::SetServiceSettings {
            service,
            patch,
            min_available,
            reset,
        } => set_service_settings::apply(state, service, (patch, *min_available), *reset),
        Command::ClaimMember { id, reserved, nonce } => claim_member::apply(state, *id, *reserved, *nonce),
        // Findings of another leader have no effect.
        Command::LapseLeases { by, leases } => Ok(lapse(state, (*by, leadership), leases, Guarding::Guarded)),
        Command::LapseRestoredLeases { by, leases } => Ok(lapse(state, (*by, leadership), leases, Guarding::Unguarded)),
        Command::ReviveLeases { by, leases } => Ok(revive_leases::apply(state, if_current(*by, leadership, leases))),
        Command::FailDeniedChecks(id, lapse) => Ok(fail_denied_checks::apply(state, *id, *lapse)),
        Command::RecordUse(used) => Ok(record_use::apply(state, used)),
        Command::PassTime => Ok(pass_time::apply(state)),
        Command::RaiseGuard { scope, lasts } => raise_guard::apply(state, scope, *lasts),
        Command::DropGuard { scope } => Ok(drop_guard::apply(state, scope)),
        Command::SetProbers { members } => set_probers::apply(state, members),
        Command::ReportChecks {
            probers,
            reporter,
            items,
        } => report_checks::apply(state, *probers, *reporter, items),
        Command::RaiseFeatureLevel { by, level } => Ok(raise_feature_level::apply(state, leads(by).then_some(*level))),
        Command::SetEnforcement { enforced } => Ok(set_enforcement::apply(state, *enforced)),
        Command::SetRole { role } => set_role::apply(state, role),
        Command::SetRoleIf(role, expected) => set_role::apply_if(state, role, *expected),
        Command::DeleteRole { name } => delete_role::apply(state, name),
        Command::CreateToken { token } => create_token::apply(state, token),
        Command::RevokeToken { id } => Ok(revoke_token::apply(state, *id)),
        Command::WriteKeys(write) => keys::apply(state, write, sender),
        Command::GrantStrictLease(grant, lock_delay) => keys::grant(state, (grant, *lock_delay), sender),
        Command::SetQuota(pattern, limits) => quota_rules::set(state, pattern, *limits),
        Command::SetStoreSize(size) => Ok(keys::set_store_size(state, *size)),
        Command::Consul(command) => keys::apply_consul(state, command, sender),
        Command::WriteCopies(write) => write_copies::apply(state, write),
        Command::Login(command) => logins::apply(state, command, sender),
        Command::SetSource(object, source) => Ok((state.set_source(object, source)?, Vec::new())),
    }
}

/// Rejects a command that the cluster does not accept yet, or not from this sender.
fn check(state: &State, command: &Command, sender: Option<&Sender>) -> Result<(), Rejection> {
    if !matches!(command, Command::Bootstrap { .. }) {
        state.require_bootstrapped()?;
    }
    let properties = command.properties();
    check_level(state, properties.level)?;
    sender.map_or(Ok(()), |sender| {
        lease_rules::check_use(state, &properties.requirement, sender)
    })
}

fn check_level(state: &State, required: FeatureLevel) -> Result<(), Rejection> {
    if required <= state.feature_level() {
        return Ok(());
    }
    // The first release rejects such values too: it does not support them.
    let reason = format!("it needs feature level {required}: run `quorate upgrade finish`");
    Err(Rejection::Invalid { reason })
}

/// Returns `leases` if the leader that found them also proposed this entry. Else returns none: the findings are
/// outdated.
fn if_current(by: Leadership, leadership: Leadership, leases: &[(LeaseId, Revision)]) -> &[(LeaseId, Revision)] {
    if by == leadership { leases } else { &[] }
}

fn lapse(
    state: &mut State,
    (by, leadership): (Leadership, Leadership),
    leases: &[(LeaseId, Revision)],
    guarding: Guarding,
) -> (Outcome, Vec<Event>) {
    lapse_leases::apply(state, if_current(by, leadership, leases), leadership, guarding)
}

fn mutate_alone(state: &mut State, mutation: &Mutation) -> Applied {
    minimum_rules::AvailableCounts::default().check(state, mutation, &[])?;
    let mut events = Vec::new();
    let mutated = quota_rules::mutate(state, mutation, &mut events)?;
    guard_rules::drop_recovered(state, &mut events);
    Ok((Outcome::Mutated(mutated), events))
}

/// Applies one mutation: a whole command, or an item of a batch.
fn mutate(state: &mut State, mutation: &Mutation) -> MutationApplied {
    write_copies::check_not_a_copy(state, mutation)?;
    match mutation {
        Mutation::Register {
            key,
            spec,
            takeover,
            lifetime,
            registered_at_ms,
        } => register::apply(
            state,
            key,
            &register::RegisterRequest::new(spec, *takeover, *lifetime, *registered_at_ms),
        ),
        Mutation::Update { key, generation, patch } => update::apply(state, key, *generation, patch),
        Mutation::Deregister { key, generation } => deregister::apply(state, key, *generation),
        Mutation::SetAvailability {
            key,
            availability,
            drain,
            generation,
        } => set_availability::apply(state, key, *availability, *drain, *generation),
        Mutation::ForceAvailability {
            key,
            availability,
            drain,
            ..
        } => set_availability::apply(state, key, *availability, *drain, None),
        Mutation::ReportCheck {
            key,
            generation,
            check,
            verdict,
            output,
        } => report_check::apply(state, key, *generation, check, (*verdict, output)),
    }
}

/// Returns the instance at `key` for a command that requires it to exist, and to have `generation` if that is given.
fn require_instance(
    state: &State,
    key: &InstanceKey,
    generation: Option<Generation>,
) -> Result<Arc<Instance>, Rejection> {
    let instance = state.catalog().instance(key).ok_or(Rejection::NotFound)?;
    check_generation(instance, generation)?;
    Ok(Arc::clone(instance))
}

/// Rejects a command for a generation that is not the current one of `instance`.
fn check_generation(instance: &Instance, generation: Option<Generation>) -> Result<(), Rejection> {
    let current = instance.generation();
    match generation {
        Some(requested) if requested != current => Err(Rejection::StaleGeneration { current }),
        Some(_) | None => Ok(()),
    }
}

/// An event without a change, for a service whose failover has changed: watchers and scales follow each service that has
/// an event.
fn failover_event(state: &State, service: &ServiceKey) -> Option<Event> {
    let first = state.catalog().service(service)?.instances().next()?;
    Some(Event::Put {
        instance: Arc::clone(first),
        previous: Some(Arc::clone(first)),
    })
}

/// Replaces `current` with a changed copy.
pub(crate) fn update_instance(state: &mut State, current: &Instance, change: impl FnOnce(&mut InstanceParts)) -> Event {
    let mut parts = current.clone().into_parts();
    change(&mut parts);
    parts.modify_revision = state.revision();
    let event = state.put(Instance::new(parts));
    check_rules::follow(state, &event);
    event
}
