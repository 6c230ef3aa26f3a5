//! Tests of requests about overrides and service settings.

use proptest::option;
use quorate_model::{
    AnyOverrideTarget, ExpiresAfter, GuardShare, LeaseTtl, LogTime, Override, OverrideKind, OverrideSpec,
    OverrideTarget, ProtectMinimum, Revision, ServiceSettings, SettingsPatch, VersionEffect, VersionTarget, Weight,
};

use super::*;
use crate::{cluster, convert};

pub(super) fn target() -> impl Strategy<Value = AnyOverrideTarget> {
    (strategies::key(), "[a-z0-9-]{1,20}", 0..6_usize).prop_map(|(key, subject, kind)| match kind {
        0 => OverrideTarget::Disable { key }.into(),
        1 => OverrideTarget::Weight { key }.into(),
        2 => VersionTarget::new(key.service_key(), subject.parse().unwrap(), VersionEffect::Disable).into(),
        3 => VersionTarget::new(key.service_key(), subject.parse().unwrap(), VersionEffect::Weight).into(),
        _ => AnyOverrideTarget::from(OverrideTarget::ZoneOut {
            namespace: key.namespace,
            service: (kind == 4).then_some(key.service),
            zone: subject.parse().unwrap(),
        }),
    })
}

pub(super) fn spec() -> impl Strategy<Value = OverrideSpec> {
    (target(), any::<u16>(), "[!-~]{1,256}").prop_map(|(target, weight, reason)| {
        let weight = (target.kind() == OverrideKind::Weight).then(|| Weight::new(weight));
        OverrideSpec::new(target, weight, reason.parse().unwrap()).unwrap()
    })
}

pub(super) fn patch() -> impl Strategy<Value = SettingsPatch> {
    (
        option::of(1..=100_u32),
        option::of(2_000..=86_400_000_u64),
        option::of(0..=10_000_u32),
    )
        .prop_map(|(share, ttl_ms, minimum)| SettingsPatch {
            guard_share: share.map(|percent| GuardShare::from_percent(percent).unwrap()),
            default_ttl: ttl_ms.map(|ms| LeaseTtl::from_ms(ms).unwrap()),
            protect_minimum: minimum.map(|count| ProtectMinimum::try_from(count).unwrap()),
        })
}

proptest! {
    #[test]
    fn set_and_clear_override_survive_the_conversion(
        spec in spec(),
        expires_after_ms in option::of(1..=31_536_000_000_u64),
        propagate in once::propagate(),
    ) {
        let clear = ClearOverride { target: spec.target().clone(), propagate, force: expires_after_ms.is_none() };
        prop_assert_eq!(round_trip::<_, cluster::ClearOverrideRequest>(clear.clone()), clear);
        let expires_after = expires_after_ms.map(|ms| ExpiresAfter::from_ms(ms).unwrap());
        let set = SetOverride { spec, expires_after, propagate, force: expires_after.is_some(), in_advance: expires_after.is_none() };
        prop_assert_eq!(round_trip::<_, cluster::SetOverrideRequest>(set.clone()), set);
    }

    #[test]
    fn list_overrides_survives_the_conversion(
        key in strategies::key(),
        touching: bool,
        after in option::of(target()),
        size: usize,
        consistency in strategies::consistency(),
    ) {
        // The token of a page is valid within its namespace only.
        let namespace = after.as_ref().map_or(key.namespace, |target| target.namespace().clone());
        let request = ListOverrides {
            namespace,
            service: touching.then_some(key.service),
            consistency,
            page: PageRequest::new(size, after),
        };
        prop_assert_eq!(round_trip::<_, cluster::ListOverridesRequest>(request.clone()), request);
    }

    #[test]
    fn settings_survive_the_conversion(
        key in strategies::key(),
        patch in patch(),
        reset: bool,
        consistency in strategies::consistency(),
    ) {
        let service = key.service_key();
        let get = GetServiceSettings { service: service.clone(), consistency };
        prop_assert_eq!(round_trip::<_, cluster::GetServiceSettingsRequest>(get.clone()), get);
        let min_available = patch.protect_minimum.map(|count| u32::from(count.get() / 2).try_into().unwrap());
        let set = SetServiceSettings { service, patch, min_available, reset };
        prop_assert_eq!(round_trip::<_, cluster::SetServiceSettingsRequest>(set.clone()), set);
        let settings = ServiceSettings::default().patched(&patch);
        prop_assert_eq!(cluster::ServiceSettings::from(settings).try_into(), Ok(settings));
    }
}

