//! Effective states of instances, which result from their leases, overrides, guards and the failover to standby copies.

use std::sync::Arc;

use quorate_model::{EffectiveState, GuardCause, Instance, Liveness, LogTime, Override, traffic::Scale};

use crate::{Guard, Service, guards::ServiceGuards, overrides::ServiceOverrides};

/// Computes the effective states of the instances of one service. Contains the overrides and guards that affect them.
/// Immutable and cheap to clone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EffectiveStates {
    overrides: ServiceOverrides,
    guards: ServiceGuards,
    /// Absent if the service has no standby copies.
    tier: Option<Tier>,
    /// Whether the service has its minimum of live instances, and so needs no demoted copies.
    omits_demoted: bool,
    /// The same for the instances of automatic guards.
    omits_guarded: bool,
    scale: Scale,
    now: LogTime,
}

/// The groups of available instances, in the order of preference. The first group that is not empty serves a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tier {
    LiveLocal,
    LiveStandby,
    SuspectLocal,
    SuspectStandby,
}

// === impl EffectiveStates ===

impl EffectiveStates {
    /// Creates it for the log time `now`.
    pub(crate) fn new(overrides: ServiceOverrides, guards: ServiceGuards, scale: Scale, now: LogTime) -> Self {
        Self {
            overrides,
            guards,
            tier: None,
            omits_demoted: false,
            omits_guarded: false,
            scale,
            now,
        }
    }

    /// Decides which instances serve `service`. Without overrides, that needs no scan while a local instance is live.
    /// Demoted copies, and guarded instances as the last resort, serve only while fewer than `minimum` instances are live, or none.
    pub(crate) fn with_failover(mut self, service: &Service, minimum: usize, is_last_resort: bool) -> Self {
        self.tier = service.has_standby().then(|| self.best_tier(service));
        let is_guarded = is_last_resort && !self.guards.is_empty();
        if (is_guarded || service.has_demoted()) && self.has_live(service, minimum.max(1)) {
            self.omits_demoted = service.has_demoted();
            self.omits_guarded = is_guarded;
        }
        self
    }

    /// Whether at least `required` live instances get traffic.
    fn has_live(&self, service: &Service, required: usize) -> bool {
        let needs_port = service.has_local_with_port();
        if self.overrides.is_empty() && needs_port && self.tier != Some(Tier::LiveStandby) {
            return service.serving() >= required;
        }
        let live = service.instances().filter(|instance| {
            instance.lapse().is_none()
                && (!needs_port || instance.main_endpoint().is_some())
                && self.effective_state(instance).gets_traffic(instance)
        });
        live.take(required).count() == required
    }

    fn best_tier(&self, service: &Service) -> Tier {
        // An instance without a port is of no use to the clients that the standby copies would serve.
        let needs_port = service.has_standby_with_port();
        let possible = match (self.overrides.is_empty(), service.serving()) {
            (true, 0) if needs_port => Tier::LiveStandby,
            (true, 1..) => return Tier::LiveLocal,
            (true, 0) | (false, _) => Tier::LiveLocal,
        };
        let mut best = Tier::SuspectStandby;
        for instance in service.instances() {
            let tier = Tier::of(instance);
            if tier >= best || needs_port && instance.main_endpoint().is_none() {
                continue;
            }
            if self.without_failover(instance).gets_traffic(instance) {
                best = tier;
            }
            if best == possible {
                break;
            }
        }
        best
    }

    /// The instances that serve the service if it has standby copies, and which suspect instances it omits.
    pub(crate) fn failover(&self) -> (Option<Tier>, bool, bool) {
        (self.tier, self.omits_demoted, self.omits_guarded)
    }

    /// Whether both give every instance the same effective state, apart from the remaining time of drains.
    pub fn is_equivalent(&self, other: &Self) -> bool {
        self.overrides == other.overrides
            && self.guards == other.guards
            && (self.failover(), self.scale) == (other.failover(), other.scale)
    }

    /// Whether no override or guard can affect the service, and the service has no standby copies.
    pub(crate) fn is_unaffected(&self) -> bool {
        self.overrides.is_empty() && self.guards.is_empty() && self.tier.is_none() && !self.omits_demoted
    }

    /// Returns the effective state of an instance of the service.
    pub fn effective_state(&self, instance: &Instance) -> EffectiveState {
        let state = self.without_failover(instance);
        if self.omits_demoted && instance.traffic().is_demoted {
            return state.idle();
        }
        match self.tier {
            Some(tier) if instance.is_standby() && Tier::of(instance) > tier => state.idle(),
            // A guard must not delay the failover.
            Some(Tier::LiveStandby) => EffectiveState {
                liveness: instance.liveness(),
                ..state
            },
            Some(_) | None => state,
        }
    }

    fn without_failover(&self, instance: &Instance) -> EffectiveState {
        let mut state = self.overrides.effective_state(instance).scaled(self.scale, instance);
        state.drain_remaining_ms = instance.drains_until().map(|at| at.ms_since(self.now));
        let guard = self.guards.covering(instance);
        if guard.is_some_and(|guard| guard.cause == GuardCause::Operator || !self.omits_guarded) {
            state.liveness = Liveness::Suspect;
        }
        state
    }

    /// The override that disables an instance of the service, if there is one.
    pub fn disabling_override(&self, instance: &Instance) -> Option<&Override> {
        self.overrides.disabling(instance).map(AsRef::as_ref)
    }

    pub(crate) fn shared_disabling_override(&self, instance: &Instance) -> Option<Arc<Override>> {
        self.overrides.disabling(instance).cloned()
    }

    /// The guard that covers the lapse of an instance of the service, if there is one. It keeps the instance suspect,
    /// unless other instances serve the service.
    pub fn covering_guard(&self, instance: &Instance) -> Option<Guard> {
        self.guards.covering(instance)
    }
}

// === impl Tier ===

impl Tier {
    fn of(instance: &Instance) -> Self {
        match (instance.is_standby(), instance.lapse()) {
            (false, None) => Self::LiveLocal,
            (true, None) => Self::LiveStandby,
            (false, Some(_)) => Self::SuspectLocal,
            (true, Some(_)) => Self::SuspectStandby,
        }
    }
}
