//! The bodies of `/v1/catalog/register` and `deregister`.

use std::collections::BTreeMap;

use super::{
    check::CheckDefinition,
    fields::Fields,
    service::{ServiceDefinition, take_scope},
};
use crate::{call::Call, refusal::Refusal};

/// Checks in one request. Each may belong to another service.
const CHECKS_MAX: usize = 64;

/// A node without an agent.
#[derive(Debug)]
pub(crate) struct NodeDefinition {
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) address: String,
    pub(crate) meta: BTreeMap<String, String>,
    pub(crate) tagged_addresses: BTreeMap<String, String>,
}

#[derive(Debug)]
pub(crate) struct Registration {
    pub(crate) node: NodeDefinition,
    /// Whether a node that exists stays as it is.
    pub(crate) skips_node_update: bool,
    pub(crate) node_checks: Vec<CheckDefinition>,
    /// A service, with its checks.
    pub(crate) service: Option<ServiceDefinition>,
    /// The checks of other services on the node.
    pub(crate) service_checks: Vec<CheckDefinition>,
}

#[derive(Debug)]
pub(crate) struct Deregistration {
    pub(crate) node: String,
    pub(crate) service_id: Option<String>,
    pub(crate) check_id: Option<String>,
}

impl Registration {
    pub(crate) fn parse(call: &Call, mut fields: Fields) -> Result<Self, Refusal> {
        let skips_node_update = fields.boolean("SkipNodeUpdate")?;
        let service = Some(fields.object("Service")?).filter(|service| !service.is_default());
        let checks = CheckDefinition::take_all(&mut fields, CHECKS_MAX)?;
        let node = NodeDefinition {
            id: fields.text("ID")?,
            address: fields.text("Address")?,
            meta: fields.map("NodeMeta")?,
            tagged_addresses: fields.map("TaggedAddresses")?,
            name: finish(call, fields)?,
        };
        let mut service = service.map(ServiceDefinition::parse_external).transpose()?;
        let mut node_checks = Vec::new();
        let mut service_checks = Vec::new();
        for fields in checks {
            let check = CheckDefinition::parse_external(fields)?;
            match &mut service {
                _ if check.service_id.is_empty() => node_checks.push(check),
                Some(service) if service.id == check.service_id => service.checks.push(check),
                Some(_) | None => service_checks.push(check),
            }
        }
        Ok(Self {
            node,
            skips_node_update,
            node_checks,
            service,
            service_checks,
        })
    }
}

impl Deregistration {
    pub(crate) fn parse(call: &Call, mut fields: Fields) -> Result<Self, Refusal> {
        fields.ignore(&["Address"]);
        Ok(Self {
            service_id: Some(fields.text("ServiceID")?).filter(|id| !id.is_empty()),
            check_id: Some(fields.text("CheckID")?).filter(|id| !id.is_empty()),
            node: finish(call, fields)?,
        })
    }
}

/// Reads the fields that both requests have. Returns the name of the node.
fn finish(call: &Call, mut fields: Fields) -> Result<String, Refusal> {
    let node = fields.text("Node")?;
    let datacenter = fields.text("Datacenter")?;
    take_scope(&mut fields)?;
    // Python clients repeat their token in the body.
    fields.ignore(&["WriteRequest", "Token"]);
    fields.refuse(&["Locality"], "this field of a node; set it in the service")?;
    fields.finish()?;
    if node.is_empty() {
        return Err(Refusal::internal("Must provide node"));
    }
    call.check_datacenter(&datacenter)?;
    Ok(node)
}
