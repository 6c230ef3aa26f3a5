//! Parses the body of a registration.
//!
//! Clients send `null` and empty texts for absent fields, and numbers and booleans with or without quotes. Unknown
//! fields are ignored.

use std::{collections::BTreeSet, str::FromStr, sync::LazyLock};

use quorate_model::{
    Address, Check, CheckName, Endpoint, Endpoints, InstanceKey, InstanceSpec, InvalidValue, LeaseTtl, Metadata, Owner,
    Probe, ServiceKey, SpecParts, limits,
};
use quorate_registry::{ALIASES_KEY, ALIASES_MAX};
use serde_json::{Map, Value};

use crate::{attributes::Attributes, metadata, names, status::Status};

/// The owner of all instances of this API. The state machine refuses to replace the live instances of other owners.
pub(crate) static OWNER: LazyLock<Owner> = LazyLock::new(|| "eureka".parse().expect("the owner is valid"));

/// The check whose result is the status.
pub(crate) static CHECK: LazyLock<CheckName> = LazyLock::new(|| "eureka".parse().expect("the name is valid"));

/// The defaults of Eureka, which also apply to values below 1.
const DURATION_S_DEFAULT: i32 = 90;
const RENEWAL_INTERVAL_S_DEFAULT: i32 = 30;

/// The longest URL or list of VIPs, in bytes: a quarter of the metadata.
const TEXT_LEN_MAX: usize = limits::METADATA_LEN_MAX / 4;

/// A valid registration.
#[derive(Debug)]
pub(crate) struct Registration {
    pub(crate) key: InstanceKey,
    pub(crate) ttl: LeaseTtl,
    pub(crate) attributes: Attributes,
    /// Without the attributes and the metadata of the client.
    parts: SpecParts,
    metadata: Vec<(String, String)>,
}

/// A JSON object, which may be absent.
#[derive(Clone, Copy)]
struct Object<'a>(Option<&'a Map<String, Value>>);

// === impl Registration ===

