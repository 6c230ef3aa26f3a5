//! The connections between members, for the services of the application.

use quorate_model::MemberId;

pub use super::{
    MESSAGE_LEN_MAX,
    channel::describe,
    forward::{ChannelPurpose, leader_hint},
    identity::{AttachIdentity, CheckIdentity, IdentifiedChannel},
    wire::Malformed,
};
use crate::Consensus;

impl Consensus {
    /// The channel to a member for one purpose; none if there is no such member.
    pub fn channel(&self, member: MemberId, purpose: ChannelPurpose) -> Option<IdentifiedChannel> {
        let target = self.member(member)?;
        Some(self.peer_channels().identified(member.get(), purpose, &target.info))
    }

    /// Rejects the calls that are from another cluster, or for another member.
    pub fn identity_check(&self) -> CheckIdentity {
        CheckIdentity::new(self.identity(), self.sender_addresses().clone())
    }
}
