//! The tags of a service, which are a list of any texts in Consul, and a sorted set in an instance.
//!
//! The attributes repeat the list while the instance is small, and otherwise have only its order. Members of 0.4.0 write
//! the same, so a repeated registration at another member is no change.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::{InstanceSpec, InvalidValue, Metadata, SpecParts, Tag, Tags, limits};
use serde::{Deserialize, Serialize};

use crate::attributes::{Attributes, KEY};

/// An element of the list of tags.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum OrderedTag {
    /// The tag of the instance with this index.
    Index(usize),
    /// A repetition, or a text that is no tag of the instance.
    Text(String),
}

/// The tags of a service, as its client has registered them.
pub fn registered(spec: &InstanceSpec, attributes: Option<&Attributes>) -> Vec<String> {
    if let Some(tags) = attributes.and_then(|it| it.tags.clone()) {
        return tags;
    }
    // Each tag appears once, also after another API has changed the set or the order.
    let mut unused: Vec<_> = spec.tags().iter().map(|tag| Some(tag.to_string())).collect();
    let order = attributes.into_iter().flat_map(|it| &it.tag_order);
    let ordered = order.filter_map(|tag| match tag {
        OrderedTag::Index(index) => unused.get_mut(*index)?.take(),
        OrderedTag::Text(text) => Some(text.clone()),
    });
    let mut tags: Vec<String> = ordered.collect();
    tags.extend(unused.into_iter().flatten());
    tags
}

/// Completes `parts` with the metadata, the attributes and the tags of a service.
pub fn to_spec(
    parts: &SpecParts,
    meta: &BTreeMap<String, String>,
    attributes: &Attributes,
    list: &[String],
) -> Result<InstanceSpec, InvalidValue> {
    let mut parts = parts.clone();
    // Spring Cloud Consul sends its zone as metadata.
    let zone = meta.get("zone").and_then(|zone| zone.parse().ok());
    parts.locality.zone = parts.locality.zone.or(zone);
    let build = |set: &[&str], tags: Option<Vec<String>>, tag_order: Vec<OrderedTag>| {
        let attributes = Attributes {
            tags,
            tag_order,
            ..attributes.clone()
        };
        let text = attributes.to_text();
        let max = limits::LARGE_METADATA_VALUE_LEN_MAX;
        if text.len() > max {
            let len = text.len();
            let count = limits::LARGE_TAGS_MAX;
            let each = limits::LARGE_TAG_LEN_MAX;
            let problem = format!(
                "{len} bytes of {KEY} are over the limit of {max}; use at most {count} different tags of {each} bytes, \
                 or shorten notes and addresses"
            );
            return Err(InvalidValue::new("service", problem));
        }
        let mut metadata = meta.clone();
        metadata.insert(KEY.to_owned(), text);
        InstanceSpec::new(SpecParts {
            metadata: Metadata::parse(metadata)?,
            tags: Tags::parse(set.iter().copied())?,
            ..parts.clone()
        })
    };
    let small = sorted_set(list, limits::TAGS_MAX, limits::TAG_LEN_MAX);
    let all = sorted_set(list, limits::LARGE_TAGS_MAX, limits::LARGE_TAG_LEN_MAX);
    let repeated = || (small != list).then(|| list.to_vec());
    match build(&small, repeated(), Vec::new()).ok().filter(|it| !it.is_large()) {
        Some(spec) if small == all => Ok(spec),
        Some(_) => build(&all, repeated(), Vec::new()),
        None => build(&all, None, order(list, &all)),
    }
}

fn sorted_set(list: &[String], count_max: usize, len_max: usize) -> Vec<&str> {
    let set: BTreeSet<&str> = list.iter().map(String::as_str).collect();
    let valid = (set.into_iter()).filter(|tag| tag.len() <= len_max && tag.parse::<Tag>().is_ok());
    valid.take(count_max).collect()
}

fn order(list: &[String], set: &[&str]) -> Vec<OrderedTag> {
    let mut unused: BTreeMap<&str, usize> = set.iter().copied().zip(0..).collect();
    let element = |tag: &String| {
        let index = unused.remove(tag.as_str());
        index.map_or_else(|| OrderedTag::Text(tag.clone()), OrderedTag::Index)
    };
    list.iter().map(element).collect()
}

#[cfg(test)]
mod tests {
    use quorate_model::{Endpoint, InstancePatch};

    use super::*;

    /// The attributes in a spec, as they are stored.
    fn attributes_of(spec: &InstanceSpec) -> Option<Attributes> {
        let (_, text) = spec.metadata().iter().find(|(key, _)| key.as_str() == KEY)?;
        serde_json::from_str(text.as_str()).ok()
    }

    fn list(count: usize, len: usize) -> Vec<String> {
        (0..count).rev().map(|number| format!("{number:0len$}")).collect()
    }

    fn store(list: &[String]) -> InstanceSpec {
        let endpoint = Endpoint {
            address: "10.0.0.1".parse().unwrap(),
            port: "80".parse().unwrap(),
            protocol: None,
        };
        let parts = SpecParts::new(endpoint.into());
        to_spec(&parts, &BTreeMap::new(), &Attributes::default(), list).unwrap()
    }

    fn read(spec: &InstanceSpec) -> Vec<String> {
        registered(spec, attributes_of(spec).as_ref())
    }

    #[test]
    fn long_list_keeps_its_order_its_repetitions_and_invalid_tags() {
        for (count, len) in [(60, 150), (120, 400), (300, 40)] {
            let mut tags = list(count, len);
            tags.extend([String::new(), "a\nb".to_owned(), tags[59].clone()]);
            let spec = store(&tags);
            assert_eq!(spec.tags().len(), count.min(256));
            assert_eq!(read(&spec), tags);
        }
    }

    #[test]
    fn short_list_is_repeated_in_the_attributes() {
        let tags = list(120, 20);
        let spec = store(&tags);
        assert_eq!(spec.tags().len(), 120);
        assert_eq!(attributes_of(&spec).unwrap().tags, Some(tags));
    }

    #[test]
    fn outdated_order_loses_no_tag() {
        for count in [2, 200] {
            let patch = InstancePatch {
                tags: Some(Tags::parse(list(count, 3)).unwrap()),
                ..InstancePatch::default()
            };
            let spec = store(&list(120, 100)).patched(&patch).unwrap();
            assert_eq!(Tags::parse(read(&spec)).ok(), patch.tags);
        }
    }
}
