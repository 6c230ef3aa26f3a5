//! Parses the body of a registration.
//!
//! Clients send `null` and empty texts for absent fields, and numbers and booleans with or without quotes. Unknown
//! fields are ignored.

use std::{
    collections::{BTreeMap, BTreeSet},
    str::FromStr,
    sync::LazyLock,
};

use quorate_model::{
    Address, Check, CheckName, Endpoint, Endpoints, InstanceKey, InstanceSpec, InvalidValue, LeaseTtl, Metadata, Owner,
    Probe, ServiceKey, SpecParts, limits,
};
use quorate_registry::{ALIASES_KEY, ALIASES_MAX};
use serde_json::{Map, Value};

use crate::{attributes::Attributes, document, metadata, names, status::Status};

/// The owner of all instances of this API. The state machine refuses to replace the live instances of other owners.
pub(crate) static OWNER: LazyLock<Owner> = LazyLock::new(|| "eureka".parse().expect("the owner is valid"));

/// The check whose result is the status.
pub(crate) static CHECK: LazyLock<CheckName> = LazyLock::new(|| "eureka".parse().expect("the name is valid"));

/// The defaults of Eureka, which also apply to values below 1.
const DURATION_S_DEFAULT: i32 = 90;
const RENEWAL_INTERVAL_S_DEFAULT: i32 = 30;

/// Java clients send this for an absent field.
const SID_DEFAULT: (&str, &str) = ("sid", "na");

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
        let body = document::parse(body)?;
        let Some(fields) = body.get("instance").and_then(Value::as_object) else {
            return Err(InvalidValue::new(
                "registration",
                r#"send {"instance": {…}} or <instance>…</instance>"#,
            ));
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
            status: status(fields)?,
            country: fields
                .number("countryId")?
                .filter(|id| *id != Attributes::COUNTRY_DEFAULT),
            aws: aws_metadata(fields)?,
            is_in_netflix: fields.object("dataCenterInfo")?.text("name")?.as_deref() == Some("Netflix"),
            dirty_at_ms: fields.number("lastDirtyTimestamp")?,
            renewal_interval_s: seconds("renewalIntervalInSecs", RENEWAL_INTERVAL_S_DEFAULT)?,
            duration_s: seconds("durationInSecs", DURATION_S_DEFAULT)?,
            disabled_port,
            vip: fields.text("vipAddress")?,
            secure_vip: fields.text("secureVipAddress")?,
            ..Attributes::default()
        };
        for name in Attributes::TEXTS {
            let text = fields.text(name)?.filter(|text| (name, text.as_str()) != SID_DEFAULT);
            attributes.texts.extend(text.map(|text| (name.to_owned(), text)));
        }
        let mut parts = SpecParts::new(endpoints);
        parts.holder.owner = Some(OWNER.clone());
        let zone = attributes.aws.as_ref().and_then(|aws| aws.get("availability-zone"));
        parts.locality.zone = zone.and_then(|zone| zone.parse().ok());
        parts.checks = vec![Check::new(CHECK.clone(), Probe::Reported)].try_into()?;
        parts.metadata = aliases(service, &attributes)?;
        if !parts.metadata.is_empty() {
            attributes.alias_ports = parts.endpoints.as_slice().iter().map(|it| it.port.get()).collect();
        }
        // Eureka adds the duration twice. It has no limits for it, and its clients cannot handle a refusal.
        let ttl_ms = 2 * u64::from(attributes.duration_s.unsigned_abs()) * 1_000;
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

/// As in Eureka, an override in the registration hides neither `STARTING`, `DOWN` nor `UNKNOWN`.
fn status(fields: Object<'_>) -> Result<Status, InvalidValue> {
    let status = fields.text("status")?.map_or(Ok(Status::Up), |text| text.parse())?;
    let overridden = fields.text("overriddenStatus")?.or(fields.text("overriddenstatus")?);
    let overridden = overridden.map_or(Ok(Status::Unknown), |text| text.parse())?;
    Ok(if status.is_critical() || overridden == Status::Unknown {
        status
    } else {
        overridden
    })
}

/// The metadata of the data center, if that is AWS.
fn aws_metadata(fields: Object<'_>) -> Result<Option<BTreeMap<String, String>>, InvalidValue> {
    let data_center = fields.object("dataCenterInfo")?;
    if data_center.text("name")?.as_deref() != Some("Amazon") {
        return Ok(None);
    }
    Ok(Some(data_center.object("metadata")?.entries()?.into_iter().collect()))
}

/// A client in AWS without an id sends its heartbeats with that of its machine.
fn instance_id(fields: Object<'_>) -> Result<Option<String>, InvalidValue> {
    match fields.text("instanceId")? {
        None => fields.object("dataCenterInfo")?.object("metadata")?.text("instance-id"),
        id => Ok(id),
    }
}

/// An endpoint for each enabled port, and the number of a disabled one. Go clients enable none, and use `port`.
fn endpoints(fields: Object<'_>, address: &Address) -> Result<(Endpoints, Option<u16>), InvalidValue> {
    let (plain, is_plain_enabled) = port(fields, "port")?;
    let (secure, is_secure_enabled) = port(fields, "securePort")?;
    let has_secure = is_secure_enabled == Some(true) && secure.is_some_and(|number| number > 0);
    let has_plain = is_plain_enabled != Some(false) || !has_secure;
    let mut endpoints = Vec::new();
    let mut disabled_port = None;
    for (number, is_enabled, protocol) in [(plain, has_plain, "http"), (secure, has_secure, "https")] {
        match number.filter(|number| *number > 0 && is_enabled) {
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

/// The number of a port, and whether it is enabled.
fn port(fields: Object<'_>, name: &'static str) -> Result<(Option<u16>, Option<bool>), InvalidValue> {
    let Some(Value::Object(port)) = fields.get(name) else {
        return Ok((fields.parse(name, "a number up to 65535")?, None));
    };
    let port = Object(Some(port));
    let number = port.parse("$", "a number up to 65535");
    let number = number.map_err(|error| InvalidValue::new(name, error.problem()))?;
    Ok((number, port.parse("@enabled", "true or false")?))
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
