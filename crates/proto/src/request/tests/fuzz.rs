//! Fuzz tests of the parsers of all requests, with malformed messages.

use proptest::{collection::vec, option};
use prost::Message;
use quorate_fuzz::Fuzz;
use quorate_model::{Epoch, ExpiresAfter, Revision, ServiceSettings, SubscriptionId, WatchScope, WatchTarget};

use super::{
    access::{create_token, list_tokens, role_name, set_enforcement, set_role, token_id},
    lease::{grant, id, list, raise, renewals, scope},
    once::{propagate, request_key, write},
    operator::{patch, spec, target},
    *,
};
use crate::{
    cluster,
    convert::InvalidField,
    request::watch::{Open, ResumePoint, Subscribe, WatchMessage},
};

/// Fuzzes the parser that converts messages `M` into `R`.
fn fuzz<R, M>(name: &'static str, requests: impl Strategy<Value = R> + 'static)
where
    R: TryFrom<M, Error = InvalidField> + PartialEq + std::fmt::Debug + 'static,
    M: Message + Default + From<R> + 'static,
{
    let encode = |request: R| M::from(request).encode_to_vec();
    let decode = |bytes: &[u8]| R::try_from(M::decode(bytes).ok()?).ok();
    Fuzz::new(name, requests.prop_map(encode)).round_trips(decode, encode);
}

fn keyed<R: std::fmt::Debug>(writes: impl Strategy<Value = R>) -> impl Strategy<Value = Keyed<R>> {
    (writes, option::of(request_key())).prop_map(|(write, key)| Keyed { write, key })
}

fn propagated<R: std::fmt::Debug>(writes: impl Strategy<Value = R>) -> impl Strategy<Value = WithPropagation<R>> {
    (writes, propagate()).prop_map(|(write, propagate)| WithPropagation { write, propagate })
}

#[test]
fn damaged_write_requests_do_not_panic() {
    let named = || (strategies::key(), strategies::generation());
    fuzz::<_, pb::RegisterRequest>("RegisterRequest", keyed(register_request()));
    let updates = (named(), strategies::patch());
    let updates = updates.prop_map(|((key, generation), patch)| Update { key, generation, patch });
    fuzz::<_, pb::UpdateRequest>("UpdateRequest", keyed(updates));
    let deregisters = named().prop_map(|(key, generation)| Deregister { key, generation });
    fuzz::<_, pb::DeregisterRequest>("DeregisterRequest", keyed(propagated(deregisters)));
    let changes = (named(), availability_and_drain(), any::<bool>()).prop_map(
        |((key, generation), (availability, drain), force)| SetAvailability {
            key,
            generation,
            availability,
            drain,
            force,
        },
    );
    fuzz::<_, pb::SetAvailabilityRequest>("SetAvailabilityRequest", keyed(propagated(changes)));
}

#[test]
fn damaged_checks_do_not_panic() {
    fuzz::<_, pb::ReportCheckRequest>("ReportCheckRequest", report_check());
    let encode = |check: quorate_model::Check| pb::Check::from(&check).encode_to_vec();
    let decode = |bytes: &[u8]| quorate_model::Check::try_from(pb::Check::decode(bytes).ok()?).ok();
    Fuzz::new("Check", strategies::check().prop_map(encode)).round_trips(decode, encode);
    let encode = |(check, health, output): ParsedState| {
        let message = pb::CheckState {
            check: Some((&check).into()),
            health: crate::convert::health_to_wire(health).into(),
            output: output.to_string(),
        };
        message.encode_to_vec()
    };
    let decode = |bytes: &[u8]| {
        let (checks, states) = crate::convert::check_states(vec![pb::CheckState::decode(bytes).ok()?]).ok()?;
        let (check, state) = checks.iter().zip(states).next()?;
        Some((check.clone(), state.health, state.output))
    };
    let states = strategies::check_state().prop_map(|(check, state)| (check, state.health, state.output));
    Fuzz::new("CheckState", states.prop_map(encode)).round_trips(decode, encode);
}

/// The content of a message about a check.
type ParsedState = (quorate_model::Check, quorate_model::Health, quorate_model::CheckOutput);

#[test]
fn damaged_write_batches_do_not_panic() {
    let batches = (vec(write(), 1..8), option::of(request_key())).prop_map(|(items, key)| WriteBatch { items, key });
    let valid = batches.prop_map(|batch| pb::WriteBatchRequest::from(batch).encode_to_vec());
    // An invalid item does not affect the others, and cannot be converted back to a message.
    Fuzz::new("WriteBatchRequest", valid).decodes(|bytes| {
        let message = pb::WriteBatchRequest::decode(bytes);
        message.is_ok_and(|message| WriteBatch::try_from(message).is_ok())
    });
}

