//! Rejections: why a command has no effect.

use quorate_model::{ClusterId, Generation, InvalidValue, LeaseId, Owner, RoleName, Sequence, keys, limits};

use crate::{Counted, KeyRejection, QuotaRejection, Shortfall, consul};

/// The keys that a step of an operation on a prefix may examine. A value counts once more for each
/// `COMPARED_LEN_PER_KEY` bytes.
pub(crate) const EXAMINED_KEYS_MAX: usize = 200_000;

/// Why a command has no effect.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// A value in the command is not allowed.
    ///
    /// Retained outcomes contain the reason, and the state hash covers it. Never change the text of a reason that
    /// arises while a command is applied: members of different versions would diverge.
    #[error("{reason}")]
    Invalid {
        /// The value and the rule that it violates.
        reason: String,
    },
    /// The id belongs to another owner.
    #[error("the instance id belongs to {}: choose another id, or have an operator remove that instance", describe(owner.as_ref()))]
    AlreadyExists {
        /// The other owner, if it has a name.
        owner: Option<Owner>,
    },
    /// The command refers to an earlier generation of the instance.
    #[error("this registration has ended, its id is at generation {current} now: stop acting for it")]
    StaleGeneration {
        /// The current generation.
        current: Generation,
    },
    /// The instance does not exist.
    #[error("the instance does not exist: check its id, service and namespace")]
    NotFound,
    /// A limit is reached.
    #[error("over the limit of {} {limit}", limit.max())]
    LimitExceeded {
        /// The limit.
        limit: Limit,
    },
    /// The cluster has no identity yet.
    #[error("the cluster is not bootstrapped yet: try again later")]
    NotBootstrapped,
    /// The cluster already has another identity.
    #[error("the cluster is already bootstrapped with the id {cluster_id}")]
    AlreadyBootstrapped {
        /// The existing identity.
        cluster_id: ClusterId,
    },
    /// The lease of the request key does not exist (any more).
    #[error("the lease does not exist or has ended: register with a new one")]
    LeaseNotFound,
    /// The outcome of the write is no longer retained, so that a retry cannot be distinguished from a new write.
    #[error("outcomes of writes below sequence {window_start} are no longer retained: the retry is too late")]
    SequenceTooOld {
        /// The lowest sequence that is still accepted.
        window_start: Sequence,
    },
    /// The request key was used for another write.
    #[error("the sequence was already used for another write: use a new one for each write of a lease")]
    KeyReused,
    /// The member id is not reserved, or it is reserved for another nonce.
    #[error("the member id is not reserved for this process: join as a new member")]
    NotReserved,
    /// The lease for the registration has lapsed.
    #[error("the lease has lapsed, the write had no effect: renew it first")]
    LeaseLapsed,
    /// The instance has no such check.
    #[error("the instance has no such check: add it to the registration")]
    CheckNotFound,
    /// A caller has lost permissions since the command was authorized. Its member authorizes it again.
    #[error("permissions have changed since the request was authorized, nothing was done: retry")]
    AccessNarrowed,
    /// The role does not exist.
    #[error("the role {role} does not exist: create it first")]
    RoleNotFound {
        /// Its name.
        role: RoleName,
    },
    /// The role cannot be deleted, because tokens have it.
    #[error("the number of tokens with this role is {tokens}: revoke them first, or remove rules from the role")]
    RoleInUse {
        /// Their number.
        tokens: u32,
    },
    /// A change of issuers, logins or sources is not possible.
    #[error("{reason}")]
    AccessChangeRefused {
        /// The cause, and what to do.
        reason: String,
    },
    /// The role is built in.
    #[error("the role admin is built in and cannot be changed: use another name")]
    BuiltInRole,
    /// A token with this id exists.
    #[error("a token with this id exists already: retry")]
    TokenExists,
    /// A condition of an atomic batch does not hold.
    #[error("the condition does not hold, nothing was done: read the current state, and decide again")]
    ConditionFailed {
        /// The position of the condition.
        index: u32,
    },
    /// Another mutation of the atomic batch was rejected.
    #[error("another write of the atomic batch was rejected, nothing was done")]
    Aborted,
    /// A transaction or a read of keys failed.
    #[error(transparent)]
    Keys(#[from] KeyRejection),
    /// The change would leave too few available instances.
    #[error(
        "too few available instances would remain, nothing was done; wait for more instances, or have an operator force it: {}",
        list(services, *more)
    )]
    BelowMinimum {
        /// The first of the affected services.
        services: Vec<Shortfall>,
        /// The number of further affected services.
        more: u32,
    },
    /// A token has used its share of a limit.
    #[error(
        "over the limit of {} {}; this token has {own} of the {total} that exist, and the rest is reserved for other tokens",
        counted.limit(),
        counted.advice()
    )]
    ShareExhausted {
        /// The kind of object.
        counted: Counted,
        /// The number of the token.
        own: u64,
        /// The number of all tokens.
        total: u64,
    },
    /// The write would end a lease with a key that its sender may not write.
    #[error(
        "breaking the lock would end lease {lease}, which also holds keys that this token may not write, nothing was \
         done: use a token with key-write for all keys of the lease"
    )]
    ForeignKeys {
        /// The lease.
        lease: LeaseId,
    },
    /// The creator of the lease may not write the key that it would acquire.
    #[error(
        "the token that created lease {lease} may not write this key, and could no longer renew the lease, nothing was \
         done: create a new session or strict lease"
    )]
    BeyondGrantor {
        /// The lease.
        lease: LeaseId,
    },
    /// Another prepared query has the name.
    #[error("another prepared query has this name: update that one, or choose another name")]
    QueryNameTaken,
    /// Earlier entries have made the command costlier than its member of version 0.4.0 has allowed for.
    #[error("the request affects more instances than when it was admitted, nothing was done: retry")]
    FanOutExceeded {
        /// The fan-out that the command would have had.
        actual: FanOut,
    },
    /// A quota does not allow the command.
    #[error(transparent)]
    Quota(Box<QuotaRejection>),
}

