//! Tests that requests survive the conversion to messages and back, and that invalid ones are rejected by field.

use std::num::NonZeroU64;

use proptest::prelude::*;
use quorate_model::{InstanceKey, LeaseId, LeaseTtl, Policy, SpecParts};

use super::*;
use crate::{
    convert::{InvalidField, strategies, tests::endpoint},
    registry as pb,
};

mod access;
mod fuzz;
mod lease;
mod once;
mod operator;

/// Converts a request to its message and back.
fn round_trip<R, M>(request: R) -> R
where
    M: From<R> + TryInto<R, Error = InvalidField>,
{
    M::from(request).try_into().unwrap()
}

fn lifetime() -> impl Strategy<Value = Lifetime> {
    prop_oneof![
        Just(Lifetime::Persistent),
        (2_000..=86_400_000_u64).prop_map(|ms| Lifetime::Ttl(LeaseTtl::from_ms(ms).unwrap())),
        (1..=u64::MAX).prop_map(|id| Lifetime::Lease(LeaseId::new(id))),
    ]
}

/// An availability, with a drain time if it is draining.
fn availability_and_drain() -> impl Strategy<Value = (Availability, Option<DrainTime>)> {
    let drain = proptest::option::of(1..=86_400_000_u64);
    (strategies::availability(), drain).prop_map(|(availability, ms)| {
        let ms = ms.filter(|_| availability == Availability::Draining);
        (availability, ms.map(|ms| DrainTime::from_ms(ms).unwrap()))
    })
}

fn register_request() -> impl Strategy<Value = Register> {
    let takeover = prop_oneof![Just(Takeover::Allowed), Just(Takeover::Forbidden)];
    (strategies::key(), strategies::spec(), takeover, lifetime()).prop_map(|(key, spec, takeover, lifetime)| Register {
        key,
        spec,
        takeover,
        lifetime,
    })
}

fn report_check() -> impl Strategy<Value = ReportCheck> {
    let named = (strategies::key(), strategies::generation(), strategies::check());
    let found = (strategies::verdict(), strategies::output());
    (named, found).prop_map(|((key, generation, check), (verdict, output))| ReportCheck {
        key,
        generation,
        check: check.name,
        verdict,
        output,
    })
}

proptest! {
    #[test]
    fn get_instance_survives_the_conversion(key in strategies::key(), consistency in strategies::consistency()) {
        let request = GetInstance { key, consistency };
        prop_assert_eq!(round_trip::<_, pb::GetInstanceRequest>(request.clone()), request);
    }

    #[test]
    fn resolve_survives_the_conversion(
        key in strategies::key(),
        filter in strategies::filter(),
        consistency in strategies::consistency(),
        page in strategies::resolve_page(),
    ) {
        let request = Resolve { service: key.service_key(), filter, consistency, page };
        prop_assert_eq!(round_trip::<_, pb::ResolveRequest>(request.clone()), request);
    }

    #[test]
    fn pick_survives_the_conversion(
        key in strategies::key(),
        filter in strategies::filter(),
        consistency in strategies::consistency(),
        policy in strategies::policy(),
    ) {
        let request = Pick { service: key.service_key(), filter, consistency, policy };
        prop_assert_eq!(round_trip::<_, pb::PickRequest>(request.clone()), request);
    }

    #[test]
    fn lists_survive_the_conversion(
        key in strategies::key(),
        consistency in strategies::consistency(),
        size: usize,
        continued: bool,
    ) {
        let services = ListServices {
            namespace: key.namespace.clone(),
            consistency,
            page: PageRequest::new(size, continued.then(|| key.service.clone())),
        };
        prop_assert_eq!(round_trip::<_, pb::ListServicesRequest>(services.clone()), services);
        let instances = ListInstances {
            service: key.service_key(),
            consistency,
            page: PageRequest::new(size, continued.then_some(key.id)),
        };
        prop_assert_eq!(round_trip::<_, pb::ListInstancesRequest>(instances.clone()), instances);
    }
}

#[test]
fn missing_weight_has_a_default() {
    let message = pb::RegisterRequest {
        weight: None,
        ..registration()
    };
    assert_eq!(Register::try_from(message).unwrap().spec.weight().get(), 100);
}

