//! The probes that were critical when their registration was replaced or removed, and have not passed since.
//!
//! A healthy initial result does not apply to them, or an instance in a crash loop would get traffic at each start.
//! See docs/adr/0059-failed-probes.md.

use imbl::{OrdMap, OrdSet};
use quorate_model::{CheckName, InstanceKey, Revision, TokenId};

use crate::largest_holder::RankedShares;

/// The ids with failed probes in a cluster. Most ids never return, and a crash loop renews its record at each start.
pub(crate) const FAILED_IDS_MAX: usize = 20_000;

/// The failed probes of an instance id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FailedProbes {
    pub(crate) key: InstanceKey,
    /// The latest failure first. At least one name, and no more than an instance has checks.
    pub(crate) checks: Vec<CheckName>,
    pub(crate) changed_at: Revision,
    /// The token of the lease of the instance, or else that of the write. Without either, an id that stands for
    /// the team of the service.
    pub(crate) token: Option<TokenId>,
}

/// The failed probes of all ids.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct FailedIds {
    by_key: OrdMap<InstanceKey, FailedProbes>,
    by_token: OrdMap<Option<TokenId>, OrdSet<(Revision, InstanceKey)>>,
    shares: RankedShares,
}

impl FailedIds {
    pub(crate) fn len(&self) -> usize {
        self.by_key.len()
    }

    pub(crate) fn checks_of(&self, key: &InstanceKey) -> &[CheckName] {
        self.by_key.get(key).map_or(&[], |failed| &failed.checks)
    }

    pub(crate) fn into_values(self) -> impl Iterator<Item = FailedProbes> {
        self.by_key.into_iter().map(|(_, failed)| failed)
    }

    /// Adds the record of an id that has none. Beyond `max`, evicts the oldest record of the token with the most records.
    pub(crate) fn insert(&mut self, failed: FailedProbes, max: usize) -> Option<FailedProbes> {
        self.shares.add(failed.token);
        let by_age = self.by_token.entry(failed.token).or_default();
        by_age.insert((failed.changed_at, failed.key.clone()));
        self.by_key.insert(failed.key.clone(), failed);
        let by_age = self.by_token.get(&self.shares.largest())?;
        let (_, evicted) = by_age.get_min().filter(|_| self.len() > max)?.clone();
        self.remove(&evicted)
    }

    pub(crate) fn remove(&mut self, key: &InstanceKey) -> Option<FailedProbes> {
        let failed = self.by_key.remove(key)?;
        self.shares.remove(failed.token);
        let by_age = self.by_token.entry(failed.token).or_default();
        by_age.remove(&(failed.changed_at, key.clone()));
        if by_age.is_empty() {
            self.by_token.remove(&failed.token);
        }
        Some(failed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_with_ever_new_ids_evicts_only_its_own_oldest_records() {
        let mut ids = FailedIds::default();
        let evicted = (1..).zip([2, 1, 1, 1, 1, 1]).filter_map(|(revision, token)| {
            let failed = FailedProbes {
                key: InstanceKey {
                    namespace: "shop".parse().unwrap(),
                    service: "web".parse().unwrap(),
                    id: format!("id-{}", 9 - revision).parse().unwrap(),
                },
                checks: vec!["alive".parse().unwrap()],
                changed_at: Revision::new(revision),
                token: Some(TokenId::from_random(token)),
            };
            Some(ids.insert(failed, 3)?.changed_at.get())
        });
        assert_eq!(evicted.collect::<Vec<_>>(), [2, 3, 4]);
        for failed in ids.clone().into_values() {
            ids.remove(&failed.key);
        }
        assert_eq!(ids, FailedIds::default());
    }
}
