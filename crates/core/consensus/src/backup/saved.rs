//! Reads snapshot files. A file is read and checked completely before any of its content is reported.

use std::path::Path;

use quorate_model::{ClusterId, Epoch, LogIndex, LogTime, MemberId, Revision, StateHash, Term, envelope::DecodeError};
use quorate_state::{
    State,
    snapshot::{Decoder, Error as ContentError, Header},
};
use quorate_storage::{SavedSnapshot, SavedSnapshotError};

use crate::{
    snapshot,
    type_config::{MemberInfo, StoredMembership},
};

/// Error of reading a snapshot file.
pub type SavedError = SavedSnapshotError;

/// The content of an intact snapshot file: all checksums and the hash of the state match.
#[derive(Debug)]
pub struct SavedState {
    header: Header,
    pub(super) state: State,
    membership: StoredMembership,
    pub(super) file_len: u64,
}

/// Summary of a snapshot file, as `quorate snapshot inspect` prints it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotSummary {
    /// Id of the cluster; `None` if it was saved before the cluster was bootstrapped.
    pub cluster_id: Option<ClusterId>,
    /// Epoch of the cluster.
    pub epoch: Epoch,
    /// Revision of the state.
    pub revision: Revision,
    /// Index of the last log entry that the state contains.
    pub applied: LogIndex,
    /// Term of that entry.
    pub term: Term,
    /// Log time of the state.
    pub log_time: LogTime,
    /// Hash of the state.
    pub state_hash: StateHash,
    /// Number of services with instances.
    pub services: u64,
    /// Number of instances.
    pub instances: u64,
    /// Number of leases.
    pub leases: u64,
    /// Number of write outcomes that are retained for deduplication.
    pub retained_outcomes: u64,
    /// Number of overrides.
    pub overrides: u64,
    /// Number of services with their own settings.
    pub service_settings: u64,
    /// Number of keys.
    pub keys: u64,
    /// Members, ordered by id.
    pub members: Vec<SavedMember>,
    /// Length of the file in bytes.
    pub file_len: u64,
}

/// A member in the membership of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SavedMember {
    /// Id of the member.
    pub id: MemberId,
    /// Addresses and target role of the member.
    pub info: MemberInfo,
    /// Whether it was a voter.
    pub voter: bool,
}

// === impl SavedState ===

impl SavedState {
    /// Reads and checks the file at `path`. Blocks.
    pub fn read(path: &Path) -> Result<Self, SavedError> {
        let mut file = SavedSnapshot::open(path)?;
        let mut decoder = Decoder::new();
        while let Some(chunk) = file.next_chunk()? {
            match decoder.push(&chunk) {
                Ok(()) => {}
                Err(error) if is_newer(&error) => {
                    file.verify()?;
                    return Err(SavedError::Newer { path: path.into() });
                }
                Err(error) => return Err(file.damaged(error.to_string())),
            }
        }
        let (header, state) = decoder.finish().map_err(|error| file.damaged(error.to_string()))?;
        if snapshot::name(&header) != file.name() {
            return Err(file.damaged("the header does not match the content"));
        }
        let meta = snapshot::meta(&header).map_err(|error| file.damaged(error.to_string()))?;
        Ok(Self {
            header,
            state,
            membership: meta.last_membership,
            file_len: file.file_len(),
        })
    }

    /// Reads only the beginning of the file at `path`. None if that is damaged, or of a newer version. Blocks.
    pub fn cluster_id(path: &Path) -> Option<ClusterId> {
        let mut file = SavedSnapshot::open(path).ok()?;
        let mut decoder = Decoder::new();
        for _ in ["header", "first objects"] {
            decoder.push(&file.next_chunk().ok()??).ok()?;
        }
        decoder.cluster_id()
    }

    /// Returns the summary of the file.
    pub fn summary(&self) -> SnapshotSummary {
        let term = self.header.raft.last_log.map_or(0, |last| last.term.get());
        SnapshotSummary::of(&self.state, term, &self.membership, self.file_len)
    }
}

// === impl SnapshotSummary ===

impl SnapshotSummary {
    pub(super) fn of(state: &State, term: u64, membership: &StoredMembership, file_len: u64) -> Self {
        Self {
            cluster_id: state.cluster().map(|cluster| cluster.id),
            epoch: state.cluster().map_or(Epoch::ZERO, |cluster| cluster.epoch),
            revision: state.revision(),
            applied: state.applied(),
            term: Term::new(term),
            log_time: state.log_time(),
            state_hash: state.hash(),
            services: state.all_services().len() as u64,
            instances: state.instance_count() as u64,
            leases: state.lease_count() as u64,
            retained_outcomes: state.retained_outcome_count() as u64,
            overrides: state.override_count() as u64,
            service_settings: state.configured_service_count() as u64,
            keys: state.keys().counts().keys as u64,
            members: members(membership),
            file_len,
        }
    }
}

/// Whether the error results from content that this version does not know. A new kind of object makes the payload of
/// its chunk undecodable, including the feature level in it.
fn is_newer(error: &ContentError) -> bool {
    matches!(
        error,
        ContentError::Unreadable(
            DecodeError::FeatureLevel(_)
                | DecodeError::Schema { .. }
                | DecodeError::Flags(_)
                | DecodeError::Payload { .. }
        )
    )
}

fn members(membership: &StoredMembership) -> Vec<SavedMember> {
    let membership = membership.membership();
    let members = membership.nodes().filter_map(|(id, info)| {
        Some(SavedMember {
            id: MemberId::try_from(*id).ok()?,
            info: info.clone(),
            voter: membership.voter_ids().any(|voter| voter == *id),
        })
    });
    members.collect()
}
