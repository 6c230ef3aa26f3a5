//! The faults to which an automatic guard is confined. Each one starts and ends by itself, so that the lapses of one
//! team neither start nor prolong the protection of another.
//!
//! Tokens with the same roles are a team, also after their revocation, and so are all leases without a token. The guard
//! of a zone, a namespace or the cluster protects these leases and TTL checks:
//!
//! - All of a team that meets the trigger by itself.
//! - Those of any team that were silent when the scope met the trigger, as in a partition, until fewer than 5 are
//!   lapsed. The later lapses of a protected team count for this trigger only if they more than double from one TTL to
//!   the next.
//!
//! The guard of an operator protects the whole scope, and so does that of a scope without tokens.

use std::{collections::BTreeSet, sync::Arc};

use quorate_model::{GuardCause, GuardScope, GuardTime, Instance, Lapse, LogTime, Term, limits};

use super::{AgingCursor, GuardState, Guards, Part, Tally, scopes_of};
use crate::leases::{Team, TeamToken};

/// The faults of each kind in one guard. Each read of a lapsed instance compares it with all of them. A partition of
/// more teams is one network fault.
const FAULTS_MAX: usize = 32;

/// The changes of the leader that a network fault records. After so many, it covers all later lapses.
const RESUMPTIONS_MAX: usize = 8;

/// The recent cohorts that the detection examines for each entry. With more, it uses the tallies of the teams.
const COHORTS_MAX: usize = 1_024;

/// A mass lapse.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Fault {
    /// When the lapses met the trigger.
    pub(crate) at: LogTime,
    pub(crate) kind: FaultKind,
    /// The term of the detection, or of the last resumption.
    pub(crate) term: Term,
    /// The first lapse in each later term. A new leader may restart all TTLs, so a network fault also covers the leases
    /// that were silent at these times.
    pub(crate) resumed_at: Vec<LogTime>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum FaultKind {
    /// Covers all recent and later lapses of this team.
    Team(Team),
    /// Covers the leases of all teams that were silent between this time and the detection.
    Network(LogTime),
}

/// The lapses that no fault can tell apart.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Cohort {
    recent_until: LogTime,
    at: LogTime,
    team: Team,
}

/// The faults of a guard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Confinement {
    pub(crate) faults: Arc<[Fault]>,
    /// The instances that each fault covers.
    covered: Vec<usize>,
    /// The instances that any fault covers.
    pub(super) suspect: usize,
}

// === impl Cohort ===

impl Cohort {
    pub(super) fn of(lapse: &Lapse, team: Option<&Team>) -> Self {
        Self {
            recent_until: lapse.recent_until,
            at: lapse.at,
            team: team.cloned().unwrap_or_default(),
        }
    }

    /// A lapse is recent for one TTL.
    fn ttl_ms(&self) -> u64 {
        self.recent_until.ms_since(self.at)
    }

    /// The last renewal, or the restart of the TTL by a new leader.
    fn silent_from(&self) -> LogTime {
        LogTime::from_ms(self.at.as_ms().saturating_sub(self.ttl_ms()))
    }
}

// === impl Fault ===

impl Fault {
    pub(crate) fn ends_at(&self) -> LogTime {
        self.at.plus_ms(GuardTime::default().as_ms())
    }

    pub(crate) fn team(&self) -> Option<&Team> {
        match &self.kind {
            FaultKind::Team(team) => Some(team),
            FaultKind::Network(_) => None,
        }
    }

    fn covers(&self, cohort: &Cohort) -> bool {
        cohort.recent_until > self.at
            && match &self.kind {
                FaultKind::Team(team) => cohort.team == *team,
                FaultKind::Network(from) => {
                    (cohort.at >= *from && cohort.silent_from() <= self.at) || self.covers_postponed(cohort)
                }
            }
    }

    fn covers_postponed(&self, cohort: &Cohort) -> bool {
        let silence = cohort.silent_from()..=cohort.at;
        self.resumed_at.iter().any(|at| silence.contains(at))
            || self
                .resumed_at
                .get(RESUMPTIONS_MAX - 1)
                .is_some_and(|last| cohort.at >= *last)
    }

