//! Overrides and settings in the naive model.

use std::sync::Arc;

use quorate_model::{
    AnyOverrideTarget, Availability, EffectiveState, ExpiresAfter, InstanceParts, LogTime, Override, OverrideKind,
    OverrideSpec, OverrideTarget, Revision, ServiceKey, ServiceSettings, SettingsPatch,
};
use quorate_state::{Effect, Event, Outcome};

use super::{Applied, Naive};

impl Naive {
    pub(super) fn set_override(
        &mut self,
        revision: Revision,
        spec: &OverrideSpec,
        expires_after: Option<ExpiresAfter>,
        set_at_ms: u64,
    ) -> Applied {
        let expires_at = expires_after.map(|after| LogTime::from_ms(self.log_time_ms + after.as_ms()));
        let next = Override {
            spec: spec.clone(),
            revision,
            set_at_ms,
            expires_at,
        };
        let index = self
            .overrides
            .iter()
            .position(|current| current.spec.target() == spec.target());
        let previous = index.map(|index| self.overrides[index].clone());
        if let Some(current) = &previous
            && (&current.spec, current.expires_at) == (spec, expires_at)
        {
            let (revision, effect) = (current.revision, Effect::Unchanged);
            return (Outcome::OverrideSet { revision, effect }, vec![]);
        }
        match index {
            Some(index) => self.overrides[index] = next.clone(),
            None => self.overrides.push(next.clone()),
        }
        let event = Event::OverrideSet {
            current: Arc::new(next),
            previous: previous.map(Arc::new),
        };
        let effect = Effect::Changed;
        (Outcome::OverrideSet { revision, effect }, vec![event])
    }

    pub(super) fn clear_override(&mut self, target: &AnyOverrideTarget) -> Applied {
        let events = self.remove_overrides(|current| current.spec.target() == target);
        let existed = !events.is_empty();
        (Outcome::OverrideCleared { existed }, events)
    }

    pub(super) fn expire_overrides(&mut self) -> Applied {
        let now = LogTime::from_ms(self.log_time_ms);
        let events = self.remove_overrides(|current| current.expires_at.is_some_and(|at| at <= now));
        let count = u32::try_from(events.len()).expect("few");
        (Outcome::OverridesExpired { count }, events)
    }

    /// Removes overrides, the oldest first.
    pub(super) fn remove_overrides(&mut self, is_removed: impl Fn(&Override) -> bool) -> Vec<Event> {
        let (mut removed, rest): (Vec<_>, Vec<_>) = self.overrides.drain(..).partition(|current| is_removed(current));
        self.overrides = rest;
        removed.sort_by_key(|current| (current.expires_at, current.spec.target().clone()));
        let cleared = |previous| Event::OverrideCleared { previous };
        removed.into_iter().map(Arc::new).map(cleared).collect()
    }

    pub(super) fn set_settings(&mut self, service: &ServiceKey, patch: &SettingsPatch, reset: bool) -> Applied {
        let index = self.settings.iter().position(|current| current.0 == *service);
        let before = index.map_or(ServiceSettings::default(), |index| self.settings.remove(index).1);
        let start = if reset { ServiceSettings::default() } else { before };
        let settings = start.patched(patch);
        if settings != ServiceSettings::default() {
            self.settings.push((service.clone(), settings));
        }
        let effect = if settings == before {
            Effect::Unchanged
        } else {
            Effect::Changed
        };
        (Outcome::SettingsSet { settings, effect }, vec![])
    }

    /// The effective state of an instance, by a scan of all overrides.
    pub(crate) fn effective_state(&self, instance: &InstanceParts) -> EffectiveState {
        let mut state = EffectiveState {
            availability: instance.availability,
            weight: instance.spec.weight(),
            overrides: self
                .overrides
                .iter()
                .filter(|current| affects(current.spec.target(), instance))
                .map(|current| current.spec.target().kind())
                .collect(),
            liveness: self.liveness(instance),
            drain_remaining_ms: instance
                .drains_until
                .map(|at| at.as_ms().saturating_sub(self.log_time_ms)),
            load: None,
        };
        for current in &self.overrides {
            if !affects(current.spec.target(), instance) {
                continue;
            }
            match current.spec.target().kind() {
                OverrideKind::Disable | OverrideKind::ZoneOut => state.availability = Availability::Disabled,
                OverrideKind::Weight => state.weight = current.spec.weight().expect("it has one"),
            }
        }
        state
    }
}

fn affects(target: &AnyOverrideTarget, instance: &InstanceParts) -> bool {
    let AnyOverrideTarget::InstanceOrZone(target) = target else {
        panic!("these commands override no versions: {target}");
    };
    match target {
        OverrideTarget::Disable { key } | OverrideTarget::Weight { key } => *key == instance.key,
        OverrideTarget::ZoneOut {
            namespace,
            service,
            zone,
        } => {
            *namespace == instance.key.namespace
                && service.as_ref().is_none_or(|service| *service == instance.key.service)
                && instance.spec.locality().zone.as_ref() == Some(zone)
        }
    }
}
