//! Reports a last, critical result with the previous token if its replacement is denied. The cluster cannot tell such
//! a lapse from a partition, so a guard would keep the instance.

use std::collections::BTreeSet;

use quorate_client::{Client, Error};
use quorate_model::{CheckOutput, InstanceKey, Liveness, Verdict};

use super::{Refusal, Registrar, is_refusal, outdated::reported_checks};

const OUTPUT: &str = "the token was replaced by one that may not report results for this service";

/// The previous content of the token file.
#[derive(Debug)]
pub(super) struct ReplacedToken {
    changes: u64,
    client: Client,
    /// The denied instances that need no further report.
    settled: BTreeSet<InstanceKey>,
}

impl Registrar {
    pub(super) fn follow_token(&mut self) {
        let seen = self.replaced_token.as_ref().map_or(0, |it| it.changes);
        if let Some((changes, client)) = self.client.replaced_token(seen) {
            let settled = BTreeSet::new();
            self.replaced_token = Some(ReplacedToken {
                changes,
                client,
                settled,
            });
            self.must_confirm = true;
        }
    }

    /// Makes the denied instances critical once they have lapsed. The next pass repeats a failed report.
    pub(super) async fn withdraw_denied(&mut self, are_all_denied: bool) {
        let Some(replaced) = &self.replaced_token else {
            return;
        };
        let is_denied = |key: &&InstanceKey| {
            are_all_denied || (self.is_delayed(key) && self.refusals.get(*key).is_some_and(Refusal::is_denial))
        };
        let denied: BTreeSet<InstanceKey> = self.catalog.services.keys().filter(is_denied).cloned().collect();
        let mut settled = &denied & &replaced.settled;
        for key in &denied - &replaced.settled {
            if let Some(record) = self.records.get_mut(&key) {
                record.reported.clear();
            }
            match self.report_denial(&replaced.client, &key).await {
                Ok(false) => {}
                Err(error) if !is_refusal(&error) => break,
                Ok(true) | Err(_) => _ = settled.insert(key),
            }
        }
        if let Some(replaced) = &mut self.replaced_token {
            replaced.settled = settled;
        }
    }

    /// Returns false while the instance is live.
    async fn report_denial(&self, client: &Client, key: &InstanceKey) -> Result<bool, Error> {
        let client = client.with_namespace(key.namespace.clone());
        let instance = client.get_instance(&key.service, &key.id).await?.value;
        if instance.spec().holder().owner.as_ref() != self.leases.owner() {
            return Ok(true);
        }
        if instance.liveness() == Liveness::Live {
            return Ok(false);
        }
        for (name, _) in reported_checks(&instance) {
            let (generation, result) = (
                Some(instance.generation()),
                (Verdict::Critical, CheckOutput::from_lossy(OUTPUT)),
            );
            Box::pin(client.report_check(&key.service, &key.id, generation, &name, result)).await?;
        }
        Ok(true)
    }
}
