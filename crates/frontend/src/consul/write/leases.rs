//! Grants, renews and revokes the leases of TTL checks.

use quorate_model::{Incarnation, LeaseId, ResolvedInstance};
use quorate_proto::registry::{
    GrantLeaseRequest, GrantLeaseResponse, RenewRequest, RenewResponse, RenewalState, RevokeLeaseRequest,
    RevokeLeaseResponse,
};

use crate::consul::{
    call::Call,
    mapping::{
        attributes::Attributes,
        ttl::{LeaseTimes, TIMER_OWNER, Timer},
        view::View,
    },
    refusal::Refusal,
};

pub(super) async fn grant(
    call: &Call,
    owner: &str,
    incarnation: Incarnation,
    times: LeaseTimes,
) -> Result<LeaseId, Refusal> {
    let request = GrantLeaseRequest {
        owner: owner.to_owned(),
        incarnation: incarnation.get(),
        ttl_ms: times.ttl_ms,
        remove_after_ms: times.remove_after_ms,
    };
    let granted: GrantLeaseResponse = call.ask("Leases/GrantLease", &request).await?;
    call.wait_applied(granted.header).await;
    Ok(LeaseId::new(granted.lease_id))
}

pub(super) async fn renew(call: &Call, lease: LeaseId) -> Result<LeaseId, Refusal> {
    let request = RenewRequest {
        lease_ids: vec![lease.get()],
        loads: Vec::new(),
    };
    let response: RenewResponse = call.ask("Leases/Renew", &request).await?;
    if response
        .renewed
        .iter()
        .all(|renewed| renewed.state() == RenewalState::Unknown)
    {
        return Err(Refusal::not_found("The check was removed: register it again"));
    }
    Ok(lease)
}

/// Starts the TTL of a timer again.
pub(super) async fn restart(call: &Call, view: &View, timer: &Timer) -> Result<LeaseId, Refusal> {
    match timer.lease(&view.0) {
        Some(record) => renew(call, record.lease().id).await,
        None => grant(call, TIMER_OWNER.as_str(), timer.incarnation, timer.times).await,
    }
}

/// The leases that this API has granted for an instance.
pub(super) fn granted_for(view: &View, instance: &ResolvedInstance) -> Vec<LeaseId> {
    let Some(attributes) = Attributes::of(instance) else {
        return Vec::new();
    };
    let timers = Timer::needed_by(instance.key(), &attributes).into_iter();
    let timers = timers.filter_map(|timer| Some(timer.lease(&view.0)?.lease().id));
    timers.chain(instance.instance.lease()).collect()
}

/// Revokes those leases that have no instances. Errors are ignored, because such a lease expires without an effect.
pub(super) async fn release(call: &Call, leases: Vec<LeaseId>) {
    for id in leases {
        let is_unused = |view: View| view.0.lease(id).is_some_and(|record| record.instance_count() == 0);
        if call.view().is_ok_and(is_unused) {
            let request = RevokeLeaseRequest { lease_id: id.get() };
            let _revoked: Result<RevokeLeaseResponse, _> = call.ask("Leases/RevokeLease", &request).await;
        }
    }
}
