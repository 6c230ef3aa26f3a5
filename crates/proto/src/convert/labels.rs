//! The metadata and tags of large instances.
//!
//! Clients before 0.4.0 reject an instance beyond their limits, so the fields that they know have only a part. A marker
//! in that part shows that it is incomplete, and lets a member refuse a write that would drop the rest.

use std::{collections::HashMap, mem};

use quorate_model::{Instance, InvalidValue, Metadata, Tags, limits};

use super::{InvalidField, field};
use crate::registry as pb;

/// The metadata key and the tag that mark an incomplete field.
const MARKER: &str = "quorate.truncated";

/// The bytes that a text adds to a spec besides its characters.
pub(super) const TEXT_OVERHEAD: usize = 4;

/// Room for the markers, the derived properties of a response, and the additions of a mirror.
pub(super) const MARGIN: usize = 512;

/// The beginnings of the keys that the programs of Quorate need, for example to recognize a copy.
const OWN_PREFIXES: [&str; 5] = ["quorate", "consul.", "eureka.", "k8s-", "agent-file"];

/// Moves the labels beyond the released limits to `more_labels`. Returns the bytes that these limits leave.
pub(super) fn split(instance: &Instance, message: &mut pb::Instance) -> usize {
    let spec = instance.spec();
    let unused = limits::INSTANCE_LEN_MAX.saturating_sub(spec.encoded_len());
    // Without checks of its own, only an added check can show the health of an instance.
    let needs_margin = unused < MARGIN && instance.traffic().impairment.is_some() && message.checks.is_empty();
    if !needs_margin && !spec.is_large() {
        return unused;
    }
    let available = limits::INSTANCE_LEN_MAX - spec.len_without_labels();
    let margin = MARGIN.min(available);
    let mut room = available - margin;
    let more = pb::MoreLabels {
        metadata: split_metadata(spec.metadata(), &mut message.metadata, &mut room),
        tags: split_tags(&mut message.tags, &mut room),
    };
    room += margin;
    if !more.metadata.is_empty() && reserve(&mut room, 2 * TEXT_OVERHEAD + MARKER.len()) {
        message.metadata.insert(MARKER.to_owned(), String::new());
    }
    if !more.tags.is_empty() && reserve(&mut room, TEXT_OVERHEAD + MARKER.len()) {
        message.tags.push(MARKER.to_owned());
        message.tags.sort_unstable();
    }
    message.more_labels = Some(more);
    room
}

fn split_metadata(all: &Metadata, shown: &mut HashMap<String, String>, room: &mut usize) -> HashMap<String, String> {
    let mut entries: Vec<(&str, usize)> = all
        .iter()
        .map(|(key, value)| (key.as_str(), key.as_str().len() + value.as_str().len()))
        .collect();
    let total = entries.iter().map(|(_, len)| 2 * TEXT_OVERHEAD + len).sum();
    let mut rest = HashMap::new();
    if !all.is_large() && !shown.contains_key(MARKER) && reserve(room, total) {
        return rest;
    }
    entries.sort_by_key(|&(key, len)| (!OWN_PREFIXES.iter().any(|own| key.starts_with(own)), len));
    // The marker takes a key, and a mirror up to two for the health and the weights.
    let (mut keys_left, mut len_left) = (limits::METADATA_KEYS_MAX - 3, limits::METADATA_LEN_MAX - MARGIN);
    for (key, len) in entries {
        if key != MARKER && keys_left > 0 && len <= len_left && reserve(room, 2 * TEXT_OVERHEAD + len) {
            keys_left -= 1;
            len_left -= len;
        } else {
            rest.extend(shown.remove_entry(key));
        }
    }
    rest
}

fn split_tags(shown: &mut Vec<String>, room: &mut usize) -> Vec<String> {
    let is_allowed = |tag: &String| tag.len() <= limits::TAG_LEN_MAX && tag != MARKER;
    let total = shown.iter().map(|tag| TEXT_OVERHEAD + tag.len()).sum();
    let mut rest = Vec::new();
    if shown.len() <= limits::TAGS_MAX && shown.iter().all(is_allowed) && reserve(room, total) {
        return rest;
    }
    // Programs select instances by short tags, and the long ones are rules for proxies.
    shown.sort_by_key(String::len);
    for tag in mem::take(shown) {
        if shown.len() < limits::TAGS_MAX - 1 && is_allowed(&tag) && reserve(room, TEXT_OVERHEAD + tag.len()) {
            shown.push(tag);
        } else {
            rest.push(tag);
        }
    }
    rest.sort_unstable();
    rest
}

/// Takes `len` bytes from `room`, if it has them.
pub(super) fn reserve(room: &mut usize, len: usize) -> bool {
    room.checked_sub(len).inspect(|rest| *room = *rest).is_some()
}

