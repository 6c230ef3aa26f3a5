//! Guards: protection against a mass lapse of leases, which is more likely a network fault than the end of so many
//! instances.
//!
//! Each scope has a tally of its leased instances. A lapsed instance counts while its lapse is recent, or, if the guard
//! of the scope is raised, as long as that guard keeps it suspect. This depends on the state alone, so that the tallies
//! can be rebuilt from the instances. The instances of unguarded leases are in no tally, and no guard covers their
//! lapses, which are never recent.
//!
//! If a zone, a namespace or the cluster has leases of a [`Team`], its automatic guard is *confined* to [`Fault`]s.
//! Otherwise one team could keep the dead instances of all others in responses.

mod faults;
mod tally;

use std::{ops::Bound, sync::Arc};

use imbl::{OrdMap, OrdSet};
use quorate_model::{
    GuardCause, GuardScope, Instance, InstanceKey, Lapse, LogTime, NamespaceName, ReadableServices, Revision,
    ServiceKey, ZoneName, limits,
};

use crate::leases::{Team, TeamToken};

use faults::{Cohort, Confinement};
pub(crate) use faults::{Fault, FaultKind};
pub(crate) use tally::{Tally, UsableInstances};

/// A raised guard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Guard {
    /// The revision at which it was raised.
    pub revision: Revision,
    /// Log time at which it was raised.
    pub raised_at: LogTime,
    /// Log time at which it drops at the latest.
    pub drops_at: LogTime,
    /// Why it was raised.
    pub cause: GuardCause,
    /// Instances that lapsed up to this revision are not protected: an earlier guard has already dropped since.
    pub counts_from: Revision,
}

/// State of the guard of a scope.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum GuardState {
    /// The guard is raised.
    Raised(Guard),
    /// The guard was dropped. The record is retained as long as it can postpone the expiry of a lease.
    Dropped { revision: Revision, at: LogTime },
}

/// A raised guard with its scope and tally.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RaisedGuard {
    /// The scope of the guard.
    pub scope: GuardScope,
    /// The guard.
    pub guard: Guard,
    /// Number of suspect instances in the scope.
    pub suspect: usize,
    /// Number of instances in the scope that are attached to leases, other than unguarded ones.
    pub leased: usize,
}

/// The guards and tallies of all scopes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Guards {
    states: OrdMap<GuardScope, GuardState>,
    /// When the state of each guard expires: a raised guard drops, the record of a dropped one is deleted.
    deadlines: OrdSet<(LogTime, GuardScope)>,
    raised: usize,
    /// The services with a raised guard of their own.
    services: OrdSet<ServiceKey>,
    /// The raised guards of zones.
    zones: OrdMap<ZoneName, Guard>,
    /// The faults of the confined guards.
    confined: OrdMap<GuardScope, Confinement>,
    /// The tokens of the leases of lapsed instances.
    lapsed_tokens: OrdMap<InstanceKey, TeamToken>,
    tallies: OrdMap<(GuardScope, Part), Tally>,
}

/// The instances of a scope that a tally counts.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    Whole,
    /// Those whose lease has a token. Not in a service.
    WithToken,
    /// Those of a team. In a service, only the lapsed ones.
    Team(Team),
    /// The lapsed ones of a token.
    Token(TeamToken),
    /// The lapsed ones of a cohort. Not in a service.
    Cohort(Arc<Cohort>),
    /// The same, ordered by the time of the lapse.
    Lapsed(LogTime, Arc<Cohort>),
}

/// The guards that affect the instances of one service. Immutable and cheap to clone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ServiceGuards {
    /// The guards of the service, its namespace and the cluster.
    wide: Vec<(GuardScope, Guard)>,
    /// The guards of all zones. Absent if there are none.
    zones: Option<OrdMap<ZoneName, Guard>>,
    /// Absent unless one of these guards may be confined.
    tokens: Option<GuardTokens>,
}

/// The faults of confined guards, and the tokens of lapsed instances.
#[derive(Debug, Clone, PartialEq, Eq)]
struct GuardTokens {
    confined: OrdMap<GuardScope, Confinement>,
    lapsed: OrdMap<InstanceKey, TeamToken>,
}

/// Position in the sequence of lapses, ordered by when they stop being recent. Lapses up to the cursor have been aged:
/// they no longer count as recent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct AgingCursor {
    /// Until when the last aged lapse was recent.
    pub(crate) until: LogTime,
    /// The revision of that lapse. Lapses with the same revision and time are aged together.
    pub(crate) revision: Revision,
}

