//! The fields of an instance in responses. Spring's decoder accepts no other fields and values.

use quorate_model::{Availability, Endpoint, Instance};
use quorate_registry::aliases;

use crate::{attributes::Attributes, catalog::Entry, history::Action, metadata, names, status::Status, writer::Writer};

/// The class of all data centers but AWS.
const DATA_CENTER_CLASS: &str = "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo";
const AWS_CLASS: &str = "com.netflix.appinfo.AmazonInfo";

/// The properties of every object in JavaScript. As a VIP, each makes the Node.js client reject the whole catalog.
const INHERITED_PROPERTIES: [&str; 12] = [
    "__defineGetter__",
    "__defineSetter__",
    "__lookupGetter__",
    "__lookupSetter__",
    "__proto__",
    "constructor",
    "hasOwnProperty",
    "isPrototypeOf",
    "propertyIsEnumerable",
    "toLocaleString",
    "toString",
    "valueOf",
];

/// Writes the fields of an instance.
pub(crate) fn write(writer: &mut Writer, entry: &Entry, action: Action) {
    let instance = &*entry.instance.instance;
    let attributes = Attributes::of(instance);
    // Removals count towards no quota, and stay in full deltas for an hour. So in XML they have no texts of users.
    let has_texts = writer.either(true, action != Action::Deleted);
    let attributes = attributes.as_ref().filter(|_| has_texts);
    writer.text("instanceId", &entry.name.id);
    writer.text("app", &entry.name.app);
    write_location(writer, instance, attributes);
    writer.text("vipAddress", &vips(instance, attributes, false));
    writer.text("secureVipAddress", &vips(instance, attributes, true));
    writer.text("status", entry.status.as_str());
    let overridden = (entry.instance.availability() != Availability::Enabled).then_some(entry.status);
    let overridden = overridden.or(attributes.filter(|it| it.has_up_override).map(|_| Status::Up));
    let name = writer.either("overriddenStatus", "overriddenstatus");
    writer.text(name, overridden.unwrap_or(Status::Unknown).as_str());
    let country = attributes.and_then(|it| it.country);
    writer.number("countryId", country.unwrap_or(Attributes::COUNTRY_DEFAULT));
    write_data_center(writer, attributes);
    let registered_at_ms = i64::try_from(instance.registered_at_ms()).unwrap_or(i64::MAX);
    // Clients expect all of these fields. As in Eureka, 0 stands for an unknown value.
    writer.object("leaseInfo", |writer| {
        writer.number(
            "renewalIntervalInSecs",
            attributes.map_or(0, |it| it.renewal_interval_s),
        );
        writer.number("durationInSecs", attributes.map_or(0, |it| it.duration_s));
        writer.number("registrationTimestamp", registered_at_ms);
        for name in ["lastRenewalTimestamp", "evictionTimestamp", "serviceUpTimestamp"] {
            writer.number(name, 0);
        }
    });
    writer.object("metadata", |writer| {
        if !has_texts {
            return;
        }
        for (key, value) in metadata::shown(&entry.instance, attributes) {
            writer.entry(key, &value);
        }
    });
    writer.text("isCoordinatingDiscoveryServer", "false");
    let dirty_at_ms = attributes.and_then(|it| it.dirty_at_ms).unwrap_or(registered_at_ms);
    writer.text("lastUpdatedTimestamp", &dirty_at_ms.max(registered_at_ms).to_string());
    writer.text("lastDirtyTimestamp", &dirty_at_ms.to_string());
    writer.text("actionType", action.as_str());
}

fn write_data_center(writer: &mut Writer, attributes: Option<&Attributes>) {
    let Some(aws) = attributes.and_then(|it| it.aws.as_ref()) else {
        let class = Some(("class", DATA_CENTER_CLASS));
        let is_in_netflix = attributes.is_some_and(|it| it.is_in_netflix);
        let name = if is_in_netflix { "Netflix" } else { "MyOwn" };
        return writer.object_with("dataCenterInfo", class, |writer| writer.text("name", name));
    };
    writer.object_with("dataCenterInfo", Some(("class", AWS_CLASS)), |writer| {
        writer.text("name", "Amazon");
        writer.object("metadata", |writer| {
            for (key, value) in aws.iter().filter(|(key, _)| *key != metadata::CLASS) {
                writer.entry(key, value);
            }
        });
    });
}

