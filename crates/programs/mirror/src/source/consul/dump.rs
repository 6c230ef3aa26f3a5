//! Finds the changed services with one request. The documented queries show that some service has changed, but not
//! which. The dump of all nodes, which Consul serves for its web interface, only selects the services to read.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::consul::{Check, fingerprint, or_default};

pub(super) const PATH: &str = "/v1/internal/ui/nodes";

/// Consul builds the dump in memory, with about 1 KiB for each instance. A larger catalog is read by service.
pub(super) const INSTANCES_MAX: usize = 25_000;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Node {
    #[serde(rename = "Node")]
    name: String,
    address: String,
    /// Not empty for a node of another cluster.
    #[serde(rename = "PeerName")]
    peer: String,
    #[serde(deserialize_with = "or_default")]
    meta: BTreeMap<String, String>,
    #[serde(deserialize_with = "or_default")]
    services: Vec<Instance>,
    #[serde(deserialize_with = "or_default")]
    checks: Vec<Check>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Instance {
    #[serde(rename = "ID")]
    id: String,
    service: String,
    modify_index: u64,
}

/// For each service, the sum of the fingerprints of its instances.
pub(super) fn fingerprints(nodes: Vec<Node>) -> BTreeMap<String, u64> {
    let mut sums = BTreeMap::<String, u64>::new();
    for node in nodes.into_iter().filter(|node| node.peer.is_empty()) {
        let mut checks = BTreeMap::<&str, Vec<&Check>>::new();
        for check in &node.checks {
            checks.entry(check.service_id.as_str()).or_default().push(check);
        }
        for instance in node.services {
            let own = checks.get("").into_iter().chain(checks.get(instance.id.as_str()));
            let value = fingerprint(
                (node.name.as_str(), node.address.as_str(), &node.meta),
                (instance.id.as_str(), instance.modify_index),
                own.flatten().copied(),
            );
            let sum = sums.entry(instance.service).or_default();
            *sum = sum.wrapping_add(value);
        }
    }
    sums
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::consul::Entry;

    #[test]
    fn dump_differs_from_a_read_only_if_the_service_or_its_node_has_changed() {
        let service = |name: &str| json!({ "ID": name, "Service": name, "ModifyIndex": 5 });
        let check = |id: &str| json!({ "CheckID": id, "ServiceID": id, "Status": "passing", "Output": "" });
        let node = json!({
            "Node": "n", "Address": "10.0.0.1", "Meta": null,
            "Services": [service("web"), service("db")], "Checks": [check("web"), check("db"), check("")],
        });
        let entry = json!({ "Node": node, "Service": service("web"), "Checks": [check(""), check("web")] });
        let read = serde_json::from_value::<Entry>(entry).unwrap().fingerprint();
        for (path, value, differs) in [
            ("/Checks/0/Output", json!("ok"), false),
            ("/Checks/1/Status", json!("critical"), false),
            ("/Services/1/ModifyIndex", json!(6), false),
            ("/Services/0/ModifyIndex", json!(6), true),
            ("/Checks/0/Status", json!("critical"), true),
            ("/Checks/2/Status", json!("critical"), true),
            ("/Address", json!("10.0.0.2"), true),
            ("/Meta", json!({ "rack": "a" }), true),
            ("/Services", Value::Null, true),
        ] {
            let mut changed = node.clone();
            *changed.pointer_mut(path).unwrap() = value;
            let sums = fingerprints(vec![serde_json::from_value(changed).unwrap()]);
            assert_eq!(sums.get("web") != Some(&read), differs, "{path}");
        }
    }
}
