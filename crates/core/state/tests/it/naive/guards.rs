//! Guards in the naive model. Scopes and counts are computed from all instances each time.

use std::collections::BTreeSet;

use quorate_model::{
    Availability, CheckState, GuardCause, GuardScope, GuardTime, Health, InstanceParts, Lapse, Liveness, LogTime,
    Revision, ServiceKey, ServiceSettings, TokenId,
};
use quorate_state::{Effect, Event, Guard, Outcome};

use super::{Applied, Naive, NaiveFault, NaiveGuard, NaiveGuardState, NaiveLease, instances::shared};

/// Numbers of instances in a scope.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Counted {
    /// Instances with a lease.
    pub(crate) leased: usize,
    /// Lapsed instances that count.
    pub(crate) counted: usize,
}

/// The scopes of an instance.
pub(super) fn scopes_of(instance: &InstanceParts) -> Vec<GuardScope> {
    let service = ServiceKey {
        namespace: instance.key.namespace.clone(),
        service: instance.key.service.clone(),
    };
    let namespace = instance.key.namespace.clone();
    let mut scopes = vec![
        GuardScope::Service(service),
        GuardScope::Namespace(namespace),
        GuardScope::Cluster,
    ];
    scopes.extend(instance.spec.locality().zone.clone().map(GuardScope::Zone));
    scopes
}

impl Naive {
    pub(super) fn log_time(&self) -> LogTime {
        LogTime::from_ms(self.log_time_ms)
    }

    fn guard(&self, scope: &GuardScope) -> Option<NaiveGuardState> {
        let stored = self.guards.iter().find(|stored| stored.scope == *scope);
        stored.map(|stored| stored.state)
    }

    pub(crate) fn raised(&self, scope: &GuardScope) -> Option<Guard> {
        match self.guard(scope)? {
            NaiveGuardState::Raised(guard) => Some(guard),
            NaiveGuardState::Dropped { .. } => None,
        }
    }

    /// Whether a lapse is not aged yet.
    pub(super) fn is_recent(&self, lapse: &Lapse) -> bool {
        (lapse.recent_until.as_ms(), lapse.revision.get()) > self.aging_cursor
    }

    /// Whether a lapse counts in a scope.
    fn counts(&self, scope: &GuardScope, lapse: &Lapse) -> bool {
        let is_recent = self.is_recent(lapse);
        match self.guard(scope) {
            None => is_recent,
            Some(NaiveGuardState::Dropped { revision, .. }) => is_recent && lapse.revision.get() > revision,
            Some(NaiveGuardState::Raised(guard)) => {
                is_suspect_by(&guard, lapse) || is_recent && lapse.revision > guard.counts_from
            }
        }
    }

    fn team_of(&self, instance: &InstanceParts) -> Option<&[String]> {
        Some(self.find_lease(instance.lease?)?.team.as_slice())
    }

    fn guard_token(&self, scope: &GuardScope) -> Option<TokenId> {
        self.guards.iter().find(|stored| stored.scope == *scope)?.token
    }

    fn faults(&self, scope: &GuardScope) -> Vec<NaiveFault> {
        let stored = self.guards.iter().find(|stored| stored.scope == *scope);
        stored.map_or_default(|stored| stored.faults.clone())
    }

    fn is_in_team(&self, instance: &InstanceParts, fault: &NaiveFault) -> bool {
        fault.team.is_some() && self.team_of(instance) == fault.team.as_deref()
    }

    fn covers(&self, fault: &NaiveFault, instance: &InstanceParts) -> bool {
        let (renewed, lapsed, recent_until) = times(instance);
        let was_silent = fault.team.is_none() && renewed <= fault.at_ms && lapsed >= fault.from_ms;
        recent_until > fault.at_ms && (was_silent || self.is_in_team(instance, fault))
    }

    fn applies_to(&self, scope: &GuardScope, instance: &InstanceParts) -> bool {
        let faults = self.faults(scope);
        faults.is_empty() || faults.iter().any(|fault| self.covers(fault, instance))
    }

