//! Distributes the targets of a service over slices, with as few changes as possible.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use quorate_client::model::ServiceName;
use xxhash_rust::xxh3::xxh3_64;

use super::{ports::transport, targets::Target};
use crate::objects::{Conditions, Slice, SliceEndpoint, SlicePort};

/// The size of the slices of Kubernetes' own controller. Each change sends a whole slice to every node.
const ENDPOINTS_MAX: usize = 100;

/// The slices of one service. Instances with dynamic ports need one each, and every node of the cluster stores them all.
pub(super) const SLICES_MAX: usize = 500;

/// The address type and the ports, which all endpoints of a slice share.
type Group = (String, Vec<SlicePort>);

/// The desired content of a slice. A slice without endpoints is deleted.
#[derive(Debug)]
pub(super) struct Draft {
    pub(super) name: String,
    pub(super) address_type: String,
    pub(super) ports: Vec<SlicePort>,
    pub(super) endpoints: Vec<SliceEndpoint>,
    pub(super) existing: Option<Rc<Slice>>,
}

/// Returns the slices that have to change, with deletions last. An endpoint stays in its slice. `owner` is the UID of
/// the Service, if it exists. Also returns the number of addresses that exceed [`SLICES_MAX`].
pub(super) fn plan(
    service: &ServiceName,
    targets: &[Target<'_>],
    existing: &[Rc<Slice>],
    owner: Option<&str>,
) -> (Vec<Draft>, usize) {
    let mut unplaced = groups(targets);
    let mut drafts: BTreeMap<Group, Vec<Draft>> = BTreeMap::new();
    // A slice that waits for a finalizer only occupies its name.
    for slice in existing
        .iter()
        .filter(|slice| slice.metadata.deletion_timestamp.is_none())
    {
        let group = (slice.address_type.clone(), slice.ports.clone());
        let addresses = slice.endpoints.iter().filter_map(|endpoint| endpoint.addresses.first());
        let endpoints = match unplaced.get_mut(&group) {
            Some(endpoints) => addresses.filter_map(|address| endpoints.remove(address)).collect(),
            None => Vec::new(),
        };
        let draft = Draft::new(slice.metadata.name.clone(), &group, endpoints, Some(Rc::clone(slice)));
        drafts.entry(group).or_default().push(draft);
    }
    let taken: BTreeSet<&str> = existing.iter().map(|slice| slice.metadata.name.as_str()).collect();
    for (group, endpoints) in unplaced.into_iter().filter(|(_, endpoints)| !endpoints.is_empty()) {
        let mut endpoints = endpoints.into_values().peekable();
        let of_group = drafts.entry(group.clone()).or_default();
        of_group.sort_by_key(|draft| !draft.is_change(owner));
        for draft in of_group.iter_mut() {
            let room = ENDPOINTS_MAX.saturating_sub(draft.endpoints.len());
            draft.endpoints.extend(endpoints.by_ref().take(room));
        }
        // The names are predictable, so that a repeated creation fails instead of making a duplicate.
        let hash = group_hash(service, &group);
        let names = (0_u64..).map(|number| format!("{service}-quorate-{hash:016x}-{number}"));
        for name in names.filter(|name| !taken.contains(name.as_str())) {
            if endpoints.peek().is_none() {
                break;
            }
            of_group.push(Draft::new(
                name,
                &group,
                endpoints.by_ref().take(ENDPOINTS_MAX).collect(),
                None,
            ));
        }
    }
    let (mut changes, mut new): (Vec<Draft>, Vec<Draft>) = drafts
        .into_values()
        .flatten()
        .partition(|draft| draft.existing.is_some());
    let kept = changes.iter().filter(|draft| !draft.endpoints.is_empty()).count();
    let excess = new.split_off(SLICES_MAX.saturating_sub(kept).min(new.len()));
    changes.retain(|draft| draft.is_change(owner));
    changes.append(&mut new);
    changes.sort_by_key(|draft| draft.endpoints.is_empty());
    (changes, excess.iter().map(|draft| draft.endpoints.len()).sum())
}

/// The endpoints of each group by their addresses.
fn groups(targets: &[Target<'_>]) -> BTreeMap<Group, BTreeMap<String, SliceEndpoint>> {
    let mut groups: BTreeMap<Group, BTreeMap<String, SliceEndpoint>> = BTreeMap::new();
    for target in targets {
        let ports = target.ports.iter().map(|(name, number)| SlicePort {
            name: name.clone(),
            port: Some(i32::from(*number)),
            protocol: transport(name).to_owned(),
            app_protocol: None,
        });
        let address_type = if target.address.is_ipv4() { "IPv4" } else { "IPv6" };
        let endpoint = SliceEndpoint {
            addresses: vec![target.address.to_string()],
            conditions: Conditions {
                ready: Some(true),
                serving: Some(true),
                terminating: Some(false),
            },
            zone: target.instance.spec().locality().zone.as_ref().map(ToString::to_string),
            ..SliceEndpoint::default()
        };
        let endpoints = groups.entry((address_type.to_owned(), ports.collect())).or_default();
        endpoints.entry(target.address.to_string()).or_insert(endpoint);
    }
    groups
}

fn group_hash(service: &ServiceName, (address_type, ports): &Group) -> u64 {
    let ports = ports
        .iter()
        .map(|port| format!("{}:{}", port.name, port.port.unwrap_or_default()));
    xxh3_64(format!("{service}/{address_type}/{}", ports.collect::<Vec<_>>().join(",")).as_bytes())
}

impl Draft {
    fn new(
        name: String,
        (address_type, ports): &Group,
        endpoints: Vec<SliceEndpoint>,
        existing: Option<Rc<Slice>>,
    ) -> Self {
        Self {
            name,
            address_type: address_type.clone(),
            ports: ports.clone(),
            endpoints,
            existing,
        }
    }

    fn is_change(&self, owner: Option<&str>) -> bool {
        self.existing.as_ref().is_none_or(|slice| {
            let has_owner = slice
                .metadata
                .owner_references
                .iter()
                .any(|reference| Some(reference.uid.as_str()) == owner);
            self.endpoints.is_empty() || self.endpoints != slice.endpoints || !has_owner
        })
    }

    pub(super) fn verb(&self) -> &'static str {
        match &self.existing {
            None => "create",
            Some(_) if self.endpoints.is_empty() => "delete",
            Some(_) => "update",
        }
    }
}
