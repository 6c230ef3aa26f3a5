//! Selects the addresses of instances that Kubernetes accepts, and names their ports.

use std::{collections::BTreeMap, net::IpAddr};

use quorate_client::model::{Address, ProtocolName, ResolvedInstance};

use crate::{
    args::ExportKind,
    problem::{Problem, Reason},
};

/// The name of a port without a protocol.
pub(super) const UNNAMED: &str = "default";

/// Istio allows 62 characters, of which three are reserved for a number.
const PORT_NAME_LEN_MAX: usize = 59;

/// One address of an instance.
#[derive(Debug)]
pub(super) struct Target<'a> {
    pub(super) instance: &'a ResolvedInstance,
    pub(super) address: IpAddr,
    /// The port numbers by their names.
    pub(super) ports: BTreeMap<String, u16>,
}

/// Omits instances with the weight 0, which must get no traffic.
pub(super) fn of_instances<'a>(
    instances: &[&'a ResolvedInstance],
    kind: ExportKind,
    skipped: &mut Vec<Problem>,
) -> Vec<Target<'a>> {
    let mut targets = Vec::new();
    for instance in instances.iter().filter(|instance| instance.weight().get() > 0) {
        let mut addresses: BTreeMap<IpAddr, BTreeMap<String, u16>> = BTreeMap::new();
        for endpoint in instance.instance.traffic_endpoints() {
            let name = port_name(endpoint.protocol.as_ref());
            let problem = match routable(&endpoint.address) {
                Ok(_) if kind == ExportKind::ServiceEntry && is_udp(&name) => Problem::new(
                    Reason::InvalidValue,
                    format!("skipped the port {name}: Istio does not proxy UDP"),
                ),
                Ok(address) => {
                    add_port(addresses.entry(address).or_default(), &name, endpoint.port.get());
                    continue;
                }
                Err(why) => {
                    let message = format!(
                        "skipped {} of the instance {}: {why}",
                        endpoint.address,
                        instance.key().id
                    );
                    Problem::new(Reason::InvalidAddress, message)
                }
            };
            if skipped.last() != Some(&problem) {
                skipped.push(problem);
            }
        }
        targets.extend(addresses.into_iter().map(|(address, ports)| Target {
            instance,
            address,
            ports,
        }));
    }
    targets
}

pub(super) fn is_udp(port_name: &str) -> bool {
    port_name.split('-').next() == Some("udp")
}

/// One invalid address would make the API server refuse the whole slice.
fn routable(address: &Address) -> Result<IpAddr, &'static str> {
    let ip = address.ip().ok_or("only IP addresses can be exported")?.to_canonical();
    let is_link_local = match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    if is_link_local || ip.is_loopback() || ip.is_unspecified() || ip.is_multicast() {
        return Err("pods cannot reach a loopback, link-local, multicast or unspecified address");
    }
    Ok(ip)
}

/// The protocol as a DNS label.
fn port_name(protocol: Option<&ProtocolName>) -> String {
    let name = protocol
        .map_or("", ProtocolName::as_str)
        .to_ascii_lowercase()
        .replace(['.', '_'], "-");
    match name[..name.len().min(PORT_NAME_LEN_MAX)].trim_matches('-') {
        "" => UNNAMED.to_owned(),
        name => name.to_owned(),
    }
}

/// Further ports with the same protocol are named `http-2`, `http-3` and so on.
fn add_port(ports: &mut BTreeMap<String, u16>, name: &str, number: u16) {
    let mut unique = name.to_owned();
    for count in 2.. {
        if *ports.entry(unique).or_insert(number) == number {
            return;
        }
        unique = format!("{name}-{count}");
    }
}
