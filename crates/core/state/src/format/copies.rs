//! Stored format of origins, and of writes of copies.

use quorate_model::{
    Checks, CopyChange, InvalidValue, LeaseId, LogTime, Origin,
    claim::{ClaimAction, ClaimRequest},
};
use serde::{Deserialize, Serialize};

use super::{
    ObjectV1,
    command::CommandV1,
    governance::{GovernanceCommandV1, GovernanceObjectV1},
    mirror::mirror,
    value::{SpecV1, Text, text},
};
use crate::{
    Command, CopyWrite, CopyWriter,
    origins::{Claim, Demotion, OriginKey, OriginObject, Phase},
};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct OriginV1 {
    name: Text,
    standby: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct CopyWriteV1 {
    origin: OriginV1,
    namespace: Text,
    /// The service, the id, and the properties unless the copy is removed.
    changes: Vec<(Text, Text, Option<SpecV1>)>,
    written_at_ms: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum CopyWriterV1 {
    Process(u64),
    /// The process, its source, whether it keeps suspect copies, and its action.
    Claiming(u64, Vec<u64>, bool, ClaimActionV1),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ClaimActionV1 {
    Observe,
    Take,
    Wait,
    Keep,
    Confirm,
    Release,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum OriginObjectV1 {
    /// With the namespace and the name of the origin.
    Claim(Text, Text, ClaimV1),
    /// The lease, and the log time in milliseconds unless the demotion is done.
    Demotion(u64, Option<u64>),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ClaimV1 {
    lease: u64,
    process: u64,
    source: Vec<u64>,
    keeps_suspect: bool,
    phase: PhaseV1,
    has_spare: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum PhaseV1 {
    Starting,
    CaughtUp,
    Released,
}

mirror!(ClaimAction, ClaimActionV1: Observe, Take, Wait, Keep, Confirm, Release);
mirror!(Phase, PhaseV1: Starting, CaughtUp, Released);

/// Uses the format of level 3 unless the write names its process.
pub(super) fn write_v1(write: &CopyWrite) -> CommandV1 {
    let sender = match &write.writer {
        CopyWriter::Unnamed => return CommandV1::WriteCopies(write.into()),
        CopyWriter::Process(process) => CopyWriterV1::Process(*process),
        CopyWriter::Claiming(it) => CopyWriterV1::Claiming(
            it.process,
            it.source.hashes().to_vec(),
            it.keeps_suspect,
            it.action.into(),
        ),
    };
    CommandV1::Governance(GovernanceCommandV1::WriteCopiesAs(sender, write.into()))
}

impl CopyWriterV1 {
    pub(super) fn parse(self, write: CopyWriteV1) -> Result<Command, InvalidValue> {
        let mut write = CopyWrite::try_from(write)?;
        write.writer = match self {
            Self::Process(process) => CopyWriter::Process(process),
            Self::Claiming(process, source, keeps_suspect, action) => CopyWriter::Claiming(ClaimRequest::new(
                process,
                source.try_into()?,
                keeps_suspect,
                action.into(),
            )),
        };
        Ok(Command::WriteCopies(Box::new(write)))
    }
}

impl ObjectV1 {
    pub(crate) fn claim((namespace, name): &OriginKey, claim: &Claim) -> Self {
        let claim = ClaimV1 {
            lease: claim.lease.get(),
            process: claim.process,
            source: claim.source.hashes().to_vec(),
            keeps_suspect: claim.keeps_suspect,
            phase: claim.phase.into(),
            has_spare: claim.has_spare,
        };
        let object = OriginObjectV1::Claim(text(namespace), name.as_str().into(), claim);
        Self::Governance(GovernanceObjectV1::Origin(object))
    }

    pub(crate) fn demotion(lease: LeaseId, demotion: Demotion) -> Self {
        let due_ms = match demotion {
            Demotion::Due(at) => Some(at.as_ms()),
            Demotion::Done => None,
        };
        Self::Governance(GovernanceObjectV1::Origin(OriginObjectV1::Demotion(
            lease.get(),
            due_ms,
        )))
    }
}

impl TryFrom<OriginObjectV1> for OriginObject {
    type Error = InvalidValue;

    fn try_from(object: OriginObjectV1) -> Result<Self, InvalidValue> {
        Ok(match object {
            OriginObjectV1::Claim(namespace, name, claim) => {
                let claim = Claim {
                    lease: LeaseId::new(claim.lease),
                    process: claim.process,
                    source: claim.source.try_into()?,
                    keeps_suspect: claim.keeps_suspect,
                    phase: claim.phase.into(),
                    has_spare: claim.has_spare,
                };
                Self::Claim((namespace.try_into()?, name.parse()?), claim)
            }
            OriginObjectV1::Demotion(lease, due_ms) => {
                let demotion = due_ms.map(LogTime::from_ms).map_or(Demotion::Done, Demotion::Due);
                Self::Demotion(LeaseId::new(lease), demotion)
            }
        })
    }
}

impl From<&Origin> for OriginV1 {
    fn from(origin: &Origin) -> Self {
        Self {
            name: origin.name.as_str().into(),
            standby: origin.standby,
        }
    }
}

impl TryFrom<OriginV1> for Origin {
    type Error = InvalidValue;

    fn try_from(origin: OriginV1) -> Result<Self, InvalidValue> {
        Ok(Self::new(origin.name.parse()?, origin.standby))
    }
}

impl From<&CopyWrite> for CopyWriteV1 {
    fn from(write: &CopyWrite) -> Self {
        let change = |it: &CopyChange| (text(&it.service), text(&it.id), it.spec.as_ref().map(SpecV1::from));
        Self {
            origin: (&write.origin).into(),
            namespace: text(&write.namespace),
            changes: write.changes.iter().map(change).collect(),
            written_at_ms: write.written_at_ms,
        }
    }
}

impl TryFrom<CopyWriteV1> for CopyWrite {
    type Error = InvalidValue;

    fn try_from(write: CopyWriteV1) -> Result<Self, InvalidValue> {
        let changes = write.changes.into_iter().map(|(service, id, spec)| {
            let service = service.try_into()?;
            let id = id.try_into()?;
            Ok(match spec {
                Some(spec) => CopyChange::put(service, id, spec.parse(Checks::default())?),
                None => CopyChange::remove(service, id),
            })
        });
        Ok(Self {
            origin: write.origin.try_into()?,
            namespace: write.namespace.try_into()?,
            changes: changes.collect::<Result<_, InvalidValue>>()?,
            writer: CopyWriter::Unnamed,
            written_at_ms: write.written_at_ms,
        })
    }
}
