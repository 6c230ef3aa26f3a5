//! The events that a client cannot take from the recent changes, by service. A caller has only the gaps of the services
//! that it may read.

use std::{cmp::Reverse, ops::Bound, sync::Arc, time::Duration};

use imbl::OrdMap;
use quorate_model::{ReadableServices, ServiceName, ServicePattern};

/// The records that a merge leaves between other unused records: about 1 MiB. No quota limits former services.
const UNUSED_RECORDS_MAX: usize = 4_096;

/// The newest events of each kind.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Gaps {
    /// The time of a change that only a full delta contains.
    pub(crate) change: Option<Duration>,
    /// The time of a change that was dropped while it was recent.
    pub(crate) dropped: Option<Duration>,
    /// The time of a removal that no full delta contains.
    pub(crate) removal: Option<Duration>,
    /// The time of the first instance of an application, which the Python client ignores in any delta.
    pub(crate) application: Option<Duration>,
    /// The time of a restart or an installed snapshot, whose changes any client may have missed.
    pub(crate) replacement: Option<Duration>,
}

/// The gaps of all services. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct GapsByService {
    /// Each service with instances has a record.
    records: OrdMap<ServiceName, Record>,
    /// The number of records after the last merge.
    merged_len: usize,
    everywhere: Gaps,
    /// All gaps together.
    all: Gaps,
}

#[derive(Debug, Clone, Default)]
struct Record {
    own: Gaps,
    /// The gaps of the names up to the next record, some of which have had records.
    following: Option<Arc<Gaps>>,
}

// === impl Gaps ===

impl Gaps {
    fn merged(self, other: &Self) -> Self {
        Self {
            change: self.change.max(other.change),
            dropped: self.dropped.max(other.dropped),
            removal: self.removal.max(other.removal),
            application: self.application.max(other.application),
            replacement: self.replacement.max(other.replacement),
        }
    }
}

// === impl Record ===

impl Record {
    fn following(&self) -> Gaps {
        self.following.as_deref().copied().unwrap_or_default()
    }
}

// === impl GapsByService ===

impl GapsByService {
    /// Adds the gaps that `set` fills in.
    pub(crate) fn record(&mut self, service: &ServiceName, set: impl FnOnce(&mut Gaps)) {
        let mut gaps = Gaps::default();
        set(&mut gaps);
        self.all = self.all.merged(&gaps);
        if let Some(record) = self.records.get_mut(service) {
            record.own = record.own.merged(&gaps);
            return;
        }
        let previous = self.records.get_prev(service).map_or_default(|(_, it)| it.clone());
        let own = previous.following().merged(&gaps);
        self.records.insert(service.clone(), Record { own, ..previous });
    }

    /// Adds gaps to every service, also to the unknown services.
    pub(crate) fn record_everywhere(&mut self, gaps: Gaps) {
        (self.everywhere, self.all) = (self.everywhere.merged(&gaps), self.all.merged(&gaps));
    }

    /// Whether the records have grown enough to pay for a merge.
    pub(crate) fn needs_merge(&self) -> bool {
        self.records.len() > self.merged_len + UNUSED_RECORDS_MAX.max(self.merged_len / 2)
    }

    /// Merges the records of unused services into their predecessors, those between the most similar names first. So no
    /// service that is in use gets the gaps of another service, and the names of one team merge before those of two.
    pub(crate) fn merge(&mut self, is_used: impl Fn(&ServiceName) -> bool) {
        let names: Vec<_> = self.records.keys().map(|name| (name, is_used(name))).collect();
        let unused = names.windows(3).filter(|it| it.iter().all(|(_, is_used)| !is_used));
        let mut candidates: Vec<_> = unused
            .map(|it| {
                let neighbours = it[0].0.as_str().bytes().zip(it[2].0.as_str().bytes());
                (
                    neighbours.take_while(|(one, other)| one == other).count(),
                    it[1].0.clone(),
                )
            })
            .collect();
        candidates.sort_by_key(|(common_len, _)| Reverse(*common_len));
        candidates.truncate(candidates.len().saturating_sub(UNUSED_RECORDS_MAX));
        for (_, name) in candidates {
            if let Some(record) = self.records.remove(&name)
                && let Some((_, previous)) = self.records.get_prev_mut(&name)
            {
                let gaps = previous.following().merged(&record.own).merged(&record.following());
                previous.following = Some(Arc::new(gaps));
            }
        }
        self.merged_len = self.records.len();
    }

    /// The gaps of a caller. The cost does not depend on the services of other callers.
    pub(crate) fn of(&self, readable: &ReadableServices) -> Gaps {
        let ReadableServices::Matching(patterns) = readable else {
            return self.all;
        };
        let (mut gaps, mut last_prefix) = (self.everywhere, None);
        for (name, is_prefix) in patterns.iter().map(ServicePattern::service_name) {
            // Patterns are sorted, so that a prefix precedes the patterns that it covers.
            if last_prefix.is_some_and(|prefix| name.starts_with(prefix)) {
                continue;
            }
            last_prefix = is_prefix.then_some(name);
            let first = name.parse().unwrap_or_else(|_| ServiceName::lowest());
            if let Some((_, previous)) = self.records.get_prev(&first).filter(|(key, _)| **key != first) {
                gaps = gaps.merged(&previous.following());
            }
            let records = self.records.range((Bound::Included(first), Bound::Unbounded));
            let is_covered = |key: &str| key == name || (is_prefix && key.starts_with(name));
            for (_, record) in records.take_while(|(key, _)| is_covered(key.as_str())) {
                gaps = gaps.merged(&record.own);
                if is_prefix {
                    gaps = gaps.merged(&record.following());
                }
            }
        }
        gaps
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAMES: usize = 5 * UNUSED_RECORDS_MAX;

    fn record(gaps: &mut GapsByService, service: &str, seconds: u64) {
        gaps.record(&service.parse().unwrap(), |it| {
            it.removal = Some(Duration::from_secs(seconds));
        });
        if gaps.needs_merge() {
            gaps.merge(|name| name.as_str() == "team-a-api");
        }
    }

    fn removal(gaps: &GapsByService, pattern: &str) -> Option<u64> {
        let readable = ReadableServices::matching([format!("default/{pattern}").parse().unwrap()]);
        gaps.of(&readable).removal.map(|at| at.as_secs())
    }

    #[test]
    fn caller_has_the_gaps_of_its_own_services_however_many_services_another_team_has() {
        let mut gaps = GapsByService::default();
        for (service, seconds) in [("team-b", 1), ("team-b-cart", 2), ("team-a-api", 3)] {
            record(&mut gaps, service, seconds);
        }
        let generated = || (0..NAMES).map(|number| format!("team-a-{number:x}"));
        generated().for_each(|name| record(&mut gaps, &name, 9));
        assert!(gaps.records.len() < NAMES / 2);
        assert!(generated().all(|name| {
            [name.clone(), name + "*"]
                .iter()
                .all(|it| removal(&gaps, it) == Some(9))
        }));
        let expected = [
            ("team-b", Some(1)),
            ("team-b*", Some(2)),
            ("team-b-c*", Some(2)),
            ("team-b-c", None),
            ("team-c*", None),
            ("team-a-api", Some(3)),
            ("team-a-api*", Some(3)),
            ("team*", Some(9)),
            ("*", Some(9)),
        ];
        assert_eq!(expected.map(|(it, _)| (it, removal(&gaps, it))), expected);
        gaps.record_everywhere(gaps.all);
        assert!(expected.iter().all(|(it, _)| removal(&gaps, it) == Some(9)));
    }
}
