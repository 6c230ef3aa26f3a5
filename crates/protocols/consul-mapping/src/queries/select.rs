//! Selects the instances of a query, for both the Consul API and DNS.

use std::collections::BTreeSet;

use quorate_model::{Health, InstanceKey, Liveness, MetadataKey, ResolvedInstance};

use super::Query;
use crate::{
    attributes::{self, Attributes, ServiceId},
    copies::{self, ORIGIN_KEY},
    discovery,
};

/// The result of a query.
#[derive(Debug)]
pub struct Selected {
    /// The datacenters that were tried, in order and in lower case. The instances are from the last one.
    pub datacenters: Vec<String>,
    /// The instances, all of which are available.
    pub instances: Vec<ResolvedInstance>,
}

fn has_metadata(instance: &ResolvedInstance, key: &str, value: &str) -> bool {
    let metadata = instance.spec().metadata();
    key.parse::<MetadataKey>()
        .is_ok_and(|key| metadata.get(&key).is_some_and(|found| found.as_str() == value))
}

/// `filters` are the tags of a query in lower case.
fn matches_tags(instance: &ResolvedInstance, filters: &[String]) -> bool {
    let registered = crate::tags::registered(instance.spec(), Attributes::of(instance).as_ref());
    let mut tags: Vec<String> = registered.iter().map(|tag| tag.to_lowercase()).collect();
    tags.sort_unstable();
    let has = |tag: &str| tags.binary_search_by_key(&tag, String::as_str).is_ok();
    filters.iter().all(|tag| {
        tag.strip_prefix('!')
            .map_or_else(|| has(tag), |excluded| !has(excluded))
    })
}

/// The position of an instance's datacenter, whether its mirror is silent, and the instance as that datacenter shows it.
fn locate(instance: ResolvedInstance, datacenters: &[String], own: &str) -> Option<(usize, bool, ResolvedInstance)> {
    let position = |name: &str| datacenters.iter().position(|listed| listed == name);
    let origin = instance.origin().map(|origin| origin.name.as_str());
    match origin.filter(|origin| *origin != own).and_then(position) {
        Some(at) => {
            let is_silent = instance.liveness() == Liveness::Suspect;
            Some((at, is_silent, copies::of_origin(instance, &datacenters[at])?))
        }
        // A query fails over only to the origins of its search.
        None if instance.instance.is_standby() && origin != Some(own) => None,
        None => Some((position(own)?, false, instance)),
    }
}

impl Query {
    /// Selects the matching instances of the first datacenter that has some. An origin with a silent mirror comes last.
    ///
    /// The search begins at the datacenter `own`. `record` returns the record of a node.
    pub fn select(
        &self,
        instances: impl Iterator<Item = ResolvedInstance>,
        own: &str,
        record: impl Fn(&InstanceKey) -> Option<ResolvedInstance>,
    ) -> Selected {
        let instances: Vec<ResolvedInstance> = instances.collect();
        let mut datacenters = self.search_order(own, &instances);
        let tags: Vec<String> = self.tags.iter().map(|tag| tag.to_lowercase()).collect();
        let mut best = (true, datacenters.len());
        let mut selected = Vec::new();
        for (at, is_silent, instance) in instances
            .into_iter()
            .filter_map(|instance| locate(instance, &datacenters, own))
        {
            let rank = (is_silent, at);
            if rank <= best && self.matches(&instance, &tags) && self.matches_node(&instance, &record) {
                if rank < best {
                    best = rank;
                    selected.clear();
                }
                selected.push(instance);
            }
        }
        datacenters.truncate(best.1 + 1);
        Selected {
            datacenters,
            instances: selected,
        }
    }

    /// The origins for `NearestN` precede the listed ones. Members know no distances, and order them by their names.
    fn search_order(&self, own: &str, instances: &[ResolvedInstance]) -> Vec<String> {
        let mut datacenters = vec![own.to_owned()];
        // The own datacenter always has members.
        if self.selects_members() {
            return datacenters;
        }
        let listed: Vec<String> = self.datacenters.iter().map(|it| it.to_ascii_lowercase()).collect();
        let origins = instances.iter().filter_map(ResolvedInstance::origin);
        let standbys: BTreeSet<&str> = origins.filter(|it| it.standby).map(|it| it.name.as_str()).collect();
        let unlisted = standbys
            .into_iter()
            .map(str::to_owned)
            .filter(|it| !listed.contains(it));
        for name in unlisted.take(self.nearest_count).chain(listed.iter().cloned()) {
            if !datacenters.contains(&name) {
                datacenters.push(name);
            }
        }
        datacenters
    }

    fn matches(&self, instance: &ResolvedInstance, tags: &[String]) -> bool {
        let has_meta = |(key, value): (&String, &String)| match instance.origin() {
            Some(origin) if key == ORIGIN_KEY => origin.name.as_str() == value,
            Some(_) | None => has_metadata(instance, key, value),
        };
        instance.is_available()
            && (!self.only_passing || instance.health() == Health::Passing)
            && self.service_meta.iter().all(has_meta)
            && (tags.is_empty() || matches_tags(instance, tags))
    }

    fn matches_node(
        &self,
        instance: &ResolvedInstance,
        record: &impl Fn(&InstanceKey) -> Option<ResolvedInstance>,
    ) -> bool {
        if self.node_meta.is_empty() {
            return true;
        }
        if instance.origin().is_some() {
            // A local node with the same name may be another host.
            let copied = Attributes::of(instance).unwrap_or_default().node_meta;
            return self.node_meta.iter().all(|(key, value)| {
                copied.get(key) == Some(value) || (key.as_str(), value.as_str()) == discovery::AGENT_META
            });
        }
        let key = attributes::node_key(&ServiceId::of(instance).node).ok();
        let node = key.as_ref().and_then(record);
        let external = node.filter(|node| discovery::node_address(node).is_some());
        self.node_meta.iter().all(|(key, value)| match &external {
            Some(node) => has_metadata(node, key, value),
            None => (key.as_str(), value.as_str()) == discovery::AGENT_META,
        })
    }
}
