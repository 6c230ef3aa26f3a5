//! Requests about health checks.

use quorate_model::{CheckName, CheckOutput, Generation, InstanceKey, Verdict};

use crate::{
    convert::{self, InvalidField, field::text},
    registry as pb,
    request::{condition, write::key},
};

/// See `Registry.ReportCheck`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReportCheck {
    /// The instance.
    pub key: InstanceKey,
    /// The expected generation; any if absent.
    pub generation: Option<Generation>,
    /// The name of the check.
    pub check: CheckName,
    /// The result.
    pub verdict: Verdict,
    /// The output of the check.
    pub output: CheckOutput,
}

// === impl ReportCheck ===

impl TryFrom<pb::ReportCheckRequest> for ReportCheck {
    type Error = InvalidField;

    fn try_from(message: pb::ReportCheckRequest) -> Result<Self, InvalidField> {
        condition::reject(message.if_revision, message.if_exists)?;
        Ok(Self {
            key: key(message.namespace, message.service, message.id)?,
            generation: message.generation.map(Generation::new),
            check: text("check", message.check)?,
            verdict: convert::verdict(message.health)?,
            output: text("output", message.output)?,
        })
    }
}

impl From<ReportCheck> for pb::ReportCheckRequest {
    fn from(request: ReportCheck) -> Self {
        Self {
            namespace: request.key.namespace.into(),
            service: request.key.service.into(),
            id: request.key.id.into(),
            generation: request.generation.map(Generation::get),
            check: request.check.into(),
            health: convert::health_to_wire(request.verdict.into()).into(),
            output: request.output.into(),
            if_revision: None,
            if_exists: false,
        }
    }
}
