//! Chooses the ports at which clients in Kubernetes call an exported service.

use std::{cmp::Reverse, collections::BTreeMap};

use serde_json::{Value, json};

use super::targets::{Target, UNNAMED, is_udp};
use crate::{
    args::ExportKind,
    problem::{Problem, Reason},
};

/// The ports of an export. A slice can have 100, and an endpoint of a service entry 128.
const PORTS_MAX: usize = 64;

/// The protocols that Istio treats in a special way. All others are `TCP`.
const ISTIO_PROTOCOLS: [&str; 6] = ["GRPC", "HTTP", "HTTP2", "HTTPS", "MONGO", "TLS"];

/// Returns the ports of the export, and gives the ports of the targets their names.
///
/// An existing port stays as it is, because clients are configured with its number. A new port gets the number that
/// most instances use. Numbers are unique, so a name whose numbers are all taken joins the port with that number.
pub(super) fn assign(
    targets: &mut Vec<Target<'_>>,
    existing: &[Value],
    kind: ExportKind,
    skipped: &mut Vec<Problem>,
) -> Vec<Value> {
    let mut counts: BTreeMap<String, BTreeMap<u16, usize>> = BTreeMap::new();
    for (name, number) in targets.iter().flat_map(|target| &target.ports) {
        *counts.entry(name.clone()).or_default().entry(*number).or_default() += 1;
    }
    let mut ports = Vec::new();
    let mut holders = BTreeMap::new();
    for port in existing {
        let number = port["port"].as_u64().or(port["number"].as_u64());
        if let Some((name, number)) = port["name"].as_str().zip(number)
            && counts.remove(name).is_some()
        {
            holders.insert((number, is_udp(name)), name.to_owned());
            ports.push(port.clone());
        }
    }
    let mut new: Vec<_> = counts.into_iter().collect();
    new.sort_by_key(|(name, _)| name.starts_with(UNNAMED));
    // The names that get no port of their own, each with the port that it joins.
    let mut replaced: BTreeMap<String, Option<String>> = BTreeMap::new();
    for (name, numbers) in new {
        let mut numbers: Vec<(u16, usize)> = numbers.into_iter().collect();
        numbers.sort_by_key(|(_, count)| Reverse(*count));
        let key = |number: u16| (u64::from(number), is_udp(&name));
        match numbers.iter().find(|(number, _)| !holders.contains_key(&key(*number))) {
            Some((number, _)) if ports.len() < PORTS_MAX => {
                holders.insert(key(*number), name.clone());
                ports.push(new_port(&name, *number, kind));
            }
            Some(_) => {
                let message = format!("skipped the port {name}: an export has at most {PORTS_MAX} ports");
                skipped.push(Problem::new(Reason::Limit, message));
                replaced.insert(name, None);
            }
            None => {
                let holder = holders.get(&key(numbers[0].0)).cloned();
                replaced.insert(name, holder);
            }
        }
    }
    targets.retain_mut(|target| rename(target, &replaced));
    ports
}

pub(super) fn transport(port_name: &str) -> &'static str {
    if is_udp(port_name) { "UDP" } else { "TCP" }
}

/// Returns whether the target still has a port.
fn rename(target: &mut Target<'_>, replaced: &BTreeMap<String, Option<String>>) -> bool {
    let moved: Vec<_> = target
        .ports
        .extract_if(.., |name, _| replaced.contains_key(name))
        .collect();
    for (name, number) in moved {
        if let Some(Some(holder)) = replaced.get(&name) {
            target.ports.entry(holder.clone()).or_insert(number);
        }
    }
    !target.ports.is_empty()
}

fn new_port(name: &str, number: u16, kind: ExportKind) -> Value {
    match kind {
        ExportKind::Service => json!({ "name": name, "port": number, "protocol": transport(name) }),
        ExportKind::ServiceEntry => {
            let prefix = name.split('-').next().unwrap_or_default();
            let protocol = ISTIO_PROTOCOLS
                .into_iter()
                .find(|protocol| protocol.eq_ignore_ascii_case(prefix));
            json!({ "name": name, "number": number, "protocol": protocol.unwrap_or("TCP") })
        }
    }
}
