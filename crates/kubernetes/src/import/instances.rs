//! Translates the slices of a Service to instances.

use std::{collections::BTreeMap, rc::Rc};

use quorate_client::model::{
    Address, Availability, Endpoint, InstanceId, InstanceSpec, InvalidValue, Metadata, Port, SpecParts, limits,
};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    args::ClusterName,
    objects::{Pod, Slice, SliceEndpoint, SlicePort},
    problem::{Problem, Reason},
};

/// The metadata key with the cluster name. The keys have no dots, which Consul does not allow.
pub(super) const CLUSTER_KEY: &str = "k8s-cluster";

/// The desired state of an instance.
#[derive(Debug, Clone)]
pub(super) struct Desired {
    pub(super) spec: InstanceSpec,
    pub(super) availability: Availability,
}

/// An endpoint, with the ports of its slice.
type Entry<'a> = (&'a SliceEndpoint, &'a [SlicePort]);

/// Returns one instance for each pod, or for each address without a pod, and the skipped parts.
pub(super) fn of_slices<'a>(
    cluster: &ClusterName,
    slices: &[Rc<Slice>],
    main_port: Option<&str>,
    find_pod: impl Fn(&str) -> Option<&'a Pod>,
) -> (BTreeMap<InstanceId, Desired>, Vec<Problem>) {
    // A pod is in one slice for each address family, and in two while it moves between slices.
    let mut targets: BTreeMap<&str, Vec<Entry<'_>>> = BTreeMap::new();
    for slice in slices {
        for endpoint in slice
            .endpoints
            .iter()
            .filter(|endpoint| !is_orphan(endpoint, &find_pod))
        {
            if let Some(name) = endpoint.pod().map(|pod| &pod.name).or(endpoint.addresses.first()) {
                targets.entry(name).or_default().push((endpoint, &slice.ports));
            }
        }
    }
    let mut instances = BTreeMap::new();
    let mut skipped = Vec::new();
    if !targets.is_empty()
        && slices
            .iter()
            .flat_map(|slice| &slice.ports)
            .all(|port| number(port).is_none())
    {
        let message = "skipped, because the Service has no ports; an instance needs one";
        return (instances, vec![Problem::new(Reason::NoPorts, message)]);
    }
    for (name, entries) in targets {
        let endpoints = endpoints(name, &entries, main_port, &mut skipped);
        if endpoints.is_empty() {
            continue;
        }
        let pod = entries[0].0.pod().and_then(|_| find_pod(name));
        let spec = spec(cluster, name, entries[0].0, endpoints, pod, &mut skipped);
        match id(cluster, name).and_then(|id| Ok((id, spec?))) {
            Ok((id, spec)) => {
                let desired = Desired {
                    spec,
                    availability: availability(&entries),
                };
                instances.insert(id, desired);
            }
            Err(error) => skipped.push(Problem::new(
                Reason::InvalidName,
                format!("skipped {name:.128?}: {error}"),
            )),
        }
    }
    (instances, skipped)
}

/// The name of the port that is the main one only by the order of the names. None unless there are several.
pub(super) fn first_of_several_ports(slices: &[Rc<Slice>]) -> Option<&str> {
    let ports = slices.iter().flat_map(|slice| &slice.ports);
    let names = ports
        .map(|port| port.name.as_str())
        .filter(|name| !["health-check", "no-port"].contains(name));
    let first = names.clone().min()?;
    let last = names.max()?;
    (first != last).then_some(first)
}

/// Whether the pod of an endpoint is gone, or was replaced by a pod of the same name. Slices lag behind their pods, and
/// Kubernetes stops updating them when their Service loses its selector.
///
/// A pod is registered only after it has entered the cache, so a lagging cache never withdraws a live pod.
fn is_orphan<'a>(endpoint: &SliceEndpoint, find_pod: impl Fn(&str) -> Option<&'a Pod>) -> bool {
    endpoint.pod().is_some_and(|target| {
        find_pod(&target.name).is_none_or(|pod| !target.uid.is_empty() && pod.uid() != target.uid)
    })
}

fn is_terminating(endpoint: &SliceEndpoint) -> bool {
    endpoint.conditions.terminating == Some(true)
}

