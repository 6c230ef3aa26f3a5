//! The stored forms of [`RecordedUse`].

use quorate_model::{InvalidValue, NamespaceName, SessionId};
use serde::{Deserialize, Serialize};

use super::{command::CommandV1, value::Text};
use crate::{Command, RecordedUse};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct MirrorUseV1 {
    id: u64,
    namespace: Text,
}

impl MirrorUseV1 {
    pub(super) fn parse(self) -> Result<(SessionId, NamespaceName), InvalidValue> {
        Ok((self.id.try_into()?, self.namespace.try_into()?))
    }

    pub(super) fn into_command(self, exists: bool) -> Result<Command, InvalidValue> {
        Ok(Command::RecordUse(RecordedUse::Mirror(self.parse()?, exists)))
    }
}

impl From<&(SessionId, NamespaceName)> for MirrorUseV1 {
    fn from((id, namespace): &(SessionId, NamespaceName)) -> Self {
        Self {
            id: id.get(),
            namespace: namespace.as_str().into(),
        }
    }
}

impl From<&RecordedUse> for CommandV1 {
    fn from(used: &RecordedUse) -> Self {
        match used {
            RecordedUse::Xds => Self::RecordXdsUse,
            RecordedUse::Mirror(mirror, exists) => Self::RecordMirrorUse(mirror.into(), *exists),
            RecordedUse::LateCommit(from_ms) => Self::RecordLateCommit(*from_ms),
        }
    }
}
