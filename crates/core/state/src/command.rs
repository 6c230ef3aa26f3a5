//! Commands of the state machine.

mod properties;

use quorate_model::{
    AnyOverrideTarget, CheckName, CheckOutput, ClusterId, Epoch, ExpiresAfter, FeatureLevel, Generation, GuardScope,
    GuardTime, Incarnation, InstanceKey, InvalidValue, JoinNonce, Leadership, LeaseId, LeaseTtl, MemberId,
    MinAvailable, ObjectName, OverrideSpec, Owner, RecordedMirror, RemoveAfter, RequestKey, Revision, Role, RoleName,
    ServiceKey, SettingsPatch, SourceName, Token, TokenId, Verdict,
    envelope::DecodeError,
    keys::{KeyPattern, LockDelay, StoreSize},
};

use crate::{AtomicBatch, ConsulCommand, CopyWrite, KeyWrite, LeaseGrant, LoginCommand, Mutation, QuotaLimits, Verbs};

pub use properties::{CommandProperties, Requirement};

/// A change of the replicated state. One log entry contains one command.
///
/// The member that receives a request creates the command and encodes it once. The log, the network and all members
/// use these bytes. A command contains everything that its result depends on, such as wall-clock times and random
/// numbers, so that [`State::apply`](crate::State::apply) has the same result everywhere. [`Command::properties`] is
/// the table of who may send each command, and of the feature level that it needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// Sets the identity of the cluster. This is the first command of every cluster.
    Bootstrap {
        /// The permanent id of the cluster.
        cluster_id: ClusterId,
        /// The first epoch.
        epoch: Epoch,
        /// The initial feature level.
        level: FeatureLevel,
        /// Whether access is enforced from this entry on. Ignored at a level without access control.
        enforces_access: bool,
    },
    /// Assigns a new member id.
    AllocateMember {
        /// Random number of the joining process. The same nonce gets the same id.
        nonce: JoinNonce,
    },
    /// Changes one instance.
    Mutate(Mutation),
    /// Changes several instances, or one with a request key. Each item succeeds or is rejected separately.
    Batch {
        /// With a key, each item takes effect once, however often it is sent.
        key: Option<RequestKey>,
        /// At most [`BATCH_ITEMS_MAX`](quorate_model::limits::BATCH_ITEMS_MAX) mutations, each with its index in the
        /// client's request.
        ///
        /// Two mutations of one instance should be in separate entries: registrations that begin in the same entry have
        /// the same generation.
        items: Vec<(u32, Mutation)>,
    },
    /// Applies all operations of a batch if its conditions hold, or none.
    Atomic(Box<AtomicBatch>),
    /// Grants a lease.
    GrantLease {
        /// The owner that requested it, if known.
        owner: Option<Owner>,
        /// The run of the owner. The same owner and incarnation get the same lease.
        incarnation: Incarnation,
        /// Time within which it must be renewed.
        ttl: LeaseTtl,
        /// How long it is retained after it has lapsed.
        remove_after: RemoveAfter,
        /// Wall-clock milliseconds since the Unix epoch at the proposer; for display only.
        granted_at_ms: u64,
    },
    /// Removes a lease, its instances and its retained outcomes.
    RevokeLease {
        /// The lease.
        id: LeaseId,
    },
    /// Sets an override. Replaces the one with the same target.
    SetOverride {
        /// Target, weight and reason.
        spec: OverrideSpec,
        /// Time until it expires. Never, if absent.
        expires_after: Option<ExpiresAfter>,
        /// Wall-clock milliseconds since the Unix epoch at the proposer; for display only.
        set_at_ms: u64,
        /// Whether minimums of available instances are ignored. Needs feature level 3, as a version does.
        force: bool,
    },
    /// Removes an override.
    ClearOverride {
        /// Its target.
        target: AnyOverrideTarget,
        /// Whether minimums of available instances are ignored. Needs feature level 4.
        force: bool,
    },
    /// Removes expired overrides, the oldest first: at most
    /// [`OVERRIDES_PER_EXPIRY_MAX`](quorate_model::limits::OVERRIDES_PER_EXPIRY_MAX).
    ExpireOverrides,
    /// Changes the settings of a service.
    SetServiceSettings {
        /// The service. It may have no instances.
        service: ServiceKey,
        /// The settings to change.
        patch: SettingsPatch,
        /// The new minimum of available instances. Needs feature level 3.
        min_available: Option<MinAvailable>,
        /// Whether to reset the others to the defaults.
        reset: bool,
    },
    /// Assigns a reserved member id to the process that uses it.
    ClaimMember {
        /// The id.
        id: MemberId,
        /// The nonce that reserved the id.
        reserved: JoinNonce,
        /// The nonce of the process.
        nonce: JoinNonce,
    },
    /// Marks leases as lapsed: they were not renewed within their TTL. Has no effect if the leader has changed since it
    /// found that, nor on a lease that has lapsed or been revived since.
    LapseLeases {
        /// The leadership that found it.
        by: Leadership,
        /// The leases, each with the revision at which it was last granted or revived. Leases whose instances do not
        /// fit into one entry are skipped.
        leases: Vec<(LeaseId, Revision)>,
    },
    /// Restores lapsed leases that were renewed. Has no effect if the leader has changed since it received the
    /// renewals, nor on a lease that has lapsed again.
    ReviveLeases {
        /// The leadership that received the renewals.
        by: Leadership,
        /// The leases, each with the revision at which it lapsed.
        leases: Vec<(LeaseId, Revision)>,
    },
    /// Performs the changes that are due by the log time: removes expired overrides, disables drained instances, drops
    /// guards, and removes expired leases and instances that stayed critical.
    /// Starts with the oldest of each, and stops when the entry is full.
    PassTime,
    /// Raises a guard on behalf of an operator. If it is already raised, sets its new end.
    RaiseGuard {
        /// The scope to guard.
        scope: GuardScope,
        /// How long it lasts from now on.
        lasts: GuardTime,
    },
    /// Drops a guard.
    DropGuard {
        /// The scope of the guard.
        scope: GuardScope,
    },
    /// Sets the members that run checks.
    SetProbers {
        /// The members, in any order.
        members: Vec<MemberId>,
    },
    /// Records the results of checks that a member has run. Ignores a result if the set of probers or the generation of
    /// the instance has changed since, or if the member is not assigned to the check.
    ReportChecks {
        /// The revision of the set of probers for which the member was assigned.
        probers: Revision,
        /// The member that ran the checks.
        reporter: MemberId,
        /// The results: at most [`BATCH_ITEMS_MAX`](quorate_model::limits::BATCH_ITEMS_MAX).
        items: Vec<CheckReport>,
    },
    /// Raises the feature level. Has no effect in another leadership than that of the proposer: only this leader has
    /// checked that all members support the level.
    RaiseFeatureLevel {
        /// The leadership that has checked the members.
        by: Leadership,
        /// The new level.
        level: FeatureLevel,
    },
    /// Enforces or opens access.
    SetEnforcement {
        /// Whether members refuse requests without the necessary permission.
        enforced: bool,
    },
    /// Creates a role, or replaces its rules. Its rules for keys and for mirrors stay unless the role sets them.
    SetRole {
        /// The role.
        role: Role,
    },
    /// Like `SetRole`, if the current role has this [digest](quorate_model::RoleCondition::digest).
    SetRoleIf(Role, Option<u128>),
    /// Deletes a role that no token has.
    DeleteRole {
        /// Its name.
        name: RoleName,
    },
    /// Creates a token.
    CreateToken {
        /// The token. Its roles must exist.
        token: Token,
    },
    /// Removes a token.
    RevokeToken {
        /// Its id.
        id: TokenId,
    },
    /// Applies a transaction on keys.
    WriteKeys(Box<KeyWrite>),
    /// Grants a strict lease, which can hold locks.
    GrantStrictLease(LeaseGrant, LockDelay),
    /// Sets the limit for the size of all keys.
    SetStoreSize(StoreSize),
    /// Replaces the quota of a pattern. Without limits, removes it.
    SetQuota(KeyPattern, QuotaLimits),
    /// Changes keys or sessions by the rules of the Consul API.
    Consul(Box<ConsulCommand>),
    /// Grants a lease whose instances guards neither count nor keep.
    GrantUnguardedLease(LeaseGrant),
    /// Grants an ordinary lease, and stores the hash of a secret that can report the denial of its holder. The hash has
    /// the form of an incarnation, which is the proof of other holders.
    GrantWithSecret(LeaseGrant, Incarnation),
    /// Makes the reported checks of a lease critical, because its holder is denied. Has no effect unless the lease is
    /// lapsed since this revision. Without one, the holder stops and abandons the lease: the checks are critical from
    /// its lapse on, which no guard covers.
    FailDeniedChecks(LeaseId, Option<Revision>),
    /// Creates, replaces and removes copies of an origin. The outcome has an item for each change.
    WriteCopies(Box<CopyWrite>),
    /// Records a kind of client that writes have to wait for, or a late commit.
    RecordUse(RecordedUse),
    /// Ends as many leases of a token as fit into one entry.
    EndLeases(EndLeases),
    /// Like `LapseLeases`, for leases that were not renewed since a restore. No guard counts or keeps their instances,
    /// which may have ended long before it.
    LapseRestoredLeases {
        /// The leadership that found it.
        by: Leadership,
        /// The leases, each with the revision at which it was last granted or revived.
        leases: Vec<(LeaseId, Revision)>,
    },
    /// Changes an issuer, a blocked subject or the token of a login.
    Login(Box<LoginCommand>),
    /// Records the source that has created an object.
    SetSource(ObjectName, SourceName),
}

