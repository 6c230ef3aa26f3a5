//! Names and values of the registry. Their types are newtypes that validate when they are created, so that every value
//! is valid.
//!
//! This is the lowest layer: no async, no IO, no protobuf. It contains values, pure functions, and a trait ([`Clock`])
//! through which a node gets the time instead of reading a clock itself.

mod access;
mod address;
mod change;
mod check;
mod counters;
mod duration_histogram;
mod effective_state;
mod endpoint;
mod erased;
mod error;
mod feature_level;
mod guard;
mod host_change;
mod identity;
mod ids;
mod instance;
mod key;
mod labels;
mod leadership;
mod lease;
mod load;
mod member_address;
mod member_name;
mod member_url;
mod names;
mod object_name;
pub mod old_rules;
mod origin;
mod override_target;
mod overrides;
mod page;
mod pick;
mod precondition;
mod propagate;
mod query;
mod recorded_mirror;
mod requirement;
mod resolved_instance;
mod search;
mod selector;
mod settings;
mod spec;
mod time;
pub mod traffic;
mod watch;

pub mod claim;
pub mod client_bounds;
pub mod clock;
pub mod envelope;
pub mod keys;
pub mod limits;
pub mod prepared_query;
#[cfg(feature = "time-text")]
pub mod time_text;

pub use access::{
    AnyPermission, AnyRule, Binding, BindingParts, Claims, ClusterAction, ISSUERS_MAX, Issuer, IssuerParts,
    JWT_LEN_MAX, JwtIdentity, JwtProblem, KEYS_PER_ISSUER_MAX, KeyOrigin, MirrorPermission, MirrorRule, Permission,
    ReadableServices, Role, RoleCondition, Rule, RuleAction, RuleKind, ServiceAction, ServicePattern, TOKEN_PREFIX,
    Token, TokenHash, TokenId, TokenSecret, TokenText, VisibleTarget, is_jwt,
};
pub use address::{Address, AddressKind};
pub use change::{Changes, GuardChange, GuardNotice, InstanceChange, Resync};
pub use check::{
    Check, CheckOptions, CheckState, CheckTimeout, Checks, EndpointIndex, GrpcProbe, HttpMethod, HttpProbe,
    HttpProbeParts, Pace, PaceParts, Probe, ProbeHeaders, StatusRange, Tls, Vantage, Verdict, assigned_probers,
    worst_of,
};
pub use clock::Clock;
pub use counters::{Counter, CounterValue, Counters};
pub use duration_histogram::{DurationCounts, DurationHistogram};
pub use effective_state::{Availability, DrainTime, EffectiveState, Health, Liveness, Weight};
pub use endpoint::{Endpoint, Endpoints, Port};
pub use erased::ErasedArc;
pub use error::InvalidValue;
pub use feature_level::FeatureLevel;
pub use guard::{GuardCause, GuardScope, GuardTime};
pub use host_change::HostChange;
pub use identity::Identity;
pub use ids::{
    ClusterId, Epoch, Generation, Incarnation, JoinNonce, LeaseId, LogIndex, MemberId, Revision, RunId, Sequence,
    SessionId, StateHash, SubscriptionId, Term,
};
pub use instance::{Instance, InstanceParts};
pub use key::{InstanceKey, ServiceKey};
pub use labels::{Metadata, MetadataIter, Tags};
pub use leadership::Leadership;
pub use lease::{Lapse, Lease, LeaseKind, LeaseTtl, Lifetime, RemoveAfter, Renewal, RequestKey};
pub use load::Load;
pub use member_address::{MemberAddress, split_list};
pub use member_name::{MemberLabel, MemberName, MemberNames, MemberRef};
pub use member_url::{MemberUrl, UrlScheme};
pub use names::{
    BodyText, CaPem, CheckName, CheckOutput, GrpcServiceName, HeaderName, HeaderValue, InstanceId, IssuerName,
    MetadataKey, MetadataValue, NamePrefix, NamespaceName, OverrideReason, Owner, ProbePath, ProtocolName, RegionName,
    RequestBody, RequestMethod, RoleName, ServiceName, SourceName, Subject, Tag, TokenDescription, Version, ZoneName,
};
pub use object_name::ObjectName;
pub use origin::{CopyChange, Origin, OriginFilter, OriginName};
pub use override_target::{AnyOverrideTarget, VersionEffect, VersionTarget};
pub use overrides::{ExpiresAfter, Override, OverrideKind, OverrideKinds, OverrideSpec, OverrideTarget};
pub use page::PageRequest;
pub use pick::{Candidate, HashKey, Policy, pick};
pub use precondition::Precondition;
pub use propagate::Propagate;
pub use query::{
    AvailabilitySet, Cause, Consistency, ExplainedInstance, Filter, HealthSet, Include, MaxStaleness, Mismatch,
    ResolveRule,
};
pub use recorded_mirror::RecordedMirror;
pub use requirement::VersionRequirement;
pub use resolved_instance::ResolvedInstance;
pub use search::InstanceSearch;
pub use selector::{Selector, Selectors};
pub use settings::{GuardShare, MinAvailable, ProtectMinimum, ServiceSettings, SettingsPatch};
pub use spec::{Holder, InstancePatch, InstanceSpec, Locality, Patch, SpecParts, Takeover};
pub use time::LogTime;
pub use watch::{ResetReason, ResumePoint, WatchScope, WatchTarget};