impl Registration {
    /// Parses a registration for the service in the path.
    pub(crate) fn parse(service: &ServiceKey, body: &[u8]) -> Result<Self, InvalidValue> {
        let body = serde_json::from_slice::<Value>(body);
        let body = body.map_err(|error| InvalidValue::new("JSON", error.to_string()))?;
        let Some(fields) = body.get("instance").and_then(Value::as_object) else {
            return Err(InvalidValue::new("registration", r#"send {"instance": {…}}"#));
        };
        let fields = Object(Some(fields));
        if let Some(app) = fields.text("app")?
            && names::service(&app)? != *service
        {
            let problem = format!("{app:?} is not the application in the path");
            return Err(InvalidValue::new("app", problem));
        }
        let host_name = fields.text("hostName")?;
        let host_name = host_name.ok_or_else(|| InvalidValue::new("hostName", "it is missing"))?;
        let address = Address::from_input(fields.text("ipAddr")?.as_ref().unwrap_or(&host_name))?;
        address.check_destination()?;
        let id = instance_id(fields)?.unwrap_or_else(|| host_name.clone());
        let key = names::instance(service.clone(), &id)?;
        let (endpoints, disabled_port) = endpoints(fields, &address)?;
        let lease = fields.object("leaseInfo")?;
        let seconds = |name, default| Ok(lease.number(name)?.filter(|seconds| *seconds > 0).unwrap_or(default));
        let mut attributes = Attributes {
            long_id: names::is_hashed(&key.id).then_some(id),
            address: address.to_string(),
            host_name,
            status: fields.text("status")?.map_or(Ok(Status::Up), |text| text.parse())?,
            dirty_at_ms: fields.number("lastDirtyTimestamp")?,
            renewal_interval_s: seconds("renewalIntervalInSecs", RENEWAL_INTERVAL_S_DEFAULT)?,
            duration_s: seconds("durationInSecs", DURATION_S_DEFAULT)?,
            disabled_port,
            vip: fields.text("vipAddress")?,
            secure_vip: fields.text("secureVipAddress")?,
            ..Attributes::default()
        };
        for name in Attributes::TEXTS {
            (attributes.texts).extend(fields.text(name)?.map(|text| (name.to_owned(), text)));
        }
        let mut parts = SpecParts::new(endpoints);
        parts.holder.owner = Some(OWNER.clone());
        parts.checks = vec![Check::new(CHECK.clone(), Probe::Reported)].try_into()?;
        parts.metadata = aliases(service, &attributes)?;
        if !parts.metadata.is_empty() {
            attributes.alias_ports = parts.endpoints.as_slice().iter().map(|it| it.port.get()).collect();
        }
        // Eureka has no limits for the duration, and its clients cannot handle a refusal.
        let ttl_ms = u64::from(attributes.duration_s.unsigned_abs()) * 1_000;
        Ok(Self {
            ttl: LeaseTtl::from_ms(ttl_ms.clamp(limits::LEASE_TTL_MS_MIN, limits::LEASE_TTL_MS_MAX))?,
            metadata: fields.object("metadata")?.entries()?,
            key,
            attributes,
            parts,
        })
    }

    /// The instance to store. `kept` has the attributes that outlast a registration.
    pub(crate) fn spec(&self, kept: &Attributes) -> Result<InstanceSpec, InvalidValue> {
        let attributes = Attributes {
            drains_itself: kept.drains_itself,
            has_up_override: kept.has_up_override,
            ..self.attributes.clone()
        };
        let mut parts = self.parts.clone();
        metadata::store(&mut parts, attributes, self.metadata.iter().cloned())?;
        InstanceSpec::new(parts)
    }
}

/// A client in AWS without an id sends its heartbeats with that of its machine.
fn instance_id(fields: Object<'_>) -> Result<Option<String>, InvalidValue> {
    match fields.text("instanceId")? {
        None => fields.object("dataCenterInfo")?.object("metadata")?.text("instance-id"),
        id => Ok(id),
    }
}

/// An endpoint for each enabled port, and the number of a disabled one.
fn endpoints(fields: Object<'_>, address: &Address) -> Result<(Endpoints, Option<u16>), InvalidValue> {
    let (mut endpoints, mut disabled_port) = (Vec::new(), None);
    for (name, protocol, is_enabled_by_default) in [("port", "http", true), ("securePort", "https", false)] {
        let (number, is_enabled) = match fields.get(name) {
            Some(Value::Object(port)) => {
                let port = Object(Some(port));
                let is_enabled = port.parse("@enabled", "true or false")?;
                let number = port.parse::<u16>("$", "a number up to 65535");
                (
                    number.map_err(|error| InvalidValue::new(name, error.problem()))?,
                    is_enabled,
                )
            }
            _ => (fields.parse(name, "a number up to 65535")?, None),
        };
        match number.filter(|number| *number > 0 && is_enabled.unwrap_or(is_enabled_by_default)) {
            Some(number) => endpoints.push(Endpoint {
                address: address.clone(),
                port: number.try_into()?,
                protocol: Some(protocol.parse()?),
            }),
            None => disabled_port = number,
        }
    }
    if endpoints.is_empty() {
        let problem = r#"enable port or securePort, with a number other than 0: {"$": 8080, "@enabled": "true"}"#;
        return Err(InvalidValue::new("port", problem));
    }
    Ok((endpoints.try_into()?, disabled_port))
}

/// The metadata that names the other services among the VIPs, for which the registry requires permissions.
fn aliases(own: &ServiceKey, attributes: &Attributes) -> Result<Metadata, InvalidValue> {
    let lists = attributes.vip.iter().chain(&attributes.secure_vip);
    let vips = lists
        .flat_map(|list| list.split(','))
        .filter(|vip| !vip.trim().is_empty());
    let mut services = vips.map(names::service).collect::<Result<BTreeSet<_>, _>>()?;
    services.remove(own);
    if services.len() > ALIASES_MAX {
        let problem = format!("send at most {ALIASES_MAX} VIPs beside the name of the application");
        return Err(InvalidValue::new("vipAddress", problem));
    }
    let names: Vec<&str> = services.iter().map(|key| key.service.as_str()).collect();
    Metadata::parse((!names.is_empty()).then(|| (ALIASES_KEY, names.join(","))))
}

// === impl Object ===

impl<'a> Object<'a> {
    fn get(self, name: &str) -> Option<&'a Value> {
        let is_blank = |value: &Value| value.as_str().is_some_and(|text| text.trim().is_empty());
        self.0?.get(name).filter(|value| !value.is_null() && !is_blank(value))
    }

    fn object(self, name: &'static str) -> Result<Self, InvalidValue> {
        match self.get(name) {
            None => Ok(Self(None)),
            Some(Value::Object(fields)) => Ok(Self(Some(fields))),
            Some(_) => Err(InvalidValue::new(name, "it is not an object")),
        }
    }

    fn text(self, name: &'static str) -> Result<Option<String>, InvalidValue> {
        let Some(value) = self.get(name) else {
            return Ok(None);
        };
        let text = scalar(value).ok_or_else(|| InvalidValue::new(name, "it is an object or a list"))?;
        names::check(name, &text, TEXT_LEN_MAX)?;
        Ok(Some(text))
    }

    fn parse<T: FromStr>(self, name: &'static str, expected: &str) -> Result<Option<T>, InvalidValue> {
        let parse = |text: String| {
            let parsed = text.to_ascii_lowercase().parse();
            parsed.map_err(|_| InvalidValue::new(name, format!("{text:?} is not {expected}")))
        };
        self.text(name)?.map(parse).transpose()
    }

    fn number<T: FromStr>(self, name: &'static str) -> Result<Option<T>, InvalidValue> {
        self.parse(name, &format!("an integer of {} bits", 8 * size_of::<T>()))
    }

    /// All fields as metadata.
    fn entries(self) -> Result<Vec<(String, String)>, InvalidValue> {
        let entries = self.0.into_iter().flatten().filter(|(_, value)| !value.is_null());
        let entries = entries.map(|(key, value)| {
            let problem = || format!("the value of {key:?} is an object or a list: send a text");
            let value = scalar(value).ok_or_else(|| InvalidValue::new("metadata", problem()))?;
            Ok((key.clone(), value))
        });
        entries.collect()
    }
}

fn scalar(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}
