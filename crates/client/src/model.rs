//! Names and values of the registry. Their types validate when they are created, so that every value is valid.

mod role;

// The lists are explicit, so that a new type of the server does not become part of this API by accident.
pub use quorate_model::{
    Address, AddressKind, AnyOverrideTarget, Availability, AvailabilitySet, Binding, BindingParts, BodyText, CaPem,
    Candidate, Cause, Changes, Check, CheckName, CheckOptions, CheckOutput, CheckState, CheckTimeout, Checks, Clock,
    ClusterAction, ClusterId, Consistency, CopyChange, DrainTime, DurationCounts, DurationHistogram, EffectiveState,
    Endpoint, EndpointIndex, Endpoints, Epoch, ExpiresAfter, ExplainedInstance, FeatureLevel, Filter, Generation,
    GrpcProbe, GrpcServiceName, GuardCause, GuardChange, GuardNotice, GuardScope, GuardShare, GuardTime, HashKey,
    HeaderName, HeaderValue, Health, HealthSet, Holder, HostChange, HttpMethod, HttpProbe, HttpProbeParts, Identity,
    Incarnation, Include, Instance, InstanceChange, InstanceId, InstanceKey, InstanceParts, InstancePatch,
    InstanceSearch, InstanceSpec, InvalidValue, Issuer, IssuerName, IssuerParts, JoinNonce, Lapse, Leadership, Lease,
    LeaseId, LeaseKind, LeaseTtl, Lifetime, Liveness, Load, Locality, LogIndex, LogTime, MaxStaleness, MemberAddress,
    MemberId, MemberLabel, MemberName, MemberNames, MemberRef, MemberUrl, Metadata, MetadataIter, MetadataKey,
    MetadataValue, MinAvailable, MirrorPermission, MirrorRule, Mismatch, NamePrefix, NamespaceName, ObjectName, Origin,
    OriginFilter, OriginName, OverrideKind, OverrideKinds, OverrideReason, OverrideTarget, Owner, Pace, PaceParts,
    PageRequest, Patch, Permission, Policy, Port, Precondition, Probe, ProbeHeaders, ProbePath, Propagate,
    ProtectMinimum, ProtocolName, ReadableServices, RegionName, RemoveAfter, Renewal, RequestBody, RequestKey,
    RequestMethod, ResetReason, ResolveRule, ResolvedInstance, ResumePoint, Resync, Revision, RoleName, Rule,
    RuleAction, RunId, Selector, Selectors, Sequence, ServiceAction, ServiceKey, ServiceName, ServicePattern,
    ServiceSettings, SessionId, SettingsPatch, SourceName, SpecParts, StateHash, StatusRange, Subject, SubscriptionId,
    TOKEN_PREFIX, Tag, Tags, Takeover, Term, Tls, Token, TokenDescription, TokenHash, TokenId, TokenSecret, TokenText,
    UrlScheme, Vantage, Verdict, Version, VersionEffect, VersionRequirement, VersionTarget, VisibleTarget, WatchScope,
    WatchTarget, Weight, ZoneName, assigned_probers, pick, split_list, worst_of,
};
pub use role::Role;

/// An override of an instance or a zone as the operator requests it.
pub type OverrideSpec = quorate_model::OverrideSpec<OverrideTarget>;
/// A stored override of an instance or a zone.
pub type Override = quorate_model::Override<OverrideTarget>;
/// An override of a version as the operator requests it.
pub type VersionOverrideSpec = quorate_model::OverrideSpec<VersionTarget>;
/// A stored override of a version.
pub type VersionOverride = quorate_model::Override<VersionTarget>;

/// The source of time.
pub mod clock {
    pub use quorate_model::clock::Clock;
}

/// The frame around stored values.
pub mod envelope {
    pub use quorate_model::envelope::{
        DecodeError, EncodeError, Envelope, HEADER_LEN, Kind, MAGIC, PAYLOAD_LEN_MAX, open, payload_len, seal,
    };
}

/// Names and values of keys and locks.
pub mod keys {
    pub use quorate_model::keys::{
        Author, Comment, ConsulSessionId, Deletion, HistoryDepth, Key, KeyAction, KeyEntry, KeyHolder, KeyName,
        KeyPattern, KeyPermission, KeyPrefix, KeyRange, KeyRule, KeyScope, KeySelection, KeyVersion, LockDelay,
        Requires, Stamp, StoreSize, Transaction, Value,
    };
    #[doc(hidden)]
    pub use quorate_model::keys::{Operation, TransactionParts};

