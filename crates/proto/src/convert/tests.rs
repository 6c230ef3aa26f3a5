//! Tests that values survive the conversion to messages and back, and that invalid messages are rejected by field.

use std::collections::HashMap;

use proptest::prelude::*;
use quorate_model::{Availability, Check, Consistency, Health, Probe, ResolvedInstance};

use super::*;
use crate::convert::strategies;

proptest! {
    #[test]
    fn instance_survives_the_conversion(found in strategies::resolved_instance()) {
        let message = instance_to_wire(&found, true);
        prop_assert_eq!(ResolvedInstance::try_from(message).unwrap(), found);
    }

    #[test]
    fn checks_survive_the_conversion(own in strategies::checks()) {
        prop_assert_eq!(checks(checks_to_wire(&own)).unwrap(), own);
    }
}

#[test]
fn missing_settings_of_a_check_have_defaults() {
    let message = pb::Check {
        name: "a".into(),
        probe: Some(pb::check::Probe::Http(pb::check::HttpProbe::default())),
        ..pb::Check::default()
    };
    let expected = Check::new("a".parse().unwrap(), Probe::Http(Box::default()));
    assert_eq!(Check::try_from(message.clone()), Ok(expected));

    let brief = pb::Check {
        interval_ms: 1_500,
        vantage_points: 4,
        ..message
    };
    let brief = Check::try_from(brief).unwrap();
    assert_eq!(brief.pace.parts().timeout_ms, 1_500, "no longer than the interval");
    assert_eq!(brief.vantage.quorum(), 3, "a majority");
}

type Corrupt = fn(&mut pb::Check, &mut pb::check::HttpProbe);

#[test]
fn errors_name_the_invalid_field_of_a_check() {
    let cases: [(&str, Corrupt); 15] = [
        ("checks[1].name", |check, _| check.name = "a b".into()),
        ("checks[1].endpoint", |check, _| check.endpoint = 16),
        ("checks[1].interval_ms", |check, _| check.interval_ms = 999),
        ("checks[1].timeout_ms", |check, _| check.timeout_ms = 10_001),
        ("checks[1].rise", |check, _| check.rise = 11),
        ("checks[1].fall", |check, _| check.fall = 11),
        ("checks[1].vantage_points", |check, _| check.vantage_points = 8),
        ("checks[1].vantage_quorum", |check, _| check.vantage_quorum = 2),
        ("checks[1].http.path", |_, http| http.path = "/ ".into()),
        ("checks[1].http.probe", |_, http| http.path = "elsewhere".into()),
        ("checks[1].http.method", |_, http| http.method = "POST".into()),
        ("checks[1].http.headers[a]", |_, http| {
            http.headers = HashMap::from([("a".into(), "\r\n".into())]);
        }),
        ("checks[1].http.headers", |_, http| {
            http.headers = HashMap::from([("Connection".into(), String::new())]);
        }),
        ("checks[1].http.status_max", |_, http| http.status_min = 300),
        ("checks[1].http.tls.server_name", |_, http| {
            http.tls = Some(pb::check::Tls {
                server_name: "a b".into(),
                ..pb::check::Tls::default()
            });
        }),
    ];
    for (field, corrupt) in cases {
        let valid = pb::Check::from(&Check::new("fine".parse().unwrap(), Probe::Reported));
        let mut invalid = pb::Check {
            name: "a".into(),
            ..pb::Check::default()
        };
        let mut http = pb::check::HttpProbe::default();
        corrupt(&mut invalid, &mut http);
        invalid.probe = Some(pb::check::Probe::Http(http));
        assert_eq!(checks(vec![valid, invalid]).unwrap_err().field(), field);
    }
    let valid = pb::Check::from(&Check::new("a".parse().unwrap(), Probe::Tcp));
    let unknown = pb::Check {
        probe: None,
        ..valid.clone()
    };
    assert_eq!(Check::try_from(unknown).unwrap_err().field(), "probe");
    assert_eq!(checks(vec![valid; 2]).unwrap_err().field(), "checks");
}

#[test]
fn enum_values_survive_the_conversion() {
    for value in [Availability::Enabled, Availability::Draining, Availability::Disabled] {
        assert_eq!(availability(availability_to_wire(value).into()), Ok(value));
    }
    for value in [Health::Passing, Health::Warning, Health::Critical, Health::Unknown] {
        assert_eq!(health(health_to_wire(value).into()), Ok(value));
    }
    for value in [Include::Available, Include::All] {
        assert_eq!(include(include_to_wire(value).into()), Ok(value));
    }
}

#[test]
fn missing_fields_have_defaults() {
    assert_eq!(consistency(None), Ok(Consistency::Stale));
    assert_eq!(include(0), Ok(Include::Available));
    assert_eq!(weight(None), Ok(None));
}

#[test]
fn unknown_enum_values_and_modes_are_rejected() {
    assert_eq!(
        availability(4).unwrap_err().to_string(),
        "availability: invalid availability: unknown value 4; use ENABLED, DRAINING or DISABLED"
    );
    assert_eq!(availability(0).unwrap_err().field(), "availability");
    assert_eq!(health(99).unwrap_err().field(), "health");
    assert_eq!(include(-1).unwrap_err().field(), "include");
    assert_eq!(
        consistency(Some(pb::Consistency { mode: None })).unwrap_err().field(),
        "consistency"
    );
}

#[test]
fn health_that_contradicts_the_checks_is_rejected() {
    let spec = quorate_model::SpecParts::new(field::endpoints(vec![endpoint("10.0.0.1", 80)]).unwrap());
    let mut message = pb::RegisterRequest::from(crate::request::tests::register(spec));
    message.tags = vec!["a".into()];
    let mut message = pb::Instance {
        service: message.service,
        id: message.id,
        endpoints: message.endpoints,
        availability: 1,
        health: 1,
        ..pb::Instance::default()
    };
    assert!(ResolvedInstance::try_from(message.clone()).is_ok());
    message.health = 3;
    assert_eq!(ResolvedInstance::try_from(message).unwrap_err().field(), "health");
}

#[test]
fn stored_addresses_that_are_rejected_today_are_still_readable() {
    for address in ["0.0.0.0", "::", "224.0.0.1", "255.255.255.255"] {
        assert!(field::endpoints(vec![endpoint(address, 80)]).is_ok(), "{address}");
    }
}

#[test]
fn status_of_an_invalid_field_contains_its_path_and_the_allowed_values() {
    let endpoints = vec![endpoint("10.0.0.1", 80), endpoint("10.0.0.2", 65_536)];
    let status = Status::from(field::endpoints(endpoints).unwrap_err());
    assert_eq!(Reason::of(&status), Reason::InvalidArgument);
    assert_eq!(
        status.message(),
        "endpoints[1].port: invalid port: 65536 is not one of 1–65535"
    );
}

pub(crate) fn endpoint(address: &str, port: u32) -> pb::Endpoint {
    pb::Endpoint {
        address: address.into(),
        port,
        protocol: String::new(),
    }
}