/// A limit of the state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Limit {
    /// Instances of one service.
    InstancesPerService,
    /// Instances of the cluster.
    InstancesPerCluster,
    /// Bytes of one instance.
    InstanceLen,
    /// Member ids ever assigned.
    MemberIds,
    /// Leases of the cluster.
    Leases,
    /// Retained outcomes of one lease.
    RetainedOutcomesPerLease,
    /// Retained outcomes of the cluster.
    RetainedOutcomes,
    /// Overrides of the cluster.
    Overrides,
    /// Services with customized settings.
    ServiceSettings,
    /// Writes of one log entry.
    BatchItems,
    /// Instances of one lease.
    InstancesPerLease,
    /// Guards that are raised or were dropped recently.
    Guards,
    /// Roles.
    Roles,
    /// Tokens.
    Tokens,
    /// Keys of the cluster.
    Keys,
    /// Keys that one transaction changes.
    KeysPerTransaction,
    /// Keys that one transaction examines.
    ExaminedKeys,
    /// Keys that one lease holds.
    KeysPerLease,
    /// Keys with a lock delay.
    LockDelays,
    /// Prefixes with a depth of their own.
    HistoryDepths,
    /// Held and delayed keys below one top-level prefix.
    LocksPerGroup,
    /// Prefixes with a depth of their own below one top-level prefix.
    HistoryDepthsPerGroup,
    /// Sessions of the Consul API.
    Sessions,
    /// Such sessions with neither a TTL nor checks.
    EndlessSessions,
    /// Such sessions with checks.
    DependentSessions,
    /// Their keys beyond the first one of each.
    DependentLocks,
    /// Bytes that a transaction of the Consul API reads.
    Read,
    /// The same for a transaction that also writes.
    ReadWithWrites,
    /// Bytes of one instance, from feature level 4 on.
    LargeInstanceLen,
    /// Bytes of the history during a rollback in steps.
    ExtendedHistory,
}

/// The instances that a command may examine or change through a node, a failover, a minimum or another scale of weights.
/// The unit is one examined instance.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct FanOut(pub u32);

// === impl Rejection ===

impl From<InvalidValue> for Rejection {
    fn from(error: InvalidValue) -> Self {
        Self::Invalid {
            reason: error.to_string(),
        }
    }
}

fn describe(owner: Option<&Owner>) -> String {
    owner.map_or_else(
        || "a registration without an owner".to_owned(),
        |owner| format!("the owner {:?}", owner.as_str()),
    )
}

fn list(services: &[Shortfall], more: u32) -> String {
    let more = (more > 0).then(|| format!("and {more} more"));
    let parts: Vec<String> = services.iter().map(Shortfall::to_string).chain(more).collect();
    parts.join(", ")
}

// === impl Limit ===

