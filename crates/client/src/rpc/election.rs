//! The latest leader election that the client knows of.

use std::sync::Arc;

use quorate_model::{ClusterId, Epoch, MemberAddress, MemberId, Term};

use super::MemberChannel;
use crate::{Header, Leader};

/// The leader of a term.
#[derive(Debug)]
pub(super) struct Election {
    pub(super) cluster: ClusterId,
    epoch: Epoch,
    pub(super) term: Term,
    pub(super) leader: Leader,
    /// The address that reported the election. Unlike the address of the leader, it is known to be reachable.
    pub(super) reported_by: MemberAddress,
}

// === impl Election ===

impl Election {
    /// Returns the election that `header` reports, unless it is `known` or older than that.
    pub(super) fn after(known: Option<&Self>, channel: &MemberChannel, header: &Header) -> Option<Arc<Self>> {
        if known.is_some_and(|known| known.is_comparable(header) && known.term >= header.term) {
            return None;
        }
        Some(Arc::new(Self {
            cluster: header.cluster_id,
            epoch: header.epoch,
            term: header.term,
            leader: header.leader.clone()?,
            reported_by: channel.address().clone(),
        }))
    }

    /// Whether `header` is from a member that lags behind this election.
    pub(super) fn is_newer_than(&self, header: &Header) -> bool {
        self.is_comparable(header) && self.term > header.term
    }

    /// Whether the leader is the member at `address`, which last responded as `id`. The id identifies a member behind
    /// a proxy or another host name.
    pub(super) fn was_won_by(&self, address: &MemberAddress, id: Option<MemberId>) -> bool {
        id == Some(self.leader.id) || self.leader.address.as_ref() == Some(address)
    }

    /// Terms start again in a restored or new cluster.
    fn is_comparable(&self, header: &Header) -> bool {
        self.cluster == header.cluster_id && self.epoch == header.epoch
    }
}
