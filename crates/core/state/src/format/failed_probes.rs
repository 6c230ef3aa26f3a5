//! Stored format of the records of failed probes.

use quorate_model::{Check, InstanceSpec, InvalidValue, NamespaceName, Revision, TokenId};
use serde::{Deserialize, Serialize};

use super::{
    ObjectV1,
    check::ProbeV1,
    object_hash,
    value::{AddressV1, KeyV1, Text},
};
use crate::failed_probes::{Failure, Subject};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct FailureV1 {
    subject: SubjectV1,
    renewed_at: u64,
    token: Option<u64>,
}

#[derive(Debug, Serialize, Deserialize)]
enum SubjectV1 {
    Instance(KeyV1),
    Check(KeyV1, Text),
    Request { team: Option<u64>, digest: u128 },
}

/// Identifies a probe in a namespace by its address and its definition, without its names and times.
pub(crate) fn request_digest(namespace: &NamespaceName, spec: &InstanceSpec, check: &Check) -> u128 {
    let endpoint = spec.endpoints().as_slice().get(usize::from(check.endpoint.get()));
    let address = endpoint.map(|endpoint| (AddressV1::from(&endpoint.address), endpoint.port.get()));
    let index = spec.checks().iter().position(|other| other.name == check.name);
    let options = index.map(|index| spec.checks().options(index));
    let method = options.and_then(|options| Some(options.method.as_ref()?.as_str()));
    let body = options.and_then(|options| Some(options.body.as_ref()?.as_str()));
    object_hash(&(namespace.as_str(), address, ProbeV1::from(&check.probe), method, body))
}

impl From<&Failure> for ObjectV1 {
    fn from(failure: &Failure) -> Self {
        Self::ProbeFailure(FailureV1 {
            subject: match &failure.subject {
                Subject::Instance(key) => SubjectV1::Instance(key.into()),
                Subject::Check(key, name) => SubjectV1::Check(key.into(), name.as_str().into()),
                &Subject::Request { team, digest } => SubjectV1::Request { team, digest },
            },
            renewed_at: failure.renewed_at.get(),
            token: failure.token.map(TokenId::get),
        })
    }
}

impl TryFrom<FailureV1> for Failure {
    type Error = InvalidValue;

    fn try_from(failure: FailureV1) -> Result<Self, InvalidValue> {
        Ok(Self {
            subject: match failure.subject {
                SubjectV1::Instance(key) => Subject::Instance(key.try_into()?),
                SubjectV1::Check(key, name) => Subject::Check(key.try_into()?, name.try_into()?),
                SubjectV1::Request { team, digest } => Subject::Request { team, digest },
            },
            renewed_at: Revision::new(failure.renewed_at),
            token: failure.token.map(TokenId::try_from).transpose()?,
        })
    }
}