    /// Whether these leases of the failed team were renewed after the detection.
    fn precedes(&self, cohort: &Cohort) -> bool {
        self.team() == Some(&cohort.team) && cohort.silent_from() > self.at
    }

    /// Adds a fault unless it is known, or its kind is at the limit.
    pub(crate) fn record(faults: &mut Vec<Self>, kind: FaultKind, at: LogTime, term: Term) {
        let fault = Self {
            at,
            kind,
            term,
            resumed_at: Vec::new(),
        };
        let alike = faults.iter().filter(|it| it.team().is_some() == fault.team().is_some());
        if alike.count() < FAULTS_MAX && faults.iter().all(|it| it.kind != fault.kind) {
            faults.push(fault);
        }
    }
}

// === impl Confinement ===

impl Confinement {
    pub(super) fn covers(&self, lapse: &Lapse, team: Option<&Team>) -> bool {
        let cohort = Cohort::of(lapse, team);
        self.faults.iter().any(|fault| fault.covers(&cohort))
    }

    fn count(&mut self, cohort: &Cohort, change: impl Fn(&mut usize)) {
        let mut is_covered = false;
        for (fault, count) in self.faults.iter().zip(&mut self.covered) {
            if fault.covers(cohort) {
                change(count);
                is_covered = true;
            }
        }
        if is_covered {
            change(&mut self.suspect);
        }
    }
}

// === impl Guards ===

impl Guards {
    /// Confines a guard to faults. Returns false unless it is automatic, wider than a service, and not confined yet.
    pub(crate) fn confine(&mut self, scope: &GuardScope, faults: &[Fault]) -> bool {
        let Some(guard) = self.raised(scope).copied() else {
            return false;
        };
        if guard.cause == GuardCause::Operator
            || matches!(scope, GuardScope::Service(_))
            || self.confined.contains_key(scope)
            || faults.is_empty()
            || faults.iter().any(|fault| fault.at < guard.raised_at)
        {
            return false;
        }
        let mut confinement = Confinement {
            faults: faults.into(),
            covered: vec![0; faults.len()],
            suspect: 0,
        };
        for (cohort, size) in self
            .recent_cohorts(scope, guard.raised_at)
            .filter(|(_, size)| *size > 0)
        {
            confinement.count(cohort, |count| *count += size);
        }
        self.deadlines.remove(&(guard.drops_at, scope.clone()));
        self.confined.insert(scope.clone(), confinement);
        let deadline = self.deadline(scope, &GuardState::Raised(guard));
        self.deadlines.insert((deadline, scope.clone()));
        true
    }

    /// Empty unless the guard of the scope is confined.
    pub(crate) fn faults(&self, scope: &GuardScope) -> &[Fault] {
        self.confined.get(scope).map_or_default(|it| &*it.faults)
    }

    /// When the first fault of a guard ends, or else its state.
    pub(super) fn deadline(&self, scope: &GuardScope, state: &GuardState) -> LogTime {
        let ends = self.faults(scope).iter().map(Fault::ends_at);
        ends.min().unwrap_or_else(|| state.deadline())
    }

    /// Whether a scope that is wider than a service has a lease of a team.
    pub(crate) fn can_confine(&self, scope: &GuardScope) -> bool {
        self.tallies.contains_key(&(scope.clone(), Part::WithToken))
    }

    /// Changes the counts of the faults that cover an instance.
    pub(super) fn count_covered(
        &mut self,
        instance: &Instance,
        token: Option<&TeamToken>,
        cursor: AgingCursor,
        change: fn(&mut usize),
    ) {
        let Some(lapse) = instance.lease().and(instance.lapse()) else {
            return;
        };
        for scope in scopes_of(instance) {
            if self.counts(&scope, lapse, cursor)
                && let Some(confinement) = self.confined.get_mut(&scope)
            {
                confinement.count(&Cohort::of(lapse, token.map(|it| &it.team)), change);
            }
        }
    }