/// Prefers `serving` to `ready`, which is always true with `publishNotReadyAddresses`.
fn availability(entries: &[Entry<'_>]) -> Availability {
    let is_serving =
        |endpoint: &SliceEndpoint| endpoint.conditions.serving.or(endpoint.conditions.ready) != Some(false);
    if entries.iter().any(|(endpoint, _)| is_terminating(endpoint)) {
        Availability::Draining
    } else if entries.iter().all(|(endpoint, _)| is_serving(endpoint)) {
        Availability::Enabled
    } else {
        Availability::Disabled
    }
}

/// Sorts the endpoints, because the order of slices and of their ports is arbitrary. The main port is the first one of
/// each address.
fn endpoints(name: &str, entries: &[Entry<'_>], main_port: Option<&str>, skipped: &mut Vec<Problem>) -> Vec<Endpoint> {
    let mut endpoints: Vec<(bool, Endpoint)> = Vec::new();
    let mut problem = Problem::new(
        Reason::NoPorts,
        format!("skipped {name:.128?}, which has no port of the Service"),
    );
    for (endpoint, ports) in entries {
        let address = Address::from_input(endpoint.addresses.first().map_or("", String::as_str));
        match address.and_then(|address| address.check_destination().map(|()| address)) {
            Ok(address) => endpoints.extend(ports.iter().filter_map(|port| {
                let udp = (port.protocol == "UDP").then_some("udp");
                let names = [Some(port.name.as_str()), udp, port.app_protocol.as_deref()];
                let endpoint = Endpoint {
                    address: address.clone(),
                    port: number(port)?,
                    protocol: names.into_iter().flatten().find_map(|name| name.parse().ok()),
                };
                Some((main_port != Some(port.name.as_str()), endpoint))
            })),
            Err(error) => problem = Problem::new(Reason::InvalidAddress, format!("skipped {name:.128?}: {error}")),
        }
    }
    if let Some(main_port) = main_port
        && !endpoints.is_empty()
        && endpoints
            .iter()
            .all(|(is_secondary, it)| *is_secondary || !it.takes_traffic())
    {
        let message = format!("ignored quorate.io/main-port for pods without a port named {main_port:.128?}");
        push_once(skipped, Problem::new(Reason::InvalidValue, message));
    }
    endpoints.sort_by_key(|(is_secondary, it)| {
        (
            it.address.clone(),
            !it.takes_traffic(),
            *is_secondary,
            it.protocol.clone(),
            it.port,
        )
    });
    let mut endpoints: Vec<Endpoint> = endpoints.into_iter().map(|(_, endpoint)| endpoint).collect();
    endpoints.dedup();
    if endpoints.is_empty() {
        skipped.push(problem);
    } else if endpoints.len() > limits::ENDPOINTS_MAX {
        endpoints.truncate(limits::ENDPOINTS_MAX);
        let message = format!("an instance gets only its first {} endpoints", limits::ENDPOINTS_MAX);
        push_once(skipped, Problem::new(Reason::Limit, message));
    }
    endpoints
}

fn number(port: &SlicePort) -> Option<Port> {
    Port::try_from(u32::try_from(port.port?).ok()?).ok()
}

fn spec(
    cluster: &ClusterName,
    name: &str,
    endpoint: &SliceEndpoint,
    endpoints: Vec<Endpoint>,
    pod: Option<&Pod>,
    skipped: &mut Vec<Problem>,
) -> Result<InstanceSpec, InvalidValue> {
    let mut parts = SpecParts::new(endpoints.try_into()?);
    // Each value of a label is a valid version.
    parts.version = pod.and_then(Pod::version).map(str::parse).transpose()?;
    match endpoint
        .zone
        .as_deref()
        .filter(|zone| !zone.is_empty())
        .map(str::parse)
        .transpose()
    {
        Ok(zone) => parts.locality.zone = zone,
        Err(error) => push_once(
            skipped,
            Problem::new(Reason::InvalidValue, format!("omitted a zone: {error}")),
        ),
    }
    let metadata = [
        (CLUSTER_KEY, Some(cluster.as_str())),
        ("k8s-pod", endpoint.pod().map(|_| name)),
        ("k8s-node", endpoint.node_name.as_deref()),
    ];
    parts.metadata = Metadata::parse(metadata.into_iter().filter_map(|(key, value)| Some((key, value?))))?;
    InstanceSpec::new(parts)
}

/// `CLUSTER.POD`. An id that would be too long ends with a hash.
fn id(cluster: &ClusterName, name: &str) -> Result<InstanceId, InvalidValue> {
    let id = format!("{}.{name}", cluster.as_str());
    if id.len() <= limits::NAME_LEN_MAX {
        return id.parse();
    }
    format!("{id:.0$}-{1:016x}", limits::NAME_LEN_MAX - 17, xxh3_64(name.as_bytes())).parse()
}

/// All pods of a Service usually have the same problem.
fn push_once(skipped: &mut Vec<Problem>, problem: Problem) {
    if !skipped.iter().any(|known| known.reason == problem.reason) {
        skipped.push(problem);
    }
}
