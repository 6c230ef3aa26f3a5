//! Marks the services and checks whose ids are on several nodes.
//!
//! A write from another node never finds a marked registration, also when it is the last one with its id: the write
//! may be meant for one that was removed.

use std::collections::BTreeMap;

use quorate_consul_mapping::attributes::{Attributes, ServiceId};
use quorate_model::{InstanceKey, Precondition, ResolvedInstance};

use super::plan::Plan;
use crate::{
    index::{Entries, Table},
    mapping::checks,
};

impl Plan<'_> {
    /// Marks the ids in the `attributes` of a service that another node has too, and marks them there. The first such
    /// service is sufficient: further ones were marked when they were registered.
    pub(super) fn mark_shared_ids(&mut self, key: &InstanceKey, id: &ServiceId, attributes: &mut Attributes) {
        let mut others: BTreeMap<InstanceKey, (ResolvedInstance, Attributes)> = BTreeMap::new();
        let mut mark = |other: ResolvedInstance, change: &dyn Fn(&ServiceId, &mut Attributes)| {
            let id = ServiceId::of(&other);
            let attributes = Attributes::of(&other).unwrap_or_default();
            change(
                &id,
                &mut others.entry(other.key().clone()).or_insert((other, attributes)).1,
            );
        };
        if let Some(other) = self.on_other_node(|entries| &entries.services, &id.id, &id.node) {
            if !attributes.has_shared_id {
                self.require(other.key(), Precondition::Exists);
            }
            attributes.has_shared_id = true;
            mark(other, &|_, attributes| attributes.has_shared_id = true);
        } else {
            self.require_none_added(|set| set.id = key.id.as_str().split_once(':').map(|(_, id)| id.to_owned()));
        }
        // The mark of a service covers its checks with default ids.
        let default_id = checks::default_id(&id.id, None);
        let names = attributes
            .checks
            .keys()
            .map(|name| (name.clone(), checks::id(&id.id, name, attributes)));
        let names: Vec<_> = names.filter(|(_, check)| !check.starts_with(&default_id)).collect();
        for (name, check) in names {
            let Some(other) = self.on_other_node(|entries| &entries.checks, &check, &id.node) else {
                continue;
            };
            mark_check(attributes, &name);
            mark(other, &|id, attributes| {
                mark_check(attributes, &checks::name(&id.id, &check));
            });
        }
        for (other, attributes) in others.values() {
            // Neither a full entry nor a service without space for the mark is a reason to refuse this one.
            if self.has_room_for(other.spec()) {
                let _too_long = self.set_attributes(other, attributes);
            }
        }
    }

    /// A service that the client may change, and that a table lists for an id on another node.
    fn on_other_node(&self, table: fn(&Entries) -> &Table, id: &str, node: &str) -> Option<ResolvedInstance> {
        let entries = self.call.shared.index.entries();
        let keys = table(&entries).get(id, None).filter(|key| self.view.may_change(key));
        self.view
            .instances(keys)
            .find(|other| ServiceId::of(other).node != node)
    }
}

fn mark_check(attributes: &mut Attributes, name: &str) {
    if let Some(check) = attributes.checks.get_mut(name) {
        check.has_shared_id = true;
    }
}
