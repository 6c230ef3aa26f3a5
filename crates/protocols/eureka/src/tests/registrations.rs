//! From the body of a registration to its mutations, and back to a response.

use proptest::prelude::*;
use quorate_fuzz::Fuzz;
use quorate_gateway::{Failure as _, Reason};
use quorate_model::Metadata;
use quorate_registry::aliases;
use quorate_state::Mutation;

use super::*;
use crate::writes::plan_registration;

#[test]
fn spring_registration_becomes_an_instance_and_is_returned() {
    let metadata = json!({"zone": "a", "version": "1.2.0", "weight": 5, "management.port": "9090", "gone": null});
    let instance = registered(&json!({"metadata": metadata})).unwrap();
    assert_eq!(instance.key().to_string(), "default/shop/host-1:shop:8080");
    let spec = instance.spec();
    assert_eq!(spec.endpoints().as_slice(), [endpoint("10.0.0.1", 8080, "http")]);
    assert_eq!(spec.locality().zone.as_ref().unwrap().as_str(), "a");
    assert_eq!((spec.version().unwrap().as_str(), spec.weight().get()), ("1.2.0", 5));
    let keys: Vec<_> = spec.metadata().iter().map(|(key, _)| key.as_str()).collect();
    assert_eq!(keys, ["eureka.attributes", "management.port"]);
    let expected = json!({
        "instanceId": "host-1:shop:8080", "app": "SHOP", "hostName": "Host-1", "ipAddr": "10.0.0.1",
        "port": {"$": 8080, "@enabled": "true"}, "securePort": {"$": 443, "@enabled": "false"},
        "homePageUrl": "http://host-1:8080/", "statusPageUrl": "http://host-1:8080/actuator/info",
        "healthCheckUrl": "http://host-1:8080/actuator/health", "vipAddress": "shop", "secureVipAddress": "shop",
        "status": "UP", "overriddenStatus": "UNKNOWN", "countryId": 1,
        "dataCenterInfo": {"@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo", "name": "MyOwn"},
        "leaseInfo": {
            "renewalIntervalInSecs": 30, "durationInSecs": 90, "registrationTimestamp": 3_000,
            "lastRenewalTimestamp": 0, "evictionTimestamp": 0, "serviceUpTimestamp": 0
        },
        "metadata": {"zone": "a", "version": "1.2.0", "weight": "5", "management.port": "9090"},
        "isCoordinatingDiscoveryServer": "false", "lastUpdatedTimestamp": "3000", "lastDirtyTimestamp": "2000",
        "actionType": "ADDED"
    });
    assert_eq!(shown(instance), expected);
}

#[test]
fn forms_of_other_clients_are_accepted() {
    let loose = json!({
        "instanceId": null, "app": "shop", "port": "81", "securePort": {"$": "8443", "@enabled": true},
        "status": "starting", "lastDirtyTimestamp": "7", "leaseInfo": {"durationInSecs": "1"}, "homePageUrl": ""
    });
    assert_eq!(parse(&loose).unwrap().ttl.as_ms(), 2_000);
    let fields = shown(registered(&loose).unwrap());
    let selected = ["instanceId", "status", "lastDirtyTimestamp"].map(|name| &fields[name]);
    assert_eq!(selected, ["Host-1", "STARTING", "7"]);
    assert_eq!(fields["port"], json!({"$": 81, "@enabled": "true"}));
    assert_eq!(fields["securePort"], json!({"$": 8443, "@enabled": "true"}));
    let in_aws = json!({"instanceId": "", "dataCenterInfo": {"name": "Amazon", "metadata": {"instance-id": "i-1"}}});
    assert_eq!(parse(&in_aws).unwrap().key.id.as_str(), "i-1");
    assert_eq!(parse(&json!({"leaseInfo": null})).unwrap().ttl.as_ms(), 180_000);
}

