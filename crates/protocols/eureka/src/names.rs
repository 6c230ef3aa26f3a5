//! The names of applications and the ids of instances, in Eureka and in the registry.
//!
//! Eureka accepts any text. Characters that the registry does not allow are escaped as for Consul.

use quorate_consul_mapping::names::{decode, encode};
use quorate_model::{Instance, InstanceId, InstanceKey, InvalidValue, NamespaceName, ServiceKey, ServiceName, limits};
use xxhash_rust::xxh3::xxh3_128;

use crate::{attributes::Attributes, writer::is_xml_character};

/// The beginning of the hash of an id. No escaped id begins so.
const HASHED: &str = "x--long-";

/// The longest id, in bytes. Spring's default contains a host name and the name of the application.
const ID_LEN_MAX: usize = 512;

/// The service of an application or a VIP. Eureka ignores the letter case of both.
pub(crate) fn service(name: &str) -> Result<ServiceKey, InvalidValue> {
    let what = "application name or VIP";
    check(what, name, limits::NAME_LEN_MAX)?;
    if name.contains(',') {
        let problem = format!("{name:?} contains a comma, which separates VIPs");
        return Err(InvalidValue::new(what, problem));
    }
    // Clients compare names in upper case, where `ſhop` is `SHOP`. So both must be one service, with one rule.
    let folded = in_upper_case(name).to_lowercase();
    let service = encode(&folded, false).parse().map_err(|_| {
        let max = limits::NAME_LEN_MAX;
        let problem = format!("it is longer than {max} bytes, of which special characters take three");
        InvalidValue::new(what, problem)
    })?;
    let namespace = NamespaceName::default();
    Ok(ServiceKey { namespace, service })
}

/// The key of an instance. If the id is too long, the key contains its hash.
pub(crate) fn instance(service: ServiceKey, id: &str) -> Result<InstanceKey, InvalidValue> {
    check_id(id)?;
    let ServiceKey { namespace, service } = service;
    let id = encode(id, true).parse().or_else(|_| hashed(id).parse())?;
    Ok(InstanceKey { namespace, service, id })
}

/// Rejects an id that no instance can have.
pub(crate) fn check_id(id: &str) -> Result<(), InvalidValue> {
    check("instance id", id, ID_LEN_MAX)
}

/// Whether an id is the hash of a longer one, which the attributes contain.
pub(crate) fn is_hashed(id: &InstanceId) -> bool {
    id.as_str().starts_with(HASHED)
}

/// The name of a service as a VIP. It stays escaped if clients would take it for that of another service.
pub(crate) fn shown_service(name: &ServiceName) -> String {
    let (name, text) = (name.as_str(), shown(name.as_str(), false));
    if text == name || service(&text).is_ok_and(|key| key.service.as_str().eq_ignore_ascii_case(name)) {
        return text;
    }
    name.to_owned()
}

/// The application of a service, in upper case.
pub(crate) fn app_of(service: &ServiceName) -> String {
    in_upper_case(&shown_service(service))
}

/// A name as clients compare it. Some capitals, such as `İ`, have this form only after a change to lower case.
pub(crate) fn in_upper_case(name: &str) -> String {
    name.to_lowercase().to_uppercase()
}

/// The id of an instance for clients.
pub(crate) fn shown_id(instance: &Instance) -> String {
    let id = &instance.key().id;
    let long_id = is_hashed(id).then(|| Attributes::of(instance)?.long_id).flatten();
    let long_id = long_id.filter(|long_id| is_printable(long_id) && hashed(long_id) == id.as_str());
    long_id.unwrap_or_else(|| shown(id.as_str(), true))
}

/// Other APIs can register names that only look like escaped ones, or that XML cannot contain. These stay escaped.
fn shown(name: &str, may_have_colons: bool) -> String {
    let text = decode(name);
    if text == name || (is_printable(&text) && encode(&text, may_have_colons) == name) {
        return text;
    }
    name.to_owned()
}

fn hashed(id: &str) -> String {
    format!("{HASHED}{:032x}", xxh3_128(id.as_bytes()))
}

fn is_printable(text: &str) -> bool {
    !text.trim().is_empty() && text.chars().all(|it| !it.is_control() && is_xml_character(it))
}

/// Rejects a text that is empty or too long, or that contains control characters.
pub(crate) fn check(what: &'static str, text: &str, len_max: usize) -> Result<(), InvalidValue> {
    if text.len() > len_max {
        return Err(InvalidValue::new(what, format!("it is longer than {len_max} bytes")));
    }
    if !is_printable(text) {
        let problem = format!("{text:?} is empty or contains a control character");
        return Err(InvalidValue::new(what, problem));
    }
    Ok(())
}
