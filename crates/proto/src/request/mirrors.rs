//! Requests of mirrors.

use quorate_model::{
    CopyChange, Epoch, InstanceKey, InstanceSpec, InvalidValue, NamespaceName, Origin, OriginName, Propagate, Revision,
    ServiceKey, SpecParts,
    claim::{ClaimAction, ClaimRequest, SourceId},
    limits,
};

use super::{
    propagation,
    read::{key_token, service_key},
};
use crate::{
    cluster::{self as pb, copy_change::Properties},
    convert::{
        self, InvalidField,
        field::{self, FieldContext as _, optional, optional_to_wire, text},
    },
};

/// See `Mirrors.WriteCopies`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WriteCopies {
    /// The origin of the copies.
    pub origin: Origin,
    /// Their namespace.
    pub namespace: NamespaceName,
    /// The changes, which fit into one log entry.
    pub changes: Vec<CopyChange>,
    /// The process that must hold the claim.
    pub process: Option<u64>,
}

/// See `Mirrors.ClaimOrigin`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClaimOrigin {
    /// The origin.
    pub origin: OriginName,
    /// The namespace of its copies.
    pub namespace: NamespaceName,
    /// The process and its action.
    pub claim: ClaimRequest,
}

/// See `Mirrors.ListCopies`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListCopies {
    /// The origin of the copies.
    pub origin: OriginName,
    /// Their namespace.
    pub namespace: NamespaceName,
    /// The last instance that the previous page has covered.
    pub after: Option<InstanceKey>,
}

/// See `Mirrors.RenewCopies`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RenewCopies {
    /// The origin of the copies.
    pub origin: OriginName,
    /// Their namespace.
    pub namespace: NamespaceName,
}

/// See `Mirrors.AwaitCopies`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AwaitCopies {
    /// The origin of the copies.
    pub origin: OriginName,
    /// Their service.
    pub service: ServiceKey,
    /// The position of the write.
    pub written: (Epoch, Revision),
    /// The time to wait.
    pub propagate: Propagate,
}

impl TryFrom<pb::WriteCopiesRequest> for WriteCopies {
    type Error = InvalidField;

    fn try_from(message: pb::WriteCopiesRequest) -> Result<Self, InvalidField> {
        let count_max = limits::COPIES_PER_WRITE_MAX;
        let len_max = limits::COPIES_WRITE_LEN_MAX;
        let too_many = || {
            let problem =
                format!("there are more than {count_max}, or more than {len_max} bytes; send several requests");
            InvalidField::new("changes", InvalidValue::new("changes", problem))
        };
        if message.changes.len() > count_max {
            return Err(too_many());
        }
        let changes = message.changes.into_iter().enumerate();
        let changes = changes.map(|(index, it)| change(it).map_err(|error| error.within(&format!("changes[{index}]"))));
        let changes: Vec<CopyChange> = changes.collect::<Result<_, _>>()?;
        if changes.iter().map(CopyChange::encoded_len).sum::<usize>() > len_max {
            return Err(too_many());
        }
        Ok(Self {
            origin: Origin::new(text("origin", message.origin)?, message.standby),
            process: message.process,
            namespace: field::namespace(message.namespace)?,
            changes,
        })
    }
}

fn change(message: pb::CopyChange) -> Result<CopyChange, InvalidField> {
    let service = text("service", message.service)?;
    let id = text("id", message.id)?;
    let Some(properties) = message.properties else {
        return Ok(CopyChange::remove(service, id));
    };
    let spec = convert::spec(SpecParts {
        version: optional("version", properties.version)?,
        weight: properties.weight.try_into().field("weight")?,
        locality: field::locality(properties.region, properties.zone)?,
        metadata: field::metadata(properties.metadata)?,
        tags: field::tags(properties.tags)?,
        ..SpecParts::new(field::endpoints(properties.endpoints)?)
    })?;
    Ok(CopyChange::put(service, id, spec))
}

impl From<WriteCopies> for pb::WriteCopiesRequest {
    fn from(request: WriteCopies) -> Self {
        let changes = request.changes.into_iter().map(|change| pb::CopyChange {
            service: change.service.into(),
            id: change.id.into(),
            properties: change.spec.as_ref().map(properties),
        });
        Self {
            origin: request.origin.name.to_string(),
            namespace: request.namespace.into(),
            standby: request.origin.standby,
            process: request.process,
            changes: changes.collect(),
        }
    }
}

