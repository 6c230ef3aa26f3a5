//! Services as clients define them.

use std::{collections::BTreeMap, net::IpAddr};

use quorate_consul_mapping::attributes::{NO_PORT, NamedPort, TaggedAddress, Weights};
use quorate_model::{Address, Port, limits};

use super::{check::CheckDefinition, fields::Fields};
use crate::{mapping::checks, refusal::Refusal};

/// A service, as a client registers it.
#[derive(Debug, Clone, Default)]
pub(crate) struct ServiceDefinition {
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) tags: Vec<String>,
    pub(crate) meta: BTreeMap<String, String>,
    /// Empty if clients reach it at its node.
    pub(crate) address: String,
    /// 0 if it has none.
    pub(crate) port: u16,
    pub(crate) ports: Vec<NamedPort>,
    pub(crate) tagged_addresses: BTreeMap<String, TaggedAddress>,
    pub(crate) enable_tag_override: bool,
    pub(crate) weights: Option<Weights>,
    pub(crate) region: String,
    pub(crate) zone: String,
    /// Whether it is registered in the catalog, and not with an agent.
    pub(crate) is_external: bool,
    pub(crate) checks: Vec<CheckDefinition>,
}

// === impl ServiceDefinition ===

impl ServiceDefinition {
    /// Parses the body of a registration with an agent.
    pub(crate) fn parse(mut fields: Fields) -> Result<Self, Refusal> {
        let mut service = Self {
            name: fields.text("Name")?,
            ..Self::default()
        };
        let all = CheckDefinition::take_all(&mut fields, limits::CHECKS_MAX)?;
        service.take_common(&mut fields)?;
        // For Consul's own synchronization.
        fields.ignore(&["Token"]);
        fields.finish()?;
        if service.name.is_empty() {
            return Err(Refusal::bad_request("Missing service name"));
        }
        service.validate()?;
        let count = all.len();
        for (number, fields) in (1..).zip(all) {
            let mut check = CheckDefinition::parse(fields, false)?;
            if check.id.is_empty() {
                check.id = checks::default_id(&service.id, (count > 1).then_some(number));
            }
            check.service_id.clone_from(&service.id);
            service.checks.push(check);
        }
        Ok(service)
    }

    /// Parses the service of a registration in the catalog.
    pub(crate) fn parse_external(mut fields: Fields) -> Result<Self, Refusal> {
        let mut service = Self {
            name: fields.text("Service")?,
            is_external: true,
            ..Self::default()
        };
        service.take_common(&mut fields)?;
        // Clients send objects from responses back.
        fields.ignore(&["CreateIndex", "ModifyIndex", "ContentHash", "Datacenter"]);
        fields.finish()?;
        if service.name.is_empty() {
            return Err(Refusal::internal("Must provide service name with ID"));
        }
        service.validate()?;
        Ok(service)
    }

    /// The endpoint, if it tells the program apart from those of other hosts.
    pub(crate) fn identifying_endpoint(&self) -> Option<(Address, Port)> {
        let address = Address::from_input(&self.address).ok()?;
        let is_local =
            address.ip().is_some_and(|ip| ip.to_canonical().is_loopback()) || address.host() == Some("localhost");
        let port = u32::from(if self.port == 0 { NO_PORT } else { self.port })
            .try_into()
            .ok()?;
        (!is_local).then_some((address, port))
    }

    fn take_common(&mut self, fields: &mut Fields) -> Result<(), Refusal> {
        self.id = fields.text("ID")?;
        if self.id.is_empty() {
            self.id.clone_from(&self.name);
        }
        self.tags = fields.texts("Tags")?;
        self.meta = fields.map("Meta")?;
        self.address = fields.text("Address")?;
        self.ports = named_ports(fields.objects("Ports")?)?;
        self.port = match (port(fields)?, self.ports.iter().find(|named| named.default)) {
            (port, None) => port,
            (port, Some(named)) if [0, named.port].contains(&port) => named.port,
            (_, Some(_)) => {
                return Err(Refusal::bad_request(
                    "Invalid Ports: Port differs from the default port",
                ));
            }
        };
        self.enable_tag_override = fields.boolean("EnableTagOverride")?;
        self.tagged_addresses = tagged_addresses(fields.object("TaggedAddresses")?)?;
        // For the catalog, the Go client sends zeros if the program sets no weights.
        let given = Some(fields.object("Weights")?).filter(|weights| !(self.is_external && weights.is_default()));
        self.weights = weights(given.unwrap_or_default())?;
        let mut locality = fields.object("Locality")?;
        (self.region, self.zone) = (locality.text("Region")?, locality.text("Zone")?);
        locality.finish()?;
        let mut connect = fields.object("Connect")?;
        if connect.take("SidecarService").is_some() || !connect.is_default() {
            return Err(Refusal::unsupported("the service mesh (Connect)"));
        }
        fields.refuse(&["Kind", "Proxy"], "the service mesh")?;
        fields.refuse(&["SocketPath"], "this kind of address")?;
        take_scope(fields)
    }

