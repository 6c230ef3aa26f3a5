//! Lists that can be long. After a change, only the changed parts are rendered and filtered again.

use std::{collections::BTreeSet, sync::Arc};

use quorate_consul_mapping::{
    attributes::{NODES, SERVICES, ServiceId},
    names,
};
use quorate_model::{InstanceKey, ResolvedInstance, Revision, ServiceKey, WatchScope};
use serde_json::Value as Json;

use super::{
    cache::{Previous, Rendered},
    catalog::{listed_node, nodes},
    rows::{Content, Order, Part, Row, Rows},
};
use crate::{
    call::Call,
    json, lookup,
    mapping::{
        entities::{Check, Node, Service},
        members, shapes,
        view::{self, View, registration},
        weights::WeightUnit,
    },
    refusal::Refusal,
    request::filter::Filter,
};

/// A kind of list. The argument of the request names its service or its status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum List {
    /// All nodes.
    Nodes,
    /// The names of all services with their tags.
    Names,
    /// All checks with a status.
    State,
    /// The registrations of a service.
    Registrations,
    /// The same with their checks.
    Health { is_passing: bool },
    /// The checks of a service.
    Checks,
}

/// Collects the rows that a request selects.
struct Renderer<'a> {
    list: List,
    call: &'a Call,
    view: &'a View,
    filter: &'a Filter,
    unit: WeightUnit,
    rows: Vec<Row>,
    /// The length of the elements in `rows`.
    len: usize,
    /// The node of the last instance, and whether the client may change that. Most neighbours have the same node.
    last_node: Option<(Arc<Node>, bool)>,
}

// === impl List ===

impl List {
    /// The shape of the objects that a filter sees.
    pub(super) fn shape(self) -> &'static Json {
        match self {
            Self::Nodes => &shapes::NODE,
            Self::Names | Self::Registrations => &shapes::CATALOG_SERVICE,
            Self::State | Self::Checks => &shapes::CHECK,
            Self::Health { .. } => &shapes::HEALTH_SERVICE,
        }
    }

    /// Renders the list. Updates the previous rows if the index still has the changes since their revision.
    pub(super) fn render(
        self,
        call: &Call,
        view: &View,
        filter: &Filter,
        previous: Previous<'_>,
    ) -> Result<Rendered, Refusal> {
        let unit = match self {
            Self::Registrations | Self::Health { .. } => WeightUnit::of(&view.service(&call.argument)),
            Self::Nodes | Self::Names | Self::State | Self::Checks => WeightUnit::default(),
        };
        let previous = previous.filter(|(rows, _)| rows.unit == unit);
        let mut renderer = Renderer {
            list: self,
            call,
            view,
            filter,
            unit,
            rows: Vec::new(),
            len: 0,
            last_node: None,
        };
        let update = previous.and_then(|(rows, revision)| Some((rows, self.changed_parts(call, revision)?)));
        let rows = if let Some((previous, parts)) = update {
            for part in parts.iter().take_while(|_| filter.has_time()) {
                renderer.add_part(part)?;
            }
            let Some(rows) = previous.replace(&parts, renderer.rows) else {
                return Ok(Rendered::Unchanged);
            };
            rows
        } else {
            renderer.add_all()?;
            Rows::new(renderer.rows, unit)
        };
        let json = if self == Self::Names {
            call.encode(&rows.tags())?
        } else {
            rows.array(call.parameters.has("pretty"))?
        };
        Ok(Rendered::New(json, has_independent_parts(view).then_some(rows)))
    }

    /// The parts that may have changed after a revision. None if the index no longer has all changes.
    ///
    /// This includes changes that are newer than the view, because the tables of the index already contain them.
    fn changed_parts(self, call: &Call, revision: Revision) -> Option<BTreeSet<Part>> {
        let service = names::encode(&call.argument, false);
        let part_of = |key: &InstanceKey| match self {
            Self::Nodes => None,
            Self::Names => Some(Part::Service(key.service_key())),
            Self::State => Some(Part::Instance(key.clone())),
            Self::Registrations | Self::Health { .. } | Self::Checks => {
                (key.service.as_str().eq_ignore_ascii_case(&service)).then(|| Part::Instance(key.clone()))
            }
        };
        let entries = call.shared.index.entries();
        let mut parts = BTreeSet::new();
        let mut nodes = BTreeSet::new();
        let mut records = BTreeSet::new();
        for change in entries.changes.since(revision)? {
            if change.key.namespace == *NODES {
                records.insert(&change.node);
            } else {
                parts.extend(part_of(&change.key));
            }
            // A node appears and disappears with its services.
            if matches!(self, Self::Nodes | Self::State) {
                nodes.insert(&change.node);
            }
        }
        let on_nodes = records
            .into_iter()
            .flat_map(|node| entries.nodes.get_since(revision, node, None));
        parts.extend(on_nodes.filter_map(part_of));
        parts.extend(nodes.into_iter().cloned().map(Part::Node));
        parts.extend(self.has_members(call).then_some(Part::Members));
        Some(parts)
    }

    /// Whether the list contains the service of the members.
    fn has_members(self, call: &Call) -> bool {
        match self {
            Self::Nodes | Self::State => false,
            Self::Names => true,
            Self::Registrations | Self::Health { .. } | Self::Checks => {
                call.argument.eq_ignore_ascii_case(members::SERVICE)
            }
        }
    }
}

