//! The disk space of this member.

use crate::Registry;

/// The state of the disk that holds the data of this member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiskSpace {
    /// Free bytes.
    pub free_bytes: u64,
    /// The reason why the disk must not be filled further, if it is short of space.
    pub shortage: Option<String>,
}

// === impl Registry ===

impl Registry {
    /// Records the disk space. While a voter is short of it, the cluster is read-only.
    pub fn note_disk(&self, space: DiskSpace) {
        let DiskSpace { free_bytes, shortage } = space;
        self.shared.free_disk_bytes.send_replace(Some(free_bytes));
        self.shared.consensus.report_free_disk(free_bytes);
        self.shared.consensus.report_disk(shortage);
    }
}