    fn validate(&self) -> Result<(), Refusal> {
        let is_unspecified = |address: &str| {
            address
                .trim_matches(['[', ']'])
                .parse()
                .is_ok_and(|ip: IpAddr| ip.is_unspecified())
        };
        if is_unspecified(&self.address) {
            return Err(Refusal::bad_request("Invalid service address"));
        }
        for (key, value) in &self.meta {
            let problem = if key.is_empty() {
                "Key cannot be blank"
            } else if !key
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
            {
                "Key contains invalid characters"
            } else if key.starts_with("consul-") {
                "Key prefix 'consul-' is reserved for internal use"
            } else {
                continue;
            };
            let text = format!("Invalid Service Meta: Couldn't load metadata pair ('{key}', '{value}'): {problem}");
            return Err(Refusal::bad_request(text));
        }
        Ok(())
    }
}

/// Removes the fields by which newer clients select a part of a cluster. Only the defaults exist.
pub(super) fn take_scope(fields: &mut Fields) -> Result<(), Refusal> {
    for name in ["Namespace", "Partition", "PeerName"] {
        if !["", "default"].contains(&fields.text(name)?.as_str()) {
            return Err(Refusal::unsupported(&format!("the field {name}")));
        }
    }
    Ok(())
}

fn port(fields: &mut Fields) -> Result<u16, Refusal> {
    let port = fields.integer("Port")?;
    u16::try_from(port).map_err(|_| Refusal::bad_request(format!("Invalid port: {port}")))
}

fn named_ports(list: Vec<Fields>) -> Result<Vec<NamedPort>, Refusal> {
    let mut ports = Vec::<NamedPort>::new();
    for mut fields in list.into_iter().take(limits::ENDPOINTS_MAX + 1) {
        let named = NamedPort {
            name: fields.text("Name")?,
            port: port(&mut fields)?,
            default: fields.boolean("Default")?,
        };
        fields.finish()?;
        if named.name.is_empty() || named.port == 0 || ports.iter().any(|other| other.name == named.name) {
            return Err(Refusal::bad_request(
                "Invalid Ports: each needs a name of its own and a port",
            ));
        }
        ports.push(named);
    }
    if !ports.is_empty() && ports.iter().filter(|named| named.default).count() != 1 {
        return Err(Refusal::bad_request("Invalid Ports: exactly one must be the default"));
    }
    Ok(ports)
}

fn tagged_addresses(fields: Fields) -> Result<BTreeMap<String, TaggedAddress>, Refusal> {
    let entries = fields.entries("TaggedAddresses")?.into_iter();
    let addresses = entries.map(|(tag, mut fields)| {
        let address = TaggedAddress {
            address: fields.text("Address")?,
            port: port(&mut fields)?,
        };
        fields.finish()?;
        Ok((tag, address))
    });
    addresses.collect()
}

fn weights(mut fields: Fields) -> Result<Option<Weights>, Refusal> {
    if fields.is_empty() {
        return Ok(None);
    }
    let passing = fields.integer("Passing")?;
    let warning = fields.integer("Warning")?;
    fields.finish()?;
    if passing < 1 {
        return Err(Refusal::bad_request("Invalid Weights: Passing must be greater than 0"));
    }
    match (u16::try_from(passing), u16::try_from(warning)) {
        (Ok(passing), Ok(warning)) => Ok(Some(Weights { passing, warning })),
        _ => Err(Refusal::bad_request(
            "Invalid Weights: DNS Weight must be between 0 and 65535",
        )),
    }
}