    fn has_failed(&self, faults: &[NaiveFault], instance: &InstanceParts) -> bool {
        faults.iter().any(|fault| self.is_in_team(instance, fault))
    }

    fn indicates_fault(&self, scope: &GuardScope, includes: &dyn Fn(&InstanceParts) -> bool) -> bool {
        let is_recent = |it: &InstanceParts| includes(it) && it.lapse.is_some_and(|lapse| self.is_recent(&lapse));
        let leased = self.counted_of(scope, includes).leased;
        let recent = self.counted_of(scope, &is_recent).counted;
        recent >= 5 && recent * 100 > leased * 15
    }

    /// The lapsed instances that count in a scope.
    fn lapsed_in(&self, scope: &GuardScope) -> Vec<&InstanceParts> {
        let mut lapsed: Vec<&InstanceParts> = self.instances.iter().collect();
        lapsed.retain(|it| it.lapse.is_some_and(|lapse| self.counts(scope, &lapse)));
        lapsed.retain(|it| scopes_of(it).contains(scope) && self.is_known_to_guards(it));
        lapsed
    }

    /// The start of a new network fault, if the current lapses indicate one.
    fn network_fault(&self, scope: &GuardScope, faults: &[NaiveFault]) -> Option<u64> {
        let now = self.log_time_ms;
        let (mut recent, aged): (Vec<&InstanceParts>, Vec<&InstanceParts>) =
            self.lapsed_in(scope).into_iter().partition(|it| times(it).2 > now);
        for fault in faults {
            let is_later = |it: &InstanceParts| self.is_in_team(it, fault) && times(it).0 > fault.at_ms;
            let later = recent.iter().filter(|it| is_later(it));
            let ttls: Vec<u64> = later.map(|it| times(it).2 - times(it).1).collect();
            let ttl = ttls.iter().copied().max().unwrap_or(0);
            let earlier = aged
                .iter()
                .filter(|it| times(it).2 >= now.saturating_sub(ttl) && self.covers(fault, it));
            if ttls.len() <= 2 * earlier.count() {
                recent.retain(|it| !is_later(it));
            }
        }
        let known = || faults.iter().filter(|fault| fault.team.is_none());
        let current = recent
            .iter()
            .filter(|it| times(it).1 == now && !known().any(|fault| self.covers(fault, it)));
        let from_ms = current.map(|it| times(it).0).min()?;
        recent.retain(|it| times(it).1 >= from_ms);
        let hit: Vec<_> = recent.iter().map(|it| self.team_of(it)).collect();
        let among = self.counted_of(scope, &|it| {
            hit.contains(&self.team_of(it)) || !self.has_failed(faults, it)
        });
        let is_new = known().all(|fault| fault.from_ms != from_ms);
        (is_new && hit.len() >= 5 && hit.len() * 100 > among.leased * 15).then_some(from_ms)
    }

    /// The faults of a guard after the current lapses: at least one.
    fn detect_faults(&self, scope: &GuardScope) -> Vec<NaiveFault> {
        let (mut faults, at_ms) = (self.faults(scope), self.log_time_ms);
        let fault = |team: Option<Vec<String>>, from_ms: u64| NaiveFault { at_ms, team, from_ms };
        let mut current = self.lapsed_in(scope);
        current.retain(|it| times(it).1 == at_ms && times(it).2 > at_ms);
        let mut teams: Vec<&[String]> = current.iter().filter_map(|it| self.team_of(it)).collect();
        teams.sort_unstable();
        teams.dedup();
        teams.retain(|team| faults.iter().all(|it| it.team.as_deref() != Some(*team)));
        teams.retain(|team| self.indicates_fault(scope, &|it| self.team_of(it) == Some(*team)));
        let network = self.network_fault(scope, &faults);
        faults.extend(network.map(|from_ms| fault(None, from_ms)));
        faults.extend(teams.into_iter().map(|team| fault(Some(team.to_vec()), 0)));
        if network.is_none() && self.faults(scope).is_empty() {
            faults.push(fault(None, 0));
        }
        faults
    }

