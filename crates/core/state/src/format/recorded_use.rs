//! The stored forms of [`RecordedUse`].

use quorate_model::{InvalidValue, RecordedMirror, ServicePattern, TokenId};
use serde::{Deserialize, Serialize};

use super::{command::CommandV1, value::Text};
use crate::{Command, RecordedUse};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct MirrorUseV1 {
    id: u64,
    namespace: Text,
    services: Vec<Text>,
    is_export: bool,
    token: Option<u64>,
}

impl MirrorUseV1 {
    pub(super) fn parse(self) -> Result<RecordedMirror, InvalidValue> {
        let services = self.services.iter().map(|text| text.parse::<ServicePattern>());
        Ok(RecordedMirror {
            id: self.id.try_into()?,
            namespace: self.namespace.try_into()?,
            services: services.collect::<Result<_, InvalidValue>>()?,
            is_export: self.is_export,
            token: self.token.map(TokenId::try_from).transpose()?,
        })
    }

    pub(super) fn into_command(self, exists: bool) -> Result<Command, InvalidValue> {
        Ok(Command::RecordUse(RecordedUse::Mirror(self.parse()?, exists)))
    }
}

impl From<&RecordedMirror> for MirrorUseV1 {
    fn from(mirror: &RecordedMirror) -> Self {
        Self {
            id: mirror.id.get(),
            namespace: mirror.namespace.as_str().into(),
            services: mirror.services.iter().map(|it| Text::from(it.to_string())).collect(),
            is_export: mirror.is_export,
            token: mirror.token.map(TokenId::get),
        }
    }
}

impl From<&RecordedUse> for CommandV1 {
    fn from(used: &RecordedUse) -> Self {
        match used {
            RecordedUse::ClientBound(seconds) => Self::RecordClientBound(*seconds),
            RecordedUse::Backup(at_ms) => Self::RecordBackup(*at_ms),
            RecordedUse::Xds => Self::RecordXdsUse,
            RecordedUse::Mirror(mirror, exists) => Self::RecordMirrorUse(mirror.into(), *exists),
            RecordedUse::LateCommit(from_ms) => Self::RecordLateCommit(*from_ms),
        }
    }
}
