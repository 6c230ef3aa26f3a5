//! Translates metadata in both directions.
//!
//! Eureka allows any keys and values, and has no fields for the zone, the version and the weight.

use std::{borrow::Cow, collections::BTreeMap};

use quorate_model::{
    InvalidValue, Metadata, MetadataKey, MetadataValue, ResolvedInstance, SpecParts, Weight,
    traffic::{HEALTH_KEY, WEIGHTS_KEY},
};
use quorate_registry::ALIASES_KEY;

use crate::attributes::{self, Attributes};

/// Java clients name the class of their map with this key. It is no entry, and a decoder would try to load the class.
pub(crate) const CLASS: &str = "@class";

/// Adds the entries of a client to an instance, and stores the attributes in its metadata.
pub(crate) fn store(
    parts: &mut SpecParts,
    mut attributes: Attributes,
    entries: impl IntoIterator<Item = (String, String)>,
) -> Result<(), InvalidValue> {
    let stored = parts.metadata.iter().map(|(key, value)| (key.clone(), value.clone()));
    let mut stored: BTreeMap<MetadataKey, MetadataValue> = stored.collect();
    for (key, value) in entries.into_iter().filter(|(key, _)| key != CLASS) {
        let valid_key = key.parse::<MetadataKey>().ok().filter(|_| !is_reserved(&key));
        attributes.metadata.remove(&key);
        if let Some(key) = &valid_key {
            stored.remove(key);
        }
        if set_field(parts, &key, &value) {
            continue;
        }
        if let Some((key, value)) = valid_key.zip(value.parse().ok()) {
            stored.insert(key, value);
        } else {
            attributes.metadata.insert(key, value);
        }
    }
    let explain = |error: InvalidValue| {
        let problem = error.problem();
        let key = &*attributes::KEY;
        let problem =
            format!("{problem}. This includes {key}, which has the host name and the URLs: send less metadata");
        InvalidValue::new("metadata", problem)
    };
    stored.insert(attributes::KEY.clone(), attributes.to_text().parse().map_err(explain)?);
    parts.metadata = Metadata::try_from(stored).map_err(explain)?;
    Ok(())
}

/// Sets the field that a key stands for. Returns false if there is none, or if the value does not fit and resets it.
fn set_field(parts: &mut SpecParts, key: &str, value: &str) -> bool {
    match key {
        "zone" => {
            parts.locality.zone = value.parse().ok();
            parts.locality.zone.is_some()
        }
        "version" => {
            parts.version = value.parse().ok();
            parts.version.is_some()
        }
        "weight" => {
            let weight = value.parse().ok();
            parts.weight = weight.unwrap_or_default();
            weight.is_some()
        }
        _ => false,
    }
}

/// The metadata for clients.
pub(crate) fn shown<'a>(
    instance: &'a ResolvedInstance,
    attributes: Option<&'a Attributes>,
) -> BTreeMap<&'a str, Cow<'a, str>> {
    let spec = instance.spec();
    let stored = spec.metadata().iter().filter(|(key, _)| !is_reserved(key.as_str()));
    let stored = stored.map(|(key, value)| (key.as_str(), value.as_str()));
    let others = attributes.into_iter().flat_map(|attributes| &attributes.metadata);
    let others = others.map(|(key, value)| (key.as_str(), value.as_str()));
    let fields = [
        spec.locality().zone.as_ref().map(|zone| ("zone", zone.as_str())),
        spec.version().map(|version| ("version", version.as_str())),
    ];
    let mut shown = BTreeMap::new();
    for (key, value) in others.chain(stored).chain(fields.into_iter().flatten()) {
        shown.insert(key, Cow::from(value));
    }
    shown.remove(CLASS);
    // Also the default: Spring counts a missing weight as 1, which would make a lowered weight the highest one.
    if instance.weight() != Weight::default() || shown.get("weight").is_none_or(|text| text.parse::<Weight>().is_ok()) {
        shown.insert("weight", instance.weight().to_string().into());
    }
    shown
}

/// Whether a front end stores its own data under a key.
fn is_reserved(key: &str) -> bool {
    let consul = quorate_consul_mapping::attributes::KEY;
    [attributes::KEY.as_str(), ALIASES_KEY, consul, WEIGHTS_KEY, HEALTH_KEY].contains(&key)
}