    fn lasting_faults(&self, scope: &GuardScope) -> Vec<NaiveFault> {
        let lasts = |fault: &NaiveFault, least: usize, among: Counted| {
            let covered = self.counted_of(scope, &|it| self.covers(fault, it)).counted;
            covered >= least && covered * 10 >= among.leased
        };
        let mut faults = self.faults(scope);
        faults.retain(|fault| {
            fault.team.is_none() || lasts(fault, 1, self.counted_of(scope, &|it| self.is_in_team(it, fault)))
        });
        let others = self.counted_of(scope, &|it| !self.has_failed(&faults, it));
        faults.retain(|fault| fault.team.is_some() || lasts(fault, 5, others));
        let mut recent = self.lapsed_in(scope);
        recent.retain(|it| it.lapse.is_some_and(|lapse| self.is_recent(&lapse)));
        if faults.is_empty() && recent.len() >= 5 && recent.len() * 10 >= self.counted(scope).leased {
            return self.faults(scope);
        }
        faults
    }

    fn set_faults(&mut self, now: Revision, scope: &GuardScope, faults: Vec<NaiveFault>) -> Event {
        let Some((mut guard, last)) = self.raised(scope).zip(faults.last()) else {
            return self.drop_raised(now, scope);
        };
        guard.drops_at = end_of(last);
        self.put_guard(scope, Some(NaiveGuardState::Raised(guard)), self.guard_token(scope));
        self.guards.last_mut().expect("it was just added").faults = faults;
        let scope = scope.clone();
        Event::GuardRaised { scope, guard }
    }

    fn causing_lease(&self, scope: &GuardScope) -> Option<&NaiveLease> {
        let lapsed = self.lapsed_in(scope).into_iter();
        let leases: Vec<&NaiveLease> = lapsed.filter_map(|it| self.find_lease(it.lease?)).collect();
        let causing = leases.iter().copied().filter(|record| {
            !record.team.is_empty() && 2 * leases.iter().filter(|it| it.team == record.team).count() > leases.len()
        });
        causing.min_by_key(|record| record.token)
    }

    pub(crate) fn counted(&self, scope: &GuardScope) -> Counted {
        Counted {
            leased: self.counted_of(scope, &|_| true).leased,
            counted: self.counted_of(scope, &|it| self.applies_to(scope, it)).counted,
        }
    }

    fn counted_of(&self, scope: &GuardScope, includes: &dyn Fn(&InstanceParts) -> bool) -> Counted {
        let leased = self.instances.iter().filter(|instance| instance.lease.is_some());
        let leased = leased.filter(|instance| self.is_known_to_guards(instance) && includes(instance));
        let in_scope = leased.filter(|instance| scopes_of(instance).contains(scope));
        let counts = |instance: &&InstanceParts| instance.lapse.is_some_and(|lapse| self.counts(scope, &lapse));
        Counted {
            leased: in_scope.clone().count(),
            counted: in_scope.filter(counts).count(),
        }
    }

    /// The liveness of an instance, including guards.
    pub(super) fn liveness(&self, instance: &InstanceParts) -> Liveness {
        let Some(lapse) = instance.lapse else {
            return if instance.lease.is_some() {
                Liveness::Live
            } else {
                Liveness::Persistent
            };
        };
        let scopes = scopes_of(instance)
            .into_iter()
            .filter(|scope| self.applies_to(scope, instance));
        let mut guards = scopes.filter_map(|scope| self.raised(&scope));
        let is_needed = self.level < 5 || self.lacks_live_instances(&instance.key.service_key());
        let returns =
            |guard: Guard| is_suspect_by(&guard, &lapse) && (is_needed || guard.cause == GuardCause::Operator);
        if self.is_known_to_guards(instance) && guards.any(returns) {
            Liveness::Suspect
        } else {
            Liveness::Lapsed
        }
    }

