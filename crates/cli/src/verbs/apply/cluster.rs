//! Reads the objects of the cluster, and changes them.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use quorate_client::{AccessStatus, Client, Error};
use quorate_model::{AnyRule, ClusterAction, ObjectName, Permission, Role, RoleName, ServiceKey, SourceName};

use super::{
    definition::{AsText, Definition, RoleTable, Settings},
    files::Files,
    plan::{Action, Step},
};
use crate::{failure::Failure, verbs::Context};

/// The concurrent requests for the settings of services.
const REQUESTS_MAX: usize = 16;

/// The objects that the caller may change.
#[derive(Debug)]
pub(super) struct Cluster {
    pub(super) definitions: BTreeMap<ObjectName, Definition>,
    pub(super) sources: BTreeMap<ObjectName, SourceName>,
    /// The roles that tokens have.
    pub(super) roles_of_tokens: BTreeSet<RoleName>,
    /// The issuers that have blocked subjects.
    pub(super) with_blocks: BTreeSet<ObjectName>,
    pub(super) access: AccessStatus,
}

impl Cluster {
    /// With `files`, it omits the settings that neither they nor their source have.
    pub(super) async fn read(context: &Context, files: Option<&Files>) -> Result<Self, Failure> {
        let read = Box::pin(Self::request(&context.client, files)).await;
        read.map_err(|error| context.failure(&error))
    }

    pub(super) fn allows(&self, permission: &Permission) -> bool {
        !self.access.enforced || self.access.rules.iter().any(|rule| rule.allows(permission))
    }

    async fn request(client: &Client, files: Option<&Files>) -> Result<Self, Error> {
        let listed = client.list_sources().await?.value;
        let sources = listed
            .iter()
            .filter_map(|it| Some((it.object.clone(), it.source.clone()?)));
        let mut cluster = Self {
            definitions: BTreeMap::new(),
            sources: sources.collect(),
            roles_of_tokens: BTreeSet::new(),
            with_blocks: BTreeSet::new(),
            access: client.check_access().await?.value,
        };
        if cluster.allows(&Permission::Cluster(ClusterAction::ManageAccess)) {
            cluster.add_access(client).await?;
        }
        if cluster.allows(&Permission::Cluster(ClusterAction::Manage)) {
            for quota in client.list_quotas().await?.value {
                let pattern = quota.pattern.parse().map_err(invalid)?;
                (cluster.definitions).insert(ObjectName::Quota(pattern), Definition::Quota(quota.limits.into()));
            }
        }
        let services = listed.into_iter().filter_map(|it| {
            let is_needed =
                |files: &Files| files.objects.contains_key(&it.object) || it.source.as_ref() == Some(&files.source);
            match it.object {
                ObjectName::Service(ref key) if files.is_none_or(is_needed) => Some(settings(client, key.clone())),
                ObjectName::Role(_) | ObjectName::Issuer(_) | ObjectName::Quota(_) | ObjectName::Service(_) => None,
            }
        });
        let services: Vec<_> = stream::iter(services)
            .buffer_unordered(REQUESTS_MAX)
            .try_collect()
            .await?;
        cluster.definitions.extend(services);
        Ok(cluster)
    }

    async fn add_access(&mut self, client: &Client) -> Result<(), Error> {
        let listed = client.list_roles().await?.value;
        for role in listed.iter().filter(|it| *it.name() != RoleName::admin()) {
            let rules = (role.rules().iter().cloned().map(AnyRule::Base))
                .chain(role.key_rules().iter().cloned().map(AnyRule::Keys))
                .chain(role.mirror_rules().iter().cloned().map(AnyRule::Mirror));
            let rules = rules.map(AsText).collect();
            (self.definitions).insert(
                ObjectName::Role(role.name().clone()),
                Definition::Role(RoleTable { rules }),
            );
        }
        for state in client.list_issuers().await?.value {
            let object = ObjectName::Issuer(state.name);
            self.with_blocks
                .extend((!state.blocked.is_empty()).then(|| object.clone()));
            self.definitions.insert(object, Definition::Issuer(state.issuer));
        }
        let tokens = client.list_tokens().await?.value;
        self.roles_of_tokens = tokens.into_iter().flat_map(|token| token.roles).collect();
        Ok(())
    }
}

fn invalid(problem: impl std::fmt::Display) -> Error {
    let message = problem.to_string();
    Error::InvalidArgument { message }
}

async fn settings(client: &Client, key: ServiceKey) -> Result<(ObjectName, Definition), Error> {
    let client = client.with_namespace(key.namespace.clone());
    let client = client.with_consistency(quorate_model::Consistency::Linearizable);
    let config = client.service_config(&key.service).await?.value;
    let settings = Settings {
        settings: config.settings,
        min_available: config.min_available,
    };
    Ok((ObjectName::Service(key), Definition::Service(settings)))
}

pub(super) async fn execute(client: &Client, step: &Step<'_>, source: &SourceName) -> Result<(), Error> {
    if step.action != Action::Adopt {
        write(client, step.object, step.after).await?;
    }
    if step.is_claimed {
        client.set_source(step.object, source).await?;
    }
    Ok(())
}

/// Removes the object unless it has a definition, which is of its own kind.
async fn write(client: &Client, object: &ObjectName, definition: Option<&Definition>) -> Result<(), Error> {
    match (object, definition) {
        (ObjectName::Role(name), Some(Definition::Role(table))) => {
            let rules = table.rules.iter().map(|rule| rule.0.clone()).collect();
            let role = Role::new(name.clone(), rules).map_err(invalid)?;
            Box::pin(client.replace_role(role.into())).await.map(drop)
        }
        (ObjectName::Role(name), _) => client.delete_role(name.clone()).await.map(drop),
        (ObjectName::Issuer(name), Some(Definition::Issuer(issuer))) => client.set_issuer(name, issuer).await.map(drop),
        (ObjectName::Issuer(name), _) => client.delete_issuer(name).await.map(drop),
        (ObjectName::Quota(pattern), Some(Definition::Quota(table))) => {
            client.set_quota(pattern, (*table).into()).await.map(drop)
        }
        (ObjectName::Quota(pattern), _) => client.clear_quota(pattern).await.map(drop),
        (ObjectName::Service(key), definition) => {
            let settings = match definition {
                Some(Definition::Service(settings)) => *settings,
                Some(_) | None => Settings::default(),
            };
            let client = client.with_namespace(key.namespace.clone());
            let setting = client.configure_service(&key.service, settings.patch(), Some(settings.min_available), true);
            setting.await.map(drop)
        }
    }
}
