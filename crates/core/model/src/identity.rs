//! Identity of a node.

use std::fmt;

use crate::{ClusterId, MemberId};

/// Identity of a node: its cluster, and its member id there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Identity {
    /// The cluster.
    pub cluster_id: ClusterId,
    /// The member id, which is never reused.
    pub member_id: MemberId,
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "member {} of cluster {}", self.member_id, self.cluster_id)
    }
}