    /// The cohorts that are recent at a time, with the numbers of their counted lapses. None in a service.
    fn recent_cohorts<'a>(&'a self, scope: &'a GuardScope, at: LogTime) -> impl Iterator<Item = (&'a Cohort, usize)> {
        let first = Part::Cohort(Arc::new(Cohort {
            recent_until: at.plus_ms(1),
            ..Cohort::default()
        }));
        let tallies = self.tallies.range((scope.clone(), first)..);
        tallies.map_while(move |((other, part), tally)| match part {
            Part::Cohort(cohort) => (other == scope).then_some((&**cohort, tally.counted)),
            Part::Whole | Part::WithToken | Part::Team(_) | Part::Token(_) | Part::Lapsed(..) => None,
        })
    }

    /// The cohorts with counted lapses at `now`.
    fn current_cohorts<'a>(&'a self, scope: &'a GuardScope, now: LogTime) -> impl Iterator<Item = &'a Cohort> {
        let tallies = self.tallies.range((scope.clone(), Part::Lapsed(now, Arc::default()))..);
        let cohorts = tallies.map_while(move |((other, part), tally)| match part {
            Part::Lapsed(at, cohort) => (other == scope && *at == now).then_some((&**cohort, tally.counted)),
            Part::Whole | Part::WithToken | Part::Team(_) | Part::Token(_) | Part::Cohort(_) => None,
        });
        cohorts.filter_map(|(cohort, size)| (size > 0).then_some(cohort))
    }

    fn leased_without<'a>(&self, scope: &GuardScope, teams: impl Iterator<Item = &'a Team>) -> usize {
        let excluded: usize = teams.map(|team| self.tally_of(scope, Some(team)).leased).sum();
        self.tally(scope).leased.saturating_sub(excluded)
    }

    /// The faults of a guard before the first lapse of a new term; none if they stay the same. They cover no further
    /// existing lapse.
    pub(crate) fn resumed_faults(&self, scope: &GuardScope, now: LogTime, term: Term) -> Option<Vec<Fault>> {
        let is_outdated = |it: &Fault| it.team().is_none() && it.term != term && it.resumed_at.len() < RESUMPTIONS_MAX;
        if !self.faults(scope).iter().any(is_outdated) {
            return None;
        }
        let has_lapse_now = self.current_cohorts(scope, now).next().is_some();
        let mut faults = self.faults(scope).to_vec();
        for fault in &mut faults {
            if is_outdated(fault) {
                fault.term = term;
                fault.resumed_at.push(now.plus_ms(u64::from(has_lapse_now)));
            }
        }
        Some(faults)
    }

    /// Whether the `recent` lapses of a failed team continue its fault, as in a crash loop: they are at most twice as
    /// many as one TTL earlier. A steeper rise may be a partition.
    fn continues(&self, scope: &GuardScope, now: LogTime, fault: &Fault, recent: &[(&Cohort, usize)]) -> bool {
        let later = recent.iter().filter(|(it, _)| fault.precedes(it));
        let Some(ttl_ms) = later.clone().map(|(it, _)| it.ttl_ms()).max() else {
            return false;
        };
        let start = LogTime::from_ms(now.as_ms().saturating_sub(ttl_ms).saturating_sub(1));
        let mut earlier: Vec<_> = self.recent_cohorts(scope, start).take(2 * COHORTS_MAX).collect();
        earlier.retain(|(it, _)| it.recent_until <= now && fault.covers(it));
        later.map(|(_, size)| *size).sum::<usize>() <= 2 * earlier.iter().map(|(_, size)| *size).sum::<usize>()
    }

    /// Adds the faults that the lapses at `now` indicate.
    pub(crate) fn detect_faults(&self, scope: &GuardScope, now: LogTime, term: Term, faults: &mut Vec<Fault>) {
        if let Some((kind, true)) = self.network_fault(scope, now, faults) {
            Fault::record(faults, kind, now, term);
        }
        let teams: BTreeSet<&Team> = self.current_cohorts(scope, now).map(|it| &it.team).collect();
        for team in teams {
            if self.tally_of(scope, Some(team)).indicates_fault() {
                Fault::record(faults, FaultKind::Team(team.clone()), now, term);
            }
        }
    }

    /// The network fault that would explain the lapses at `now`, and whether it meets the trigger. Ignores the lapses
    /// that continue the fault of a team. Those of a known network fault count, but start no new one.
    pub(crate) fn network_fault(&self, scope: &GuardScope, now: LogTime, known: &[Fault]) -> Option<(FaultKind, bool)> {
        let is_known = |cohort: &Cohort| known.iter().any(|it| it.team().is_none() && it.covers(cohort));
        let mut cohorts: Vec<_> = self.recent_cohorts(scope, now).take(COHORTS_MAX + 1).collect();
        if cohorts.len() > COHORTS_MAX {
            let is_new = |cohort: &&Cohort| !is_known(cohort) && !known.iter().any(|it| it.precedes(cohort));
            let from = self
                .current_cohorts(scope, now)
                .filter(is_new)
                .map(Cohort::silent_from)
                .min()?;
            // All recent lapses count, except those of teams that had failed before.
            let failed = known.iter().filter(|it| it.at < from).filter_map(Fault::team);
            let rest = failed.fold(self.tally(scope), |rest, team| {
                rest.without(self.tally_of(scope, Some(team)))
            });
            return Some((FaultKind::Network(from), rest.indicates_fault()));
        }
        cohorts.retain(|(_, size)| *size > 0);
        for fault in known {
            if self.continues(scope, now, fault, &cohorts) {
                cohorts.retain(|(it, _)| !fault.precedes(it));
            }
        }
        let current = cohorts.iter().filter(|(it, _)| it.at == now && !is_known(it));
        let from = current.map(|(it, _)| it.silent_from()).min()?;
        cohorts.retain(|(it, _)| it.at >= from);
        let failed = known.iter().filter_map(Fault::team);
        let unrelated = failed.filter(|team| cohorts.iter().all(|(it, _)| it.team != **team));
        let tally = Tally::of(
            cohorts.iter().map(|(_, size)| *size).sum(),
            self.leased_without(scope, unrelated),
        );
        Some((
            FaultKind::Network(from),
            tally.exceeds_share(limits::GUARD_SHARE_PERCENT),
        ))
    }

    /// The faults that have not recovered. One for which `needs_all` holds lasts while it covers any instance.
    pub(crate) fn lasting_faults(&self, scope: &GuardScope, needs_all: impl Fn(&Fault) -> bool) -> Vec<Fault> {
        let Some(confinement) = self.confined.get(scope) else {
            return Vec::new();
        };
        let is_held = |fault: &Fault, count: usize| count > 0 && needs_all(fault);
        let lasts = |count: usize, leased: usize| !Tally::of(count, leased).is_recovered(limits::GUARD_SHARE_PERCENT);
        let mut faults: Vec<(&Fault, usize)> = confinement
            .faults
            .iter()
            .zip(confinement.covered.iter().copied())
            .collect();
        faults.retain(|&(fault, count)| {
            fault.team().is_none() || is_held(fault, count) || lasts(count, self.tally_of(scope, fault.team()).leased)
        });
        let others = self.leased_without(scope, faults.iter().filter_map(|(fault, _)| fault.team()));
        // In a small scope, one coincident death would exceed the share.
        faults.retain(|&(fault, count)| {
            fault.team().is_some()
                || is_held(fault, count)
                || (count >= limits::GUARD_LAPSES_MIN && lasts(count, others))
        });
        // The end of the guard would reset the tally, and the recent lapses may be the start of a partition.
        let whole = self.tally(scope);
        if faults.is_empty() && whole.recent >= limits::GUARD_LAPSES_MIN && lasts(whole.recent, whole.leased) {
            return confinement.faults.to_vec();
        }
        faults.into_iter().map(|(fault, _)| fault.clone()).collect()
    }
}
