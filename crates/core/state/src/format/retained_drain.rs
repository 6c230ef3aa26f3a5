//! Stored format of a retained drain.

use quorate_model::{Holder, Incarnation, InvalidValue, LogTime, Revision, TokenId};
use serde::{Deserialize, Serialize};

use super::{
    ObjectV1,
    value::{AvailabilityV1, KeyV1, Text, optional_text, parse_optional},
};
use crate::retained_drains::RetainedDrain;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RetainedDrainV1 {
    key: KeyV1,
    owner: Option<Text>,
    incarnation: u64,
    availability: AvailabilityV1,
    drains_until_ms: Option<u64>,
    removed_at: u64,
    token: Option<u64>,
    secret_hash: Option<u64>,
}

impl From<&RetainedDrain> for ObjectV1 {
    fn from(drain: &RetainedDrain) -> Self {
        Self::RetainedDrain(RetainedDrainV1 {
            key: (&drain.key).into(),
            owner: optional_text(drain.holder.owner.as_ref()),
            incarnation: drain.holder.incarnation.map_or(0, Incarnation::get),
            availability: drain.availability.into(),
            drains_until_ms: drain.drains_until.map(LogTime::as_ms),
            removed_at: drain.removed_at.get(),
            token: drain.token.map(TokenId::get),
            secret_hash: drain.secret_hash.map(Incarnation::get),
        })
    }
}

impl TryFrom<RetainedDrainV1> for RetainedDrain {
    type Error = InvalidValue;

    fn try_from(drain: RetainedDrainV1) -> Result<Self, InvalidValue> {
        Ok(Self {
            key: drain.key.try_into()?,
            holder: Holder {
                owner: parse_optional(drain.owner)?,
                incarnation: Some(drain.incarnation.try_into()?),
            },
            availability: drain.availability.into(),
            drains_until: drain.drains_until_ms.map(LogTime::from_ms),
            removed_at: Revision::new(drain.removed_at),
            token: drain.token.map(TokenId::try_from).transpose()?,
            secret_hash: drain.secret_hash.map(Incarnation::try_from).transpose()?,
        })
    }
}
