//! Stored format of origins, and of writes of copies.

use quorate_model::{Checks, CopyChange, InvalidValue, Origin};
use serde::{Deserialize, Serialize};

use super::value::{SpecV1, Text, text};
use crate::CopyWrite;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct OriginV1 {
    name: Text,
    standby: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct CopyWriteV1 {
    origin: OriginV1,
    namespace: Text,
    /// The service, the id, and the properties unless the copy is removed.
    changes: Vec<(Text, Text, Option<SpecV1>)>,
    written_at_ms: u64,
}

impl From<&Origin> for OriginV1 {
    fn from(origin: &Origin) -> Self {
        Self {
            name: origin.name.as_str().into(),
            standby: origin.standby,
        }
    }
}

impl TryFrom<OriginV1> for Origin {
    type Error = InvalidValue;

    fn try_from(origin: OriginV1) -> Result<Self, InvalidValue> {
        Ok(Self::new(origin.name.parse()?, origin.standby))
    }
}

impl From<&CopyWrite> for CopyWriteV1 {
    fn from(write: &CopyWrite) -> Self {
        let change = |it: &CopyChange| (text(&it.service), text(&it.id), it.spec.as_ref().map(SpecV1::from));
        Self {
            origin: (&write.origin).into(),
            namespace: text(&write.namespace),
            changes: write.changes.iter().map(change).collect(),
            written_at_ms: write.written_at_ms,
        }
    }
}

impl TryFrom<CopyWriteV1> for CopyWrite {
    type Error = InvalidValue;

    fn try_from(write: CopyWriteV1) -> Result<Self, InvalidValue> {
        let changes = write.changes.into_iter().map(|(service, id, spec)| {
            let (service, id) = (service.try_into()?, id.try_into()?);
            Ok(match spec {
                Some(spec) => CopyChange::put(service, id, spec.parse(Checks::default())?),
                None => CopyChange::remove(service, id),
            })
        });
        Ok(Self {
            origin: write.origin.try_into()?,
            namespace: write.namespace.try_into()?,
            changes: changes.collect::<Result<_, InvalidValue>>()?,
            written_at_ms: write.written_at_ms,
        })
    }
}