impl Limit {
    /// The maximum.
    pub const fn max(self) -> u64 {
        match self {
            Self::InstancesPerService => limits::INSTANCES_PER_SERVICE_MAX as u64,
            Self::InstancesPerCluster => limits::INSTANCES_PER_CLUSTER_MAX as u64,
            Self::InstanceLen => limits::INSTANCE_LEN_MAX as u64,
            Self::LargeInstanceLen => limits::LARGE_INSTANCE_LEN_MAX as u64,
            Self::MemberIds => u64::MAX,
            Self::Leases => limits::LEASES_MAX as u64,
            Self::RetainedOutcomesPerLease => limits::RETAINED_OUTCOMES_PER_LEASE_MAX as u64,
            Self::RetainedOutcomes => limits::RETAINED_OUTCOMES_MAX as u64,
            Self::Overrides => limits::OVERRIDES_MAX as u64,
            Self::ServiceSettings => limits::SERVICE_SETTINGS_MAX as u64,
            Self::BatchItems => limits::BATCH_ITEMS_MAX as u64,
            Self::InstancesPerLease => limits::INSTANCES_PER_LEASE_MAX as u64,
            Self::Guards => limits::GUARDS_MAX as u64,
            Self::Roles => limits::ROLES_MAX as u64,
            Self::Tokens => limits::TOKENS_MAX as u64,
            Self::Keys => keys::limits::KEYS_MAX as u64,
            Self::KeysPerTransaction => keys::limits::CHANGES_MAX as u64,
            Self::ExaminedKeys => EXAMINED_KEYS_MAX as u64,
            Self::ExtendedHistory => keys::limits::EXTENDED_HISTORY_LEN_MAX,
            Self::KeysPerLease => keys::limits::KEYS_PER_LEASE_MAX as u64,
            Self::LockDelays => keys::limits::DELAYS_MAX as u64,
            Self::HistoryDepths => keys::limits::DEPTH_RULES_MAX as u64,
            Self::LocksPerGroup => keys::limits::LOCKS_PER_GROUP_MAX as u64,
            Self::HistoryDepthsPerGroup => keys::limits::DEPTH_RULES_PER_GROUP_MAX as u64,
            Self::Sessions => consul::SESSIONS_MAX as u64,
            Self::EndlessSessions => consul::ENDLESS_SESSIONS_MAX as u64,
            Self::DependentSessions => consul::DEPENDENT_SESSIONS_MAX as u64,
            Self::DependentLocks => consul::DEPENDENT_LOCKS_MAX as u64,
            Self::Read => consul::READ_LEN_MAX as u64,
            Self::ReadWithWrites => consul::READ_WITH_WRITES_LEN_MAX as u64,
        }
    }
}

impl std::fmt::Display for Limit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::InstancesPerService => "instances of one service",
            Self::InstancesPerCluster => "instances of the cluster",
            Self::InstanceLen | Self::LargeInstanceLen => "bytes of one instance",
            Self::MemberIds => "member ids",
            Self::Leases => "leases of the cluster",
            Self::RetainedOutcomesPerLease => "retained outcomes of one lease: acknowledge the received responses",
            Self::RetainedOutcomes => "retained outcomes of the cluster",
            Self::Overrides => "overrides of the cluster",
            Self::ServiceSettings => "services with custom settings",
            Self::BatchItems => "writes in one log entry",
            Self::InstancesPerLease => "instances of one lease: use another lease",
            Self::Guards => "guards",
            Self::Roles => "roles",
            Self::Tokens => "tokens: revoke those that are not needed",
            Self::Keys => {
                "keys of the cluster: delete those that are not needed; `quorate usage` lists the largest prefixes"
            }
            Self::KeysPerTransaction => "changes in one transaction: send the operation on the prefix alone",
            Self::ExaminedKeys => "examined keys (a tenth of that in a transaction): use longer prefixes",
            Self::ExtendedHistory => "bytes of the history during a rollback: roll back longer prefixes",
            Self::KeysPerLease => "locks of one lease: use another lease",
            Self::LockDelays => "keys with a lock delay: release locks before their leases end",
            Self::HistoryDepths => "prefixes with a depth of their own",
            Self::LocksPerGroup => {
                "held or delayed keys below one top-level prefix: release locks before their leases end"
            }
            Self::HistoryDepthsPerGroup => "prefixes with a depth of their own below one top-level prefix",
            Self::Sessions => "sessions: destroy those that are not needed",
            Self::EndlessSessions => {
                "sessions with neither a TTL nor a check: give the session a TTL, or destroy others"
            }
            Self::DependentSessions => "sessions with checks: use a TTL instead of checks",
            Self::DependentLocks => "further keys of sessions with checks: use a session for each key, or a TTL",
            Self::Read => "bytes that a transaction reads: read fewer keys at once",
            Self::ReadWithWrites => "bytes that a transaction with writes reads: read in a request of its own",
        })
    }
}
