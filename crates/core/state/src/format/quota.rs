//! Stored formats of quotas.

use quorate_model::{InvalidValue, keys::KeyPattern};
use serde::{Deserialize, Serialize};

use super::{ObjectV1, mirror::mirror, value::Text};
use crate::{QuotaLimits, QuotaOutcome, QuotaRejection, Rejection, Resource, Usage};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct QuotaV1 {
    pattern: Text,
    instances: Option<u64>,
    keys: Option<u64>,
    bytes: Option<u64>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct QuotaOutcomeV1 {
    changed: bool,
    instances: u64,
    keys: u64,
    bytes: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum QuotaRejectionV1 {
    Exceeded {
        pattern: Text,
        resource: ResourceV1,
        limit: u64,
        used: u64,
        added: u64,
    },
    TooMany,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ResourceV1 {
    Instances,
    Keys,
    Bytes,
}

mirror!(Resource, ResourceV1: Instances, Keys, Bytes);

// === impl QuotaV1 ===

impl QuotaV1 {
    pub(super) fn new(pattern: &KeyPattern, QuotaLimits { instances, keys, bytes }: QuotaLimits) -> Self {
        Self {
            pattern: pattern.to_string().into(),
            instances,
            keys,
            bytes,
        }
    }

    /// Validates the quota, and passes it to the constructor of a command or an object.
    pub(super) fn parse<T>(self, build: impl FnOnce(KeyPattern, QuotaLimits) -> T) -> Result<T, InvalidValue> {
        let Self {
            pattern,
            instances,
            keys,
            bytes,
        } = self;
        Ok(build(pattern.parse()?, QuotaLimits { instances, keys, bytes }))
    }
}

impl ObjectV1 {
    pub(crate) fn quota(pattern: &KeyPattern, limits: QuotaLimits) -> Self {
        Self::Quota(QuotaV1::new(pattern, limits))
    }
}

// === impl QuotaOutcomeV1 ===

impl From<&QuotaOutcome> for QuotaOutcomeV1 {
    fn from(outcome: &QuotaOutcome) -> Self {
        let Usage { instances, keys, bytes } = outcome.usage;
        Self {
            changed: outcome.changed,
            instances,
            keys,
            bytes,
        }
    }
}

impl From<QuotaOutcomeV1> for QuotaOutcome {
    fn from(outcome: QuotaOutcomeV1) -> Self {
        let QuotaOutcomeV1 {
            changed,
            instances,
            keys,
            bytes,
        } = outcome;
        let usage = Usage { instances, keys, bytes };
        Self { changed, usage }
    }
}

// === impl QuotaRejectionV1 ===

impl QuotaRejectionV1 {
    pub(super) fn new(rejection: &QuotaRejection) -> Self {
        match rejection {
            QuotaRejection::Exceeded {
                pattern,
                resource,
                limit,
                used,
                added,
            } => Self::Exceeded {
                pattern: pattern.to_string().into(),
                resource: (*resource).into(),
                limit: *limit,
                used: *used,
                added: *added,
            },
            QuotaRejection::TooMany => Self::TooMany,
        }
    }

    pub(super) fn parse(self) -> Result<Rejection, InvalidValue> {
        Ok(Rejection::from(match self {
            Self::Exceeded {
                pattern,
                resource,
                limit,
                used,
                added,
            } => QuotaRejection::Exceeded {
                pattern: pattern.parse()?,
                resource: resource.into(),
                limit,
                used,
                added,
            },
            Self::TooMany => QuotaRejection::TooMany,
        }))
    }
}
