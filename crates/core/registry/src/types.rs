//! Requests and results of the registry.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use quorate_consensus::{Measurements, Member, Role, SilentMember};
use quorate_model::{
    AnyOverrideTarget, ClusterId, Epoch, ExplainedInstance, Generation, InstanceId, InstanceKey, LeaseId, LeaseTtl,
    LogIndex, LogTime, MemberAddress, MemberId, MinAvailable, NamespaceName, Override, RemoveAfter, Renewal,
    ResolvedInstance, Revision, ServiceName, ServiceSettings, StateHash, Term, TokenId,
};
use quorate_state::{Effect, LeaseRecord, RaisedGuard, RegistrationChange};
use quorate_watch::HubStatus;

use crate::{AuditStatus, CallerLimit, LeaseStatus, LeaseTiming, Problem, SecurityStatus, Verdict, ZoneSurvival};

/// A result, with the header of its response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WithHeader<T> {
    /// The header of the response.
    pub header: Header,
    /// The result.
    pub value: T,
}

/// The member that handled a request, and the state that it used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Header {
    /// The id of the cluster.
    pub cluster_id: ClusterId,
    /// The epoch of the cluster's history; zero before this member has applied the first entry.
    pub epoch: Epoch,
    /// The member that handled the request.
    pub member_id: MemberId,
    /// The term of that member.
    pub term: Term,
    /// For a write, the revision of the log entry that applied it. For a read, the revision of the state.
    pub revision: Revision,
    /// The leader that the member follows.
    pub leader: Option<Leader>,
    /// A measured upper bound of the staleness of the state, in whole milliseconds.
    pub staleness: Option<Duration>,
    /// The number of raised guards that the caller may see.
    pub guards_raised: usize,
    /// The log index of the newest membership change that the member has received.
    pub members_index: LogIndex,
}

/// The leader of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leader {
    /// The id of the leader.
    pub id: MemberId,
    /// The client address of the leader.
    pub client_address: MemberAddress,
}

/// The result of a registration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Registered {
    /// The fencing token of the registration.
    pub generation: Generation,
    /// The kind of change.
    pub change: RegistrationChange,
    /// The lease of the instance.
    pub lease: Option<LeaseId>,
}

/// The result of an update.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Updated {
    /// The generation of the registration, which an update does not change.
    pub generation: Generation,
    /// Whether anything changed.
    pub effect: Effect,
}

/// A page of services.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServicePage {
    /// The services, by name.
    pub services: Vec<ServiceSummary>,
    /// The last service of this page, if more follow.
    pub next: Option<ServiceName>,
}

/// A summary of a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceSummary {
    /// The name of the service.
    pub name: ServiceName,
    /// The number of instances, including unavailable ones.
    pub instances: usize,
    /// The number of available instances.
    pub available: usize,
    /// The minimum of available instances.
    pub min_available: MinAvailable,
}

/// A page of the instances that match a request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct InstancePage {
    /// Whether the service has any instance, matching or not.
    pub service_known: bool,
    /// The instances, by id.
    pub instances: Vec<ResolvedInstance>,
    /// The last instance of this page, if more follow.
    pub next: Option<InstanceId>,
    /// The raised guards that affect the service, with the log time of the state.
    pub guards: GuardList,
}

/// A page of the instances of a service, with the reasons why a query returns them or not.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ExplainedPage {
    /// Whether the service has any instance.
    pub service_known: bool,
    /// The instances, by id.
    pub instances: Vec<ExplainedInstance>,
    /// The last instance of this page, if more follow.
    pub next: Option<InstanceId>,
}

/// Raised guards.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GuardList {
    /// The guards, by scope.
    pub guards: Vec<RaisedGuard>,
    /// The log time from which their remaining time is counted.
    pub now: LogTime,
}

/// What a member measures.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberMetrics {
    /// Its status.
    pub status: WithHeader<NodeStatus>,
    /// The raised guards.
    pub guards: GuardList,
    /// The size of each namespace.
    pub namespaces: BTreeMap<NamespaceName, NamespaceCounts>,
    /// The copies of each origin.
    pub origins: Vec<crate::OriginStatus>,
    /// The tokens in use that expire soon, with their remaining time.
    pub expiring_tokens: Vec<(TokenId, Duration)>,
    /// The size of the key store.
    pub keys: quorate_state::KeyCounts,
    /// The sessions of the Consul API.
    pub sessions: quorate_state::SessionCounts,
    /// The state of its timeline.
    pub timeline: quorate_timeline::Stats,
    /// The counters and durations of its raft node.
    pub consensus: Measurements,
}

/// The size of a namespace.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NamespaceCounts {
    /// Its services.
    pub services: usize,
    /// Their instances, in any state.
    pub instances: usize,
}

/// The result of a pick.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Picked {
    /// Whether the service has any instance, matching or not.
    pub service_known: bool,
    /// The picked instance; absent if none matches.
    pub instance: Option<ResolvedInstance>,
}