#[test]
fn errors_name_the_invalid_field_of_an_override() {
    use cluster::override_target::{Disable, Target, Weight as WeightOf, ZoneOut};
    type Corrupt = fn(&mut cluster::SetOverrideRequest);
    fn target(message: &mut cluster::SetOverrideRequest) -> &mut cluster::OverrideTarget {
        message.target.as_mut().unwrap()
    }
    let cases: [(&str, Corrupt); 12] = [
        ("target", |message| message.target = None),
        ("target.target", |message| target(message).target = None),
        ("target.namespace", |message| target(message).namespace = "a b".into()),
        ("target.service", |message| target(message).service.clear()),
        ("target.id", |message| {
            target(message).target = Some(Target::Disable(Disable::default()));
        }),
        ("target.zone", |message| {
            target(message).target = Some(Target::ZoneOut(ZoneOut::default()));
        }),
        ("weight", |message| message.weight = Some(1)),
        ("weight", |message| {
            let id = "a".into();
            target(message).target = Some(Target::Weight(WeightOf { id }));
        }),
        ("reason", |message| message.reason.clear()),
        ("reason", |message| message.reason = "x".repeat(257)),
        ("expires_after_ms", |message| message.expires_after_ms = 31_536_000_001),
        ("propagate.timeout_ms", |message| {
            message.propagate = Some(pb::Propagate { timeout_ms: 600_001 });
        }),
    ];
    for (field, corrupt) in cases {
        let mut message = cluster::SetOverrideRequest {
            target: Some(cluster::OverrideTarget {
                namespace: String::new(),
                service: "payments".into(),
                target: Some(Target::Disable(Disable { id: "a".into() })),
            }),
            reason: "it is broken".into(),
            ..cluster::SetOverrideRequest::default()
        };
        corrupt(&mut message);
        assert_eq!(SetOverride::try_from(message).unwrap_err().field(), field);
    }
}

#[test]
fn errors_name_settings_out_of_range() {
    let message = || cluster::SetServiceSettingsRequest {
        service: "payments".into(),
        ..cluster::SetServiceSettingsRequest::default()
    };
    let refused = |message: cluster::SetServiceSettingsRequest| {
        SetServiceSettings::try_from(message).unwrap_err().field().to_owned()
    };
    let share = cluster::SetServiceSettingsRequest {
        guard_share_percent: Some(101),
        ..message()
    };
    assert_eq!(refused(share), "guard_share_percent");
    let ttl = cluster::SetServiceSettingsRequest {
        default_ttl_ms: Some(1_999),
        ..message()
    };
    assert_eq!(refused(ttl), "default_ttl_ms");
    let minimum = cluster::SetServiceSettingsRequest {
        protect_minimum: Some(10_001),
        ..message()
    };
    assert_eq!(refused(minimum), "protect_minimum");
}

#[test]
fn foreign_page_token_is_rejected() {
    for token in [
        "a",
        "a/b",
        "payments/move/a",
        "/disable/a",
        "payments/disable/",
        "p q/disable/a",
    ] {
        let message = cluster::ListOverridesRequest {
            page_token: token.into(),
            ..cluster::ListOverridesRequest::default()
        };
        assert_eq!(
            ListOverrides::try_from(message).unwrap_err().field(),
            "page_token",
            "{token}"
        );
    }
}

#[test]
fn remaining_time_of_an_override_is_log_time() {
    let target = OverrideTarget::ZoneOut {
        namespace: "default".parse().unwrap(),
        service: None,
        zone: "a".parse().unwrap(),
    };
    let remaining_ms = |expires_at: Option<u64>| {
        let current = Override {
            spec: OverrideSpec::new(target.clone().into(), None, "why".parse().unwrap()).unwrap(),
            revision: Revision::new(7),
            set_at_ms: 0,
            expires_at: expires_at.map(LogTime::from_ms),
        };
        convert::override_to_wire(&current, LogTime::from_ms(100)).remaining_ms
    };
    assert_eq!(remaining_ms(None), None);
    assert_eq!(remaining_ms(Some(130)), Some(30));
    // The override has expired, but was not removed yet.
    assert_eq!(remaining_ms(Some(70)), Some(0));
}

#[test]
fn version_overrides_survive_the_conversion_and_need_a_service() {
    use quorate_model::ServiceKey;

    let (namespace, service) = ("prod".parse().unwrap(), "web".parse().unwrap());
    let service = ServiceKey { namespace, service };
    for (effect, weight) in [
        (VersionEffect::Disable, None),
        (VersionEffect::Weight, Some(Weight::new(0))),
    ] {
        let target = AnyOverrideTarget::from(VersionTarget::new(service.clone(), "2.0".parse().unwrap(), effect));
        let set = SetOverride {
            spec: OverrideSpec::new(target.clone(), weight, "why".parse().unwrap()).unwrap(),
            expires_after: ExpiresAfter::from_ms(5).ok(),
            propagate: None,
            force: true,
            in_advance: true,
        };
        assert_eq!(round_trip::<_, cluster::SetOverrideRequest>(set.clone()), set);
        let list = ListOverrides {
            namespace: service.namespace.clone(),
            service: None,
            consistency: Consistency::Stale,
            page: PageRequest::new(1, Some(target.clone())),
        };
        assert_eq!(round_trip::<_, cluster::ListOverridesRequest>(list.clone()), list);
        let clear = ClearOverride {
            force: true,
            target,
            propagate: None,
        };
        assert_eq!(round_trip::<_, cluster::ClearOverrideRequest>(clear.clone()), clear);

        let mut message = cluster::SetOverrideRequest::from(set);
        message.weight = message.weight.xor(Some(1));
        let error = SetOverride::try_from(message.clone()).unwrap_err();
        assert!(error.to_string().starts_with("weight: "), "{error}");
        message.target.as_mut().unwrap().service.clear();
        let error = SetOverride::try_from(message).unwrap_err();
        assert!(error.to_string().starts_with("target.service: "), "{error}");
    }
}
