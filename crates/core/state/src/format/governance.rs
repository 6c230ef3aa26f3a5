//! Stored format of minimums of available instances, of the overrides that the first release lacks, and of the tokens
//! that have created objects.

use quorate_model::{
    AnyOverrideTarget, InvalidValue, MinAvailable, ServiceKey, SettingsPatch, TokenId, prepared_query::QueryId,
};
use serde::{Deserialize, Serialize};

use super::{
    Object, ObjectV1,
    command::CommandV1,
    copies::{CopyWriteV1, CopyWriterV1, OriginObjectV1},
    guard::GuardScopeV1,
    mirror::mirror,
    overrides::{OverrideTargetV1, OverrideV1, SetOverrideV1, TargetV1 as _, VersionTargetV1, parse_clearing},
    query::QueryV1,
    settings::SettingsPatchV1,
    value::{ServiceKeyV1, Text, text},
};
use crate::{Command, Exemption, Shortfall, created::Created};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum GovernanceCommandV1 {
    SetMinimum {
        service: ServiceKeyV1,
        min_available: u32,
        patch: SettingsPatchV1,
        reset: bool,
    },
    ForceOverride(SetOverrideV1<OverrideTargetV1>),
    SetVersionOverride {
        set: SetOverrideV1<VersionTargetV1>,
        force: bool,
    },
    ClearVersionOverride(VersionTargetV1),
    ForceClearOverride(OverrideTargetV1),
    ForceClearVersionOverride(VersionTargetV1),
    WriteCopiesAs(CopyWriterV1, CopyWriteV1),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum GovernanceObjectV1 {
    Minimum(ServiceKeyV1, u32),
    VersionOverride(OverrideV1<VersionTargetV1>),
    Creator(CreatedV1, u64),
    Query(QueryV1),
    Origin(OriginObjectV1),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum CreatedV1 {
    Override(OverrideTargetV1),
    VersionOverride(VersionTargetV1),
    Settings(ServiceKeyV1),
    Minimum(ServiceKeyV1),
    Origin(Text, Text),
    Guard(GuardScopeV1),
    Query([u64; 2]),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ExemptionV1 {
    Force,
    ForeignApi,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ShortfallV1 {
    service: ServiceKeyV1,
    remaining: u32,
    required: u32,
}

mirror!(Exemption, ExemptionV1: Force, ForeignApi);

/// Uses the format of the first release unless the command sets the minimum.
pub(super) fn settings_v1(
    service: &ServiceKey,
    patch: &SettingsPatch,
    minimum: Option<MinAvailable>,
    reset: bool,
) -> CommandV1 {
    let service = service.into();
    let patch = patch.into();
    match minimum {
        None => CommandV1::SetServiceSettings { service, patch, reset },
        Some(minimum) => CommandV1::Governance(GovernanceCommandV1::SetMinimum {
            service,
            min_available: minimum.get().into(),
            patch,
            reset,
        }),
    }
}

pub(super) fn parse_settings(
    service: ServiceKeyV1,
    patch: SettingsPatchV1,
    minimum: Option<u32>,
    reset: bool,
) -> Result<Command, InvalidValue> {
    Ok(Command::SetServiceSettings {
        service: service.try_into()?,
        min_available: minimum.map(MinAvailable::try_from).transpose()?,
        patch: patch.try_into()?,
        reset,
    })
}

// === impl GovernanceCommandV1 ===

impl TryFrom<GovernanceCommandV1> for Command {
    type Error = InvalidValue;

    fn try_from(command: GovernanceCommandV1) -> Result<Self, InvalidValue> {
        match command {
            GovernanceCommandV1::SetMinimum {
                service,
                min_available,
                patch,
                reset,
            } => parse_settings(service, patch, Some(min_available), reset),
            GovernanceCommandV1::WriteCopiesAs(writer, write) => writer.parse(write),
            GovernanceCommandV1::ForceOverride(set) => set.parse(true),
            GovernanceCommandV1::SetVersionOverride { set, force } => set.parse(force),
            GovernanceCommandV1::ClearVersionOverride(target) => parse_clearing(target, false),
            GovernanceCommandV1::ForceClearOverride(target) => parse_clearing(target, true),
            GovernanceCommandV1::ForceClearVersionOverride(target) => parse_clearing(target, true),
        }
    }
}

// === impl GovernanceObjectV1 ===

impl ObjectV1 {
    pub(crate) fn creator(object: &Created, token: TokenId) -> Self {
        let object = match object {
            Created::Override(AnyOverrideTarget::InstanceOrZone(target)) => CreatedV1::Override(target.into()),
            Created::Override(AnyOverrideTarget::Version(target)) => CreatedV1::VersionOverride(target.into()),
            Created::Settings(service) => CreatedV1::Settings(service.into()),
            Created::Minimum(service) => CreatedV1::Minimum(service.into()),
            Created::Origin(namespace, name) => CreatedV1::Origin(text(namespace), name.as_str().into()),
            Created::Query(id) => CreatedV1::Query(id.0),
            Created::Guard(scope) => CreatedV1::Guard(scope.into()),
        };
        Self::Governance(GovernanceObjectV1::Creator(object, token.get()))
    }

    pub(crate) fn minimum(service: &ServiceKey, minimum: MinAvailable) -> Self {
        Self::Governance(GovernanceObjectV1::Minimum(service.into(), minimum.get().into()))
    }
}

impl TryFrom<GovernanceObjectV1> for Object {
    type Error = InvalidValue;

    fn try_from(object: GovernanceObjectV1) -> Result<Self, InvalidValue> {
        Ok(match object {
            GovernanceObjectV1::Minimum(service, minimum) => Self::Minimum(service.try_into()?, minimum.try_into()?),
            GovernanceObjectV1::Origin(object) => Self::Origin(object.try_into()?),
            GovernanceObjectV1::VersionOverride(current) => Self::Override(current.parse()?),
            GovernanceObjectV1::Query(query) => Self::Query(query.parse()?),
            GovernanceObjectV1::Creator(object, token) => Self::Creator(object.parse()?, token.try_into()?),
        })
    }
}

// === impl CreatedV1 ===

impl CreatedV1 {
    fn parse(self) -> Result<Created, InvalidValue> {
        Ok(match self {
            Self::Override(target) => Created::Override(target.parse()?),
            Self::VersionOverride(target) => Created::Override(target.parse()?),
            Self::Settings(service) => Created::Settings(service.try_into()?),
            Self::Minimum(service) => Created::Minimum(service.try_into()?),
            Self::Origin(namespace, name) => Created::Origin(namespace.try_into()?, name.parse()?),
            Self::Query(id) => Created::Query(QueryId(id)),
            Self::Guard(scope) => Created::Guard(scope.try_into()?),
        })
    }
}

// === impl ShortfallV1 ===

impl From<&Shortfall> for ShortfallV1 {
    fn from(shortfall: &Shortfall) -> Self {
        Self {
            service: (&shortfall.service).into(),
            remaining: shortfall.remaining,
            required: shortfall.required,
        }
    }
}

impl ShortfallV1 {
    pub(super) fn parse(self) -> Result<Shortfall, InvalidValue> {
        Ok(Shortfall {
            service: self.service.try_into()?,
            remaining: self.remaining,
            required: self.required,
        })
    }
}
