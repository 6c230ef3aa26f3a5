//! Tests of requests about leases and guards.

use proptest::{collection::vec, option};
use quorate_model::{
    GuardCause, GuardScope, GuardTime, Incarnation, Liveness, Load, Owner, RemoveAfter, Renewal,
    limits::LEASES_PER_FRAME_MAX,
};

use super::*;
use crate::{cluster, convert};

pub(super) fn grant() -> impl Strategy<Value = GrantLease> {
    let owner = option::of("[a-z0-9-]{1,64}");
    let times = (2_000..=86_400_000_u64, 1_000..=172_800_000_u64);
    (owner, any::<NonZeroU64>(), times).prop_map(|(owner, incarnation, (ttl_ms, remove_after_ms))| GrantLease {
        owner: owner.map(|owner| Owner::try_from(owner).unwrap()),
        incarnation: Incarnation::new(incarnation),
        ttl: LeaseTtl::from_ms(ttl_ms).unwrap(),
        remove_after: RemoveAfter::from_ms(remove_after_ms).unwrap(),
    })
}

pub(super) fn id() -> impl Strategy<Value = LeaseId> {
    (1..=u64::MAX).prop_map(LeaseId::new)
}

/// Renewals of several leases. In half of the cases, no holder reports a load.
pub(super) fn renewals() -> impl Strategy<Value = Renewals> {
    let without_loads = vec(id(), 1..20).prop_map(|ids| Renewals::try_from(ids).unwrap());
    let with_loads = vec((id(), option::of(strategies::load())), 1..20);
    prop_oneof![
        without_loads,
        with_loads.prop_map(|leases| Renewals::try_from(leases).unwrap())
    ]
}

pub(super) fn list() -> impl Strategy<Value = ListLeases> {
    let parts = (
        any::<bool>(),
        strategies::consistency(),
        any::<usize>(),
        option::of(id()),
        option::of(access::token_id()),
    );
    parts.prop_map(|(lapsed_only, consistency, size, after, token)| ListLeases {
        lapsed_only,
        token,
        consistency,
        page: PageRequest::new(size, after),
    })
}

pub(super) fn scope() -> impl Strategy<Value = GuardScope> {
    (strategies::key(), "[a-z0-9-]{1,20}", 0..4_u8).prop_map(|(key, zone, kind)| match kind {
        0 => GuardScope::Service(key.service_key()),
        1 => GuardScope::Zone(zone.parse().unwrap()),
        2 => GuardScope::Namespace(key.namespace),
        _ => GuardScope::Cluster,
    })
}

pub(super) fn raise() -> impl Strategy<Value = RaiseGuard> {
    (scope(), 1..=86_400_000_u64).prop_map(|(scope, lasts_ms)| RaiseGuard {
        scope,
        lasts: GuardTime::from_ms(lasts_ms).unwrap(),
    })
}

proptest! {
    #[test]
    fn lease_requests_survive_the_conversion(
        grant in grant(),
        id in id(),
        list in list(),
        consistency in strategies::consistency(),
    ) {
        prop_assert_eq!(round_trip::<_, pb::GrantLeaseRequest>(grant.clone()), grant);
        let (revoke, get) = (RevokeLease { id }, GetLease { id, consistency });
        prop_assert_eq!(round_trip::<_, pb::RevokeLeaseRequest>(revoke.clone()), revoke);
        prop_assert_eq!(round_trip::<_, pb::GetLeaseRequest>(get.clone()), get);
        prop_assert_eq!(round_trip::<_, pb::ListLeasesRequest>(list.clone()), list);
    }

    #[test]
    fn renewals_survive_the_conversion(leases in renewals(), frame: u64) {
        let renew = Renew { leases: leases.clone() };
        prop_assert_eq!(round_trip::<_, pb::RenewRequest>(renew.clone()), renew);
        let keep_alive = KeepAlive { frame, leases };
        prop_assert_eq!(round_trip::<_, pb::KeepAliveRequest>(keep_alive.clone()), keep_alive);
    }

    #[test]
    fn guard_requests_survive_the_conversion(raise in raise(), consistency in strategies::consistency()) {
        let (drop, list) = (DropGuard { scope: raise.scope.clone() }, ListGuards { consistency });
        prop_assert_eq!(round_trip::<_, cluster::RaiseGuardRequest>(raise.clone()), raise);
        prop_assert_eq!(round_trip::<_, cluster::DropGuardRequest>(drop.clone()), drop);
        prop_assert_eq!(round_trip::<_, cluster::ListGuardsRequest>(list.clone()), list);
    }
}

#[test]
fn grant_needs_an_incarnation_and_valid_times() {
    let message = |incarnation, ttl_ms, remove_after_ms| pb::GrantLeaseRequest {
        owner: String::new(),
        incarnation,
        ttl_ms,
        remove_after_ms,
        secret_hash: 0,
    };
    let defaults = GrantLease::try_from(message(1, 0, 0)).unwrap();
    assert_eq!(defaults.ttl, LeaseTtl::default());
    assert_eq!(defaults.remove_after.as_ms(), 30_000);
    for (message, field) in [
        (message(0, 0, 0), "incarnation"),
        (message(1, 1_999, 0), "ttl_ms"),
        (message(1, 0, 999), "remove_after_ms"),
        (message(1, 0, 172_800_001), "remove_after_ms"),
    ] {
        assert_eq!(GrantLease::try_from(message).unwrap_err().field(), field);
    }
    let without_id = GetLease::try_from(pb::GetLeaseRequest::default());
    assert_eq!(without_id.unwrap_err().field(), "lease_id");
}