#[test]
fn damaged_read_requests_do_not_panic() {
    let read = || (strategies::key(), strategies::consistency());
    let gets = read().prop_map(|(key, consistency)| GetInstance { key, consistency });
    fuzz::<_, pb::GetInstanceRequest>("GetInstanceRequest", gets);
    let resolves = (read(), strategies::filter(), strategies::resolve_page());
    let resolves = resolves.prop_map(|((key, consistency), filter, page)| Resolve {
        service: key.service_key(),
        filter,
        consistency,
        page,
    });
    fuzz::<_, pb::ResolveRequest>("ResolveRequest", resolves);
    let picks = (read(), strategies::filter(), strategies::policy());
    let picks = picks.prop_map(|((key, consistency), filter, policy)| Pick {
        service: key.service_key(),
        filter,
        consistency,
        policy,
    });
    fuzz::<_, pb::PickRequest>("PickRequest", picks);
    let services = (read(), any::<usize>(), any::<bool>()).prop_map(|((key, consistency), size, more)| ListServices {
        namespace: key.namespace,
        consistency,
        page: PageRequest::new(size, more.then_some(key.service)),
    });
    fuzz::<_, pb::ListServicesRequest>("ListServicesRequest", services);
    let instances =
        (read(), any::<usize>(), any::<bool>()).prop_map(|((key, consistency), size, more)| ListInstances {
            service: key.service_key(),
            consistency,
            page: PageRequest::new(size, more.then_some(key.id)),
        });
    fuzz::<_, pb::ListInstancesRequest>("ListInstancesRequest", instances);
}

#[test]
fn damaged_lease_requests_do_not_panic() {
    fuzz::<_, pb::GrantLeaseRequest>("GrantLeaseRequest", grant());
    let secrets = grant().prop_map(|it| LeaseSecret::new(it.owner, b"seed"));
    fuzz::<_, pb::ReportDenialRequest>("ReportDenialRequest", secrets);
    fuzz::<_, pb::RevokeLeaseRequest>("RevokeLeaseRequest", id().prop_map(|id| RevokeLease { id }));
    let gets = (id(), strategies::consistency()).prop_map(|(id, consistency)| GetLease { id, consistency });
    fuzz::<_, pb::GetLeaseRequest>("GetLeaseRequest", gets);
    fuzz::<_, pb::ListLeasesRequest>("ListLeasesRequest", list());
    fuzz::<_, pb::RenewRequest>("RenewRequest", renewals().prop_map(|leases| Renew { leases }));
    let frames = (any::<u64>(), renewals()).prop_map(|(frame, leases)| KeepAlive { frame, leases });
    fuzz::<_, pb::KeepAliveRequest>("KeepAliveRequest", frames);
}

#[test]
fn damaged_guard_requests_do_not_panic() {
    fuzz::<_, cluster::RaiseGuardRequest>("RaiseGuardRequest", raise());
    let drops = scope().prop_map(|scope| DropGuard { scope });
    fuzz::<_, cluster::DropGuardRequest>("DropGuardRequest", drops);
    let lists = strategies::consistency().prop_map(|consistency| ListGuards { consistency });
    fuzz::<_, cluster::ListGuardsRequest>("ListGuardsRequest", lists);
}

#[test]
fn damaged_access_requests_do_not_panic() {
    fuzz::<_, cluster::SetEnforcementRequest>("SetEnforcementRequest", set_enforcement());
    fuzz::<_, cluster::SetRoleRequest>("SetRoleRequest, AccessRole, RoleCondition", set_role());
    fuzz::<_, cluster::DeleteRoleRequest>("DeleteRoleRequest", role_name().prop_map(|name| DeleteRole { name }));
    fuzz::<_, cluster::CreateTokenRequest>("CreateTokenRequest", create_token());
    let imports = (
        create_token(),
        "[0-9a-f-]{36}",
        option::of(limits::UNIX_MS),
        any::<bool>(),
    );
    let imports = imports.prop_map(|(token, secret, expires_at_ms, replace)| ImportToken {
        secret: secret.parse().unwrap(),
        roles: token.roles().clone(),
        description: token.description,
        expires_at_ms,
        replace,
    });
    fuzz::<_, cluster::ImportTokenRequest>("ImportTokenRequest", imports);
    fuzz::<_, cluster::ListTokensRequest>("ListTokensRequest", list_tokens());
    let ends = token_id().prop_map(|id| EndSessions { id, all_leases: true });
    fuzz::<_, cluster::EndSessionsRequest>("EndSessionsRequest", ends);
    fuzz::<_, cluster::RevokeTokenRequest>(
        "RevokeTokenRequest",
        token_id().prop_map(|id| RevokeToken { id, force: true }),
    );
}