    /// Applies a change that can decide whether services need their suspect instances. Adds an event without a change
    /// for the first instance of each such service.
    pub(super) fn with_failover_events(&mut self, change: impl FnOnce(&mut Self) -> Applied) -> Applied {
        let before = self.services_without_suspects();
        let (outcome, mut events) = change(self);
        for service in before.symmetric_difference(&self.services_without_suspects()) {
            let instances = self.instances.iter().filter(|it| it.key.service_key() == *service);
            let first = instances.min_by_key(|it| &it.key).expect("a service has an instance");
            events.push(Event::Put {
                instance: shared(first),
                previous: Some(shared(first)),
            });
        }
        (outcome, events)
    }

    /// The services that have enough live instances, while a guard of theirs or of any zone is raised.
    fn services_without_suspects(&self) -> BTreeSet<ServiceKey> {
        let is_guarded = |instance: &&InstanceParts| {
            let mut raised = self.guards.iter().filter(|it| self.raised(&it.scope).is_some());
            raised.any(|it| matches!(it.scope, GuardScope::Zone(_)) || scopes_of(instance).contains(&it.scope))
        };
        let guarded = self.instances.iter().filter(is_guarded).map(|it| it.key.service_key());
        guarded
            .filter(|service| self.level >= 5 && !self.lacks_live_instances(service))
            .collect()
    }

    fn lacks_live_instances(&self, service: &ServiceKey) -> bool {
        let gets_traffic = |instance: &&InstanceParts| {
            instance.key.service_key() == *service
                && instance.lapse.is_none()
                && self.effective_state(instance).gets_traffic(&shared(instance))
        };
        let minimum = self.settings_of(&GuardScope::Service(service.clone())).protect_minimum;
        self.instances.iter().filter(gets_traffic).count() < usize::from(minimum.get()).max(1)
    }

    fn settings_of(&self, scope: &GuardScope) -> ServiceSettings {
        let GuardScope::Service(service) = scope else {
            return ServiceSettings::default();
        };
        let stored = self.settings.iter().find(|stored| stored.0 == *service);
        stored.map_or(ServiceSettings::default(), |stored| stored.1)
    }

    fn share_percent(&self, scope: &GuardScope) -> usize {
        usize::from(self.settings_of(scope).guard_share.as_percent())
    }

    /// Whether lapses have left a service with fewer instances than its minimum or, at level 0, with none of several.
    fn is_below_minimum(&self, scope: &GuardScope) -> bool {
        if !matches!(scope, GuardScope::Service(_)) {
            return false;
        }
        let in_scope = self
            .instances
            .iter()
            .filter(|instance| scopes_of(instance).contains(scope) && self.is_known_to_guards(instance));
        let usable: Vec<_> = in_scope
            .filter(|instance| {
                self.effective_state(instance).availability == Availability::Enabled && is_healthy(instance)
            })
            .collect();
        let live = usable.iter().filter(|instance| instance.lapse.is_none()).count();
        let lapsed = usable.iter().filter_map(|instance| instance.lapse);
        let lapsed_count = lapsed.filter(|lapse| self.counts(scope, lapse)).count();
        let minimum = usize::from(self.settings_of(scope).protect_minimum.get());
        let is_emptied = self.level == 0 && live == 0 && lapsed_count >= 2;
        let is_below_minimum = live < minimum && lapsed_count > 0;
        is_emptied || is_below_minimum
    }

    /// The sequences of these tests are too short to reach the limit of guards.
    pub(super) fn raise_if_needed(&mut self, now: Revision, scope: &GuardScope) -> Option<Event> {
        if self.raised(scope).is_some() {
            let known = Some(self.faults(scope)).filter(|known| !known.is_empty())?;
            let faults = self.detect_faults(scope);
            return (faults != known).then(|| self.set_faults(now, scope, faults));
        }
        let Counted { leased, counted } = self.counted(scope);
        let cause = if counted >= 5 && counted * 100 > leased * self.share_percent(scope) {
            GuardCause::Share
        } else if self.is_below_minimum(scope) {
            GuardCause::Floor
        } else {
            return None;
        };
        let token = self.causing_lease(scope).and_then(|it| it.token);
        let event = self.raise(now, scope, cause, GuardTime::default(), token);
        let has_team = |it: &InstanceParts| self.team_of(it).is_some_and(|team| !team.is_empty());
        if matches!(scope, GuardScope::Service(_)) || self.counted_of(scope, &has_team).leased == 0 {
            return Some(event);
        }
        Some(self.set_faults(now, scope, self.detect_faults(scope)))
    }