#[test]
fn frame_contains_1_to_10000_valid_lease_ids() {
    let renew = |lease_ids| {
        Renew::try_from(pb::RenewRequest {
            lease_ids,
            loads: Vec::new(),
        })
    };
    for (count, fits) in [
        (0, false),
        (1, true),
        (LEASES_PER_FRAME_MAX, true),
        (LEASES_PER_FRAME_MAX + 1, false),
    ] {
        assert_eq!(renew(vec![7; count]).is_ok(), fits, "{count}");
    }
    assert_eq!(renew(vec![7, 0]).unwrap_err().field(), "lease_ids");
}

#[test]
fn loads_are_set_for_all_leases_or_none() {
    let load = |load: u32| Load::try_from(load).ok();
    let renew = |loads: &[u32]| {
        let frame = KeepAlive::try_from(pb::KeepAliveRequest {
            frame: 1,
            lease_ids: vec![7, 8],
            loads: loads.to_vec(),
        });
        let renew = Renew::try_from(pb::RenewRequest {
            lease_ids: vec![7, 8],
            loads: loads.to_vec(),
        });
        assert_eq!(
            frame.clone().map(|frame| frame.leases),
            renew.clone().map(|renew| renew.leases)
        );
        renew.map(|renew| {
            renew
                .leases
                .into_vec()
                .into_iter()
                .map(|(_, load)| load)
                .collect::<Vec<_>>()
        })
    };
    assert_eq!(renew(&[]), Ok(vec![None, None]));
    assert_eq!(renew(&[0, 1]), Ok(vec![None, load(0)]));
    assert_eq!(renew(&[1_000_001, 0]), Ok(vec![load(1_000_000), None]));
    for (refused, problem) in [
        (&[1][..], "1 loads for 2 leases"),
        (&[1, 2, 3], "3 loads for 2 leases"),
        (&[1, 1_000_002], "1000001 is not one of 0–1000000"),
        (&[u32::MAX, 1], "4294967294 is not one of"),
    ] {
        let error = renew(refused).unwrap_err();
        assert_eq!(error.field(), "loads");
        assert!(error.to_string().contains(problem), "{error}");
    }
    let without_loads = pb::RenewRequest::from(Renew {
        leases: vec![LeaseId::new(7)].try_into().unwrap(),
    });
    assert_eq!(without_loads.loads, [0_u32; 0]);
}

#[test]
fn page_of_leases_starts_after_its_token() {
    let list = |page_token: &str| {
        ListLeases::try_from(pb::ListLeasesRequest {
            page_token: page_token.into(),
            ..pb::ListLeasesRequest::default()
        })
    };
    assert_eq!(list("7").unwrap().page.after, Some(LeaseId::new(7)));
    assert_eq!(list("x").unwrap_err().field(), "page_token");
}

#[test]
fn guard_needs_a_scope_and_lasts_at_most_a_day() {
    use pb::guard_scope::{Cluster, Scope, Service};
    let raise = |scope: Option<Scope>, lasts_ms| {
        let scope = Some(pb::GuardScope { scope });
        RaiseGuard::try_from(cluster::RaiseGuardRequest { scope, lasts_ms })
    };
    let cluster = || Some(Scope::Cluster(Cluster {}));
    assert_eq!(raise(cluster(), 0).unwrap().lasts, GuardTime::default());
    let nothing = RaiseGuard::try_from(cluster::RaiseGuardRequest::default());
    for (refused, field) in [
        (nothing, "scope"),
        (raise(None, 0), "scope.scope"),
        (raise(Some(Scope::Service(Service::default())), 0), "scope.service"),
        (raise(Some(Scope::Zone(String::new())), 0), "scope.zone"),
        (raise(Some(Scope::Namespace("a b".into())), 0), "scope.namespace"),
        (raise(cluster(), 86_400_001), "lasts_ms"),
    ] {
        assert_eq!(refused.unwrap_err().field(), field);
    }
}

#[test]
fn enum_values_of_leases_and_guards_survive_the_conversion() {
    for value in [
        Liveness::Persistent,
        Liveness::Live,
        Liveness::Suspect,
        Liveness::Lapsed,
    ] {
        assert_eq!(convert::liveness(convert::liveness_to_wire(value).into()), Ok(value));
    }
    for value in [Renewal::Live, Renewal::Revived, Renewal::Unknown] {
        assert_eq!(convert::renewal(convert::renewal_to_wire(value).into()), Ok(value));
    }
    for value in GuardCause::ALL {
        assert_eq!(
            convert::guard_cause(convert::guard_cause_to_wire(value).into()),
            Ok(value)
        );
    }
    assert_eq!(convert::liveness(9).unwrap_err().field(), "liveness");
    assert_eq!(convert::renewal(0).unwrap_err().field(), "state");
    assert_eq!(convert::guard_cause(0).unwrap_err().field(), "cause");
}