/// The scopes of an instance.
pub(crate) fn scopes_of(instance: &Instance) -> impl Iterator<Item = GuardScope> + use<> {
    let zone = instance.spec().locality().zone.clone().map(GuardScope::Zone);
    scopes_of_service(&instance.key().service_key()).into_iter().chain(zone)
}

/// The scopes that all instances of a service have in common.
pub(crate) fn scopes_of_service(service: &ServiceKey) -> [GuardScope; 3] {
    [
        GuardScope::Service(service.clone()),
        GuardScope::Namespace(service.namespace.clone()),
        GuardScope::Cluster,
    ]
}

// === impl AgingCursor ===

impl AgingCursor {
    /// The position of a lapse.
    pub(crate) fn at(lapse: &Lapse) -> Self {
        Self {
            until: lapse.recent_until,
            revision: lapse.revision,
        }
    }

    /// The position after all lapses that are no longer recent at `now`.
    pub(crate) fn end_of(now: LogTime) -> Self {
        Self {
            until: now,
            revision: Revision::new(u64::MAX),
        }
    }

    /// Whether a lapse is still recent.
    pub(crate) fn is_recent(self, lapse: &Lapse) -> bool {
        Self::at(lapse) > self
    }
}

// === impl Guard ===

impl Guard {
    /// Whether an instance with this lapse is suspect, and therefore still returned by default.
    pub(crate) fn covers(&self, lapse: &Lapse) -> bool {
        self.lapsed_after_last_drop(lapse) && self.was_recent(lapse)
    }

    /// Whether the lapse happened after an earlier guard dropped.
    fn lapsed_after_last_drop(&self, lapse: &Lapse) -> bool {
        lapse.revision > self.counts_from
    }

    /// Whether the lapse was recent when the guard was raised.
    fn was_recent(&self, lapse: &Lapse) -> bool {
        lapse.recent_until > self.raised_at
    }
}

// === impl GuardState ===

impl GuardState {
    /// When this state expires.
    fn deadline(&self) -> LogTime {
        match self {
            Self::Raised(guard) => guard.drops_at,
            Self::Dropped { at, .. } => at.plus_ms(limits::REMOVE_AFTER_MS_MAX),
        }
    }

    pub(crate) fn raised(&self) -> Option<&Guard> {
        match self {
            Self::Raised(guard) => Some(guard),
            Self::Dropped { .. } => None,
        }
    }
}

// === impl Guards ===

impl Guards {
    pub(crate) fn states(&self) -> &OrdMap<GuardScope, GuardState> {
        &self.states
    }

    pub(crate) fn state(&self, scope: &GuardScope) -> Option<&GuardState> {
        self.states.get(scope)
    }

    pub(crate) fn raised(&self, scope: &GuardScope) -> Option<&Guard> {
        self.states.get(scope)?.raised()
    }

    /// Number of raised guards.
    pub(crate) fn raised_count(&self) -> usize {
        self.raised
    }

    /// Number of stored guard states, raised or dropped.
    pub(crate) fn len(&self) -> usize {
        self.states.len()
    }

    /// All raised guards in the order of their scopes.
    pub(crate) fn iter_raised(&self) -> impl Iterator<Item = RaisedGuard> {
        let states = self.states.iter();
        states.filter_map(|(scope, state)| Some(self.with_tally(scope, *state.raised()?)))
    }