/// Whether the rows of an instance depend only on it and on the record of its node. Otherwise, they also depend on the
/// services that the client may register, which the index does not follow: see [`View::visible_node`].
fn has_independent_parts(view: &View) -> bool {
    let scope = WatchScope::Namespace(SERVICES.clone());
    view.0.readable().covers(&scope) || !view.0.may_register_any()
}

// === impl Renderer ===

impl Renderer<'_> {
    fn add_all(&mut self) -> Result<(), Refusal> {
        let call = self.call;
        let view = self.view;
        let filter = self.filter;
        match self.list {
            List::Nodes | List::State => {
                for node in nodes(call, view).take_while(|_| filter.has_time()) {
                    self.add_node_with_services(&Arc::new(node))?;
                }
            }
            List::Names => view.0.services(&SERVICES).for_each(|key| self.add_name(key)),
            List::Registrations | List::Health { .. } | List::Checks => {
                for instance in view.service(&call.argument).iter().take_while(|_| filter.has_time()) {
                    self.add_instance(instance)?;
                }
            }
        }
        if self.list.has_members(call) {
            self.add_members()?;
        }
        Ok(())
    }

    fn add_part(&mut self, part: &Part) -> Result<(), Refusal> {
        let call = self.call;
        let view = self.view;
        match part {
            Part::Node(name) => listed_node(call, view, name).map_or(Ok(()), |node| self.add_node(&node)),
            Part::Instance(key) => view.instance(key).map_or(Ok(()), |found| self.add_instance(&found)),
            Part::Service(key) => {
                self.add_name(key);
                Ok(())
            }
            Part::Members => self.add_members(),
        }
    }

    fn add_node_with_services(&mut self, node: &Arc<Node>) -> Result<(), Refusal> {
        self.add_node(node)?;
        if self.list == List::State {
            let services = lookup::services_on(self.call, self.view, &node.name, None).into_iter();
            for instance in services.chain(lookup::copies_on(self.call, self.view, &node.name)) {
                self.add_service(&Part::Instance(instance.key().clone()), &registration(&instance, node))?;
            }
        }
        Ok(())
    }

    fn add_node(&mut self, node: &Node) -> Result<(), Refusal> {
        if !self.call.parameters.accepts_node(node) {
            return Ok(());
        }
        let part = Part::Node(node.name.clone());
        if self.list == List::Nodes {
            return self.add(&part, [&node.name, "", ""], &node.to_json());
        }
        (node.checks.iter()).try_for_each(|check| self.add_check(&part, check, node, None))
    }

    fn add_instance(&mut self, instance: &ResolvedInstance) -> Result<(), Refusal> {
        let service = self.service(instance);
        self.add_service(&Part::Instance(instance.key().clone()), &service)
    }

    fn add_members(&mut self) -> Result<(), Refusal> {
        let services = members::services(&self.call.members(), self.view);
        if self.list != List::Names {
            return (services.iter()).try_for_each(|service| self.add_service(&Part::Members, service));
        }
        if services.iter().any(|service| self.counts_for_name(service)) {
            self.add_tags(Part::Members, members::SERVICE, BTreeSet::new());
        }
        Ok(())
    }

    fn add_service(&mut self, part: &Part, service: &Service) -> Result<(), Refusal> {
        let is_accepted = if self.list == List::State {
            self.call.parameters.accepts_node(&service.node)
        } else {
            self.call.parameters.accepts_service(service)
        };
        if !is_accepted {
            return Ok(());
        }
        let order = [&*service.node.name, "", &service.id];
        match self.list {
            List::Registrations => self.add(part, order, &service.catalog_json()),
            List::Health { is_passing } if !is_passing || service.is_passing() => {
                self.add(part, order, &service.health_json())
            }
            List::State | List::Checks => {
                (service.checks.iter()).try_for_each(|check| self.add_check(part, check, &service.node, Some(service)))
            }
            List::Health { .. } | List::Nodes | List::Names => Ok(()),
        }
    }

    fn add_check(&mut self, part: &Part, check: &Check, node: &Node, service: Option<&Service>) -> Result<(), Refusal> {
        if self.list == List::State && !["any", check.status.as_str()].contains(&self.call.argument.as_str()) {
            return Ok(());
        }
        let order = [&*node.name, &check.id, service.map_or("", |service| &service.id)];
        self.add(part, order, &check.to_json(&node.name, service))
    }

    /// Adds an element if the filter selects it.
    fn add(&mut self, part: &Part, [node, check, service]: [&str; 3], object: &Json) -> Result<(), Refusal> {
        if !self.filter.matches(object) {
            return Ok(());
        }
        let text = json::element(object, self.call.parameters.has("pretty"))?;
        self.len += text.len();
        json::check_len(self.len)?;
        self.rows.push(Row {
            order: Order {
                is_far: self.call.near() != Some(node),
                node: node.into(),
                check: check.into(),
                service: service.into(),
            },
            part: part.clone(),
            content: Content::Element(text),
        });
        Ok(())
    }

    /// Adds the name of a service with the tags of its selected instances, if it has any.
    fn add_name(&mut self, key: &ServiceKey) {
        // Clients repeat this query after every registration, so the usual case translates only the tags.
        let selects_all = self.filter.is_empty() && !self.call.parameters.selects_nodes();
        let mut instances: Vec<_> = self.view.instances_of(key).collect();
        instances.retain(|instance| {
            selects_all || {
                let service = self.service(instance);
                self.counts_for_name(&service)
            }
        });
        if !instances.is_empty() {
            let name = names::decode(key.service.as_str());
            let tags = instances.iter().flat_map(view::tags);
            self.add_tags(Part::Service(key.clone()), &name, tags.collect());
        }
    }

    fn counts_for_name(&self, service: &Service) -> bool {
        self.call.parameters.accepts_node(&service.node)
            && (self.filter.is_empty() || self.filter.matches(&service.catalog_json()))
    }

    fn add_tags(&mut self, part: Part, name: &str, tags: BTreeSet<String>) {
        let order = Order {
            service: name.into(),
            ..Order::default()
        };
        let content = Content::Tags(tags);
        self.rows.push(Row { order, part, content });
    }

    /// An instance as a service on its node, with its effective weights.
    fn service(&mut self, instance: &ResolvedInstance) -> Service {
        let name = ServiceId::of(instance).node;
        let may_change = self.view.may_change(instance.key());
        (self.last_node).take_if(|(node, last_may_change)| node.name != name || *last_may_change != may_change);
        let visible = || (Arc::new(self.view.visible_node(&name, [instance.key()])), may_change);
        Service {
            weights: self.unit.convert(instance.exact_weights()),
            ..registration(instance, &self.last_node.get_or_insert_with(visible).0)
        }
    }
}