    fn raise(
        &mut self,
        now: Revision,
        scope: &GuardScope,
        cause: GuardCause,
        lasts: GuardTime,
        token: Option<TokenId>,
    ) -> Event {
        let mut guard = Guard {
            revision: now,
            raised_at: self.log_time(),
            drops_at: self.log_time().plus_ms(lasts.as_ms()),
            cause,
            counts_from: Revision::ZERO,
        };
        match self.guard(scope) {
            None => {}
            Some(NaiveGuardState::Dropped { revision, .. }) => guard.counts_from = Revision::new(revision),
            Some(NaiveGuardState::Raised(before)) => {
                guard = Guard {
                    drops_at: guard.drops_at,
                    cause,
                    ..before
                };
            }
        }
        self.put_guard(scope, Some(NaiveGuardState::Raised(guard)), token);
        Event::GuardRaised {
            scope: scope.clone(),
            guard,
        }
    }

    fn put_guard(&mut self, scope: &GuardScope, state: Option<NaiveGuardState>, token: Option<TokenId>) {
        self.guards.retain(|stored| stored.scope != *scope);
        let scope = scope.clone();
        self.guards.extend(state.map(|state| NaiveGuard {
            faults: vec![],
            scope,
            state,
            token,
        }));
    }

    fn drop_raised(&mut self, now: Revision, scope: &GuardScope) -> Event {
        let dropped = NaiveGuardState::Dropped {
            revision: now.get(),
            at_ms: self.log_time_ms,
        };
        self.put_guard(scope, Some(dropped), self.guard_token(scope));
        Event::GuardDropped { scope: scope.clone() }
    }

    pub(super) fn raise_by_operator(&mut self, now: Revision, scope: &GuardScope, lasts: GuardTime) -> Applied {
        let drops_at = self.log_time().plus_ms(lasts.as_ms());
        let is_unchanged = |guard: Guard| (guard.cause, guard.drops_at) == (GuardCause::Operator, drops_at);
        if self.raised(scope).is_some_and(is_unchanged) {
            let effect = Effect::Unchanged;
            return (Outcome::GuardRaised { effect }, vec![]);
        }
        let event = self.raise(now, scope, GuardCause::Operator, lasts, self.sender_token);
        let effect = Effect::Changed;
        (Outcome::GuardRaised { effect }, vec![event])
    }

    pub(super) fn drop_by_operator(&mut self, now: Revision, scope: &GuardScope) -> Applied {
        let existed = self.raised(scope).is_some();
        let events = if existed {
            vec![self.drop_raised(now, scope)]
        } else {
            vec![]
        };
        (Outcome::GuardDropped { existed }, events)
    }

    /// Appends the events of guards that can be dropped after `events`.
    pub(super) fn with_dropped_guards(&mut self, now: Revision, mut events: Vec<Event>) -> Vec<Event> {
        let mut affected = vec![];
        for event in &events {
            let (before, after) = match event {
                Event::Put { instance, previous } => (previous.clone(), Some(instance.clone())),
                Event::Delete { previous } => (Some(previous.clone()), None),
                Event::OverrideSet { .. }
                | Event::OverrideCleared { .. }
                | Event::GuardRaised { .. }
                | Event::GuardDropped { .. }
                | Event::Key(_) => (None, None),
            };
            for instance in before.iter().chain(&after) {
                affected.extend(scopes_of(&(**instance).clone().into_parts()));
            }
        }
        affected.sort();
        affected.dedup();
        for scope in affected {
            let Some(cause) = self.raised(&scope).map(|guard| guard.cause) else {
                continue;
            };
            let known = self.faults(&scope);
            if !known.is_empty() {
                let faults = self.lasting_faults(&scope);
                events.extend((faults != known).then(|| self.set_faults(now, &scope, faults)));
                continue;
            }
            let Counted { leased, counted } = self.counted(&scope);
            let share = self.share_percent(&scope);
            let is_recovered = if cause == GuardCause::Floor && self.level > 0 {
                counted < 5 || counted * 100 <= leased * share
            } else {
                counted == 0 || counted * 300 < leased * share * 2
            };
            if cause != GuardCause::Operator && is_recovered && !self.is_below_minimum(&scope) {
                events.push(self.drop_raised(now, &scope));
            }
        }
        events
    }