    /// The scopes of the raised guards that a caller may see, in order. Skips the guards of other services.
    pub(crate) fn visible_scopes<'a>(&'a self, readable: &'a ReadableServices) -> impl Iterator<Item = GuardScope> {
        let next = move |from: Bound<ServiceKey>| {
            self.services
                .range::<_, ServiceKey>((from, Bound::Unbounded))
                .next()
                .cloned()
        };
        let services = readable.select(next).map(GuardScope::Service);
        let zones = self.zones.keys().cloned().map(GuardScope::Zone);
        let wider = self.states.range(GuardScope::Namespace(NamespaceName::lowest())..);
        let wider = wider.filter_map(|(scope, state)| state.raised().map(|_| scope.clone()));
        services.chain(zones.chain(wider).filter(move |scope| readable.shows_guard(scope)))
    }

    pub(crate) fn confined(&self) -> &OrdMap<GuardScope, Confinement> {
        &self.confined
    }

    pub(crate) fn has_confined(&self) -> bool {
        !self.confined.is_empty()
    }

    /// Whether the guard of a scope is raised, and applies to a lapse of a team.
    pub(crate) fn protects(&self, scope: &GuardScope, team: Option<&Team>, lapse: &Lapse) -> bool {
        let own = team.cloned().unwrap_or_default();
        let has_failed = self.faults(scope).iter().any(|fault| fault.team() == Some(&own));
        self.raised(scope).is_some() && (has_failed || self.confined.get(scope).is_none_or(|it| it.covers(lapse, team)))
    }

    /// The guard of a scope with its tally, if it is raised.
    pub(crate) fn find_raised(&self, scope: &GuardScope) -> Option<RaisedGuard> {
        self.raised(scope).map(|guard| self.with_tally(scope, *guard))
    }

    fn with_tally(&self, scope: &GuardScope, guard: Guard) -> RaisedGuard {
        let tally = self.protected_tally(scope);
        RaisedGuard {
            scope: scope.clone(),
            guard,
            suspect: tally.counted,
            leased: tally.leased,
        }
    }

    /// All guard states in order, without borrowing.
    pub(crate) fn into_iter(self) -> impl Iterator<Item = (GuardScope, GuardState)> + Send {
        self.states.into_iter()
    }

    pub(crate) fn tally(&self, scope: &GuardScope) -> Tally {
        self.tally_of(scope, None)
    }

    /// The part of a team in the tally of a scope, or else the whole tally.
    pub(crate) fn tally_of(&self, scope: &GuardScope, team: Option<&Team>) -> Tally {
        let get = |part: Part| self.tallies.get(&(scope.clone(), part)).copied().unwrap_or_default();
        match team {
            None => get(Part::Whole),
            Some(team) if team.roles().is_empty() => get(Part::Whole).without(get(Part::WithToken)),
            Some(team) => get(Part::Team(team.clone())),
        }
    }

    /// The tally of a scope without the lapses that its faults do not cover.
    pub(crate) fn protected_tally(&self, scope: &GuardScope) -> Tally {
        let whole = self.tally(scope);
        self.confined
            .get(scope)
            .map_or(whole, |it| Tally::of(it.suspect, whole.leased))
    }

    /// The team that has more than half of the lapses that count in a scope, and the first of its tokens with some.
    pub(crate) fn majority(&self, scope: &GuardScope) -> Option<TeamToken> {
        let all = self.tally(scope).counted;
        let mut parts = self
            .counted_in(scope)
            .take_while(|(part, _)| !matches!(part, Part::Cohort(_)));
        parts.find_map(|(part, _)| match part {
            Part::Token(token) => (2 * self.tally_of(scope, Some(&token.team)).counted > all).then(|| token.clone()),
            Part::Whole | Part::WithToken | Part::Team(_) | Part::Cohort(_) | Part::Lapsed(..) => None,
        })
    }

    /// The tallies of a scope in which lapses count.
    fn counted_in<'a>(&'a self, scope: &'a GuardScope) -> impl Iterator<Item = (&'a Part, &'a Tally)> {
        let tallies = self.tallies.range((scope.clone(), Part::Whole)..);
        let tallies = tallies.take_while(move |((other, _), _)| other == scope);
        tallies.filter_map(|((_, part), tally)| (tally.counted > 0).then_some((part, tally)))
    }

    /// Whether no instance is counted yet.
    pub(crate) fn has_no_tallies(&self) -> bool {
        self.tallies.is_empty()
    }

    /// When the next guard state expires.
    pub(crate) fn next_deadline(&self) -> Option<LogTime> {
        self.deadlines.get_min().map(|(at, _)| *at)
    }

    /// The scopes of the guard states that have expired at `now`, the oldest first. The record of a dropped guard is
    /// retained until all lapses are aged that it excludes from the tally.
    pub(crate) fn due(&self, now: LogTime, cursor: AgingCursor) -> impl Iterator<Item = &GuardScope> {
        let due = self.deadlines.iter().take_while(move |(at, _)| *at <= now);
        let due = due.filter(move |(at, scope)| *at <= cursor.until || self.raised(scope).is_some());
        due.map(|(_, scope)| scope)
    }

    /// Sets the state of a guard. Returns the previous one. Dropping a guard resets the count of lapsed instances.
    pub(crate) fn set(&mut self, scope: &GuardScope, state: GuardState) -> Option<GuardState> {
        let previous = self.states.insert(scope.clone(), state);
        self.reindex(scope, previous.as_ref(), Some(&state));
        if matches!(state, GuardState::Dropped { .. }) {
            let parts: Vec<_> = self.counted_in(scope).map(|(part, _)| part.clone()).collect();
            for part in parts {
                self.change_tally(&(scope.clone(), part), |tally| (tally.counted, tally.recent) = (0, 0));
            }
        }
        previous
    }

    /// Deletes the state of a guard.
    pub(crate) fn remove_state(&mut self, scope: &GuardScope) -> Option<GuardState> {
        let previous = self.states.remove(scope)?;
        self.reindex(scope, Some(&previous), None);
        Some(previous)
    }

    fn reindex(&mut self, scope: &GuardScope, from: Option<&GuardState>, to: Option<&GuardState>) {
        match (scope, to.and_then(GuardState::raised)) {
            (GuardScope::Service(key), Some(_)) => drop(self.services.insert(key.clone())),
            (GuardScope::Service(key), None) => drop(self.services.remove(key)),
            (GuardScope::Zone(zone), Some(guard)) => drop(self.zones.insert(zone.clone(), *guard)),
            (GuardScope::Zone(zone), None) => drop(self.zones.remove(zone)),
            (GuardScope::Namespace(_) | GuardScope::Cluster, _) => {}
        }
        if let Some(from) = from {
            let deadline = self.deadline(scope, from);
            self.deadlines.remove(&(deadline, scope.clone()));
            self.confined.remove(scope);
            self.raised -= usize::from(from.raised().is_some());
        }
        if let Some(to) = to {
            self.deadlines.insert((to.deadline(), scope.clone()));
            self.raised += usize::from(to.raised().is_some());
        }
    }

    /// Whether a lapse counts in a scope, given the aging cursor. A lapse that is not aged yet when a guard is raised
    /// counts until it is, without being suspect.
    pub(crate) fn counts(&self, scope: &GuardScope, lapse: &Lapse, cursor: AgingCursor) -> bool {
        match self.states.get(scope) {
            Some(GuardState::Raised(guard)) => {
                guard.lapsed_after_last_drop(lapse) && (guard.was_recent(lapse) || cursor.is_recent(lapse))
            }
            Some(GuardState::Dropped { revision, .. }) => lapse.revision > *revision && cursor.is_recent(lapse),
            None => cursor.is_recent(lapse),
        }
    }

    /// Adds an instance to the tallies of its scopes if it is attached to a lease. `token` is that of the lease.
    pub(crate) fn add(&mut self, instance: &Instance, token: Option<TeamToken>, cursor: AgingCursor) {
        self.update_tallies(instance, token.as_ref(), cursor, Tally::add);
        self.count_covered(instance, token.as_ref(), cursor, |count| *count += 1);
        if let Some(token) = instance.lapse().and(token) {
            self.lapsed_tokens.insert(instance.key().clone(), token);
        }
    }

    /// Removes an instance from the tallies of its scopes.
    pub(crate) fn remove(&mut self, instance: &Instance, token: Option<&TeamToken>, cursor: AgingCursor) {
        self.update_tallies(instance, token, cursor, Tally::remove);
        self.count_covered(instance, token, cursor, |count| *count -= 1);
        if instance.lapse().and(token).is_some() {
            self.lapsed_tokens.remove(instance.key());
        }
    }

    fn update_tallies(
        &mut self,
        instance: &Instance,
        token: Option<&TeamToken>,
        cursor: AgingCursor,
        change: impl Fn(&mut Tally, bool, bool, bool),
    ) {
        if instance.lease().is_none() {
            return;
        }
        for scope in scopes_of(instance) {
            let counted = instance.lapse().is_some_and(|lapse| self.counts(&scope, lapse, cursor));
            let lapsed = instance.lapse().is_some();
            let recent = counted && instance.lapse().is_some_and(|lapse| cursor.is_recent(lapse));
            self.change_tallies(scope, token, instance, |tally| change(tally, lapsed, counted, recent));
        }
    }

    /// Updates the tallies when the lapse of an instance stops being recent: from then on it counts only where a guard
    /// covers it.
    pub(crate) fn age(&mut self, instance: &Instance, lapse: &Lapse) {
        let token = self.lapsed_tokens.get(instance.key()).cloned();
        for scope in scopes_of(instance) {
            let counted_as_recent = match self.states.get(&scope) {
                Some(GuardState::Raised(guard)) => guard.lapsed_after_last_drop(lapse),
                Some(GuardState::Dropped { revision, .. }) => lapse.revision > *revision,
                None => true,
            };
            if counted_as_recent {
                let is_covered = self.raised(&scope).is_some_and(|guard| guard.was_recent(lapse));
                self.change_tallies(scope, token.as_ref(), instance, |tally| {
                    tally.recent -= 1;
                    tally.counted -= usize::from(!is_covered);
                });
            }
        }
    }

    /// Changes the tallies of a scope that count an instance.
    fn change_tallies(
        &mut self,
        scope: GuardScope,
        token: Option<&TeamToken>,
        instance: &Instance,
        change: impl Fn(&mut Tally),
    ) {
        let has_lapsed = instance.lapse().is_some();
        if let Some(token) = token.filter(|_| has_lapsed || !matches!(scope, GuardScope::Service(_))) {
            self.change_tally(&(scope.clone(), Part::Team(token.team.clone())), &change);
            if has_lapsed {
                self.change_tally(&(scope.clone(), Part::Token(token.clone())), &change);
            }
        }
        if token.is_some() && !matches!(scope, GuardScope::Service(_)) {
            self.change_tally(&(scope.clone(), Part::WithToken), &change);
        }
        if let Some(lapse) = instance.lapse().filter(|_| !matches!(scope, GuardScope::Service(_))) {
            let cohort = Arc::new(Cohort::of(lapse, token.map(|it| &it.team)));
            self.change_tally(&(scope.clone(), Part::Lapsed(lapse.at, Arc::clone(&cohort))), &change);
            self.change_tally(&(scope.clone(), Part::Cohort(cohort)), &change);
        }
        self.change_tally(&(scope, Part::Whole), change);
    }

    fn change_tally(&mut self, key: &(GuardScope, Part), change: impl FnOnce(&mut Tally)) {
        let tally = match self.tallies.get_mut(key) {
            Some(tally) => tally,
            None => self.tallies.entry(key.clone()).or_default(),
        };
        change(tally);
        if *tally == Tally::default() {
            self.tallies.remove(key);
        }
    }

    /// The guards that affect the instances of a service.
    pub(crate) fn of_service(&self, key: &ServiceKey) -> ServiceGuards {
        if self.raised == 0 {
            return ServiceGuards::default();
        }
        let scopes = scopes_of_service(key).into_iter();
        let mut guards = ServiceGuards {
            wide: scopes
                .filter_map(|scope| self.raised(&scope).copied().map(|guard| (scope, guard)))
                .collect(),
            zones: (!self.zones.is_empty()).then(|| self.zones.clone()),
            tokens: None,
        };
        guards.tokens = (self.has_confined() && !guards.is_empty()).then(|| GuardTokens {
            confined: self.confined.clone(),
            lapsed: self.lapsed_tokens.clone(),
        });
        guards
    }
}

// === impl ServiceGuards ===

impl ServiceGuards {
    /// Whether no guard is raised for the service, its namespace, the cluster or any zone.
    pub(crate) fn is_empty(&self) -> bool {
        self.wide.is_empty() && self.zones.is_none()
    }

    /// The guard that covers the lapse of an instance of the service, if there is one. An operator's guard comes first.
    pub(crate) fn covering(&self, instance: &Instance) -> Option<Guard> {
        let lapse = instance.lapse()?;
        let zone = instance.spec().locality().zone.as_ref();
        let of_zone = zone.and_then(|zone| Some((GuardScope::Zone(zone.clone()), *self.zones.as_ref()?.get(zone)?)));
        let applies = |scope: &GuardScope| {
            self.tokens.as_ref().is_none_or(|tokens| {
                let team = tokens.lapsed.get(instance.key()).map(|token| &token.team);
                tokens.confined.get(scope).is_none_or(|it| it.covers(lapse, team))
            })
        };
        let guards = self.wide.iter().chain(&of_zone);
        let covering = guards.filter_map(|(scope, guard)| (guard.covers(lapse) && applies(scope)).then_some(*guard));
        covering.min_by_key(|guard| guard.cause != GuardCause::Operator)
    }
}