#[test]
fn damaged_override_and_settings_requests_do_not_panic() {
    let key = strategies::key;
    let set = (spec(), option::of(1..=31_536_000_000_u64), propagate());
    let set = set.prop_map(|(spec, ms, propagate)| SetOverride {
        force: ms.is_some(),
        in_advance: ms.is_none(),
        spec,
        expires_after: ms.map(|ms| ExpiresAfter::from_ms(ms).unwrap()),
        propagate,
    });
    fuzz::<_, cluster::SetOverrideRequest>("SetOverrideRequest", set);
    let clear = (target(), propagate()).prop_map(|(target, propagate)| ClearOverride {
        force: false,
        target,
        propagate,
    });
    fuzz::<_, cluster::ClearOverrideRequest>("ClearOverrideRequest", clear);
    let lists = (
        key(),
        any::<bool>(),
        target(),
        any::<usize>(),
        strategies::consistency(),
    );
    let lists = lists.prop_map(|(key, touching, after, size, consistency)| ListOverrides {
        namespace: after.namespace().clone(),
        service: touching.then_some(key.service),
        consistency,
        page: PageRequest::new(size, Some(after)),
    });
    fuzz::<_, cluster::ListOverridesRequest>("ListOverridesRequest", lists);
    let settings = (key(), patch(), any::<bool>()).prop_map(|(key, patch, reset)| SetServiceSettings {
        service: key.service_key(),
        min_available: patch
            .protect_minimum
            .map(|count| u32::from(count.get()).try_into().unwrap()),
        patch,
        reset,
    });
    fuzz::<_, cluster::SetServiceSettingsRequest>("SetServiceSettingsRequest", settings);
    let gets = (key(), strategies::consistency()).prop_map(|(key, consistency)| GetServiceSettings {
        service: key.service_key(),
        consistency,
    });
    fuzz::<_, cluster::GetServiceSettingsRequest>("GetServiceSettingsRequest", gets);
    let settings = patch().prop_map(|patch| ServiceSettings::default().patched(&patch));
    fuzz::<_, cluster::ServiceSettings>("ServiceSettings", settings);
}

#[test]
fn damaged_instances_do_not_panic() {
    let encode =
        |found: quorate_model::ResolvedInstance| crate::convert::instance_to_wire(&found, true).encode_to_vec();
    let decode = |bytes: &[u8]| quorate_model::ResolvedInstance::try_from(pb::Instance::decode(bytes).ok()?).ok();
    Fuzz::new("Instance", strategies::resolved_instance().prop_map(encode)).round_trips(decode, encode);
}

fn watched() -> impl Strategy<Value = WatchTarget> {
    let scope = (strategies::key(), 0..3_u8).prop_map(|(key, kind)| match kind {
        0 => WatchScope::Service(key.service_key()),
        1 => WatchScope::Prefix(key.namespace, "pay".parse().unwrap()),
        _ => WatchScope::Namespace(key.namespace),
    });
    (scope, strategies::filter()).prop_map(|(scope, filter)| WatchTarget { scope, filter })
}

#[test]
fn damaged_watch_requests_do_not_panic() {
    let number = || 1..=u64::MAX;
    let subscription = || number().prop_map(|id| SubscriptionId::try_from(id).unwrap());
    let open = (option::of(number()), 100..=600_000_u64).prop_map(|(session, ms)| {
        WatchMessage::Open(Open {
            client: session.map(|session| format!("pod-{session}").parse().unwrap()),
            session: session.map(|session| session.try_into().unwrap()),
            progress_interval: ms.try_into().unwrap(),
        })
    });
    let from = option::of((option::of(number()), any::<u64>())).prop_map(|from| {
        from.map(|(epoch, revision)| ResumePoint {
            epoch: epoch.map(Epoch::new),
            revision: Revision::new(revision),
        })
    });
    let subscribe = (subscription(), watched(), from, any::<bool>());
    let subscribe = subscribe.prop_map(|(id, watched, from, loads)| {
        WatchMessage::Subscribe(Subscribe {
            id,
            watched,
            from,
            loads,
            mirror: id.get() % 3 == 0,
        })
    });
    let acknowledge = (subscription(), any::<u64>()).prop_map(|(id, revision)| WatchMessage::Acknowledge {
        id,
        revision: Revision::new(revision),
    });
    let messages = prop_oneof![
        open,
        subscribe,
        acknowledge,
        subscription().prop_map(WatchMessage::Unsubscribe),
        option::of(subscription()).prop_map(WatchMessage::AskProgress),
    ];
    fuzz::<_, pb::WatchRequest>("WatchRequest, Open, Subscribe", messages);
}
