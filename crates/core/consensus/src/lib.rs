//! The raft node: type configuration, state-machine adapter, peer network, handle.
//!
//! Besides storage, this is the only crate that depends on openraft. The rest of the program uses a [`Consensus`]: it
//! proposes commands and receives their outcomes, confirms linearizable reads, and loads the newest applied state.
//!
//! # Invariants
//! - The log stores a command as the bytes that the proposer encoded, on the wire and on every disk.
//! - A proposer receives the outcome of its command after readers can see the effect.
//! - If it is uncertain whether a command took effect, the error reports that. This crate never retries such a command.
//! - Every call between members names the cluster, the sender and the target. A member rejects calls from another
//!   cluster, for another member, or with its own id as the sender. Only the calls of `Joining` carry no identity.

mod acked_positions;
mod backup;
mod causes;
mod codec;
mod confirmations;
mod contacts;
mod error;
mod handle;
mod health;
mod late_commits;
mod leader_contact;
mod log_clock;
mod log_loss_check;
mod meters;
mod network;
mod problem;
mod process;
mod rounds;
pub mod runtime;
mod server_changes;
mod snapshot;
mod stamping_log;
mod state_machine;
mod status;
#[cfg(test)]
mod testing;
mod timing;
mod type_config;
mod view;
mod voter_sets;
mod wall_clock;

pub use backup::{Capture, NewCluster, SavedError, SavedMember, SavedState, SnapshotPieces, SnapshotSummary};
pub use causes::Attribution;
pub use codec::Codec;
pub use confirmations::Confirmation;
pub use contacts::SilentMember;
pub use error::{ChangeError, MembershipError, ProposeError, ReadIndexError, StartError};
pub use handle::hand_over::Succession;
pub use handle::log_retention::Compaction;
pub use handle::membership::MemberChanges;
pub use handle::monitor::Monitoring;
pub use handle::{Consensus, ConsensusParts, Exchange, MemberHealth, MembershipChange, SelfTest};
pub use health::{DiskSpace, Shortage};
pub use meters::Measurements;
pub use network::{
    Addresses, Applicant, BootstrapProgress, BoxIo, CallingMember, Connector, Io, JoinError, JoinHandler, MemberList,
    MemberOutcome, MemberRequest, MembershipHandler, NodeReport, PeerRequestError, ProposedCommand, identify,
    identify_all, peer_network, peer_routes, request_join, request_removal_status, resolve_all, starting_routes,
};
pub use problem::{Problem, ProblemKind};
pub use process::Process;
pub use status::{ClusterView, Member, MemberRole, Role, Status};
pub use timing::{Retention, Timing};
pub use type_config::{Applied, EncodedCommand, MemberInfo, Payload, TargetRole, TypeConfig};
pub use view::Stopping;
pub use voter_sets::VoterSets;

/// The raft log with the types and codec of this crate.
pub type RaftLog = quorate_storage::RaftLog<TypeConfig, Codec>;