    /// The limits of keys and locks.
    pub mod limits {
        pub use quorate_model::keys::limits::{
            CHANGES_MAX, COMMENT_LEN_MAX, DELAYS_MAX, DELETIONS_MAX, DEPTH_RULES_MAX, DEPTH_RULES_PER_GROUP_MAX,
            HISTORY_DEPTH_DEFAULT, HISTORY_DEPTH_MAX, HISTORY_LEN_MAX, KEY_LEN_MAX, KEYS_MAX, KEYS_PER_LEASE_MAX,
            LOCK_DELAY_MS_MAX, LOCK_TTL_MS_MAX, LOCK_WAIT_MS_MAX, LOCKS_PER_GROUP_MAX, OPERATIONS_MAX, PATTERN_LEN_MAX,
            SMALL_LOCK_LEN_MAX, STORE_LEN_DEFAULT, STORE_LEN_MAX, TRANSACTION_LEN_MAX, VALUE_LEN_MAX,
        };
    }
}

/// The limits of the registry.
pub mod limits {
    pub use quorate_model::limits::{
        BATCH_ITEMS_MAX, CHECK_INTERVAL_MS_MAX, CHECK_INTERVAL_MS_MIN, CHECK_OUTPUT_LEN_MAX, CHECK_STREAK_MAX,
        CHECK_TIMEOUT_MS_MIN, CHECK_VANTAGE_POINTS_MAX, CHECKS_MAX, COPIES_PER_WRITE_MAX, COPIES_WRITE_LEN_MAX,
        COPY_REMOVE_AFTER_MS, COPY_TTL_MS, DRAIN_MS_MAX, ENDPOINTS_MAX, EVENTS_PER_ENTRY_MAX, FORWARD_QUOTA,
        GUARD_LAPSES_MIN, GUARD_MS_DEFAULT, GUARD_MS_MAX, GUARD_SHARE_PERCENT, GUARDS_MAX, HASH_KEY_LEN_MAX,
        HOST_LABEL_LEN_MAX, HOST_NAME_LEN_MAX, INSTANCE_LEN_MAX, INSTANCES_PER_CLUSTER_MAX, INSTANCES_PER_LEASE_MAX,
        INSTANCES_PER_SERVICE_MAX, JOIN_NONCES_MAX, LARGE_INSTANCE_LEN_MAX, LARGE_METADATA_KEYS_MAX,
        LARGE_METADATA_LEN_MAX, LARGE_METADATA_VALUE_LEN_MAX, LARGE_TAG_LEN_MAX, LARGE_TAGS_MAX, LEASE_TTL_MS_DEFAULT,
        LEASE_TTL_MS_MAX, LEASE_TTL_MS_MIN, LEASES_MAX, LEASES_PER_FRAME_MAX, LOAD_MAX, LOG_ENTRY_LEN_MAX, MEMBERS_MAX,
        METADATA_KEY_LEN_MAX, METADATA_KEYS_MAX, METADATA_LEN_MAX, NAME_LEN_MAX, ORIGIN_LEN_MAX, ORIGINS_MAX,
        OUTCOME_WINDOW, OVERRIDE_EXPIRY_MS_MAX, OVERRIDE_REASON_LEN_MAX, OVERRIDES_MAX, OVERRIDES_PER_EXPIRY_MAX,
        OWNER_LEN_MAX, PAGE_SIZE_MAX, PATTERNS_PER_LEASE_MAX, PROBE_BODY_TEXT_LEN_MAX, PROBE_CA_LEN_MAX,
        PROBE_GRPC_SERVICE_LEN_MAX, PROBE_HEADER_NAME_LEN_MAX, PROBE_HEADER_VALUE_LEN_MAX, PROBE_HEADERS_MAX,
        PROBE_PATH_LEN_MAX, PROBE_REQUEST_BODY_LEN_MAX, PROGRESS_MS_DEFAULT, PROGRESS_MS_MAX, PROGRESS_MS_MIN,
        PROPAGATE_MS_DEFAULT, PROPAGATE_MS_MAX, REMOVE_AFTER_MS_MAX, REMOVE_AFTER_MS_MIN, REQUEST_LEN_MAX,
        RETAINED_OUTCOMES_MAX, RETAINED_OUTCOMES_PER_LEASE_MAX, ROLES_MAX, ROLES_PER_TOKEN_MAX, RULES_PER_ROLE_MAX,
        SELECTORS_LEN_MAX, SELECTORS_MAX, SERVICE_SETTINGS_MAX, SHORT_NAME_LEN_MAX, SNAPSHOT_CHUNK_LEN_MAX,
        SUBSCRIPTIONS_PER_STREAM_MAX, TAG_LEN_MAX, TAGS_MAX, TOKENS_MAX, VERSION_LEN_MAX, VERSION_REQUIREMENT_LEN_MAX,
        VOTERS_MAX,
    };
}
