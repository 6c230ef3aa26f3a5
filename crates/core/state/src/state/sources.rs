//! The sources that have created objects with `quorate apply`. A record ends with its object.

use std::{collections::BTreeSet, ops::Bound};

use quorate_model::{FeatureLevel, ObjectName, SourceName};

use super::State;
use crate::{Effect, Outcome, Rejection, format::ObjectV1};

impl State {
    /// The source of an object, if it has one.
    pub fn source_of(&self, object: &ObjectName) -> Option<&SourceName> {
        self.sources.get(object)
    }

    /// The objects that have a source, and all services with settings: the first `count` after `after` that are visible.
    pub fn listed_objects(
        &self,
        after: Option<&ObjectName>,
        count: usize,
        is_visible: impl Fn(&ObjectName) -> bool,
    ) -> Vec<ObjectName> {
        let is_listed = |object: &ObjectName| Some(object) > after && is_visible(object);
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        let recorded = self.sources.range::<_, ObjectName>((start, Bound::Unbounded));
        let recorded = recorded.map(|(object, _)| object.clone());
        let settings = self.settings.keys().cloned().map(ObjectName::Service);
        let minimums = self.minimums.keys().cloned().map(ObjectName::Service);
        let mut first: BTreeSet<ObjectName> = recorded.filter(is_listed).take(count).collect();
        first.extend(settings.filter(is_listed).take(count));
        first.extend(minimums.filter(is_listed).take(count));
        first.into_iter().take(count).collect()
    }

    /// Records the source of an object that exists.
    pub(crate) fn set_source(&mut self, object: &ObjectName, source: &SourceName) -> Result<Outcome, Rejection> {
        if !self.has_object(object) {
            let reason = format!("the {object} does not exist");
            return Err(Rejection::AccessChangeRefused { reason });
        }
        let effect = if self.put_source(object, Some(source)).as_ref() == Some(source) {
            Effect::Unchanged
        } else {
            Effect::Changed
        };
        Ok(Outcome::AccessChanged { effect })
    }

    /// Drops the record of an object that a command has removed.
    pub(crate) fn follow_removal(&mut self, object: &ObjectName) {
        if !self.has_object(object) {
            self.put_source(object, None);
        }
    }

    /// Rejects the source of an object that does not exist, or has one already.
    pub(super) fn restore_source(&mut self, object: &ObjectName, source: &SourceName) -> bool {
        let is_valid = self.feature_level >= FeatureLevel::LOGINS && self.has_object(object);
        is_valid && self.put_source(object, Some(source)).is_none()
    }

    /// Returns the previous source.
    fn put_source(&mut self, object: &ObjectName, source: Option<&SourceName>) -> Option<SourceName> {
        let previous = self.sources.remove(object);
        if let Some(previous) = &previous {
            self.remove_from_hash(&ObjectV1::source(object, previous));
        }
        if let Some(source) = source {
            self.add_to_hash(&ObjectV1::source(object, source));
            self.sources.insert(object.clone(), source.clone());
        }
        previous
    }

    fn has_object(&self, object: &ObjectName) -> bool {
        match object {
            ObjectName::Role(name) => self.access.role(name).is_some(),
            ObjectName::Issuer(name) => self.access.logins().issuers().contains_key(name),
            ObjectName::Quota(pattern) => self.quotas.all().contains_key(pattern),
            ObjectName::Service(key) => self.settings.contains_key(key) || self.minimums.contains_key(key),
        }
    }
}
