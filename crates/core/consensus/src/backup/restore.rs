//! Restores a saved state as the first state of a new cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
};

use quorate_model::{ClusterId, Epoch, Identity, MemberId};
use quorate_storage::{EntryCodec as _, Log, SnapshotStore};

use super::{SavedState, SnapshotSummary};
use crate::{
    codec::Codec,
    snapshot::SnapshotCache,
    type_config::{LeaderId, LogId, MemberInfo, Membership, StoredMembership, Vote},
};

/// The first term of a restored cluster: the same as after the first election.
const FIRST_TERM: u64 = 1;

/// Identity of a restored cluster, which differs from that of the saved one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewCluster {
    /// Id of the new cluster.
    pub cluster_id: ClusterId,
    /// Epoch of the new cluster. It must differ from the epoch of the saved one.
    pub epoch: Epoch,
    /// Wall-clock milliseconds since the Unix epoch, from which its revisions are derived.
    pub wall_ms: u64,
    /// Its only member.
    pub member: MemberInfo,
}

// === impl NewCluster ===

impl NewCluster {
    /// Identity of the first member, which owns the restored data directory.
    pub fn identity(&self) -> Identity {
        Identity {
            cluster_id: self.cluster_id,
            member_id: MemberId::FIRST,
        }
    }

    /// The log id that the saved state gets in the new log: index 0.
    fn position() -> LogId {
        let leader_id = LeaderId {
            term: FIRST_TERM,
            node_id: MemberId::FIRST.get(),
        };
        LogId::new(leader_id, 0)
    }

    fn membership(&self) -> io::Result<StoredMembership> {
        let first = MemberId::FIRST.get();
        let voters = vec![BTreeSet::from([first])];
        let members = BTreeMap::from([(first, self.member.clone())]);
        let membership = Membership::new(voters, members).map_err(io::Error::other)?;
        Ok(StoredMembership::new(Some(Self::position()), membership))
    }
}

// === impl SavedState ===

impl SavedState {
    /// Writes the state to the storage of a new data directory, so that a node which starts from it leads the cluster
    /// `new`. Durable on return. Returns a summary of the restored state.
    pub async fn restore(self, new: &NewCluster, log: &Log, snapshots: &SnapshotStore) -> io::Result<SnapshotSummary> {
        let state = self
            .state
            .into_upgraded()
            .into_restored(new.cluster_id, new.epoch, new.wall_ms);
        let position = NewCluster::position();
        let membership = new.membership()?;
        log.raise_feature_level(state.feature_level()).await?;
        let store = SnapshotCache::new(snapshots.clone());
        store.build(&state, Some(position), membership.clone()).await?;
        let vote = Vote {
            leader_id: position.leader_id,
            committed: true,
        };
        let invalid = |error| io::Error::new(io::ErrorKind::InvalidData, error);
        log.save_vote(Codec::encode_vote(&vote).map_err(invalid)?).await?;
        log.purge(position.index, Codec::encode_log_id(&position).map_err(invalid)?)
            .await?;
        log.close().await?;
        Ok(SnapshotSummary::of(&state, FIRST_TERM, &membership, self.file_len))
    }
}