#[test]
fn drain_time_is_only_valid_for_draining_and_at_most_a_day() {
    let refused = |availability: pb::Availability, drain_ms: u64| {
        let message = pb::SetAvailabilityRequest {
            service: "payments".into(),
            id: "a".into(),
            availability: availability.into(),
            drain_ms,
            ..pb::SetAvailabilityRequest::default()
        };
        SetAvailability::try_from(message).map_err(|error| error.field().to_owned())
    };
    assert!(refused(pb::Availability::Draining, 86_400_000).is_ok());
    for (availability, drain_ms) in [
        (pb::Availability::Draining, 86_400_001),
        (pb::Availability::Enabled, 1),
        (pb::Availability::Disabled, 1),
    ] {
        assert_eq!(refused(availability, drain_ms), Err("drain_ms".to_owned()));
    }
}

type Corrupt<'a> = Box<dyn Fn(&mut pb::RegisterRequest) + 'a>;

#[test]
fn errors_name_the_invalid_field_of_a_registration() {
    let long = "x".repeat(129);
    let cases: Vec<(&str, Corrupt<'_>)> = vec![
        ("namespace", Box::new(|message| message.namespace = "a b".into())),
        ("service", Box::new(|message| message.service.clear())),
        ("service", Box::new(|message| message.service.clone_from(&long))),
        ("id", Box::new(|message| message.id = "ä".into())),
        ("version", Box::new(|message| message.version = "1 2".into())),
        ("endpoints", Box::new(|message| message.endpoints.clear())),
        (
            "endpoints",
            Box::new(|message| message.endpoints = vec![endpoint("h", 1); 17]),
        ),
        (
            "endpoints[1].address",
            Box::new(|message| message.endpoints[1].address = "a b".into()),
        ),
        (
            "endpoints[1].address",
            Box::new(|message| message.endpoints[1].address = "0.0.0.0".into()),
        ),
        ("endpoints[0].port", Box::new(|message| message.endpoints[0].port = 0)),
        (
            "endpoints[1].port",
            Box::new(|message| message.endpoints[1].port = 65_536),
        ),
        (
            "endpoints[0].protocol",
            Box::new(|message| message.endpoints[0].protocol = "/".into()),
        ),
        ("weight", Box::new(|message| message.weight = Some(65_536))),
        ("region", Box::new(|message| message.region = " ".into())),
        ("zone", Box::new(|message| message.zone.clone_from(&long))),
        (
            "metadata",
            Box::new(|message| drop(message.metadata.insert("a b".into(), String::new()))),
        ),
        (
            "metadata[k]",
            Box::new(|message| drop(message.metadata.insert("k".into(), "\u{7}".into()))),
        ),
        (
            "tags[1]",
            Box::new(|message| message.tags = vec!["fine".into(), String::new()]),
        ),
        ("owner", Box::new(|message| message.owner.clone_from(&long))),
        ("ttl_ms", Box::new(|message| message.ttl_ms = 1_999)),
        ("ttl_ms", Box::new(|message| message.ttl_ms = 86_400_001)),
        (
            "lease_id",
            Box::new(|message| (message.ttl_ms, message.lease_id) = (1, 1)),
        ),
    ];
    for (field, corrupt) in cases {
        let mut message = registration();
        corrupt(&mut message);
        assert_eq!(Register::try_from(message).unwrap_err().field(), field);
    }
}

#[test]
fn final_dots_of_host_names_are_removed() {
    let mut message = registration();
    message.endpoints = vec![endpoint("web.default.svc.cluster.local.", 80)];
    let request = Register::try_from(message).unwrap();
    assert_eq!(
        request.spec.endpoints().as_slice()[0].to_string(),
        "web.default.svc.cluster.local:80"
    );
}

#[test]
fn unreachable_addresses_are_rejected_in_registrations_and_updates() {
    for address in ["0.0.0.0", "::", "239.1.2.3", "ff02::1", "255.255.255.255"] {
        let endpoints = vec![endpoint(address, 80)];
        let message = pb::RegisterRequest {
            endpoints: endpoints.clone(),
            ..registration()
        };
        let refused = Register::try_from(message).unwrap_err().to_string();
        assert!(refused.contains("give the address of one host"), "{refused}");
        let message = pb::UpdateRequest {
            endpoints: Some(pb::update_request::EndpointList { endpoints }),
            ..update()
        };
        let refused = Update::try_from(message).unwrap_err();
        assert_eq!(refused.field(), "endpoints.endpoints[0].address");
    }
}

