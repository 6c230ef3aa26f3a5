//! Records of probes that have been critical, and have not passed since.
//!
//! A healthy initial result does not apply to them, or an instance in a crash loop would get traffic at each start.
//!
//! Ignoring all initial results would break the programs that resolve an instance right after its registration.
//!
//! | Record | Matches | Ends |
//! |---|---|---|
//! | instance | any probe of that instance id in that service | when the last of its probes becomes healthy |
//! | check | the probe with that name of that instance | when that probe becomes healthy |
//! | request | the same request to the same address and port, in that namespace and team | when such a probe becomes healthy |
//!
//! - A team consists of the services that the same roles may register, so no team can delay the instances of another.
//! - Records need no time limit: the probe runs every second, so an outdated record costs about a second.
//! - A probe with a withheld result becomes critical when it would have without the record. Nomad restarts a starting
//!   task if the check fails sooner, and accepts a broken deployment if it fails later.
//! - At the limit, the token with the most records loses its oldest one.

use imbl::{OrdMap, OrdSet};
use quorate_model::{CheckName, InstanceKey, Revision, TokenId};

use crate::largest_holder::RankedShares;

/// The records of 20,000 instances with a failed probe. Most instances never return, and a crash loop renews its
/// records at each start.
pub(crate) const FAILURES_MAX: usize = 60_000;

/// What a later registration can have in common with a failed probe.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Subject {
    /// An instance id, with any probes.
    Instance(InstanceKey),
    /// A check of an instance id, with any address.
    Check(InstanceKey, CheckName),
    /// The same request to the same address, under any name. Other teams can neither add nor end the record.
    Request { team: Option<u64>, digest: u128 },
}

/// The record of a failure.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) subject: Subject,
    pub(crate) renewed_at: Revision,
    /// The token of the lease of the instance, or else that of the write. Without either, an id that stands for
    /// the team of the service.
    pub(crate) token: Option<TokenId>,
}

/// The records of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct FailedProbes {
    by_subject: OrdMap<Subject, (Revision, Option<TokenId>)>,
    by_token: OrdMap<Option<TokenId>, OrdSet<(Revision, Subject)>>,
    shares: RankedShares,
}

impl FailedProbes {
    pub(crate) fn len(&self) -> usize {
        self.by_subject.len()
    }

    pub(crate) fn contains(&self, subject: &Subject) -> bool {
        self.by_subject.contains_key(subject)
    }

    pub(crate) fn into_values(self) -> impl Iterator<Item = Failure> {
        self.by_subject.into_iter().map(failure)
    }

    /// Adds the record of a subject that has none. Beyond `max`, evicts the oldest record of the token with the most
    /// records.
    pub(crate) fn insert(&mut self, failure: Failure, max: usize) -> Option<Failure> {
        self.shares.add(failure.token);
        let by_age = self.by_token.entry(failure.token).or_default();
        by_age.insert((failure.renewed_at, failure.subject.clone()));
        self.by_subject
            .insert(failure.subject, (failure.renewed_at, failure.token));
        let by_age = self.by_token.get(&self.shares.largest())?;
        let (_, evicted) = by_age.get_min().filter(|_| self.len() > max)?.clone();
        self.remove(&evicted)
    }

    pub(crate) fn remove(&mut self, subject: &Subject) -> Option<Failure> {
        // A removal copies shared nodes even if it finds nothing.
        let failure = failure((subject.clone(), *self.by_subject.get(subject)?));
        self.by_subject.remove(subject);
        self.shares.remove(failure.token);
        let by_age = self.by_token.entry(failure.token).or_default();
        by_age.remove(&(failure.renewed_at, subject.clone()));
        if by_age.is_empty() {
            self.by_token.remove(&failure.token);
        }
        Some(failure)
    }
}

fn failure((subject, (renewed_at, token)): (Subject, (Revision, Option<TokenId>))) -> Failure {
    Failure {
        subject,
        renewed_at,
        token,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_with_ever_new_failures_evicts_only_its_own_oldest_records() {
        let mut failed = FailedProbes::default();
        let evicted = (1..).zip([2, 1, 1, 1, 1, 1]).filter_map(|(revision, token)| {
            let failure = Failure {
                subject: Subject::Request {
                    team: None,
                    digest: 9 - u128::from(revision),
                },
                renewed_at: Revision::new(revision),
                token: Some(TokenId::from_random(token)),
            };
            Some(failed.insert(failure, 3)?.renewed_at.get())
        });
        assert_eq!(evicted.collect::<Vec<_>>(), [2, 3, 4]);
        for failure in failed.clone().into_values() {
            failed.remove(&failure.subject);
        }
        assert_eq!(failed, FailedProbes::default());
    }
}
