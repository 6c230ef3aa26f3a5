//! Errors that stop a node.

use std::path::PathBuf;

use quorate_consensus::{PeerRequestError, StartError};
use quorate_model::{Identity, InvalidValue, MemberAddress};
use quorate_registry::TaskFailure;
use quorate_storage::{DataDirError, FatalError, LogOpenError};
use quorate_tls::TlsError;

/// Why a node cannot start or continue. The message is one line and contains what to do.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The log in memory cannot be opened.
    #[error(transparent)]
    Memory(#[from] LogOpenError),
    /// The node has no data, and its configuration does not specify how to join or create a cluster.
    #[error(
        "the node has no data: to create a cluster, give all nodes the same list of peer addresses with --peers; to \
         join a cluster, use --join with the peer address of a member; to start the first node of a new cluster, use \
         --bootstrap"
    )]
    NoIdentity,
    /// The node has set the data of a removed member aside, and its configuration names no other node.
    #[error(
        "the member of this node was removed, and `peers` names no other node: add members of the cluster to `peers` \
         or `join`; to create a new cluster, delete the data directory"
    )]
    NoClusterToRejoin,
    /// A member with `rejoin` was removed while it was stopped. It has stopped gracefully.
    #[error("the member was removed before its start: start the node again to let it join as a new member")]
    RemovedBeforeStart,
    /// The node is the only member of a cluster that it bootstrapped, and a configured peer belongs to another cluster.
    #[error(
        "this node is {own}, the only member of a cluster that it bootstrapped, but {address} is {found}: stopping, so \
         that clients do not use two clusters. To join the other cluster, move the data directory away and restart \
         with --replace and the previous member id, if there is one. If both clusters are intended, remove {address} \
         from `peers`"
    )]
    SecondCluster {
        /// This member.
        own: Identity,
        /// The configured peer address.
        address: MemberAddress,
        /// The member that responded there.
        found: Identity,
    },
    /// The cluster rejected the join request.
    #[error("joining the cluster failed: {0}")]
    NotAdmitted(PeerRequestError),
    /// The name in `replace` is not that of exactly one member.
    #[error("--replace: {}", .0.problem())]
    UnknownReplaced(InvalidValue),
    /// The member in `replace` kept responding to its leader.
    #[error(
        "--replace {member}: gave up, because the member was running ({evidence}): correct --replace; if this member \
         is now lost for good, delete {} and start the node again",
        record.display()
    )]
    ReplacedIsRunning {
        /// The value of `replace`.
        member: String,
        /// How the node knows.
        evidence: String,
        /// The file that prevents another attempt.
        record: PathBuf,
    },
    /// The certificate authorities for health checks cannot be read.
    #[error("probe_ca_file {}: {problem}", path.display())]
    ProbeCaFile {
        /// The file.
        path: PathBuf,
        /// The cause.
        problem: String,
    },
    /// A certificate or a key cannot be used.
    #[error("TLS: {0}")]
    Tls(#[from] TlsError),
    /// The file with a token cannot be read.
    #[error("{setting} {}: {problem}", path.display())]
    TokenFile {
        /// The configuration key with its path.
        setting: &'static str,
        /// The file.
        path: PathBuf,
        /// The cause.
        problem: String,
    },
    /// Raft cannot start.
    #[error(transparent)]
    Raft(#[from] StartError),
    /// The writer thread of the log cannot be started.
    #[error("cannot start the writer thread of the log: {0}")]
    Thread(std::io::Error),
    /// The log has failed.
    #[error(transparent)]
    Log(#[from] FatalError),
    /// Raft has failed.
    #[error("raft has failed and the process must stop: {0}")]
    RaftDied(String),
    /// An essential task has ended.
    #[error(transparent)]
    Task(#[from] TaskFailure),
}