/// A granted lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Granted {
    /// The id of the lease.
    pub id: LeaseId,
    /// The TTL, as it was first granted.
    pub ttl: LeaseTtl,
    /// The time from the lapse of the lease to its removal, as it was first granted.
    pub remove_after: RemoveAfter,
    /// The delay before the first renewal.
    pub renew_after: Duration,
    /// Whether the lease is new.
    pub effect: Effect,
}

/// The result of a renewal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Renewed {
    /// The id of the lease.
    pub id: LeaseId,
    /// The result for this lease.
    pub renewal: Renewal,
    /// The TTL; absent if the lease does not exist.
    pub ttl: Option<LeaseTtl>,
    /// The delay before the next renewal; zero if the lease does not exist.
    pub renew_after: Duration,
}

/// A lease with its instances and renewal times.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaseView {
    /// The replicated record of the lease.
    pub record: LeaseRecord,
    /// The token that created it, if that is the caller, or the caller may read the cluster.
    pub token: Option<TokenId>,
    /// The instances of the lease. A list contains only the first ones.
    pub instances: Vec<InstanceKey>,
    /// The renewal times that this member has received; absent if it has none.
    pub timing: Option<LeaseTiming>,
}

/// A page of leases.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeasePage {
    /// The leases, by id.
    pub leases: Vec<LeaseView>,
    /// The last lease of this page, if more follow.
    pub next: Option<LeaseId>,
}

/// A page of overrides.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OverridePage {
    /// The overrides, in the order of their targets.
    pub overrides: Vec<Arc<Override>>,
    /// The log time from which their remaining time is counted.
    pub now: LogTime,
    /// The target of the last override of this page, if more follow.
    pub next: Option<AnyOverrideTarget>,
}

/// The result of a change of service settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SettingsSet {
    /// The current settings.
    pub settings: ServiceSettings,
    /// The minimum of available instances.
    pub min_available: MinAvailable,
    /// The instances that count towards the minimum. 0 if the service has none, and the request sets none.
    pub available: u32,
    /// Whether anything changed.
    pub effect: Effect,
}

/// The status of a member, and its knowledge of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeStatus {
    /// The raft role of the member.
    pub role: Role,
    /// Whether the member is ready.
    pub ready: bool,
    /// The last entry of its log.
    pub last_log: LogIndex,
    /// The last applied log entry.
    pub applied: LogIndex,
    /// The hash of the state at the header's revision.
    pub state_hash: StateHash,
    /// The number of services in all namespaces.
    pub services: usize,
    /// The number of instances in all namespaces.
    pub instances: usize,
    /// The members, by id.
    pub members: Vec<Member>,
    /// The reason why the cluster is read-only, if it is.
    pub read_only: Option<String>,
    /// The free space on the disk of its data; absent if it has no disk.
    pub free_disk_bytes: Option<u64>,
    /// The milliseconds since the last backup, if one is recorded.
    pub backup_age_ms: Option<u64>,
    /// The status of leases.
    pub leases: LeaseStatus,
    /// The status of watches.
    pub watches: HubStatus,
    /// The resource usage of the process, if it is available.
    pub process: Option<ProcessUsage>,
    /// The other members that have not responded for some seconds.
    pub silent_members: Vec<SilentMember>,
    /// The protection of its connections.
    pub security: SecurityStatus,
    /// The state of its audit log, if it has one.
    pub audit: Option<AuditStatus>,
    /// How often callers were refused something because they had reached their share of a limit.
    pub limited: Vec<(CallerLimit, u64)>,
    /// The problems that it knows, the most severe first.
    pub problems: Vec<Problem>,
    /// The zones that have voters, ordered by name.
    pub zones: Vec<ZoneSurvival>,
    /// Whether the caller may see more than the role, the readiness, the members and the enforcement of access.
    pub has_details: bool,
}

// === impl NodeStatus ===

impl NodeStatus {
    /// The state of the cluster; absent if the caller may not see the problems.
    pub fn verdict(&self) -> Option<Verdict> {
        self.has_details.then(|| Verdict::of(&self.problems))
    }

    /// The part that clients need to find members and to check their readiness.
    pub(crate) fn without_details(self) -> Self {
        Self {
            role: self.role,
            ready: self.ready,
            members: self.members,
            last_log: LogIndex::ZERO,
            applied: LogIndex::ZERO,
            state_hash: StateHash::default(),
            services: 0,
            instances: 0,
            read_only: None,
            free_disk_bytes: None,
            backup_age_ms: None,
            leases: LeaseStatus::default(),
            watches: HubStatus::default(),
            process: None,
            silent_members: Vec::new(),
            security: SecurityStatus {
                access_enforced: self.security.access_enforced,
                ..SecurityStatus::default()
            },
            audit: None,
            limited: Vec::new(),
            problems: Vec::new(),
            zones: Vec::new(),
            has_details: false,
        }
    }
}

/// The resource usage of a process, as its operating system reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProcessUsage {
    /// The process id.
    pub pid: u32,
    /// Processor time since the start.
    pub processor_time: Duration,
    /// Resident memory.
    pub resident_bytes: u64,
}
