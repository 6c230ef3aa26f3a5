//! Requests of operators: overrides and service settings.

use std::{sync::Arc, time::Duration};

use quorate_model::{
    AnyOverrideTarget, Consistency, ExpiresAfter, FeatureLevel, MinAvailable, NamespaceName, OverrideSpec, PageRequest,
    Permission, ServiceKey, ServiceName, ServiceSettings, SettingsPatch, VersionOverrideSpec, WatchScope,
};
use quorate_state::{Command, Effect, GovernanceCommand, Outcome};

use super::reads::read_service;
use crate::{CallerRegistry, Error, OverridePage, SettingsSet, WithHeader, route::Retry};

impl CallerRegistry {
    /// Sets an override, and replaces the one with the same target. `force` overrules the minimums of services. Returns
    /// whether anything changed.
    pub async fn set_override(
        &self,
        spec: OverrideSpec,
        expires_after: Option<ExpiresAfter>,
        force: bool,
        time_left: Duration,
    ) -> Result<WithHeader<Effect>, Error> {
        let (deadline, set_at_ms) = (self.shared.deadline(time_left), self.shared.clock.wall_ms());
        let command = if force && self.has_minimums(&deadline).await? {
            governance(GovernanceCommand::ForceOverride {
                spec,
                expires_after,
                set_at_ms,
            })
        } else {
            Command::SetOverride {
                spec,
                expires_after,
                set_at_ms,
            }
        };
        self.write(&command, Retry::NotIdempotent, &deadline, |outcome| {
            effect_of_set(&outcome)
        })
        .await
    }

    /// The same for an override of a version.
    pub async fn set_version_override(
        &self,
        spec: VersionOverrideSpec,
        expires_after: Option<ExpiresAfter>,
        force: bool,
        time_left: Duration,
    ) -> Result<WithHeader<Effect>, Error> {
        let (deadline, set_at_ms) = (self.shared.deadline(time_left), self.shared.clock.wall_ms());
        let command = governance(GovernanceCommand::SetVersionOverride {
            spec,
            expires_after,
            set_at_ms,
            force,
        });
        self.write(&command, Retry::NotIdempotent, &deadline, |outcome| {
            effect_of_set(&outcome)
        })
        .await
    }

    /// Clears an override. With `force`, minimums do not apply. Returns whether the override existed.
    pub async fn clear_override(
        &self,
        target: AnyOverrideTarget,
        force: bool,
        time_left: Duration,
    ) -> Result<WithHeader<bool>, Error> {
        let deadline = self.shared.deadline(time_left);
        let is_forced = force && self.has_level(FeatureLevel::TRAFFIC, &deadline).await?;
        let command = match target {
            target if is_forced => governance(GovernanceCommand::ForceClearOverride(target)),
            AnyOverrideTarget::InstanceOrZone(target) => Command::ClearOverride { target },
            AnyOverrideTarget::Version(target) => governance(GovernanceCommand::ClearVersionOverride(target)),
        };
        self.write(&command, Retry::NotIdempotent, &deadline, |outcome| {
            let Outcome::OverrideCleared { existed } = outcome else {
                return None;
            };
            Some(existed)
        })
        .await
    }

    /// Lists the overrides of a namespace: those that affect any service that the caller may read, or `service`.
    pub async fn list_overrides(
        &self,
        namespace: &NamespaceName,
        service: Option<&ServiceName>,
        page: &PageRequest<AnyOverrideTarget>,
        consistency: Consistency,
        time_left: Duration,
    ) -> Result<WithHeader<OverridePage>, Error> {
        let (size_max, consensus) = (self.shared.limits.page_size_max, &self.shared.consensus);
        let permission = service.map_or(Permission::Token, |service| {
            let (namespace, service) = (namespace.clone(), service.clone());
            read_service(&ServiceKey { namespace, service })
        });
        self.read(permission, consistency, time_left, |state, grants| {
            let readable = grants.readable();
            let after = match &page.after {
                Some(AnyOverrideTarget::InstanceOrZone(target)) => Some(target),
                Some(AnyOverrideTarget::Version(_)) | None => None,
            };
            let all = state.overrides_in(namespace, service, after);
            // An override of a whole namespace affects each of its services.
            let all = all.filter(|current| match WatchScope::from(current.spec.target()) {
                WatchScope::Service(service) => readable.contains(&service),
                WatchScope::Prefix(..) | WatchScope::Namespace(_) => readable.reaches(namespace),
            });
            let versions = state.version_overrides_in(namespace, service);
            let versions = versions.filter(|current| readable.contains(&current.spec.target().service));
            let all = all.map(|it| (it.spec.target().clone(), it));
            let all = all.map(|(target, it)| (AnyOverrideTarget::InstanceOrZone(target), Some(it), None));
            let versions = versions.map(|it| (AnyOverrideTarget::Version(it.spec.target().clone()), None, Some(it)));
            let (found, next) = page.paginate(size_max, all.chain(versions), |(target, ..)| target);
            OverridePage {
                overrides: found.iter().filter_map(|(_, it, _)| it.map(Arc::clone)).collect(),
                versions: found.iter().filter_map(|(.., it)| it.map(Arc::clone)).collect(),
                // The last entry may be old, and the leader knows the current log time.
                now: consensus.log_time().max(state.log_time()),
                next,
            }
        })
        .await
    }

    /// Changes the settings of a service. `reset` restores the defaults first.
    pub async fn set_service_settings(
        &self,
        service: ServiceKey,
        (patch, min_available): (SettingsPatch, Option<MinAvailable>),
        reset: bool,
        time_left: Duration,
    ) -> Result<WithHeader<SettingsSet>, Error> {
        let command = match min_available {
            Some(min_available) => governance(GovernanceCommand::SetMinimum {
                service,
                min_available,
                patch,
                reset,
            }),
            None => Command::SetServiceSettings { service, patch, reset },
        };
        self.write(
            &command,
            Retry::NotIdempotent,
            &self.shared.deadline(time_left),
            |outcome| {
                if let Outcome::MinimumSet {
                    settings,
                    min_available,
                    available,
                    effect,
                } = outcome
                {
                    return Some(SettingsSet {
                        settings,
                        min_available,
                        available,
                        effect,
                    });
                }
                let Outcome::SettingsSet { settings, effect } = outcome else {
                    return None;
                };
                Some(SettingsSet {
                    settings,
                    min_available: MinAvailable::NONE,
                    available: 0,
                    effect,
                })
            },
        )
        .await
    }

    /// Returns the settings of a service and its minimum; the defaults if they were never changed.
    pub async fn get_service_settings(
        &self,
        service: &ServiceKey,
        consistency: Consistency,
        time_left: Duration,
    ) -> Result<WithHeader<(ServiceSettings, MinAvailable)>, Error> {
        self.read(read_service(service), consistency, time_left, |state, _| {
            (state.settings(service), state.min_available(service))
        })
        .await
    }
}

fn governance(command: GovernanceCommand) -> Command {
    Command::Governance(Box::new(command))
}

fn effect_of_set(outcome: &Outcome) -> Option<Effect> {
    let Outcome::OverrideSet { effect, .. } = outcome else {
        return None;
    };
    Some(*effect)
}
