//! The part of the catalog that a question asks for, whether or not this member has that part.

use std::net::IpAddr;

use hickory_proto::rr::Name;
use quorate_model::ServiceKey;
use quorate_registry::{CallerRegistry, domain_name::Selection};

use crate::{
    labels::wanted_labels,
    name::{Subject, parse_labels, reverse_address},
    templates::Templates,
};

#[derive(Debug)]
pub(crate) enum Wanted {
    Name(Subject),
    /// The instances of a prepared query, if this member can tell them, and the requested name.
    Query(Option<Selection>, String),
    /// The services at an address.
    Address(IpAddr),
}

impl Wanted {
    pub(crate) fn of(name: &Name, datacenter: &str) -> Self {
        if let Some(address) = reverse_address(name) {
            return Self::Address(address);
        }
        let subject = parse_labels(name, datacenter).map_or(Subject::Unknown, |(_, subject)| subject);
        let Subject::Query { name, origin: None } = subject else {
            return Self::Name(subject);
        };
        Self::Query(None, name)
    }

    /// Adds the instances of a prepared query.
    pub(crate) fn with_selection(self, registry: &CallerRegistry, templates: &Templates) -> Self {
        let Self::Query(_, name) = self else {
            return self;
        };
        Self::Query(selection_of(&name, registry, templates), name)
    }

    /// The service in the own catalog, if the name has no part that a client can invent.
    pub(super) fn unfiltered_service(&self, registry: &CallerRegistry) -> Option<ServiceKey> {
        let Self::Name(Subject::Service {
            selections,
            origin: None,
            ..
        }) = self
        else {
            return None;
        };
        let catalog = registry.catalog().ok()?;
        let mut unfiltered = selections.iter().filter(|it| wanted_labels(it).next().is_none());
        unfiltered.find_map(|it| catalog.services_in_any_case(&it.namespace, &it.service).next().cloned())
    }
}

fn selection_of(name: &str, registry: &CallerRegistry, templates: &Templates) -> Option<Selection> {
    let catalog = registry.catalog().ok()?;
    let query = templates.resolve_cheaply(catalog.all_queries().find(name)?, name)?;
    Some(Selection {
        tags: query.required_tags().cloned().collect(),
        ..Selection::new(query.service_key()?.service.as_str())?
    })
}
