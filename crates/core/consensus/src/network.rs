//! The peer network: raft messages and forwarded requests between members, over gRPC.

mod callers;
mod channel;
mod client;
mod commit_notices;
mod dns;
mod forward;
mod heartbeat_responder;
mod heartbeat_stream;
mod identify;
mod identity;
mod in_flight;
mod links;
mod locator;
mod members;
mod ping_stream;
mod probes;
mod propagation;
mod proposal_streams;
mod proposed_command;
mod recall;
mod renewals;
mod revocable;
mod server;
mod slow_peers;
mod starting;
mod timeline;
mod warm;
mod wire;

pub use callers::{CallerHandler, CallerQuery, CallerRecord, CallerRecords, Observation, TokenReport};
pub use channel::Connector;
pub(crate) use client::PeerNetwork;
pub use dns::{DnsNameRange, DnsNames, DnsQueries, DnsQuery, DnsRequest, DnsResponse, with_dns_service};
pub(crate) use forward::PeerChannels;
pub use forward::{Applicant, PeerRequestError, request_join};
pub use identify::{Addresses, BootstrapProgress, NodeReport, identify, identify_all, resolve_all};
pub(crate) use identity::{SenderAddresses, SenderInfo};
pub(crate) use locator::Locator;
pub use members::{MemberList, MemberOutcome, MemberRequest, MembershipHandler, request_removal_status};
pub use probes::{ProbeHandler, ProbeOutcome, ProbeRequest, Substitutes, with_probe_service};
pub use propagation::{PropagationHandler, PropagationQuery, PropagationStatus};
pub use proposed_command::ProposedCommand;
pub use quorate_net::{BoxIo, Io};
pub(crate) use recall::{RecallReport, recall};
pub use renewals::{
    LastRenewal, RenewalError, RenewalHandler, RenewalReplication, RenewalSnapshot, RenewalTable, ReplicationOutcome,
};
pub use server::{JoinError, JoinHandler, peer_routes};
pub use starting::{CallingMember, starting_routes};
pub use timeline::{TimelineHandler, TimelineRange, with_timeline_service};

/// Maximum length of a message between members. The longest ones are appends, which the storage limits to one page of
/// the log, and chunks of snapshots.
const MESSAGE_LEN_MAX: usize = 4 << 20;
