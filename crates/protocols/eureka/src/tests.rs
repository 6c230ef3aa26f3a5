//! Tests of the translation in both directions, without a node.

mod deltas;
mod registrations;
mod shapes;

use std::{io::Read as _, time::Duration};

use flate2::read::GzDecoder;
use quorate_model::{
    Availability, CheckOutput, CheckState, Endpoint, Instance, InstanceKey, InstanceParts, InstanceSpec, InvalidValue,
    LeaseId, ReadableServices, ResolvedInstance, Revision, SpecParts, Verdict,
};
use serde_json::{Value, json};

use crate::{
    catalog::Catalog,
    listing::{Query, Subject},
    names,
    registration::Registration,
    writer::{Encoding, Format},
};

const DELTA: Subject = Subject::Delta(None);

/// The body of a registration with the fields of a Spring application, of which `changes` replaces some.
fn body(changes: &Value) -> Vec<u8> {
    let mut fields = json!({
        "instanceId": "host-1:shop:8080", "app": "SHOP", "appGroupName": null, "ipAddr": "10.0.0.1", "sid": "na",
        "homePageUrl": "http://host-1:8080/", "statusPageUrl": "http://host-1:8080/actuator/info",
        "healthCheckUrl": "http://host-1:8080/actuator/health", "secureHealthCheckUrl": null,
        "vipAddress": "shop", "secureVipAddress": "shop", "countryId": 1,
        "dataCenterInfo": {"@class": "com.netflix.appinfo.MyDataCenterInfo", "name": "MyOwn"},
        "hostName": "Host-1", "status": "UP", "overriddenStatus": "UNKNOWN",
        "leaseInfo": {"renewalIntervalInSecs": 30, "durationInSecs": 90, "registrationTimestamp": 0},
        "isCoordinatingDiscoveryServer": false, "lastUpdatedTimestamp": 1_000, "lastDirtyTimestamp": 2_000,
        "actionType": null, "asgName": null,
        "port": {"$": 8080, "@enabled": "true"}, "securePort": {"$": 443, "@enabled": "false"},
        "metadata": {"@class": "java.util.Collections$EmptyMap"}
    });
    for (name, value) in changes.as_object().unwrap() {
        fields[name] = value.clone();
    }
    json!({"instance": fields}).to_string().into_bytes()
}

fn parse(changes: &Value) -> Result<Registration, InvalidValue> {
    Registration::parse(&names::service("SHOP")?, &body(changes))
}

fn registered(changes: &Value) -> Result<Instance, InvalidValue> {
    let registration = parse(changes)?;
    let verdict = if registration.attributes.status.is_critical() {
        Verdict::Critical
    } else {
        Verdict::Passing
    };
    let mut parts = instance(
        registration.key.clone(),
        registration.spec(&crate::attributes::Attributes::default())?,
    )
    .into_parts();
    parts.checks = [CheckState::unknown().after_report(verdict, CheckOutput::default())].into();
    Ok(Instance::new(parts))
}

fn endpoint(address: &str, port: u16, protocol: &str) -> Endpoint {
    Endpoint {
        address: address.parse().unwrap(),
        port: port.try_into().unwrap(),
        protocol: protocol.parse().ok(),
    }
}

/// An instance of another API.
fn native(service: &str, id: &str, edit: impl FnOnce(&mut SpecParts)) -> Instance {
    let key = InstanceKey {
        namespace: "default".parse().unwrap(),
        service: service.parse().unwrap(),
        id: id.parse().unwrap(),
    };
    let mut parts = SpecParts::new(endpoint("10.0.0.2", 80, "").into());
    edit(&mut parts);
    instance(key, InstanceSpec::new(parts).unwrap())
}

fn instance(key: InstanceKey, spec: InstanceSpec) -> Instance {
    Instance::new(InstanceParts {
        key,
        spec,
        availability: Availability::Enabled,
        create_revision: Revision::new(1),
        modify_revision: Revision::new(1),
        generation: Revision::new(1).into(),
        registered_at_ms: 3_000,
        lease: Some(LeaseId::new(1)),
        lapse: None,
        drains_until: None,
        checks: Box::default(),
    })
}

fn with_availability(instance: Instance, availability: Availability) -> Instance {
    Instance::new(InstanceParts {
        availability,
        ..instance.into_parts()
    })
}

fn catalog(instances: impl IntoIterator<Item = Instance>) -> Catalog {
    let mut catalog = Catalog::default();
    for instance in instances {
        catalog.put(ResolvedInstance::without_overrides(instance), Some(Duration::ZERO));
    }
    catalog
}

fn encode(catalog: &Catalog, subject: Subject, readable: &ReadableServices, encoding: Encoding) -> String {
    let query = Query {
        subject,
        readable: readable.clone(),
        encoding,
    };
    let bytes = query.encode(catalog).unwrap();
    if !encoding.is_compressed {
        return String::from_utf8(bytes).unwrap();
    }
    let mut text = String::new();
    GzDecoder::new(&*bytes).read_to_string(&mut text).unwrap();
    text
}

/// The content of `applications`.
fn fetch(catalog: &Catalog, subject: Subject, readable: &ReadableServices) -> Value {
    let (format, is_compressed) = (Format::Json, false);
    let text = encode(catalog, subject, readable, Encoding { format, is_compressed });
    serde_json::from_str::<Value>(&text).unwrap()["applications"].take()
}

fn instances(applications: &Value) -> impl Iterator<Item = &Value> {
    let applications = applications["application"].as_array().unwrap();
    applications.iter().flat_map(|app| app["instance"].as_array().unwrap())
}

/// The fields of an instance for clients.
fn shown(instance: Instance) -> Value {
    let all = fetch(&catalog([instance]), Subject::Applications, &ReadableServices::All);
    all["application"][0]["instance"][0].clone()
}
