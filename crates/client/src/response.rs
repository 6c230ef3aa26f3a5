//! Responses of the cluster as values of the model.

use std::{collections::BTreeMap, time::Duration};

use quorate_model::{
    ClusterId, Epoch, Generation, LeaseId, LogIndex, MemberAddress, MemberId, MemberNames, NamespaceName,
    ResolvedInstance, Revision, ServiceName, StateHash, Term,
};

mod access;
mod batch;
mod callers;
mod explain;
#[cfg(test)]
mod fuzz;
mod guard;
mod host;
mod lease;
mod logins;
mod members;
mod metrics;
mod mirrors;
mod operator;
mod parse;
mod pick;
mod problems;
mod propagation;
mod queries;
mod quotas;
mod security;
mod self_test;
mod timeline;
mod upgrade;
mod xds;

pub use access::*;
pub(crate) use batch::ItemOutcomes;
pub use callers::*;
pub use explain::*;
pub use guard::*;
pub use host::{HostChanged, HostInstance};
pub use lease::*;
pub use logins::*;
pub use members::*;
pub use metrics::*;
pub use mirrors::*;
pub use operator::*;
pub(crate) use parse::{ResponsePage, parse_list, parse_optional};
pub use pick::*;
pub use problems::*;
pub use propagation::*;
pub(crate) use queries::QueryPage;
pub use queries::{PreparedQuery, QueryPut};
pub use quotas::*;
pub use security::*;
pub use self_test::*;
pub use timeline::*;
pub use upgrade::*;
pub use xds::*;

/// A response of the cluster: the requested value, with a header that identifies the member and the state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterResponse<T> {
    /// The member that responded, and the state of the catalog that the value belongs to.
    pub header: Header,
    /// The requested value, or the result of the write.
    pub value: T,
}

/// The common part of all responses: the member that responded, and the state of the catalog.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Header {
    /// The cluster of the member.
    pub cluster_id: ClusterId,
    /// The epoch of the catalog. It changes when the catalog is restored from a snapshot.
    pub epoch: Epoch,
    /// The member that responded.
    pub member_id: MemberId,
    /// The raft term of the member.
    pub term: Term,
    /// Write: a revision at which it has taken effect. This is the revision of the write itself, except for repeated
    /// requests. Read: the revision of the state that was read.
    pub revision: Revision,
    /// The leader, if the member knows it.
    pub leader: Option<Leader>,
    /// The maximum lag, in milliseconds, of the state that was read behind the cluster; absent if unknown.
    pub staleness_ms: Option<u64>,
    /// The number of raised guards that the caller may see. 0 in normal operation.
    pub guards_raised: u32,
    /// The log index of the latest membership change that the member knows of.
    pub members_index: LogIndex,
}

/// The leader of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leader {
    /// Its id.
    pub id: MemberId,
    /// Its client address, if known.
    pub address: Option<MemberAddress>,
}

/// The result of a registration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Registered {
    /// The fencing token of this registration, for later changes.
    pub generation: Generation,
    /// The effect on the catalog.
    pub change: RegisterChange,
    /// The lease of the instance, if it has one.
    pub lease: Option<LeaseId>,
}

/// The effect of a registration on the catalog.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum RegisterChange {
    /// The id was not registered before.
    Created,
    /// The registration existed with other content.
    Updated,
    /// The registration existed with the same content.
    Unchanged,
    /// A new generation replaced the previous one.
    Replaced,
}

/// The result of changing a registered instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InstanceUpdated {
    /// The generation of the registration. A change does not affect it.
    pub generation: Generation,
    /// Whether anything changed.
    pub changed: bool,
    /// The propagation of the change, if the request waited for it: see
    /// [`Client::with_propagation`](crate::Client::with_propagation).
    pub propagation: Option<Propagation>,
}

/// The result of reporting a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CheckReported {
    /// Whether anything changed.
    pub changed: bool,
}

/// The result of deregistering an instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Deregistered {
    /// Whether the instance was registered.
    pub existed: bool,
    /// The propagation of the change, if the request waited for it: see
    /// [`Client::with_propagation`](crate::Client::with_propagation).
    pub propagation: Option<Propagation>,
}

/// Instances of a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Instances {
    /// Whether the service has any instance at all, also if none matches the filter.
    pub service_known: bool,
    /// The instances that match the filter, ordered by id.
    pub instances: Vec<ResolvedInstance>,
    /// The raised guards of the service, its namespace, the cluster, and the zones of its instances. They explain why
    /// instances with lapsed leases are included. Always empty in a list of all instances.
    pub guards: Vec<GuardState>,
}

