//! Values for the unit tests.

mod server;

use clap::Parser as _;
use quorate_client::model::{
    Availability, Endpoint, Generation, Instance, InstanceKey, InstanceParts, InstanceSpec, ResolvedInstance, Revision,
    ServiceName, SpecParts,
};
use serde::de::DeserializeOwned;
use serde_json::Value;

pub(crate) use self::server::Server;
use crate::{
    args::Args,
    problem::{Problem, Reason},
};

pub(crate) const MANUAL: &str = include_str!("../../../docs/operate/kubernetes-sync.md");

pub(crate) fn name(text: &str) -> ServiceName {
    text.parse().unwrap()
}

pub(crate) fn parse<T: DeserializeOwned>(object: Value) -> T {
    serde_json::from_value(object).unwrap()
}

pub(crate) fn reasons(problems: &[Problem]) -> Vec<Reason> {
    problems.iter().map(|problem| problem.reason).collect()
}

/// The arguments of the cluster `east`, which syncs the namespace `shop`.
pub(crate) fn args(more: &str) -> Args {
    let line = format!("quorate-kubernetes --cluster-name east --import shop --export shop/* {more}");
    Args::parse_from(line.split_whitespace())
}

/// A spec with endpoints such as `http://10.0.0.1:80 10.0.0.1:81`.
pub(crate) fn spec(endpoints: &str) -> SpecParts {
    let parse = |text: &str| {
        let (protocol, rest) = text.split_once("://").unwrap_or(("", text));
        let (address, port) = rest.rsplit_once(':').unwrap();
        Endpoint {
            address: address.parse().unwrap(),
            port: port.parse().unwrap(),
            protocol: protocol.parse().ok(),
        }
    };
    SpecParts::new(endpoints.split(' ').map(parse).collect::<Vec<_>>().try_into().unwrap())
}

/// An enabled instance of `shop/web` without a lease, which `change` can adjust.
pub(crate) fn instance(id: &str, spec: SpecParts, change: impl FnOnce(&mut InstanceParts)) -> ResolvedInstance {
    let mut parts = InstanceParts {
        key: InstanceKey {
            namespace: "shop".parse().unwrap(),
            service: name("web"),
            id: id.parse().unwrap(),
        },
        spec: InstanceSpec::new(spec).unwrap(),
        availability: Availability::Enabled,
        create_revision: Revision::new(1),
        modify_revision: Revision::new(1),
        generation: Generation::new(1),
        registered_at_ms: 0,
        lease: None,
        lapse: None,
        drains_until: None,
        checks: Box::default(),
    };
    change(&mut parts);
    ResolvedInstance::without_overrides(Instance::new(parts))
}
