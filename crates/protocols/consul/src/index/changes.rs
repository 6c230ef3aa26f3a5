//! The log of recent changes, from which cached lists are updated.

use std::collections::VecDeque;

use quorate_model::{InstanceKey, Revision};

/// The length of the log: a few MiB. After more changes, an update costs about as much as rendering a large list.
const CHANGES_MAX: usize = 16_384;

/// A change of a service or of the record of a node. An instance that moves has one for each node.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Change {
    revision: Revision,
    pub(crate) key: InstanceKey,
    pub(crate) node: String,
}

#[derive(Debug, Default)]
pub(crate) struct Changes {
    /// The log contains all changes after this revision.
    floor: Revision,
    /// Sorted by revision.
    log: VecDeque<Change>,
}

impl Changes {
    /// An empty log that begins after a revision.
    pub(super) fn after(floor: Revision) -> Self {
        let log = VecDeque::new();
        Self { floor, log }
    }

    pub(super) fn record(&mut self, revision: Revision, key: &InstanceKey, node: &str) {
        let key = key.clone();
        let node = node.to_owned();
        let change = Change { revision, key, node };
        if self.log.back() == Some(&change) {
            return;
        }
        self.log.push_back(change);
        if self.log.len() > CHANGES_MAX
            && let Some(oldest) = self.log.pop_front()
        {
            self.floor = self.floor.max(oldest.revision);
        }
    }

    /// The changes after a revision. None if the log no longer contains all of them.
    pub(crate) fn since(&self, revision: Revision) -> Option<impl Iterator<Item = &Change>> {
        (revision >= self.floor).then(|| self.log.range(self.position_after(revision)..))
    }

    fn position_after(&self, revision: Revision) -> usize {
        self.log.partition_point(|change| change.revision <= revision)
    }
}

#[cfg(test)]
mod tests {
    use quorate_consul_mapping::attributes::node_key;

    use super::*;

    #[test]
    fn log_returns_all_changes_since_a_revision_or_none() {
        let (mut changes, key) = (Changes::after(Revision::new(5)), node_key("a").unwrap());
        let count = |changes: &Changes, since| changes.since(Revision::new(since)).map(Iterator::count);
        for revision in [6, 7, 7] {
            changes.record(Revision::new(revision), &key, "a");
        }
        let counts = [4, 5, 6, 7].map(|since| count(&changes, since));
        assert_eq!(counts, [None, Some(2), Some(1), Some(0)]);
        for revision in (8..).take(CHANGES_MAX - 1) {
            changes.record(Revision::new(revision), &key, "a");
        }
        assert_eq!([5, 6].map(|since| count(&changes, since)), [None, Some(CHANGES_MAX)]);
    }
}