    /// Drops expired guards, and deletes old records of dropped guards. Returns the number of both.
    pub(super) fn drop_due_guards(&mut self, now: Revision, events: &mut Vec<Event>) -> usize {
        let time = self.log_time();
        let mut due: Vec<_> = self
            .guards
            .iter()
            .filter(|stored| deadline(stored) <= time)
            .filter(|stored| self.raised(&stored.scope).is_some() || deadline(stored).as_ms() <= self.aging_cursor.0)
            .cloned()
            .collect();
        due.sort_by_key(|stored| (deadline(stored), stored.scope.clone()));
        for stored in &due {
            match stored.state {
                NaiveGuardState::Raised(_) => {
                    let faults = stored.faults.iter().filter(|fault| end_of(fault) > time);
                    events.push(self.set_faults(now, &stored.scope, faults.cloned().collect()));
                }
                NaiveGuardState::Dropped { .. } => self.put_guard(&stored.scope, None, None),
            }
        }
        due.len()
    }

    /// From when the time until expiry restarts for a lease with these instances that lapsed at `revision`.
    pub(super) fn expiry_restart(&self, instances: &[&InstanceParts], revision: Revision) -> Option<LogTime> {
        let instances = instances.iter().filter(|instance| self.is_known_to_guards(instance));
        let scopes = instances.flat_map(|it| {
            scopes_of(it)
                .into_iter()
                .filter(move |scope| self.applies_to(scope, it) || self.has_failed(&self.faults(scope), it))
        });
        let restarts = scopes.filter_map(|scope| match self.guard(&scope)? {
            NaiveGuardState::Raised(_) => Some(self.log_time()),
            NaiveGuardState::Dropped {
                revision: dropped,
                at_ms,
            } => (revision.get() <= dropped).then(|| LogTime::from_ms(at_ms)),
        });
        restarts.max()
    }
}

/// When a guard drops at the latest, or its record is deleted.
pub(super) fn deadline(stored: &NaiveGuard) -> LogTime {
    match stored.state {
        NaiveGuardState::Raised(guard) => stored.faults.first().map_or(guard.drops_at, end_of),
        NaiveGuardState::Dropped { at_ms, .. } => LogTime::from_ms(at_ms).plus_ms(172_800_000),
    }
}

/// Whether the health of all checks is passing or warning.
fn is_healthy(instance: &InstanceParts) -> bool {
    let is_good = |state: &CheckState| matches!(state.health, Health::Passing | Health::Warning);
    instance.checks.iter().all(is_good)
}

fn is_suspect_by(guard: &Guard, lapse: &Lapse) -> bool {
    lapse.revision > guard.counts_from && lapse.recent_until > guard.raised_at
}

fn end_of(fault: &NaiveFault) -> LogTime {
    LogTime::from_ms(fault.at_ms).plus_ms(600_000)
}

/// The last renewal, the lapse, and until when it is recent. All are 0 without a lapse.
fn times(instance: &InstanceParts) -> (u64, u64, u64) {
    instance.lapse.map_or((0, 0, 0), |lapse| {
        let (at, until) = (lapse.at.as_ms(), lapse.recent_until.as_ms());
        (at.saturating_sub(until.saturating_sub(at)), at, until)
    })
}