fn properties(spec: &InstanceSpec) -> Properties {
    Properties {
        endpoints: field::endpoints_to_wire(spec.endpoints()),
        version: optional_to_wire(spec.version()),
        weight: spec.weight().get().into(),
        region: optional_to_wire(spec.locality().region.as_ref()),
        zone: optional_to_wire(spec.locality().zone.as_ref()),
        metadata: field::metadata_to_wire(spec.metadata()),
        tags: field::tags_to_wire(spec.tags()),
    }
}

impl TryFrom<pb::ClaimOriginRequest> for ClaimOrigin {
    type Error = InvalidField;

    fn try_from(message: pb::ClaimOriginRequest) -> Result<Self, InvalidField> {
        let action = match message.action() {
            pb::ClaimAction::Unspecified => return Err(InvalidField::missing("action", "a known action")),
            pb::ClaimAction::Observe => ClaimAction::Observe,
            pb::ClaimAction::Take => ClaimAction::Take,
            pb::ClaimAction::Wait => ClaimAction::Wait,
            pb::ClaimAction::Keep => ClaimAction::Keep,
            pb::ClaimAction::Confirm => ClaimAction::Confirm,
            pb::ClaimAction::Release => ClaimAction::Release,
        };
        let (hashes, []) = message.source.as_chunks::<8>() else {
            return Err(InvalidField::new(
                "source",
                InvalidValue::new("source", "each hash needs 8 bytes".to_owned()),
            ));
        };
        let hashes: Vec<u64> = hashes.iter().copied().map(u64::from_be_bytes).collect();
        let source = SourceId::try_from(hashes).field("source")?;
        Ok(Self {
            origin: text("origin", message.origin)?,
            namespace: field::namespace(message.namespace)?,
            claim: ClaimRequest::new(message.process, source, message.keep_suspect, action),
        })
    }
}

impl From<ClaimOrigin> for pb::ClaimOriginRequest {
    fn from(request: ClaimOrigin) -> Self {
        let claim = request.claim;
        let action = match claim.action {
            ClaimAction::Observe => pb::ClaimAction::Observe,
            ClaimAction::Take => pb::ClaimAction::Take,
            ClaimAction::Wait => pb::ClaimAction::Wait,
            ClaimAction::Keep => pb::ClaimAction::Keep,
            ClaimAction::Confirm => pb::ClaimAction::Confirm,
            ClaimAction::Release => pb::ClaimAction::Release,
        };
        Self {
            origin: request.origin.to_string(),
            namespace: request.namespace.into(),
            process: claim.process,
            source: claim
                .source
                .hashes()
                .iter()
                .copied()
                .flat_map(u64::to_be_bytes)
                .collect(),
            keep_suspect: claim.keeps_suspect,
            action: action.into(),
        }
    }
}

impl TryFrom<pb::ListCopiesRequest> for ListCopies {
    type Error = InvalidField;

    fn try_from(message: pb::ListCopiesRequest) -> Result<Self, InvalidField> {
        Ok(Self {
            origin: text("origin", message.origin)?,
            namespace: field::namespace(message.namespace)?,
            after: key_token(&message.page_token)?,
        })
    }
}

impl TryFrom<pb::RenewCopiesRequest> for RenewCopies {
    type Error = InvalidField;

    fn try_from(message: pb::RenewCopiesRequest) -> Result<Self, InvalidField> {
        Ok(Self {
            origin: text("origin", message.origin)?,
            namespace: field::namespace(message.namespace)?,
        })
    }
}

impl TryFrom<pb::AwaitCopiesRequest> for AwaitCopies {
    type Error = InvalidField;

    fn try_from(message: pb::AwaitCopiesRequest) -> Result<Self, InvalidField> {
        Ok(Self {
            origin: text("origin", message.origin)?,
            service: service_key(message.namespace, message.service)?,
            written: (Epoch::new(message.epoch), Revision::new(message.revision)),
            propagate: propagation::from_wire(message.propagate)?.unwrap_or_default(),
        })
    }
}

impl From<AwaitCopies> for pb::AwaitCopiesRequest {
    fn from(request: AwaitCopies) -> Self {
        let (epoch, revision) = request.written;
        Self {
            origin: request.origin.to_string(),
            namespace: request.service.namespace.into(),
            service: request.service.service.into(),
            epoch: epoch.get(),
            revision: revision.get(),
            propagate: propagation::to_wire(Some(request.propagate)),
        }
    }
}