#[test]
fn report_needs_a_known_health() {
    let message = pb::ReportCheckRequest {
        service: "web".into(),
        id: "a".into(),
        check: "alive".into(),
        health: pb::Health::Passing.into(),
        ..pb::ReportCheckRequest::default()
    };
    assert!(ReportCheck::try_from(message.clone()).is_ok());
    for health in [pb::Health::Unknown.into(), 4] {
        let nothing = pb::ReportCheckRequest {
            health,
            ..message.clone()
        };
        assert_eq!(ReportCheck::try_from(nothing).unwrap_err().field(), "health");
    }
    let long = pb::ReportCheckRequest {
        output: "x".repeat(257),
        ..message
    };
    assert_eq!(ReportCheck::try_from(long).unwrap_err().field(), "output");
}

#[test]
fn errors_in_updates_contain_the_path_of_the_field() {
    let locality = pb::update_request::Locality {
        region: String::new(),
        zone: "/".into(),
    };
    let message = pb::UpdateRequest {
        locality: Some(locality),
        ..update()
    };
    assert_eq!(Update::try_from(message).unwrap_err().field(), "locality.zone");
    let endpoints = pb::update_request::EndpointList {
        endpoints: vec![endpoint("h", 0)],
    };
    let message = pb::UpdateRequest {
        endpoints: Some(endpoints),
        ..update()
    };
    assert_eq!(
        Update::try_from(message).unwrap_err().field(),
        "endpoints.endpoints[0].port"
    );
}

#[test]
fn update_with_an_empty_list_of_endpoints_is_rejected() {
    let message = pb::UpdateRequest {
        endpoints: Some(pb::update_request::EndpointList::default()),
        ..update()
    };
    assert_eq!(Update::try_from(message).unwrap_err().field(), "endpoints.endpoints");
}

#[test]
fn fields_without_effect_on_the_policy_are_rejected() {
    use pb::PickPolicy::{ConsistentHash, LeastLoad, Random, Unspecified, Weighted, ZoneFirst};
    let among = pb::ResolveRequest {
        service: "payments".into(),
        ..pb::ResolveRequest::default()
    };
    let pick = |policy: pb::PickPolicy, key: &[u8], zone: &str, region: &str| pb::PickRequest {
        among: Some(among.clone()),
        policy: policy.into(),
        hash_key: key.to_vec(),
        caller_zone: zone.into(),
        caller_region: region.into(),
    };
    let field = |message: pb::PickRequest| Pick::try_from(message).unwrap_err().field().to_owned();
    assert_eq!(field(pick(Random, b"k", "", "")), "hash_key");
    assert_eq!(field(pick(ZoneFirst, b"k", "z", "")), "hash_key");
    assert_eq!(field(pick(ConsistentHash, b"", "", "")), "hash_key");
    assert_eq!(field(pick(ConsistentHash, &[7; 1_025], "", "")), "hash_key");
    assert_eq!(field(pick(Weighted, b"", "z", "")), "caller_zone");
    assert_eq!(field(pick(ZoneFirst, b"", "", "eu")), "caller_zone");
    assert_eq!(field(pick(Weighted, b"", "", "eu")), "caller_region");
    let unspecified = Pick::try_from(pick(Unspecified, b"", "", "")).unwrap();
    assert_eq!(unspecified.policy, Policy::Random);
    assert_eq!(field(pick(LeastLoad, b"k", "", "")), "hash_key");
    assert_eq!(
        Pick::try_from(pick(LeastLoad, b"", "", "")).unwrap().policy,
        Policy::LeastLoad
    );
    let unknown = pb::PickRequest {
        policy: 99,
        ..pick(Random, b"", "", "")
    };
    assert_eq!(field(unknown), "policy");
    let nothing = pb::PickRequest::default();
    assert_eq!(field(nothing), "among");
    let mut paged = pick(Random, b"", "", "");
    paged.among.as_mut().unwrap().page_token = "a".into();
    assert_eq!(field(paged), "among.page_size");
}

pub(crate) fn register(parts: SpecParts) -> Register {
    let (namespace, service, id) = ("default", "payments", "a");
    Register {
        key: InstanceKey {
            namespace: namespace.try_into().unwrap(),
            service: service.try_into().unwrap(),
            id: id.try_into().unwrap(),
        },
        spec: InstanceSpec::new(parts).unwrap(),
        takeover: Takeover::Forbidden,
        lifetime: Lifetime::Persistent,
    }
}

fn registration() -> pb::RegisterRequest {
    pb::RegisterRequest {
        service: "payments".into(),
        id: "a".into(),
        endpoints: vec![endpoint("10.0.0.1", 80), endpoint("host.example", 81)],
        ..pb::RegisterRequest::default()
    }
}

fn update() -> pb::UpdateRequest {
    pb::UpdateRequest {
        service: "payments".into(),
        id: "a".into(),
        ..pb::UpdateRequest::default()
    }
}
