//! The events that a client cannot take from the recent changes, by service. A caller has only the gaps of the services
//! that it may read.

use std::time::Duration;

use imbl::{OrdMap, OrdSet};
use quorate_model::{ReadableServices, ServiceName, ServicePattern};

use super::shares::{self, Use};

/// Limits the records to about 2 MiB. Beyond that, the services with a crowded prefix share a record.
const RECORDS_MAX: usize = 8_192;

/// Ends the key of a prefix, which then precedes all longer names with that prefix.
const WILDCARD: char = '*';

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
    /// By the name of a service, or by a prefix with [`WILDCARD`].
    records: OrdMap<String, Gaps>,
    /// The lengths that prefixes may have.
    prefix_lens: OrdSet<usize>,
    /// All records together.
    all: Gaps,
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

// === impl GapsByService ===

impl GapsByService {
    /// Adds the gaps that `set` fills in.
    pub(crate) fn record(&mut self, service: &ServiceName, set: impl FnOnce(&mut Gaps)) {
        let mut gaps = Gaps::default();
        set(&mut gaps);
        self.add(service.as_str(), gaps);
        if self.records.len() > RECORDS_MAX {
            self.merge_crowded();
        }
    }

    /// Adds gaps to every service, also to the unknown services.
    pub(crate) fn record_everywhere(&mut self, gaps: Gaps) {
        self.add_to_prefix("", gaps);
    }

    fn add_to_prefix(&mut self, prefix: &str, gaps: Gaps) {
        self.prefix_lens.insert(prefix.len());
        self.add(&format!("{prefix}{WILDCARD}"), gaps);
    }

    fn add(&mut self, key: &str, gaps: Gaps) {
        self.all = self.all.merged(&gaps);
        match self.records.get_mut(key) {
            Some(record) => *record = record.merged(&gaps),
            None => drop(self.records.insert(key.to_owned(), gaps)),
        }
    }

    fn merge_crowded(&mut self) {
        let records = self.records.clone();
        let uses: Vec<_> = records
            .iter()
            .map(|(name, value)| Use { name, len: 1, value })
            .collect();
        for excess in shares::excesses(&uses, RECORDS_MAX) {
            for record in excess.uses {
                self.records.remove(record.name);
            }
            let gaps = excess
                .uses
                .iter()
                .map(|it| it.value)
                .fold(Gaps::default(), Gaps::merged);
            self.add_to_prefix(excess.prefix, gaps);
        }
    }

    /// The gaps of a caller. The cost does not depend on the services of other callers.
    pub(crate) fn of(&self, readable: &ReadableServices) -> Gaps {
        let ReadableServices::Matching(patterns) = readable else {
            return self.all;
        };
        let mut gaps = Gaps::default();
        for (name, is_prefix) in patterns.iter().map(ServicePattern::service_name) {
            let prefixes = self.prefix_lens.iter().filter_map(|len| name.get(..*len));
            let wider = prefixes.filter_map(|prefix| self.records.get(&format!("{prefix}{WILDCARD}")));
            let own = self.records.range(name.to_owned()..);
            let own = own.take_while(|(key, _)| *key == name || (is_prefix && key.starts_with(name)));
            gaps = wider.chain(own.map(|(_, it)| it)).fold(gaps, Gaps::merged);
        }
        gaps
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(gaps: &mut GapsByService, service: &str, seconds: u64) {
        gaps.record(&service.parse().unwrap(), |it| {
            it.removal = Some(Duration::from_secs(seconds));
        });
    }

    fn removal(gaps: &GapsByService, pattern: &str) -> Option<u64> {
        let readable = ReadableServices::matching([format!("default/{pattern}").parse().unwrap()]);
        gaps.of(&readable).removal.map(|at| at.as_secs())
    }

    #[test]
    fn caller_has_the_gaps_of_its_own_services_however_many_services_another_team_has() {
        let mut gaps = GapsByService::default();
        record(&mut gaps, "team-b", 1);
        record(&mut gaps, "team-b-cart", 2);
        for number in 0..3 * RECORDS_MAX {
            record(&mut gaps, &format!("team-a{number}"), 9);
        }
        assert!(gaps.records.len() <= RECORDS_MAX);
        assert!((0..3 * RECORDS_MAX).all(|number| removal(&gaps, &format!("team-a{number}")) == Some(9)));
        let patterns = ["team-b", "team-b*", "team-b-c*", "team-b-c", "team-c*", "team*", "*"];
        let expected = [Some(1), Some(2), Some(2), None, None, Some(9), Some(9)];
        assert_eq!(patterns.map(|it| removal(&gaps, it)), expected);
        gaps.record_everywhere(gaps.all);
        assert_eq!(patterns.map(|it| removal(&gaps, it)), [Some(9); 7]);
    }
}
