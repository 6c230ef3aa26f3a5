//! The application layer of a member: it executes the requests that the front ends have parsed.
//!
//! [`Registry`] is the facade for the front ends. A write passes admission, is sent to the leader, and returns its
//! outcome. A read waits for the barrier of its consistency level, and uses an immutable view. The background [`Tasks`]
//! of this crate admit joining nodes, promote learners that have caught up, apply due expirations, and measure the
//! staleness of this member.
//!
//! # Invariants
//!
//! - A write is retried while it is certain that no log contains it. After that, it is retried only if it has a request
//!   key, by which it takes effect once. Otherwise the caller gets [`Error::OutcomeUnknown`].
//! - A linearizable read uses a read index that was requested after the read had arrived.
//! - A reported staleness is never smaller than the true one.
//! - All queues are bounded, and no request waits beyond its deadline.

mod access;
mod admission;
mod ascending;
mod backoff;
mod batch;
mod catalog;
mod consensus_api;
mod deadline;
pub mod domain_name;
mod error;
mod expiry;
mod gather;
mod isolation;
mod keys;
mod limits;
mod liveness;
mod lookups;
mod membership;
mod propagation;
mod quotas;
mod read;
mod readiness;
mod registry;
mod route;
mod shares;
mod snapshot;
mod status;
mod tasks;
#[cfg(test)]
mod testing;
mod timeline;
mod types;
mod watches;

pub use access::requests::AccessRequests;
pub use access::{
    ALIASES_KEY, ALIASES_MAX, AccessPolicy, AdminToken, AuditEvent, AuditLog, AuditRecord, AuditStatus, Caller,
    CallerKey, CallerLabel, Credential, FetchKeys, InvalidAdminToken, LoginRequests, RefusedCaller, RefusedCallerList,
    RequestSource, SourcePage, aliases,
    authorization::CallerRegistry,
    check_listed_keys,
    requests::{AccessStatus, ListedToken},
};
pub use batch::{BatchOutcomes, Done};
pub use catalog::mirrors::MirrorRequests;
pub use catalog::operator::OperatorRequests;
pub use catalog::reads::CatalogReads;
pub use catalog::writes::CatalogWrites;
pub use catalog::{
    available::{AvailableInstances, ServiceState, ServiceVersion},
    feed::{ChangedService, ServiceFeed},
    follower::CatalogFollower,
    hosts::{HostChanged, InstanceChanged},
    mirrors::OriginStatus,
    names::InstancesVersion,
    readable::ReadableCatalog,
    search::{FoundInstances, NamespacePage},
    service_changes::ServiceChanges,
    service_metrics::{ServiceMetrics, ServiceMetricsPage},
};
pub use error::Error;
pub use keys::KeyRequests;
pub use keys::{
    KeyPage, KeyStoreStatus,
    consul::{Evaluation, ReadableKeys},
};
pub use limits::Limits;
pub use liveness::leases::LeaseRequests;
pub use liveness::{
    BoxIo, Dial, InstanceClient, InvalidCertificates, LeaseStatus, LeaseTiming, ProbeClient, ProbeConfig, ProbePolicy,
    Trust, leases::CHECK_TIMER_OWNER, parse_networks,
};
pub use lookups::counting::LookupRequests;
pub use lookups::{
    Watching,
    caller_list::{CallerPage, NameSource, ServiceCaller},
};
pub use membership::requests::MemberRequests;
pub use membership::{
    MemberVersion,
    requests::{MemberProgress, UpgradeStatus},
};
pub use propagation::requests::PropagationRequests;
pub use propagation::{Cache, Laggard, LaggingSession, OrderlyStop, Propagation};
pub use quorate_consensus::{
    Measurements, Member, MemberInfo, MemberList, MemberOutcome, MemberRequest, MemberRole, Problem, ProblemKind, Role,
    SelfTest, SilentMember, TargetRole,
};
pub use quorate_peers::{CallerQuery, DnsQueries, DnsQuery, Observation};
pub use quorate_state::Sender;
pub use quorate_tls::TlsMode;
pub use quorate_watch::{
    Awaited, CatalogChange, ChangeBatch, ProxyClient, ProxySession, ProxyStatus, Waiter, WrittenScope, lower_case,
};
pub use quotas::QuotaRequests;
pub use quotas::{ReadableQuota, ReadableUsage, TokenCount, UsageReport};
pub use readiness::Preparation;
pub use registry::{Parts, Registry};
pub use shares::{Admission, CallerLimit, FairQueue, LimitReached, LimitReports, Share, Shares};
pub use snapshot::SnapshotStream;
pub use status::{
    problems::Verdict,
    security::{ConnectionSecurity, ListenerSecurity, SecurityStatus, Traffic},
    zones::ZoneSurvival,
};
pub use tasks::{LongPolls, StillRunning, TaskFailure, TaskPolicy, Tasks};
pub use timeline::requests::TimelineRequests;
pub use timeline::{
    Chart, ChartPoint, ChartQuery, EventCursor, EventPage, EventQuery, EventRange, ListedEvent, Moment, PastInstances,
};
pub use types::*;
pub use watches::requests::WatchRequests;
pub use watches::{KeyWatch, KeyWatchUpdate, LoadChange, LoadChanges, WatchStream, WatchUpdate, Watcher};