/// Writes the host, the ports and the URLs.
fn write_location(writer: &mut Writer, instance: &Instance, attributes: Option<&Attributes>) {
    let (main, plain, secure) = endpoints(instance);
    // Spring Cloud Consul marks a port with TLS in this way.
    let mut entries = instance.spec().metadata().iter();
    let is_marked =
        attributes.is_none() && entries.any(|(key, value)| (key.as_str(), value.as_str()) == ("secure", "true"));
    let (plain, secure) = if is_marked && secure.is_none() {
        (None, plain)
    } else {
        (plain, secure)
    };
    let address = main.address.to_string();
    let attributes = attributes.filter(|it| it.address == address && !it.host_name.trim().is_empty());
    writer.text("hostName", attributes.map_or(&address, |it| &it.host_name));
    writer.text("ipAddr", &address);
    // Prometheus and the Node.js client use `port` even if it is disabled.
    let disabled = attributes.and_then(|it| it.disabled_port);
    for (name, endpoint, default) in [("port", plain, main.port.get()), ("securePort", secure, 443)] {
        let enabled = ("enabled", if endpoint.is_some() { "true" } else { "false" });
        let number = endpoint.map(|it| it.port.get()).or(disabled).unwrap_or(default);
        writer.object_with(name, Some(enabled), |writer| writer.content(number));
    }
    for name in Attributes::TEXTS {
        if let Some(text) = attributes.and_then(|it| it.texts.get(name)) {
            writer.text(name, text);
        }
    }
}

/// The endpoint that Spring connects to, and those for `port` and `securePort`, which have its address.
fn endpoints(instance: &Instance) -> (&Endpoint, Option<&Endpoint>, Option<&Endpoint>) {
    let speaks = |endpoint: &Endpoint, name: &str| {
        (endpoint.protocol.as_ref()).is_some_and(|protocol| protocol.as_str().eq_ignore_ascii_case(name))
    };
    let secure = instance.traffic_endpoints().find(|endpoint| speaks(endpoint, "https"));
    let plain = instance.traffic_endpoints().filter(|endpoint| {
        let is_at_host = secure.is_none_or(|secure| secure.address == endpoint.address);
        is_at_host && !speaks(endpoint, "https")
    });
    let plain = plain.min_by_key(|endpoint| !speaks(endpoint, "http"));
    (
        secure.or(plain).unwrap_or(&instance.spec().endpoints().as_slice()[0]),
        plain,
        secure,
    )
}

/// The VIPs of an instance, separated by commas. Spring looks up services by them, so the default is the service.
///
/// Only the service itself and its aliases count, for which the registry has required permissions. A change of
/// the endpoints alone needs none of these, so aliases count only for the registered endpoints.
pub(crate) fn vips(instance: &Instance, attributes: Option<&Attributes>, is_secure: bool) -> String {
    let service = &instance.key().service;
    let is_registered = |endpoint: &Endpoint| {
        attributes.is_some_and(|it| {
            it.alias_ports.contains(&endpoint.port.get()) && it.address == endpoint.address.to_string()
        })
    };
    let has_aliases = instance.spec().endpoints().as_slice().iter().all(is_registered);
    let is_allowed = |vip: &&str| {
        let is_alias = |name| has_aliases && aliases(instance.spec().metadata()).any(|alias| alias == name);
        vip.eq_ignore_ascii_case(service.as_str())
            || names::service(vip).is_ok_and(|key| key.service == *service || is_alias(key.service))
    };
    let registered = attributes.and_then(|it| if is_secure { &it.secure_vip } else { &it.vip }.as_ref());
    let vips = registered.into_iter().flat_map(|list| list.split(','));
    let vips = vips.take(2 * quorate_registry::ALIASES_MAX).filter(is_allowed);
    let mut vips: Vec<String> = vips.map(str::to_owned).collect();
    if vips.is_empty() {
        vips.push(names::shown_service(service));
    }
    for vip in &mut vips {
        if INHERITED_PROPERTIES.contains(&vip.as_str()) {
            vip.make_ascii_uppercase();
        }
    }
    vips.join(",")
}
