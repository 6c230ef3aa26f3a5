//! The rules that Consul generates for identities and templated policies.

use std::slice;

use super::{
    entities::{Links, TemplatedPolicy},
    policy::{Level, Rules, Scope},
};

/// The rules of one identity or templated policy.
pub(super) struct Template<'a> {
    /// The name for its role.
    pub(super) source: &'a str,
    /// Where it applies; everywhere if it is empty.
    pub(super) datacenters: &'a [String],
    pub(super) rules: Rules,
}

pub(super) fn of(links: &Links) -> impl Iterator<Item = Result<Template<'_>, String>> {
    let services = links.service_identities.iter().flatten();
    let services = services.map(|it| service(&it.service_name, it.datacenters.as_deref().unwrap_or_default()));
    let nodes = links.node_identities.iter().flatten();
    let nodes = nodes.map(|it| node(&it.node_name, slice::from_ref(&it.datacenter)));
    let templated = links.templated_policies.iter().flatten().map(templated);
    services.chain(nodes).map(Ok).chain(templated)
}

/// The other templates are those of the service mesh.
fn templated(policy: &TemplatedPolicy) -> Result<Template<'_>, String> {
    let datacenters = policy.datacenters.as_deref().unwrap_or_default();
    let name = policy.template_variables.as_ref().map_or("", |it| it.name.as_str());
    let for_all = |source, rules: &[(&'static str, Level)]| Template {
        source,
        datacenters,
        rules: rules
            .iter()
            .map(|(resource, level)| (Scope::all(resource), *level))
            .collect(),
    };
    let reads = |resource| (resource, Level::Read);
    let writes = |resource| (resource, Level::Write);
    match policy.template_name.as_str() {
        "builtin/service" if !name.is_empty() => Ok(service(name, datacenters)),
        "builtin/node" if !name.is_empty() => Ok(node(name, datacenters)),
        "builtin/dns" => Ok(for_all("dns", &[reads("node"), reads("service"), reads("query")])),
        "builtin/nomad-client" => {
            let rules = [reads("agent"), reads("key"), reads("node"), writes("service")];
            Ok(for_all("nomad-client", &rules))
        }
        "builtin/nomad-server" => {
            let rules = [writes("acl"), reads("agent"), reads("node"), writes("service")];
            Ok(for_all("nomad-server", &rules))
        }
        other => Err(format!(
            "it has the templated policy {other:?}: replace that by a policy with the rules from `consul acl \
             templated-policy preview`"
        )),
    }
}

fn service<'a>(name: &'a str, datacenters: &'a [String]) -> Template<'a> {
    Template {
        source: name,
        datacenters,
        rules: vec![
            (Scope::exact("service", name), Level::Write),
            (Scope::exact("service", &format!("{name}-sidecar-proxy")), Level::Write),
            (Scope::all("service"), Level::Read),
            (Scope::all("node"), Level::Read),
        ],
    }
}

fn node<'a>(name: &str, datacenters: &'a [String]) -> Template<'a> {
    Template {
        // All nodes share one role.
        source: "node-identity",
        datacenters,
        rules: vec![
            (Scope::exact("node", name), Level::Write),
            (Scope::all("service"), Level::Read),
        ],
    }
}
