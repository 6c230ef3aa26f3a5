//! Limits that are counted by token.
//!
//! With a limit `L`, a token may add one more object while `own + total < 2 * L`. A single token reaches `L`, a second
//! one then `L / 2`, and a third one `L / 4`. A dozen leaking tokens would leave nothing, so each token also has a
//! *floor* of `L / 1000`.
//!
//! Objects without a token share one count: those of administrators and anonymous callers, and all that were created
//! below feature level 4.
//!
//! The reserve is above the limit, because a cluster with one token must still reach it. Lock delays and the timers of
//! checks are never refused, because exclusion and health depend on them: their token is refused further locks or
//! leases instead. Loading a snapshot checks no such limit, because one wrong bound would keep all members from
//! starting.

use imbl::OrdMap;
use quorate_model::{TokenId, limits::ORIGINS_MAX, prepared_query::QUERIES_MAX};

use crate::{Limit, Rejection};

/// The tokens whose floors add up to the limit.
const FLOORS_MAX: usize = 1_000;

/// A kind of object that is counted by token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Counted {
    /// Leases of all kinds, including sessions and the timers of checks.
    Leases,
    /// Sessions of the Consul API.
    Sessions,
    /// Such sessions with neither a TTL nor checks.
    EndlessSessions,
    /// Such sessions with checks.
    DependentSessions,
    /// Their keys beyond the first one of each.
    DependentLocks,
    /// Keys with a lock delay.
    LockDelays,
    /// Overrides.
    Overrides,
    /// Services with custom settings.
    ServiceSettings,
    /// Services with a minimum of available instances.
    Minimums,
    /// Pairs of a namespace and an origin with copies.
    Origins,
    /// Guards that are raised or were dropped recently.
    Guards,
    /// Prepared queries.
    Queries,
}

/// The number of objects of one kind that count towards one token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TokenUsage {
    /// The kind.
    pub counted: Counted,
    /// The token, which may have been revoked. Absent for the objects without one.
    pub token: Option<TokenId>,
    /// The number, at least 1.
    pub count: usize,
}

/// The numbers of objects of one kind, by token. They are derived from the objects, and not stored.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct TokenShares {
    /// Contains no zeros.
    counts: OrdMap<Option<TokenId>, usize>,
    total: usize,
}

// === impl Counted ===

impl Counted {
    /// The number that a single token can reach. All tokens together reach at most three times as many.
    pub fn limit(self) -> usize {
        if self == Self::Queries {
            return QUERIES_MAX;
        }
        let max = self.cluster_limit().map(Limit::max);
        max.map_or(ORIGINS_MAX, |max| usize::try_from(max).unwrap_or(usize::MAX))
    }

    /// The number that a token can reach even if others have used up the reserve.
    pub fn floor(self) -> usize {
        self.limit() / FLOORS_MAX
    }

    /// The name in the API and in metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Leases => "leases",
            Self::Sessions => "sessions",
            Self::EndlessSessions => "endless_sessions",
            Self::DependentSessions => "sessions_with_checks",
            Self::DependentLocks => "locks_with_checks",
            Self::LockDelays => "lock_delays",
            Self::Overrides => "overrides",
            Self::ServiceSettings => "service_settings",
            Self::Minimums => "minimums",
            Self::Origins => "origins",
            Self::Guards => "guards",
            Self::Queries => "queries",
        }
    }

    const fn cluster_limit(self) -> Option<Limit> {
        Some(match self {
            Self::Leases => Limit::Leases,
            Self::Sessions => Limit::Sessions,
            Self::EndlessSessions => Limit::EndlessSessions,
            Self::DependentSessions => Limit::DependentSessions,
            Self::DependentLocks => Limit::DependentLocks,
            Self::LockDelays => Limit::LockDelays,
            Self::Overrides => Limit::Overrides,
            Self::ServiceSettings | Self::Minimums => Limit::ServiceSettings,
            Self::Guards => Limit::Guards,
            Self::Origins | Self::Queries => return None,
        })
    }

    /// The objects, and what to do at their limit.
    pub(crate) fn advice(self) -> String {
        let text = match self {
            Self::Leases => "leases of the cluster: revoke those that are not needed",
            Self::Overrides => "overrides of the cluster: clear those that are not needed",
            Self::ServiceSettings => "services with custom settings: reset those that are not needed",
            Self::Minimums => "services with a minimum: reset those that are not needed",
            Self::Guards => "guards, which count until 48 hours after their end: reuse a scope, or wait",
            Self::Queries => "prepared queries: delete those that are not needed, or use a template",
            Self::Origins => "origins of copies: remove the mirrors that are not needed",
            Self::Sessions
            | Self::EndlessSessions
            | Self::DependentSessions
            | Self::DependentLocks
            | Self::LockDelays => {
                return self.cluster_limit().map_or_default(|limit| limit.to_string());
            }
        };
        text.to_owned()
    }
}

// === impl TokenShares ===

