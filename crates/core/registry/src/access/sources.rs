//! Requests about the sources that have created objects with `quorate apply`.

use std::time::Duration;

use quorate_model::{Consistency, FeatureLevel, ObjectName, Permission, SourceName};
use quorate_state::{Command, Effect, State};

use super::{Grants, requests::changed};
use crate::{AccessRequests, Error, WithHeader, route::Retry};

/// A page of objects with their sources, and the last one if more may follow.
pub type SourcePage = (Vec<(ObjectName, Option<SourceName>)>, Option<ObjectName>);

impl AccessRequests<'_> {
    /// Lists the objects that have a source, and all services with settings, as far as the caller may change them.
    pub async fn list_sources(
        self,
        after: Option<ObjectName>,
        time_left: Duration,
    ) -> Result<WithHeader<SourcePage>, Error> {
        // So `apply` fails before its first change.
        (self
            .registry
            .check_level(FeatureLevel::LOGINS, &self.registry.deadline(time_left)))
        .await?;
        let size = self.registry.shared.limits.page_size_max;
        let query = |state: &State, grants: &Grants| {
            let objects = state.listed_objects(after.as_ref(), size, |it| grants.allows(&it.permission().into()));
            let last = objects.last().filter(|_| objects.len() == size).cloned();
            let listed = objects.iter().map(|it| (it.clone(), state.source_of(it).cloned()));
            (listed.collect(), last)
        };
        (self
            .registry
            .read(Permission::Token, Consistency::Linearizable, time_left, query))
        .await
    }

    /// Records the source of an object that exists.
    pub async fn set_source(
        self,
        object: ObjectName,
        source: SourceName,
        time_left: Duration,
    ) -> Result<WithHeader<Effect>, Error> {
        let command = Command::SetSource(object, source);
        let deadline = self.registry.deadline(time_left);
        (self.registry.write(&command, Retry::Idempotent, &deadline, changed)).await
    }
}
