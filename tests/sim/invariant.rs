//! Invariants that are checked after each tick.

use std::{collections::BTreeSet, fmt::Debug};

use quorate_storage::Slot;
use quorate_tests::record::Operation;

use crate::node::Host;

/// Checks the disks during a run.
#[derive(Debug, Default)]
pub(crate) struct Invariants {
    /// Acknowledged writes checked so far.
    checked_writes: usize,
    /// Acknowledgements that were compared with the disks.
    checked: u64,
    problems: BTreeSet<String>,
}

// === impl Invariants ===

impl Invariants {
    /// Number of acknowledged writes checked so far.
    pub(crate) fn checked_writes(&self) -> usize {
        self.checked_writes
    }

    /// Number of acknowledgements that were compared with the disks.
    pub(crate) fn checked(&self) -> u64 {
        self.checked
    }

    /// Violations found so far.
    pub(crate) fn problems(&self) -> impl Iterator<Item = String> + use<'_> {
        self.problems.iter().cloned()
    }

    /// Checks all disks, and the writes `acknowledged` since the last call, in a cluster with `voters` voters.
    pub(crate) fn check(&mut self, acknowledged: &[Operation], hosts: &[Host], voters: usize) {
        self.checked_writes += acknowledged.len();
        for operation in acknowledged {
            if let Some(revision) = operation.acknowledged_at() {
                self.check_durable(revision, operation, hosts, voters);
            }
        }
        for host in hosts {
            self.check_disk(host);
        }
    }

    /// An acknowledged write must be synced on the disks of a majority.
    pub(crate) fn check_durable(&mut self, revision: u64, operation: &dyn Debug, hosts: &[Host], voters: usize) {
        self.checked += 1;
        let ends = hosts.iter().filter_map(|host| host.disk.durable_indexes());
        let holders = ends.filter(|(_, last)| *last >= revision).count();
        if holders <= voters / 2 {
            self.problems.insert(format!(
                "acknowledged at revision {revision}, but durable on only {holders} disks of {voters} voters: \
                 {operation:?}"
            ));
        }
    }

    /// A disk must be usable after a power loss at any time: the log has no gap after its purged part, and
    /// every vote that was sent is synced.
    fn check_disk(&mut self, host: &Host) {
        if let Some(gap) = host.disk.durable_gap() {
            self.problems.insert(format!("{}: {gap}", host.name));
        }
        // After a failed sync, the node is about to exit and has not sent its vote.
        if !host.disk.is_failing() && !host.disk.is_durable(Slot::Vote) {
            self.problems.insert(format!("{}: its vote is not durable", host.name));
        }
    }
}
