//! Definition files. All formats have the fields of Consul, and some of Quorate.

mod check;
mod consul_settings;
#[cfg(test)]
mod tests;
mod toml;
mod tree;

use std::{
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
};

use quorate_files::hcl;
use quorate_model::{
    Address, Endpoint, InstanceKey, InvalidValue, Locality, Metadata, NamespaceName, Port, ServiceName, SpecParts,
    Tags, limits,
    traffic::{ExactWeights, NO_PORT, NO_PORT_PROTOCOL, WEIGHTS_KEY},
};

use self::tree::{Fields, TypedNode as _};
use crate::service::{FILE_KEY, HostCheck, Service, to_name};

const TOKEN_NOTE: &str = "is ignored: the agent uses its own token for all services";

/// The syntax of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    Toml,
    /// HCL or JSON. Such a file may also contain settings of the Consul agent.
    Consul,
}

/// The context of a file.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Origin<'a> {
    pub(crate) file: &'a str,
    pub(crate) host_name: &'a str,
    pub(crate) namespace: &'a NamespaceName,
}

/// An error or a note about a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Problem {
    pub(crate) line: Option<usize>,
    pub(crate) text: String,
}

/// The content of a valid file.
#[derive(Debug, Default)]
pub(crate) struct Definitions {
    pub(crate) services: Vec<ServiceDefinition>,
    pub(crate) checks: Vec<SeparateCheck>,
    pub(crate) notes: Vec<Problem>,
}

/// A service in a file.
#[derive(Debug)]
pub(crate) struct ServiceDefinition {
    pub(crate) line: usize,
    /// The id as it is written, without the host name.
    pub(crate) id: String,
    pub(crate) key: InstanceKey,
    pub(crate) service: Arc<Service>,
    check_lines: Vec<usize>,
}

/// A check outside of a service.
#[derive(Debug)]
pub(crate) struct SeparateCheck {
    pub(crate) line: usize,
    /// Absent for a check of the node.
    pub(crate) service_id: Option<String>,
    pub(crate) check: Arc<HostCheck>,
}

pub(crate) fn parse(text: &str, format: Format, origin: Origin<'_>) -> Result<Definitions, Problem> {
    // Editors truncate a file before they write it. A file with only comments is valid.
    if text.trim().is_empty() {
        return Err(Problem::of_file(
            "the file is empty; delete it to deregister its services",
        ));
    }
    let mut root = root(text, format)?;
    let mut definitions = Definitions::default();
    for fields in root.blocks(&["service", "services"])? {
        let service = service(fields, origin, &mut definitions.notes)?;
        definitions.services.push(service);
    }
    for mut fields in root.blocks(&["check", "checks"])? {
        let line = fields.line;
        let service_id = fields.parse("service_id")?;
        let mut check = check::parse(fields, &mut definitions.notes)?;
        check.consul_id = Some(check.label.clone());
        let check = Arc::new(check);
        definitions.checks.push(SeparateCheck {
            line,
            service_id,
            check,
        });
    }
    definitions.notes.extend(other_settings(root, format)?);
    Ok(definitions)
}

fn root(text: &str, format: Format) -> Result<Fields, Problem> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let root = match format {
        Format::Toml => toml::parse(&text)?,
        Format::Consul => hcl::parse(&text).map_err(|error| Problem::at(error.line, error.text))?,
    };
    root.into_fields("the file")
}

/// Accepts the settings of a Consul agent, and no other key: that may be a misspelled check.
fn other_settings(root: Fields, format: Format) -> Result<Option<Problem>, Problem> {
    let entries = root.into_entries();
    for (key, node) in &entries {
        if format == Format::Toml || !consul_settings::contains(key) {
            let text = format!("unexpected {key:?}: definitions are in service, services, check or checks");
            return Err(Problem::at(node.line, text));
        }
    }
    let keys: Vec<_> = entries.iter().map(|(key, _)| key.as_str()).collect();
    let text = format!("settings of the Consul agent are ignored: {}", keys.join(", "));
    Ok(entries.first().map(|(_, node)| Problem::at(node.line, text)))
}

fn service(mut fields: Fields, origin: Origin<'_>, notes: &mut Vec<Problem>) -> Result<ServiceDefinition, Problem> {
    let line = fields.line;
    let invalid = |problem: InvalidValue| Problem::at(line, problem.to_string());
    fields.refuse(&["kind", "proxy"], "is not supported: Quorate has no service mesh")?;
    fields.refuse(
        &["socket_path"],
        "is not supported: an instance has an address and a port",
    )?;
    notes.extend(fields.unsupported(&["connect"], "is ignored: Quorate has no service mesh"));
    notes.extend(fields.unsupported(&["token"], TOKEN_NOTE));
    notes.extend(fields.unsupported(&["tagged_addresses", "enable_tag_override", "partition"], "is ignored"));
    let (name, id): (Option<ServiceName>, Option<String>) = (fields.parse("name")?, fields.parse("id")?);
    let namespace = fields.parse("namespace")?.unwrap_or_else(|| origin.namespace.clone());
    let (parts, uses_host_address) = attributes(&mut fields, origin.file, notes)?;
    let mut checks = Vec::<HostCheck>::new();
    let mut check_lines = Vec::new();
    for fields in fields.blocks(&["check", "checks"])? {
        check_lines.push(fields.line);
        let mut check = check::parse(fields, notes)?;
        if checks.iter().any(|other| other.name == check.name) {
            check.name = format!("{}-{}", check.name, checks.len() + 1)
                .parse()
                .map_err(invalid)?;
        }
        checks.push(check);
        if checks.len() > limits::CHECKS_MAX {
            return Err(Problem::at(
                line,
                format!("a service has at most {} checks", limits::CHECKS_MAX),
            ));
        }
    }
    fields.finish("a service")?;
    let name = name.ok_or_else(|| Problem::at(line, "the service needs a name"))?;
    let id = id.unwrap_or_else(|| name.to_string());
    let has_several = checks.len() > 1;
    for (number, check) in (1..).zip(&mut checks) {
        let suffix = if has_several {
            format!(":{number}")
        } else {
            String::new()
        };
        check.consul_id.get_or_insert(format!("service:{id}{suffix}"));
    }
    // An id is unique only on its host.
    let unique = format!("{}-{}", origin.host_name, to_name(&id, limits::NAME_LEN_MAX));
    let key = InstanceKey {
        namespace,
        service: name,
        id: unique.parse().map_err(invalid)?,
    };
    let service = Service {
        parts,
        uses_host_address,
        checks: checks.into_iter().map(Arc::new).collect(),
    };
    service.spec(&placeholder(), |_| None).map_err(invalid)?;
    Ok(ServiceDefinition {
        line,
        id,
        key,
        service: Arc::new(service),
        check_lines,
    })
}

