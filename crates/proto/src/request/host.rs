//! Requests about hosts, and for a propagation barrier without a write.

use quorate_model::{HostChange, Propagate, ServiceKey};

use super::{propagation, read::service_key, write::drain};
use crate::{
    cluster as pb,
    convert::{
        self, InvalidField,
        field::{self, FieldContext as _, optional, optional_to_wire},
    },
    request::WithPropagation,
};

/// See `Operator.AwaitPropagation`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AwaitPropagation {
    /// The service.
    pub service: ServiceKey,
    /// How long to wait.
    pub propagate: Propagate,
}

impl TryFrom<pb::SetHostAvailabilityRequest> for WithPropagation<HostChange> {
    type Error = InvalidField;

    fn try_from(message: pb::SetHostAvailabilityRequest) -> Result<Self, InvalidField> {
        let availability = convert::availability(message.availability)?;
        let write = HostChange {
            address: message.address.parse().field("address")?,
            namespace: field::namespace(message.namespace)?,
            all_namespaces: message.all_namespaces,
            service: optional("service", message.service)?,
            availability,
            drain: drain(availability, message.drain_ms)?,
            force: message.force,
        };
        let propagate = propagation::from_wire(message.propagate)?;
        Ok(Self { write, propagate })
    }
}

impl From<WithPropagation<HostChange>> for pb::SetHostAvailabilityRequest {
    fn from(WithPropagation { write, propagate }: WithPropagation<HostChange>) -> Self {
        Self {
            address: write.address.to_string(),
            namespace: write.namespace.into(),
            all_namespaces: write.all_namespaces,
            service: optional_to_wire(write.service.as_ref()),
            availability: convert::availability_to_wire(write.availability).into(),
            drain_ms: write.drain.map_or(0, quorate_model::DrainTime::as_ms),
            force: write.force,
            propagate: propagation::to_wire(propagate),
        }
    }
}

impl TryFrom<pb::AwaitPropagationRequest> for AwaitPropagation {
    type Error = InvalidField;

    fn try_from(message: pb::AwaitPropagationRequest) -> Result<Self, InvalidField> {
        Ok(Self {
            service: service_key(message.namespace, message.service)?,
            propagate: propagation::from_wire(message.propagate)?.unwrap_or_default(),
        })
    }
}

impl From<AwaitPropagation> for pb::AwaitPropagationRequest {
    fn from(request: AwaitPropagation) -> Self {
        Self {
            namespace: request.service.namespace.into(),
            service: request.service.service.into(),
            propagate: propagation::to_wire(Some(request.propagate)),
        }
    }
}
