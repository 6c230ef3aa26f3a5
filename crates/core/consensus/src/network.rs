//! The peer network: raft messages and forwarded requests between members, over gRPC.

mod channel;
mod client;
mod commit_notices;
mod forward;
mod heartbeat_responder;
mod heartbeat_stream;
mod identify;
mod identity;
mod links;
mod locator;
mod members;
pub mod peer_network;
mod ping_stream;
mod proposal_streams;
mod proposed_command;
mod recall;
mod revocable;
mod server;
mod slow_peers;
mod starting;
mod warm;
mod wire;

pub use channel::Connector;
pub(crate) use client::PeerNetwork;
pub(crate) use forward::PeerChannels;
pub use forward::{Applicant, PeerRequestError, request_join};
pub use identify::{Addresses, BootstrapProgress, NodeReport, identify, identify_all, resolve_all};
pub(crate) use identity::{SenderAddresses, SenderInfo};
pub(crate) use locator::Locator;
pub use members::{MemberList, MemberOutcome, MemberRequest, MembershipHandler, request_removal_status};
pub use proposed_command::ProposedCommand;
pub use quorate_net::{BoxIo, Io};
pub(crate) use recall::{RecallReport, recall};
pub use server::{JoinError, JoinHandler, peer_routes};
pub use starting::{CallingMember, starting_routes};

/// Maximum length of a message between members. The longest ones are appends, which the storage limits to one page of
/// the log, and chunks of snapshots.
pub const MESSAGE_LEN_MAX: usize = 4 << 20;
