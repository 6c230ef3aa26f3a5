//! The services between members besides raft. Each module has the messages of one service, its client and its server.
//!
//! They use the connections of the raft node, so every call names the cluster, the sender and the target.

mod callers;
mod dns;
mod probes;
mod propagation;
mod renewals;
mod routes;
mod timeline;

pub use callers::{CallerHandler, CallerQuery, CallerRecord, CallerRecords, Observation, TokenReport};
pub use dns::{DnsQueries, DnsQuery};
pub use probes::{ProbeHandler, ProbeOutcome, ProbeRequest, Substitutes};
pub use propagation::{PropagationHandler, PropagationQuery, PropagationStatus};
use quorate_consensus::{
    Consensus,
    peer_network::{ChannelPurpose, IdentifiedChannel},
};
use quorate_model::MemberId;
pub use renewals::{
    LastRenewal, RenewalError, RenewalHandler, RenewalReplication, RenewalSnapshot, RenewalTable, ReplicationOutcome,
};
pub use routes::{Handlers, add_services};
pub use timeline::{TimelineHandler, TimelineRange};

/// Calls the services of other members.
#[derive(Debug, Clone)]
pub struct PeerClient {
    consensus: Consensus,
}

impl PeerClient {
    /// A client on the connections of a raft node.
    pub fn new(consensus: &Consensus) -> Self {
        let consensus = consensus.clone();
        Self { consensus }
    }

    fn channel(&self, member: MemberId, purpose: ChannelPurpose) -> Result<IdentifiedChannel, &'static str> {
        self.consensus
            .channel(member, purpose)
            .ok_or("it is no longer a member")
    }
}