/// Result of one check, run by a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckReport {
    /// The instance.
    pub key: InstanceKey,
    /// The generation that was checked.
    pub generation: Generation,
    /// The check.
    pub check: CheckName,
    /// The result.
    pub verdict: Verdict,
    /// Output of the check.
    pub output: CheckOutput,
}

/// Selects leases of a token. The timers of checks and the leases of copies are never among them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EndLeases {
    /// The token, which may have been revoked.
    pub token: TokenId,
    /// Whether the leases of registrations end too, and not only sessions and other strict leases.
    pub all: bool,
    /// The last lease that an earlier step has examined.
    pub after: Option<LeaseId>,
}

/// A fact that members have observed outside the replicated state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RecordedUse {
    /// The cluster has had a client with this [bound](quorate_model::client_bounds), in seconds.
    ClientBound(u32),
    /// The cluster has had an xDS client. Only version 0.4.0 proposes it.
    Xds,
    /// Whether the cluster has this mirror. Only version 0.4.0 proposes it.
    Mirror(RecordedMirror, bool),
    /// Entries since this wall-clock time were committed late. It changes no state, and becomes an event.
    LateCommit(u64),
    /// A client has stored a snapshot at this wall-clock time.
    Backup(u64),
}

/// Why a command cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// The bytes are damaged or written by a newer version. A member that has to apply them must stop.
    #[error("cannot decode the command; upgrade or repair this member: {0}")]
    Unreadable(#[from] DecodeError),
    /// A value is not allowed (any more). Every member rejects the command in the same way.
    #[error(transparent)]
    Invalid(#[from] InvalidValue),
}

// === impl Command ===

impl Command {
    /// Whether the command writes keys. Its log entry may then be longer than others.
    pub fn is_transaction(&self) -> bool {
        matches!(self, Self::WriteKeys(_)) || self.verbs().is_some()
    }

    /// The verbs, if the command writes keys through the Consul API.
    pub fn verbs(&self) -> Option<&Verbs> {
        let Self::Consul(command) = self else { return None };
        let ConsulCommand::Write(verbs) = &**command else {
            return None;
        };
        Some(verbs)
    }
}
