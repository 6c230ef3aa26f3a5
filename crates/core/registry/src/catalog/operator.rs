//! Requests of operators: overrides and service settings.

use std::{sync::Arc, time::Duration};

use quorate_model::{
    AnyOverrideTarget, Consistency, ExpiresAfter, MinAvailable, NamespaceName, OverrideSpec, OverrideTarget,
    PageRequest, Permission, ServiceAction, ServiceKey, ServiceName, ServiceSettings, SettingsPatch,
};
use quorate_state::{Command, Effect, Outcome, Service, State};

use super::reads::read_service;
use crate::{CallerRegistry, Error, Header, OverridePage, SettingsSet, WithHeader, route::Retry};

/// The requests with which operators steer traffic.
#[derive(Debug, Clone, Copy)]
pub struct OperatorRequests<'a> {
    pub(crate) registry: &'a CallerRegistry,
}

impl CallerRegistry {
    /// The requests with which operators steer traffic.
    pub fn operator(&self) -> OperatorRequests<'_> {
        OperatorRequests { registry: self }
    }

    /// The header of the current state, for a barrier of a service without a write.
    pub async fn current_header(&self, service: ServiceKey, time_left: Duration) -> Result<Header, Error> {
        let permission = Permission::Service(ServiceAction::Operate, service);
        Ok(self
            .read(permission, Consistency::Linearizable, time_left, |_, _| ())
            .await?
            .header)
    }
}

impl OperatorRequests<'_> {
    /// Sets an override, and replaces the one with the same target. `force` overrules the minimums of services. Returns
    /// whether anything changed.
    pub async fn set_override(
        self,
        spec: OverrideSpec,
        expires_after: Option<ExpiresAfter>,
        force: bool,
        time_left: Duration,
    ) -> Result<WithHeader<Effect>, Error> {
        let deadline = self.registry.shared.deadline(time_left);
        let set_at_ms = self.registry.shared.clock.wall_ms();
        let command = Command::SetOverride {
            spec,
            expires_after,
            set_at_ms,
            force,
        };
        self.registry
            .write(&command, Retry::NotIdempotent, &deadline, |outcome| {
                let Outcome::OverrideSet { effect, .. } = outcome else {
                    return None;
                };
                Some(effect)
            })
            .await
    }

    /// Fails if a new override would match no instance: its target is probably mistyped, and the traffic would stay.
    pub async fn require_match(self, target: &AnyOverrideTarget, time_left: Duration) -> Result<(), Error> {
        let permission = match target.service_key() {
            Some(service) => Permission::Service(ServiceAction::Operate, service),
            None => Permission::Namespace(ServiceAction::Operate, target.namespace().clone()),
        };
        let state = self.registry.shared.consensus.view();
        // The write refuses a caller without the permission.
        if !self.registry.grants(&state).allows(&permission.clone().into()) || matches(&state, target) {
            return Ok(());
        }
        drop(state);
        let current = self
            .registry
            .read(permission, Consistency::Linearizable, time_left, |state, _| {
                matches(state, target)
            });
        if current.await?.value {
            return Ok(());
        }
        let service = target.service().map_or("*", ServiceName::as_str);
        let place = format!("{}/{service}", target.namespace());
        let subject = target.subject();
        let problem = format!(
            "no instance of {place} matches {subject:?}: check the spelling and the namespace, or set the override in advance \
             (`--in-advance`)"
        );
        Err(Error::NoMatch { problem })
    }

    /// Clears an override. With `force`, minimums do not apply. Returns whether the override existed.
    pub async fn clear_override(
        self,
        target: AnyOverrideTarget,
        force: bool,
        time_left: Duration,
    ) -> Result<WithHeader<bool>, Error> {
        let deadline = self.registry.shared.deadline(time_left);
        let command = Command::ClearOverride { target, force };
        self.registry
            .write(&command, Retry::NotIdempotent, &deadline, |outcome| {
                let Outcome::OverrideCleared { existed } = outcome else {
                    return None;
                };
                Some(existed)
            })
            .await
    }

    /// Lists the overrides of a namespace: those that affect any service that the caller may read, or `service`.
    pub async fn list_overrides(
        self,
        namespace: &NamespaceName,
        service: Option<&ServiceName>,
        page: &PageRequest<AnyOverrideTarget>,
        consistency: Consistency,
        time_left: Duration,
    ) -> Result<WithHeader<OverridePage>, Error> {
        let size_max = self.registry.shared.limits.page_size_max;
        let consensus = &self.registry.shared.consensus;
        let permission = service.map_or(Permission::Token, |service| {
            let namespace = namespace.clone();
            let service = service.clone();
            read_service(&ServiceKey { namespace, service })
        });
        self.registry
            .read(permission, consistency, time_left, |state, grants| {
                let readable = grants.readable();
                let all = state.readable_overrides_in(namespace, service, page.after.as_ref(), &readable);
                let (found, next) = page.paginate(size_max, all, |current| current.spec.target());
                OverridePage {
                    overrides: found.into_iter().map(Arc::clone).collect(),
                    // The last entry may be old, and the leader knows the current log time.
                    now: consensus.log_time().max(state.log_time()),
                    next,
                }
            })
            .await
    }

    /// Changes the settings of a service. `reset` restores the defaults first.
    pub async fn set_service_settings(
        self,
        service: ServiceKey,
        (patch, min_available): (SettingsPatch, Option<MinAvailable>),
        reset: bool,
        time_left: Duration,
    ) -> Result<WithHeader<SettingsSet>, Error> {
        let command = Command::SetServiceSettings {
            service,
            patch,
            min_available,
            reset,
        };
        let deadline = self.registry.shared.deadline(time_left);
        self.registry
            .write(&command, Retry::NotIdempotent, &deadline, |outcome| {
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
            })
            .await
    }

    /// Returns the settings of a service and its minimum; the defaults if they were never changed.
    pub async fn get_service_settings(
        self,
        service: &ServiceKey,
        consistency: Consistency,
        time_left: Duration,
    ) -> Result<WithHeader<(ServiceSettings, MinAvailable)>, Error> {
        self.registry
            .read(read_service(service), consistency, time_left, |state, _| {
                (state.settings(service), state.min_available(service))
            })
            .await
    }
}

/// Whether an override with this target exists, or would apply to an instance.
fn matches(state: &State, target: &AnyOverrideTarget) -> bool {
    let is_in_scope = |service: &&Arc<Service>| target.service().is_none_or(|name| service.key().service == *name);
    let mut instances = state
        .services(target.namespace())
        .filter(is_in_scope)
        .flat_map(|it| it.instances());
    let applies = match target {
        AnyOverrideTarget::InstanceOrZone(OverrideTarget::Disable { key } | OverrideTarget::Weight { key }) => {
            state.instance(key).is_some()
        }
        AnyOverrideTarget::InstanceOrZone(OverrideTarget::ZoneOut { zone, .. }) => {
            instances.any(|it| it.spec().locality().zone.as_ref() == Some(zone))
        }
        AnyOverrideTarget::Version(subject) => instances.any(|it| it.version() == Some(&subject.version)),
    };
    applies || (state.overrides_in(target.namespace(), target.service(), None)).any(|it| it.spec.target() == target)
}
