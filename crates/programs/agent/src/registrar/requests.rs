//! Reads and writes of many instances. A round trip for each instance would delay the results of all other services.

use std::collections::BTreeMap;

use futures::future::try_join_all;
use quorate_client::{Error, Reason, Write, Written};
use quorate_model::{InstanceKey, ResolvedInstance};

use super::Registrar;

/// The instances that are read at once: far below the streams of a connection.
pub(crate) const READS_MAX: usize = 64;

pub(super) type Instances = BTreeMap<InstanceKey, ResolvedInstance>;

impl Registrar {
    /// Sends a batch for each namespace. Returns the results in the order of the writes.
    pub(super) async fn write(&self, writes: Vec<(InstanceKey, Write)>) -> Vec<(InstanceKey, Result<Written, Error>)> {
        let mut results = Vec::new();
        for batch in writes.chunk_by(|(one, _), (other, _)| one.namespace == other.namespace) {
            let client = self.client.with_namespace(batch[0].0.namespace.clone());
            let written = client.write_batch(batch.iter().map(|(_, write)| write.clone()).collect());
            results.extend(written.await);
        }
        writes.into_iter().map(|(key, _)| key).zip(results).collect()
    }

    pub(super) async fn instance(&self, key: &InstanceKey) -> Result<Option<ResolvedInstance>, Error> {
        let client = self.client.with_namespace(key.namespace.clone());
        match client.get_instance(&key.service, &key.id).await {
            Ok(response) => Ok(Some(response.value)),
            // A token that may not read the service has not registered it either.
            Err(error) if matches!(error.reason(), Some(Reason::NotFound | Reason::PermissionDenied)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub(super) async fn own_instance(&self, key: &InstanceKey) -> Result<Option<ResolvedInstance>, Error> {
        Ok(self.instance(key).await?.filter(|instance| self.is_own(instance)))
    }

    pub(super) async fn instances(&self, keys: &[InstanceKey]) -> Result<Instances, Error> {
        let mut found = Instances::new();
        for chunk in keys.chunks(READS_MAX) {
            let reads: Vec<_> = chunk.iter().map(|key| Box::pin(self.instance(key))).collect();
            let instances = try_join_all(reads).await?;
            found.extend(instances.into_iter().flatten().map(|it| (it.key().clone(), it)));
        }
        Ok(found)
    }
}
