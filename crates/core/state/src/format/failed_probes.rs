//! Stored format of the failed probes of an instance id.

use quorate_model::{CheckName, InvalidValue, Revision, TokenId};
use serde::{Deserialize, Serialize};

use super::{
    ObjectV1,
    value::{KeyV1, Text},
};
use crate::failed_probes::FailedProbes;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct FailedProbesV1 {
    key: KeyV1,
    checks: Vec<Text>,
    changed_at: u64,
    token: Option<u64>,
}

impl From<&FailedProbes> for ObjectV1 {
    fn from(failed: &FailedProbes) -> Self {
        Self::FailedProbes(FailedProbesV1 {
            key: (&failed.key).into(),
            checks: failed.checks.iter().map(|name| name.as_str().into()).collect(),
            changed_at: failed.changed_at.get(),
            token: failed.token.map(TokenId::get),
        })
    }
}

impl TryFrom<FailedProbesV1> for FailedProbes {
    type Error = InvalidValue;

    fn try_from(failed: FailedProbesV1) -> Result<Self, InvalidValue> {
        let checks = failed.checks.into_iter().map(CheckName::try_from);
        Ok(Self {
            key: failed.key.try_into()?,
            checks: checks.collect::<Result<_, _>>()?,
            changed_at: Revision::new(failed.changed_at),
            token: failed.token.map(TokenId::try_from).transpose()?,
        })
    }
}
