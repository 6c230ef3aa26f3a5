//! Large copies for a target below feature level 4, which refuses a whole write because of one of them.

use std::collections::BTreeMap;

use quorate_client::{Error, Reason};
use quorate_consul_mapping::tags;
use quorate_model::{
    CopyChange, FeatureLevel, InstanceSpec, Metadata,
    traffic::{HEALTH_KEY, WEIGHTS_KEY},
};

use crate::copy::Key;

const REFUSAL: &str =
    "its tags or its metadata need feature level 4: upgrade the target, and run `quorate upgrade finish`";

/// Whether a large copy may be the cause of `error`. Members before 0.4.0 regard it as invalid.
pub(crate) fn may_cause(error: &Error, changes: &[CopyChange]) -> bool {
    matches!(error.reason(), Some(Reason::UpgradePending | Reason::InvalidArgument))
        && changes.iter().flat_map(|it| &it.spec).any(InstanceSpec::is_large)
}

/// Converts the large copies that have a form for older targets. Removes the others, and returns their refusals.
pub(crate) fn reduce(changes: &mut Vec<CopyChange>) -> BTreeMap<Key, String> {
    let mut refused = BTreeMap::new();
    changes.retain_mut(|change| {
        let Some(spec) = change.spec.as_ref().filter(|spec| spec.is_large()) else {
            return true;
        };
        change.spec = small_form(spec);
        if change.spec.is_none() {
            refused.insert((change.service.clone(), change.id.clone()), REFUSAL.to_owned());
        }
        change.spec.is_some()
    });
    refused
}

/// The copy as version 0.3.0 writes it, without the additions of later mirrors. Absent if it would lose a label.
fn small_form(spec: &InstanceSpec) -> Option<InstanceSpec> {
    let mut parts = spec.clone().into_parts();
    let own = (spec.metadata().iter()).filter(|(key, _)| ![HEALTH_KEY, WEIGHTS_KEY].contains(&key.as_str()));
    let meta: BTreeMap<String, String> = own.map(|(key, value)| (key.to_string(), value.to_string())).collect();
    let small = if let Some(mut attributes) = tags::attributes_of(spec) {
        let list = tags::registered(spec, Some(&attributes));
        // Another API may have added tags.
        if !spec.tags().iter().all(|tag| list.iter().any(|it| it == tag.as_str())) {
            return None;
        }
        attributes.node_meta.clear();
        tags::to_spec(&parts, &meta, &attributes, &list, FeatureLevel::MIRRORS)
    } else {
        parts.metadata = Metadata::parse(meta).ok()?;
        InstanceSpec::new(parts)
    };
    small.ok().filter(|small| !tags::is_large(small))
}
