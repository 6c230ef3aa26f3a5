//! Sorts queries into queues, so that those for existing tags do not wait behind a flood of invented ones.
//!
//! Only the queue depends on the labels, and never the answer. So they may be outdated or incomplete.

use std::{
    collections::HashSet,
    hash::{DefaultHasher, Hash as _, Hasher as _},
};

use quorate_consul_mapping::{attributes::Attributes, tags};
use quorate_model::{ResolvedInstance, Revision, ServiceKey, prepared_query::StoredQuery};
use quorate_registry::{ReadableCatalog, domain_name::Selection};

use super::name::Subject;

/// The labels of a service: several for each of its instances, in about 1 MiB.
const LABELS_MAX: usize = 65_536;

/// The kinds of queries for a service. Each has its own queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum ReadKind {
    Unfiltered,
    KnownLabels,
    UnknownLabels,
    PreparedQuery,
    /// The template that was created at this revision. It also answers invented names.
    Template(Revision),
}

/// The hashes of the tags, versions, zones, protocols and origins of a service.
#[derive(Debug, Default)]
pub(crate) struct Labels(HashSet<u64>);

fn hash(label: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    label.to_lowercase().hash(&mut hasher);
    hasher.finish()
}

/// The tags, the version, the zone, the protocols and the origin of an instance.
pub(crate) fn labels_of(instance: &ResolvedInstance) -> Vec<String> {
    let spec = instance.spec();
    let protocols = spec.endpoints().iter().filter_map(|it| it.protocol.as_ref());
    let mut texts = tags::registered(spec, Attributes::of(instance).as_ref());
    texts.extend(spec.tags().iter().map(ToString::to_string));
    texts.extend(protocols.map(ToString::to_string));
    texts.extend(instance.instance.version().map(ToString::to_string));
    texts.extend(spec.locality().zone.as_ref().map(ToString::to_string));
    texts.extend(instance.origin().map(|it| it.name.as_str().to_owned()));
    texts
}

pub(crate) fn wanted_labels(selection: &Selection) -> impl Iterator<Item = &str> {
    let single = [&selection.version, &selection.zone, &selection.protocol];
    single.into_iter().flatten().chain(&selection.tags).map(String::as_str)
}

impl ReadKind {
    pub(crate) fn of_query(stored: &StoredQuery) -> Self {
        if stored.definition.name.is_prefix() {
            Self::Template(stored.create_revision)
        } else {
            Self::PreparedQuery
        }
    }
}

impl Labels {
    /// Reads all instances of these spellings of a service.
    pub(crate) fn read(catalog: &ReadableCatalog, services: &[ServiceKey]) -> Self {
        let mut labels = HashSet::new();
        for instance in services.iter().flat_map(|key| catalog.instances(key)) {
            labels.extend(labels_of(&instance).iter().map(|text| hash(text)));
            if labels.len() >= LABELS_MAX {
                break;
            }
        }
        Self(labels)
    }

    /// The approximate memory in bytes.
    pub(crate) fn memory(&self) -> usize {
        self.0.capacity() * (size_of::<u64>() + 1)
    }

    /// The kind of a query whose name stands for `service`.
    pub(crate) fn classify(&self, subject: &Subject, service: &str) -> ReadKind {
        let Subject::Service { selections, origin, .. } = subject else {
            return ReadKind::PreparedQuery;
        };
        let selection = selections
            .iter()
            .find(|it| it.service.as_str().eq_ignore_ascii_case(service));
        let mut wanted: Vec<&str> = selection.into_iter().flat_map(wanted_labels).collect();
        if let Some(origin) = origin {
            wanted.push(origin.as_str());
        }
        if wanted.is_empty() {
            ReadKind::Unfiltered
        } else if wanted.iter().all(|label| self.0.contains(&hash(label))) {
            ReadKind::KnownLabels
        } else {
            ReadKind::UnknownLabels
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_model::prepared_query::{QueryDefinition, QueryName};

    use super::*;
    use crate::name;

    #[test]
    fn each_template_has_a_queue_apart_from_other_prepared_queries() {
        let kind = |is_template: bool, revision: u64| {
            ReadKind::of_query(&StoredQuery {
                id: "11111111-1111-4111-8111-111111111111".parse().unwrap(),
                definition: QueryDefinition::new(QueryName::new("web", is_template).unwrap(), None, "{}").unwrap(),
                create_revision: Revision::new(revision),
                modify_revision: Revision::new(revision),
            })
        };
        assert_eq!(kind(false, 1), ReadKind::PreparedQuery);
        assert_ne!(kind(true, 2), ReadKind::PreparedQuery);
        assert_ne!(kind(true, 2), kind(true, 3));
    }

    #[test]
    fn existing_and_invented_tags_have_different_queues() {
        let labels = Labels(HashSet::from([hash("Blue")]));
        for (text, expected) in [
            ("web.service.consul", ReadKind::Unfiltered),
            ("blue.web.service.consul", ReadKind::KnownLabels),
            ("web.service.blue.tag.quorate", ReadKind::KnownLabels),
            ("t1.web.service.consul", ReadKind::UnknownLabels),
            ("web.service.blue.tag.z1.zone.quorate", ReadKind::UnknownLabels),
            ("web.query.consul", ReadKind::PreparedQuery),
        ] {
            let (_, subject) = name::parse(text, "dc1").unwrap();
            assert_eq!(labels.classify(&subject, "Web"), expected, "{text}");
        }
    }
}