/// One service of a namespace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceSummary {
    /// Its name.
    pub name: ServiceName,
    /// The number of its instances, in any state.
    pub instances: u32,
    /// The number of its available instances.
    pub available: u32,
}

/// One namespace, as far as the client may read it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct NamespaceSummary {
    /// Its name.
    pub name: NamespaceName,
    /// The number of its services.
    pub services: u32,
    /// The number of their instances, in any state.
    pub instances: u32,
}

/// The status of a member and its view of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// Its software version.
    pub version: String,
    /// Its current role.
    pub role: Role,
    /// Whether it is ready to serve requests.
    pub ready: bool,
    /// The last index of its log.
    pub last_log_index: LogIndex,
    /// The last log index that it has applied.
    pub applied_index: LogIndex,
    /// The hash of its state at the header's revision.
    pub state_hash: StateHash,
    /// The number of services in all namespaces.
    pub services: u64,
    /// The number of instances in all namespaces.
    pub instances: u64,
    /// The members, ordered by id.
    pub members: Vec<Member>,
    /// The reason why the cluster rejects writes that add data; absent if the member knows of none.
    pub read_only: Option<String>,
    /// Free bytes on the disk of its data directory, if it has one.
    pub free_disk_bytes: Option<u64>,
    /// The state of its lease table.
    pub leases: LeaseStatus,
    /// The resource usage of its process, if known.
    pub process: Option<ProcessStatus>,
    /// The other members that have not responded for some seconds. Empty while the member follows a leader.
    pub silent_members: Vec<SilentMember>,
    /// The protection of its connections.
    pub security: Option<SecurityStatus>,
    /// The names of the members.
    pub names: MemberNames,
    /// False if the client lacks the permission to read the cluster. Only the version, the role, the readiness, the
    /// members and the enforcement of access are valid then.
    pub has_details: bool,
    /// The state of the cluster, as this member sees it.
    pub verdict: Verdict,
    /// The problems that this member knows, the most severe first.
    pub problems: Vec<Problem>,
    /// The zone of each member, and whether it is a spare.
    pub details: BTreeMap<MemberId, MemberDetails>,
    /// The zones that have voters, ordered by name.
    pub zones: Vec<ZoneSurvival>,
    /// The time since the last backup, if one is recorded.
    pub backup_age: Option<Duration>,
}

/// A member that has not responded for some time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SilentMember {
    /// Its id.
    pub id: MemberId,
    /// The time since its last response.
    pub silent_for: Duration,
}

/// The resource usage of a member's process, as reported by its operating system.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProcessStatus {
    /// The process id.
    pub pid: u32,
    /// Processor time since the process started.
    pub processor_time: Duration,
    /// Resident memory.
    pub resident_bytes: u64,
}

/// The state of a member's lease table.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LeaseStatus {
    /// The number of leases.
    pub leases: u64,
    /// The number of lapsed leases: not renewed within their TTL.
    pub lapsed: u64,
    /// Whether the member would let leases lapse now: it leads, and has all acknowledged renewals.
    pub armed: bool,
    /// Whether the member has all renewals that it has ever acknowledged to a leader.
    pub complete: bool,
    /// Renewals received by this member since it started.
    pub renewals: u64,
    /// Time since the member started that does not count towards the TTL of any lease.
    pub uncounted: Duration,
    /// The number of times that the member, as a new leader, restarted the TTL of every lease.
    pub resets: u64,
}

/// The raft role of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Role {
    /// Orders the log. All writes go through it.
    Leader,
    /// Votes and replicates the log.
    Follower,
    /// Stands for election.
    Candidate,
    /// Replicates the log without a vote.
    Learner,
    /// Its raft node has stopped.
    Stopped,
}

/// A member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// Its id.
    pub id: MemberId,
    /// Its address for other members.
    pub peer_address: MemberAddress,
    /// Its address for clients.
    pub client_address: MemberAddress,
    /// Whether it has a vote.
    pub voter: bool,
    /// The last log index known to be durable on it. Only reported by the leader.
    pub matched_index: Option<LogIndex>,
    /// Milliseconds since its last response to the leader. Only reported by the leader, and not for itself.
    pub last_heard_ms: Option<u64>,
    /// Its target role.
    pub calling: TargetRole,
}

// === impl RegisterChange ===

impl RegisterChange {
    /// Returns the name in lower case.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::Updated => "updated",
            Self::Unchanged => "unchanged",
            Self::Replaced => "replaced",
        }
    }
}

// === impl Role ===

impl Role {
    /// Returns the name in lower case.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::Candidate => "candidate",
            Self::Learner => "learner",
            Self::Stopped => "stopped",
        }
    }
}