/// Stands for the address of the host, which is not known yet.
fn placeholder() -> Address {
    IpAddr::from(Ipv4Addr::LOCALHOST).into()
}

/// Also returns whether the service has no address of its own.
fn attributes(fields: &mut Fields, file: &str, notes: &mut Vec<Problem>) -> Result<(SpecParts, bool), Problem> {
    let line = fields.line;
    let invalid = |problem: InvalidValue| Problem::at(line, problem.to_string());
    let address = fields.convert("address", |text| {
        let address = Address::from_input(text)?;
        address.check_destination().map(|()| address)
    })?;
    let port = fields.number("port")?.filter(|port| *port > 0);
    let mut protocol = fields.parse("protocol")?;
    if port.is_none() {
        notes.push(Problem::at(
            line,
            "the service has no port, so clients get only its address",
        ));
        protocol = NO_PORT_PROTOCOL.parse().ok();
    }
    let uses_host_address = address.is_none();
    let endpoint = Endpoint {
        address: address.unwrap_or_else(placeholder),
        port: Port::try_from(port.unwrap_or(NO_PORT)).map_err(invalid)?,
        protocol,
    };
    let mut parts = SpecParts::new(endpoint.into());
    parts.version = fields.parse("version")?;
    let weights = weights(fields)?;
    parts.weight = weights.registered();
    let mut locality = fields.merged("locality")?;
    parts.locality = Locality {
        region: fields.parse("region")?.or(locality.parse("region")?),
        zone: fields.parse("zone")?.or(locality.parse("zone")?),
    };
    locality.finish("locality")?;
    let mut tags = fields.texts(&["tags"])?;
    tags.retain(|tag| !tag.is_empty());
    tags.sort();
    tags.dedup();
    parts.tags = Tags::parse(tags.iter().map(String::as_str)).map_err(invalid)?;
    let mut pairs = vec![(FILE_KEY.to_owned(), file.to_owned())];
    for (key, node) in fields.merged("meta")?.into_entries() {
        pairs.push((key, node.into_text("meta")?));
    }
    let meta = |name: &str| pairs.iter().find(|(key, _)| key == name).map(|(_, value)| value);
    parts.version = parts.version.or_else(|| meta("version")?.parse().ok());
    parts.locality.zone = parts.locality.zone.or_else(|| meta("zone")?.parse().ok());
    if weights != ExactWeights::constant(parts.weight.get().into()) {
        pairs.push((WEIGHTS_KEY.to_owned(), weights.to_string()));
    }
    parts.metadata =
        Metadata::parse(pairs.iter().map(|(key, value)| (key.as_str(), value.as_str()))).map_err(invalid)?;
    Ok((parts, uses_host_address))
}

/// The field `weight`, or else the weights of Consul, which are 1 by default.
fn weights(fields: &mut Fields) -> Result<ExactWeights, Problem> {
    let mut weights = fields.merged("weights")?;
    let passing = weights.number("passing")?;
    let warning = weights.number("warning")?;
    weights.finish("weights")?;
    let passing = passing.unwrap_or(1);
    let of_consul = ExactWeights::of_consul(passing, warning.unwrap_or(passing.min(1)));
    Ok(fields
        .number("weight")?
        .map_or(of_consul, |weight| ExactWeights::constant(weight.into())))
}

// === impl Format ===

impl Format {
    pub(crate) fn of(file: &str) -> Option<Self> {
        match file.rsplit_once('.')?.1.to_ascii_lowercase().as_str() {
            "toml" => Some(Self::Toml),
            "json" | "hcl" => Some(Self::Consul),
            _ => None,
        }
    }
}

// === impl Problem ===

impl Problem {
    pub(crate) fn at(line: usize, text: impl Into<String>) -> Self {
        let line = Some(line);
        let text = text.into();
        Self { line, text }
    }

    pub(crate) fn of_file(text: impl Into<String>) -> Self {
        let line = None;
        let text = text.into();
        Self { line, text }
    }
}

// === impl Definitions ===

impl Definitions {
    /// The checks within and outside of services, with their lines.
    pub(crate) fn all_checks(&self) -> impl Iterator<Item = (usize, &Arc<HostCheck>)> {
        let services = self.services.iter();
        let within = services.flat_map(|it| it.check_lines.iter().copied().zip(&it.service.checks));
        within.chain(self.checks.iter().map(|it| (it.line, &it.check)))
    }
}
