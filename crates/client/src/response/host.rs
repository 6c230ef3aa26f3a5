//! The result of the change of a host.

use quorate_model::InstanceKey;
use quorate_proto::{
    cluster::{self as pb, set_host_availability_response::Change},
    convert::{FieldContext as _, InvalidField},
    registry::write_batch_response::Failed,
};

use super::{
    batch::parse_failure,
    parse::{parse_list, parse_optional},
};
use crate::{ClusterResponse, Error, Propagation};

/// The result of [`Client::set_host_availability`](crate::Client::set_host_availability).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct HostChanged {
    /// The selected instances, in the order of their keys.
    pub instances: Vec<HostInstance>,
    /// The copies of mirrors at the address, which only their source or an override can change.
    pub skipped_copies: u32,
    /// The instances at the address in other namespaces.
    pub other_namespaces: u32,
    /// The result of the propagation barrier, if one was requested.
    pub propagation: Option<Propagation>,
}

/// The write of one instance of a host.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct HostInstance {
    /// The instance.
    pub key: InstanceKey,
    /// Whether an override disables it.
    pub overridden: bool,
    /// Whether anything changed, or why the write has failed.
    pub changed: Result<bool, Error>,
}

impl TryFrom<pb::SetHostAvailabilityResponse> for ClusterResponse<HostChanged> {
    type Error = InvalidField;

    fn try_from(message: pb::SetHostAvailabilityResponse) -> Result<Self, InvalidField> {
        let changed = HostChanged {
            instances: parse_list("results", message.results)?,
            skipped_copies: message.skipped_copies,
            other_namespaces: message.other_namespaces,
            propagation: parse_optional("propagation", message.propagation)?,
        };
        Self::new(message.header, changed)
    }
}

impl TryFrom<Change> for HostInstance {
    type Error = InvalidField;

    fn try_from(change: Change) -> Result<Self, InvalidField> {
        let Change { reason, message, .. } = change;
        Ok(Self {
            key: InstanceKey {
                namespace: change.namespace.try_into().field("namespace")?,
                service: change.service.try_into().field("service")?,
                id: change.id.try_into().field("id")?,
            },
            overridden: change.overridden,
            changed: if reason.is_empty() {
                Ok(change.changed)
            } else {
                Err(parse_failure(Failed { reason, message }))
            },
        })
    }
}