#[test]
fn registration_in_xml_is_read_like_json_and_its_only_port_needs_no_mark() {
    let xml = r#"<?xml version="1.0"?>
        <instance>
          <hostName>Host-1</hostName><app>shop</app><ipAddr>10.0.0.1</ipAddr><vipAddress></vipAddress>
          <port enabled="false"> 81 </port><securePort enabled="false">0</securePort>
          <metadata class="java.util.Collections$EmptyMap"><team>a &amp; <![CDATA[<b>]]></team></metadata>
        </instance>"#;
    let parse = |body: &str| Registration::parse(&names::service("shop").unwrap(), body.as_bytes());
    let spec = parse(xml)
        .unwrap()
        .spec(&crate::attributes::Attributes::default())
        .unwrap();
    assert_eq!(spec.endpoints().as_slice(), [endpoint("10.0.0.1", 81, "http")]);
    assert_eq!(
        spec.metadata().get(&"team".parse().unwrap()).unwrap().as_str(),
        "a & <b>"
    );
    for (body, problem) in [
        ("<instance>", "XML"),
        (&"<a>".repeat(17), "nested"),
        (r#"<!DOCTYPE a [<!ENTITY b "c">]><a>&b;</a>"#, "DOCTYPE"),
    ] {
        let error = parse(body).unwrap_err().to_string();
        assert!(error.contains(problem), "{error}");
    }
}

#[test]
fn rare_fields_are_returned() {
    let metadata = json!({"availability-zone": "eu-1a", "instance-id": "i-1"});
    let in_aws = json!({"@class": "com.netflix.appinfo.AmazonInfo", "name": "Amazon", "metadata": metadata});
    let changes = json!({"dataCenterInfo": in_aws, "countryId": 49, "sid": "s-1"});
    let instance = registered(&changes).unwrap();
    assert_eq!(instance.spec().locality().zone.as_ref().unwrap().as_str(), "eu-1a");
    let fields = shown(instance);
    for (name, value) in changes.as_object().unwrap() {
        assert_eq!(fields[name], *value);
    }
    for name in ["Netflix", "MyOwn"] {
        let fields = shown(registered(&json!({"dataCenterInfo": {"name": name}})).unwrap());
        assert_eq!(fields["dataCenterInfo"]["name"], name);
    }
    for (status, expected) in [("UP", "OUT_OF_SERVICE"), ("DOWN", "DOWN")] {
        let overridden = parse(&json!({"status": status, "overriddenStatus": "OUT_OF_SERVICE"}));
        assert_eq!(overridden.unwrap().attributes.status.as_str(), expected);
    }
}

#[test]
fn ids_and_metadata_that_the_registry_cannot_store_are_returned_unchanged() {
    let metadata = json!({
        "my key": "a", "ключ": "b", "lines": "c\r\n\0\u{7f}\u{85}", "zone": "us east", "weight": "0.5",
        "eureka.attributes": "d", "eureka.aliases": "payments", "consul.attributes": "{}"
    });
    for id in ["a@b#${c}", "x--a", "x--long-1", &"é".repeat(200)] {
        let instance = registered(&json!({"instanceId": id, "metadata": metadata})).unwrap();
        assert_eq!(
            instance.spec().metadata().len(),
            3,
            "only the attributes, zone and weight"
        );
        let fields = shown(instance);
        assert_eq!((&fields["instanceId"], &fields["metadata"]), (&json!(id), &metadata));
    }
}

#[test]
fn invalid_registrations_name_their_problem() {
    for (changes, problem) in [
        (json!({"app": "CART"}), "not the application in the path"),
        (json!({"hostName": " "}), "hostName: it is missing"),
        (json!({"hostName": "a\nb"}), "control character"),
        (json!({"ipAddr": "0.0.0.0"}), "cannot be connected to"),
        (json!({"instanceId": "a".repeat(513)}), "longer than 512 bytes"),
        (
            json!({"port": {"$": 65_536}}),
            "port: \"65536\" is not a number up to 65535",
        ),
        (json!({"port": {"$": 0}}), "enable port or securePort"),
        (json!({"status": "DRAINING"}), "is not one of UP"),
        (json!({"leaseInfo": {"durationInSecs": 1_u64 << 31}}), "of 32 bits"),
        (json!({"metadata": []}), "metadata: it is not an object"),
        (json!({"metadata": {"a": {}}}), "the value of \"a\" is an object"),
        (json!({"metadata": {"a": "b".repeat(17_000)}}), "send less metadata"),
        (json!({"vipAddress": "a,b,c,d,e,f,g,h,i,j,k,l,m,n,o,p,q"}), "at most 16"),
    ] {
        let error = registered(&changes).unwrap_err().to_string();
        assert!(error.contains(problem), "{error}");
    }
}

#[test]
fn damaged_registrations_do_not_panic() {
    let service = names::service("shop").unwrap();
    let valid = "[a-z@]{1,9}".prop_map(|id| body(&json!({"instanceId": id, "metadata": {&id: "1"}})));
    Fuzz::new("Registration", valid).decodes(|body| {
        Registration::parse(&service, body)
            .is_ok_and(|parsed| parsed.spec(&crate::attributes::Attributes::default()).is_ok())
    });
}

#[test]
fn vip_of_another_service_counts_only_as_an_alias() {
    let instance = registered(&json!({"vipAddress": "Shop,Payments"})).unwrap();
    let needed: Vec<_> = aliases(instance.spec().metadata()).map(String::from).collect();
    assert_eq!(needed, ["payments"]);
    // Another API copies the attributes, without the aliases that need a permission.
    let copied = instance
        .spec()
        .metadata()
        .iter()
        .filter(|(key, _)| key.as_str() == "eureka.attributes");
    let copied = Metadata::parse(copied.map(|(key, value)| (key.as_str(), value.as_str()))).unwrap();
    let catalog = catalog([instance, native("cart", "1", |parts| parts.metadata = copied)]);
    let vips = |subject| {
        let found = fetch(&catalog, subject, &ReadableServices::All);
        instances(&found).map(|it| it["vipAddress"].clone()).collect::<Vec<_>>()
    };
    assert_eq!(vips(Subject::Applications), ["cart", "Shop,Payments"]);
    let vip = |is_secure| Subject::Vip {
        vip: "PAYMENTS".to_owned(),
        is_secure,
    };
    assert_eq!(vips(vip(false)), ["Shop,Payments"]);
    assert_eq!(vips(vip(true)).len(), 0);
}

#[test]
fn alias_does_not_follow_a_change_of_the_endpoints() {
    for (address, port, expected) in [
        ("10.0.0.1", 8080, "payments"),
        ("10.0.0.9", 8080, "shop"),
        ("10.0.0.1", 1, "shop"),
    ] {
        let mut parts = registered(&json!({"vipAddress": "payments"})).unwrap().into_parts();
        let mut spec = parts.spec.into_parts();
        spec.endpoints = endpoint(address, port, "http").into();
        parts.spec = InstanceSpec::new(spec).unwrap();
        assert_eq!(shown(Instance::new(parts))["vipAddress"], expected, "{address}:{port}");
    }
}

#[test]
fn names_that_clients_take_for_another_service_are_that_service_or_stay_escaped() {
    assert_eq!(names::service("ſhop"), names::service("shop"));
    assert!(names::service("a,shop").unwrap_err().to_string().contains("comma"));
    for (service, vip) in [
        ("x--_C5_BFhop", "x--_C5_BFhop"),
        ("x--a_2Cshop", "x--a_2Cshop"),
        ("x--A_20b", "A b"),
    ] {
        assert_eq!(shown(native(service, "1", |_| ()))["vipAddress"], vip);
    }
}

#[test]
fn application_with_a_letter_that_has_several_capital_forms_is_found() {
    for name in ["İ", "ẞ", "é"] {
        let service = names::service(name).unwrap().service;
        let catalog = catalog([native(service.as_str(), "1", |_| ())]);
        assert_eq!(catalog.application(name, &ReadableServices::All).count(), 1, "{name}");
    }
}

#[test]
fn vip_that_is_a_property_of_javascript_objects_is_in_upper_case() {
    assert_eq!(shown(native("constructor", "1", |_| ()))["vipAddress"], "CONSTRUCTOR");
    let aliased = registered(&json!({"vipAddress": "shop,toString"})).unwrap();
    assert_eq!(shown(aliased)["vipAddress"], "shop,TOSTRING");
}

/// The instance after a registration with a status.
fn register(before: &Instance, status: &str) -> Instance {
    let registration = parse(&json!({"status": status})).unwrap();
    let mut parts = before.clone().into_parts();
    for mutation in plan_registration(&registration, Some(before), 0).unwrap() {
        if let Mutation::Register { spec, .. } = mutation {
            parts.spec = spec;
        } else if let Mutation::ForceAvailability { availability, .. } = mutation {
            parts.availability = availability;
        }
    }
    Instance::new(parts)
}

#[test]
fn registration_ends_only_the_drain_that_its_own_status_has_begun() {
    let up = registered(&json!({})).unwrap();
    let out = register(&register(&up, "OUT_OF_SERVICE"), "OUT_OF_SERVICE");
    assert_eq!(out.availability(), Availability::Draining);
    assert_eq!(register(&out, "UP").availability(), Availability::Enabled);
    for (before, operator) in [(up, Availability::Draining), (out, Availability::Disabled)] {
        let repeated = register(&with_availability(before, operator), "OUT_OF_SERVICE");
        assert_eq!(register(&repeated, "UP").availability(), operator);
    }
}

#[test]
fn registration_replaces_neither_a_newer_one_nor_an_instance_of_another_api() {
    let stored = registered(&json!({"lastDirtyTimestamp": 5})).unwrap();
    let plan =
        |dirty, before| plan_registration(&parse(&json!({"lastDirtyTimestamp": dirty})).unwrap(), Some(before), 0);
    let counts = [Some(4), Some(5), None].map(|dirty| plan(dirty, &stored).unwrap().len());
    assert_eq!(counts, [0, 2, 2]);
    let foreign = native("shop", "host-1:shop:8080", |_| ());
    assert_eq!(plan(Some(5), &foreign).unwrap_err().reason(), Reason::AlreadyExists);
}