impl TokenShares {
    pub(crate) fn total(&self) -> usize {
        self.total
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (Option<TokenId>, usize)> {
        self.counts.iter().map(|(token, count)| (*token, *count))
    }

    pub(crate) fn of(&self, token: Option<TokenId>) -> usize {
        self.counts.get(&token).copied().unwrap_or(0)
    }

    pub(crate) fn add(&mut self, token: Option<TokenId>, count: usize) {
        if count > 0 {
            *self.counts.entry(token).or_default() += count;
            self.total += count;
        }
    }

    pub(crate) fn remove(&mut self, token: Option<TokenId>, count: usize) {
        if count > 0 {
            let own = self.of(token);
            self.total -= count.min(own);
            match own.saturating_sub(count) {
                0 => self.counts.remove(&token),
                left => self.counts.insert(token, left),
            };
        }
    }

    /// Rejects `more` further objects of a token, unless all of them fit.
    ///
    /// If no token is involved, the result is that of feature level 3, [`Rejection::LimitExceeded`], so callers need not
    /// check the level. The exceptions are origins and queries, which have no [`Limit`].
    pub(crate) fn check(&self, counted: Counted, token: Option<TokenId>, more: usize) -> Result<(), Rejection> {
        self.check_against(counted.limit(), counted, token, more)
    }

    /// The same with another limit.
    pub(crate) fn check_against(
        &self,
        limit: usize,
        counted: Counted,
        token: Option<TokenId>,
        more: usize,
    ) -> Result<(), Rejection> {
        let own = self.of(token);
        if more == 0 || has_room(limit, own + more - 1, self.total + more - 1) {
            return Ok(());
        }
        // Lock delays and the timers of reported checks are never refused. Their excess must not use up the reserve.
        let within_limits = || self.counts.values().map(|count| limit.min(*count)).sum::<usize>();
        let may_exceed = matches!(counted, Counted::Leases | Counted::LockDelays);
        if may_exceed && own + more <= limit && has_room(limit, own + more - 1, within_limits() + more - 1) {
            return Ok(());
        }
        let floor = limit / FLOORS_MAX;
        let within_floors = || self.counts.values().map(|count| floor.min(*count)).sum::<usize>();
        if own + more <= floor && (may_exceed || self.total + more <= 3 * limit) && within_floors() + more <= limit {
            return Ok(());
        }
        Err(match counted.cluster_limit() {
            Some(limit) if token.is_none() && own == self.total => Rejection::LimitExceeded { limit },
            Some(_) | None => Rejection::ShareExhausted {
                counted,
                own: own as u64,
                total: self.total as u64,
            },
        })
    }
}

/// The reserve rule: whether a token with `own` of `total` objects may add one.
pub(crate) fn has_room(limit: usize, own: usize, total: usize) -> bool {
    own + total < limit.saturating_mul(2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_further_token_gets_half_as_many() {
        let mut shares = TokenShares::default();
        for (id, own, total) in [(1, 1_024, 1_024), (2, 512, 1_536), (3, 256, 1_792)] {
            let (counted, token) = (Counted::Origins, Some(TokenId::from_random(id)));
            while shares.check(counted, token, 1).is_ok() {
                shares.add(token, 1);
            }
            let refusal = Rejection::ShareExhausted { counted, own, total };
            assert_eq!(shares.check(counted, token, 1), Err(refusal));
            assert_eq!(shares.check(counted, token, 0), Ok(()));
        }
    }

    #[test]
    fn many_leaking_tokens_leave_a_floor_to_the_next_one() {
        let mut shares = TokenShares::default();
        for token in (1..=1_100).map(|id| Some(TokenId::from_random(id))) {
            while shares.check(Counted::Origins, token, 1).is_ok() {
                shares.add(token, 1);
            }
        }
        let counts = [1_000, 1_100].map(|id| shares.of(Some(TokenId::from_random(id))));
        assert_eq!(counts, [Counted::Origins.floor(), 0]);
    }

    #[test]
    fn excess_of_one_token_leaves_the_reserve_to_others() {
        let [careless, other] = [1, 2].map(|id| Some(TokenId::from_random(id)));
        let mut shares = TokenShares::default();
        shares.add(careless, 900_000);
        let fits = |token, more| shares.check(Counted::LockDelays, token, more).is_ok();
        assert_eq!(
            [fits(careless, 1), fits(other, 50_000), fits(other, 50_001)],
            [false, true, false]
        );
        assert!(
            shares.check(Counted::Guards, other, 1).is_err(),
            "other kinds have a fixed total"
        );
    }

    #[test]
    fn without_tokens_the_limit_and_its_rejection_are_those_of_level_3() {
        let mut shares = TokenShares::default();
        shares.add(None, 9_997);
        assert_eq!(shares.check(Counted::Overrides, None, 3), Ok(()));
        let limit = Limit::Overrides;
        assert_eq!(
            shares.check(Counted::Overrides, None, 4),
            Err(Rejection::LimitExceeded { limit })
        );
        shares.remove(None, 9_997);
        assert_eq!(shares, TokenShares::default());
    }
}
