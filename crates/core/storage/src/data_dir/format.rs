//! The FORMAT file: the cluster and member that own the directory, and the feature level of its formats.

use std::path::Path;

use quorate_model::{
    ClusterId, FeatureLevel, Identity, MemberId,
    envelope::{self, Kind},
};
use serde::{Deserialize, Serialize};

use super::DataDirError;
use crate::engine::sled::SEGMENT_BYTES;

/// Schema of FORMAT at feature level 0. Each further level increments it, so that a version which does not support the
/// level rejects the directory by this number.
const FIRST_SCHEMA: u8 = 1;

/// The content of FORMAT: owner, engine parameters and feature level of a directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Format {
    pub(crate) identity: Identity,
    pub(crate) segment_bytes: usize,
    pub(crate) feature_level: FeatureLevel,
}

/// Payload of FORMAT in all schemas so far. Frozen.
#[derive(Serialize, Deserialize)]
struct FormatV1 {
    segment_bytes: u64,
    cluster: u128,
    member: u64,
}

// === impl Format ===

impl Format {
    /// Returns the format of a new directory of `identity`, at feature level 0.
    pub fn new(identity: Identity) -> Self {
        Self {
            identity,
            segment_bytes: SEGMENT_BYTES,
            feature_level: FeatureLevel::ZERO,
        }
    }

    pub(crate) fn seal(&self) -> Vec<u8> {
        let format = FormatV1 {
            segment_bytes: self.segment_bytes as u64,
            cluster: self.identity.cluster_id.get(),
            member: self.identity.member_id.get(),
        };
        envelope::seal(Kind::Format, schema(self.feature_level), &format).expect("three numbers fit an envelope")
    }

    pub(super) fn open(path: &Path, bytes: &[u8]) -> Result<Self, DataDirError> {
        let damaged = |problem: String| DataDirError::damaged(path, None, format!("FORMAT: {problem}"));
        if bytes.first().is_some_and(|byte| *byte != envelope::MAGIC) {
            return Err(DataDirError::foreign(
                path,
                "its FORMAT file belongs to another program",
            ));
        }
        let envelope = envelope::open(Kind::Format, bytes).map_err(|error| damaged(error.to_string()))?;
        let found = envelope.schema();
        let known = schema(FeatureLevel::NEWEST);
        if found > known {
            return Err(DataDirError::NewerFormat {
                path: path.to_path_buf(),
                found,
                known,
            });
        }
        Self::parse(bytes).map_err(damaged)
    }

    /// Decodes the result of [`Format::seal`]. The error describes the problem, such as an unsupported level.
    pub(crate) fn parse(bytes: &[u8]) -> Result<Self, String> {
        let envelope = envelope::open(Kind::Format, bytes).map_err(|error| error.to_string())?;
        let level = envelope.schema().checked_sub(FIRST_SCHEMA).map(FeatureLevel::new);
        let supported = level.filter(|level| level.is_supported());
        let feature_level = supported.ok_or_else(|| envelope.unknown_schema().to_string())?;
        let format: FormatV1 = envelope.decode().map_err(|error| error.to_string())?;
        let member_id = MemberId::try_from(format.member).map_err(|error| error.to_string())?;
        let segment_bytes = usize::try_from(format.segment_bytes).map_err(|error| error.to_string())?;
        let cluster_id = ClusterId::new(format.cluster);
        Ok(Self {
            identity: Identity { cluster_id, member_id },
            segment_bytes,
            feature_level,
        })
    }
}

fn schema(level: FeatureLevel) -> u8 {
    FIRST_SCHEMA.saturating_add(level.get())
}
