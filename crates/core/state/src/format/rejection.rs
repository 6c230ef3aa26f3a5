//! Stored format of rejections.

use quorate_model::{ClusterId, Generation, InvalidValue, LeaseId};
use serde::{Deserialize, Serialize};

use super::{
    governance::ShortfallV1,
    keys::KeyRejectionV1,
    mirror::mirror,
    quota::QuotaRejectionV1,
    value::{Text, optional_text, parse_optional},
};
use crate::{Counted, FanOut, Limit, Rejection};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum RejectionV1 {
    Invalid { reason: Text },
    AlreadyExists { owner: Option<Text> },
    StaleGeneration { current: u64 },
    NotFound,
    LimitExceeded { limit: LimitV1 },
    NotBootstrapped,
    AlreadyBootstrapped { cluster_id: u128 },
    LeaseNotFound,
    SequenceTooOld { window_start: u64 },
    KeyReused,
    NotReserved,
    LeaseLapsed,
    CheckNotFound,
    AccessNarrowed,
    RoleNotFound { role: Text },
    RoleInUse { tokens: u32 },
    BuiltInRole,
    TokenExists,
    ConditionFailed { index: u32 },
    Aborted,
    Keys(KeyRejectionV1),
    BelowMinimum { services: Vec<ShortfallV1>, more: u32 },
    ShareExhausted { counted: CountedV1, own: u64, total: u64 },
    ForeignKeys(u64),
    BeyondGrantor(u64),
    Quota(QuotaRejectionV1),
    QueryNameTaken,
    FanOutExceeded { actual: u32 },
    AccessChangeRefused { reason: String },
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum LimitV1 {
    InstancesPerService,
    InstancesPerCluster,
    InstanceLen,
    MemberIds,
    Leases,
    RetainedOutcomesPerLease,
    RetainedOutcomes,
    Overrides,
    ServiceSettings,
    BatchItems,
    InstancesPerLease,
    Guards,
    Roles,
    Tokens,
    Keys,
    KeysPerTransaction,
    ExaminedKeys,
    KeysPerLease,
    LockDelays,
    HistoryDepths,
    LocksPerGroup,
    HistoryDepthsPerGroup,
    Sessions,
    EndlessSessions,
    DependentSessions,
    DependentLocks,
    Read,
    ReadWithWrites,
    LargeInstanceLen,
    ExtendedHistory,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum CountedV1 {
    Leases,
    Sessions,
    EndlessSessions,
    DependentSessions,
    DependentLocks,
    LockDelays,
    Overrides,
    ServiceSettings,
    Minimums,
    Origins,
    Guards,
    Queries,
}

// === impl RejectionV1 ===

impl From<&Rejection> for RejectionV1 {
    fn from(rejection: &Rejection) -> Self {
        match rejection {
            Rejection::Invalid { reason } => Self::Invalid {
                reason: reason.as_str().into(),
            },
            Rejection::AlreadyExists { owner } => Self::AlreadyExists {
                owner: optional_text(owner.as_ref()),
            },
            Rejection::StaleGeneration { current } => Self::StaleGeneration { current: current.get() },
            Rejection::NotFound => Self::NotFound,
            Rejection::LimitExceeded { limit } => Self::LimitExceeded { limit: (*limit).into() },
            Rejection::NotBootstrapped => Self::NotBootstrapped,
            Rejection::AlreadyBootstrapped { cluster_id } => Self::AlreadyBootstrapped {
                cluster_id: cluster_id.get(),
            },
            Rejection::LeaseNotFound => Self::LeaseNotFound,
            Rejection::SequenceTooOld { window_start } => Self::SequenceTooOld {
                window_start: window_start.get(),
            },
            Rejection::KeyReused => Self::KeyReused,
            Rejection::NotReserved => Self::NotReserved,
            Rejection::LeaseLapsed => Self::LeaseLapsed,
            Rejection::CheckNotFound => Self::CheckNotFound,
            Rejection::AccessNarrowed => Self::AccessNarrowed,
            Rejection::RoleNotFound { role } => Self::RoleNotFound {
                role: role.as_str().into(),
            },
            Rejection::AccessChangeRefused { reason } => Self::AccessChangeRefused { reason: reason.clone() },
            Rejection::RoleInUse { tokens } => Self::RoleInUse { tokens: *tokens },
            Rejection::BuiltInRole => Self::BuiltInRole,
            Rejection::TokenExists => Self::TokenExists,
            Rejection::ConditionFailed { index } => Self::ConditionFailed { index: *index },
            Rejection::BelowMinimum { services, more } => Self::BelowMinimum {
                services: services.iter().map(ShortfallV1::from).collect(),
                more: *more,
            },
            Rejection::ShareExhausted { counted, own, total } => Self::ShareExhausted {
                counted: (*counted).into(),
                own: *own,
                total: *total,
            },
            Rejection::ForeignKeys { lease } => Self::ForeignKeys(lease.get()),
            Rejection::BeyondGrantor { lease } => Self::BeyondGrantor(lease.get()),
            Rejection::Quota(rejection) => Self::Quota(QuotaRejectionV1::new(rejection)),
            Rejection::QueryNameTaken => Self::QueryNameTaken,
            Rejection::FanOutExceeded { actual } => Self::FanOutExceeded { actual: actual.0 },
            Rejection::Aborted => Self::Aborted,
            Rejection::Keys(rejection) => Self::Keys(rejection.into()),
        }
    }
}

impl TryFrom<RejectionV1> for Rejection {
    type Error = InvalidValue;

    fn try_from(rejection: RejectionV1) -> Result<Self, InvalidValue> {
        Ok(match rejection {
            RejectionV1::Invalid { reason } => Self::Invalid {
                reason: reason.as_str().into(),
            },
            RejectionV1::AlreadyExists { owner } => Self::AlreadyExists {
                owner: parse_optional(owner)?,
            },
            RejectionV1::StaleGeneration { current } => Self::StaleGeneration {
                current: Generation::new(current),
            },
            RejectionV1::NotFound => Self::NotFound,
            RejectionV1::LimitExceeded { limit } => Self::LimitExceeded { limit: limit.into() },
            RejectionV1::NotBootstrapped => Self::NotBootstrapped,
            RejectionV1::AlreadyBootstrapped { cluster_id } => Self::AlreadyBootstrapped {
                cluster_id: ClusterId::new(cluster_id),
            },
            RejectionV1::LeaseNotFound => Self::LeaseNotFound,
            RejectionV1::SequenceTooOld { window_start } => Self::SequenceTooOld {
                window_start: window_start.try_into()?,
            },
            RejectionV1::KeyReused => Self::KeyReused,
            RejectionV1::NotReserved => Self::NotReserved,
            RejectionV1::LeaseLapsed => Self::LeaseLapsed,
            RejectionV1::CheckNotFound => Self::CheckNotFound,
            RejectionV1::AccessNarrowed => Self::AccessNarrowed,
            RejectionV1::RoleNotFound { role } => Self::RoleNotFound {
                role: role.as_str().try_into()?,
            },
            RejectionV1::AccessChangeRefused { reason } => Self::AccessChangeRefused { reason },
            RejectionV1::RoleInUse { tokens } => Self::RoleInUse { tokens },
            RejectionV1::BuiltInRole => Self::BuiltInRole,
            RejectionV1::TokenExists => Self::TokenExists,
            RejectionV1::ConditionFailed { index } => Self::ConditionFailed { index },
            RejectionV1::BelowMinimum { services, more } => Self::BelowMinimum {
                services: services.into_iter().map(ShortfallV1::parse).collect::<Result<_, _>>()?,
                more,
            },
            RejectionV1::ShareExhausted { counted, own, total } => Self::ShareExhausted {
                counted: counted.into(),
                own,
                total,
            },
            RejectionV1::ForeignKeys(id) => Self::ForeignKeys {
                lease: LeaseId::new(id),
            },
            RejectionV1::BeyondGrantor(id) => Self::BeyondGrantor {
                lease: LeaseId::new(id),
            },
            RejectionV1::Quota(rejection) => rejection.parse()?,
            RejectionV1::QueryNameTaken => Self::QueryNameTaken,
            RejectionV1::FanOutExceeded { actual } => Self::FanOutExceeded { actual: FanOut(actual) },
            RejectionV1::Aborted => Self::Aborted,
            RejectionV1::Keys(rejection) => Self::Keys(rejection.into()),
        })
    }
}

// === impl LimitV1 ===

mirror!(
    Limit,
    LimitV1: InstancesPerService,
    InstancesPerCluster,
    InstanceLen,
    MemberIds,
    Leases,
    RetainedOutcomesPerLease,
    RetainedOutcomes,
    Overrides,
    ServiceSettings,
    BatchItems,
    InstancesPerLease,
    Guards,
    Roles,
    Tokens,
    Keys,
    KeysPerTransaction,
    ExaminedKeys,
    KeysPerLease,
    LockDelays,
    HistoryDepths,
    LocksPerGroup,
    HistoryDepthsPerGroup,
    Sessions,
    EndlessSessions,
    DependentSessions,
    DependentLocks,
    Read,
    ReadWithWrites,
    LargeInstanceLen,
    ExtendedHistory
);

// === impl CountedV1 ===

mirror!(
    Counted,
    CountedV1: Leases,
    Sessions,
    EndlessSessions,
    DependentSessions,
    DependentLocks,
    LockDelays,
    Overrides,
    ServiceSettings,
    Minimums,
    Origins,
    Guards,
    Queries
);