/// Moves `more_labels` into the metadata and the tags, which are then whole.
pub fn merge_labels(message: &mut pb::Instance) {
    let Some(more) = message.more_labels.take() else {
        return;
    };
    message.metadata.remove(MARKER);
    message.metadata.extend(more.metadata);
    message.tags.retain(|tag| tag != MARKER);
    message.tags.extend(more.tags);
    message.tags.sort_unstable();
}

/// Parses the metadata of a registration or an update.
pub(crate) fn whole_metadata(entries: HashMap<String, String>) -> Result<Metadata, InvalidField> {
    if entries.contains_key(MARKER) {
        return Err(incomplete("metadata"));
    }
    field::metadata(entries)
}

/// Parses the tags of a registration or an update.
pub(crate) fn whole_tags(texts: Vec<String>) -> Result<Tags, InvalidField> {
    if texts.iter().any(|tag| tag == MARKER) {
        return Err(incomplete("tags"));
    }
    field::tags(texts)
}

fn incomplete(name: &'static str) -> InvalidField {
    let problem = format!(
        "{MARKER} marks a part of the {name} of a large instance, and writing it would remove the rest: read the \
         instance with a client of version 0.4.0 or later"
    );
    InvalidField::new(name, InvalidValue::new(name, problem))
}

#[cfg(test)]
mod tests {
    use quorate_model::{
        ResolvedInstance,
        traffic::{Impairment, Traffic},
    };

    use super::*;
    use crate::request::Update;

    /// An instance with these numbers and lengths of tags and of metadata values.
    fn instance((tags, tag_len): (usize, usize), (keys, value_len): (usize, usize)) -> ResolvedInstance {
        let metadata = (0..keys).map(|number| (format!("k{number:02}"), "v".repeat(value_len)));
        let message = pb::Instance {
            service: "web".to_owned(),
            id: "a".to_owned(),
            endpoints: vec![pb::Endpoint {
                address: "10.0.0.1".to_owned(),
                port: 80,
                protocol: String::new(),
            }],
            health: pb::Health::Passing.into(),
            availability: pb::Availability::Enabled.into(),
            tags: (0..tags).map(|number| format!("{number:0tag_len$}")).collect(),
            metadata: metadata.chain([("quorate-origin".into(), "east".into())]).collect(),
            ..pb::Instance::default()
        };
        message.try_into().unwrap()
    }

    #[test]
    fn released_fields_stay_within_their_limits_and_new_clients_get_everything() {
        for tags in [
            (0, 0),
            (64, 3),
            (65, 3),
            (1, 257),
            (64, 250),
            (64, 256),
            (256, 60),
            (5, 4_096),
        ] {
            for metadata in [(0, 0), (63, 1), (71, 1), (1, 8_171), (1, 16_384), (64, 512)] {
                let found = instance(tags, metadata);
                let impaired = Instance::clone(&found.instance).with_traffic(Traffic {
                    impairment: Some(Impairment::NodeFails),
                    ..Traffic::default()
                });
                let mut message = pb::Instance::from(&ResolvedInstance::without_overrides(impaired));
                let new = ResolvedInstance::try_from(message.clone()).unwrap();
                assert_eq!(new.spec().tags(), found.spec().tags());
                assert_eq!(new.spec().metadata(), found.spec().metadata());

                let more = message.more_labels.take().unwrap_or_default();
                assert_eq!(message.metadata["quorate-origin"], "east");
                assert_eq!(message.metadata.contains_key(MARKER), !more.metadata.is_empty());
                assert_eq!(message.tags.iter().any(|tag| tag == MARKER), !more.tags.is_empty());
                let old = ResolvedInstance::try_from(message).unwrap();
                assert!(!old.spec().is_large(), "{tags:?} {metadata:?}");
            }
        }
    }

    #[test]
    fn update_with_the_part_that_a_released_client_has_read_is_rejected() {
        let read = pb::Instance::from(&instance((120, 9), (64, 9)));
        let tags = pb::update_request::TagSet { tags: read.tags };
        let metadata = pb::update_request::MetadataMap { entries: read.metadata };
        for (tags, metadata) in [(Some(tags), None), (None, Some(metadata))] {
            let request = pb::UpdateRequest {
                service: "web".to_owned(),
                id: "a".to_owned(),
                tags,
                metadata,
                ..pb::UpdateRequest::default()
            };
            let error = Update::try_from(request).unwrap_err().to_string();
            assert!(error.contains("would remove the rest"), "{error}");
        }
    }

    #[test]
    fn filter_has_at_most_16_kib_of_tags() {
        let parse = |count: usize| {
            crate::convert::filter(pb::WatchFilter {
                tags: (0..count).map(|number| format!("{number:0256}")).collect(),
                ..pb::WatchFilter::default()
            })
        };
        assert_eq!(parse(64).unwrap().tags.len(), 64);
        assert!(parse(65).unwrap_err().to_string().contains("limit of 16384"));
    }
}
