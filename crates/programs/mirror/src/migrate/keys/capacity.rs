//! Whether the keys fit into the store and the quotas of the target.

use quorate_model::{
    NamespaceName,
    keys::{
        KeyEntry, KeyPattern, KeyPrefix, KeyRange, KeyScope,
        limits::{KEYS_MAX, OPERATIONS_MAX, STORE_LEN_DEFAULT, STORE_LEN_MAX},
    },
};

use super::{BATCH_LEN, source::SourceKey};
use crate::{
    Error,
    migrate::{Migration, Subject, Target, Verdict},
};

/// The units of the arrays of a [`Limit`].
const UNITS: [&str; 2] = ["keys", "bytes"];

/// The limits of the target, with the usage after the planned writes.
pub(super) struct Capacity(Vec<Limit>);

struct Limit {
    /// The pattern of a quota. Absent for the store.
    quota: Option<String>,
    range: KeyRange,
    max: [Option<u64>; 2],
    used: [u64; 2],
    needed: [u64; 2],
}

impl Capacity {
    /// Without a target, the limits are those of a new cluster.
    pub(super) async fn read(target: Option<&Target>) -> Result<Self, Error> {
        let all = KeyScope::new(NamespaceName::default(), KeyPrefix::default());
        let of_store = |used: [u64; 2], max_bytes: u64| Limit {
            quota: None,
            range: all.range.clone(),
            max: [Some(KEYS_MAX as u64), Some(max_bytes)],
            used,
            needed: used,
        };
        let Some(target) = target else {
            return Ok(Self(vec![of_store([0, 0], STORE_LEN_DEFAULT)]));
        };
        let store = target.send(target.keys().store()).await?;
        let mut limits = vec![of_store([store.keys, store.bytes], store.max_bytes)];
        for quota in target.send(target.client.list_quotas()).await? {
            let pattern = quota.pattern.parse::<KeyPattern>().ok();
            if let Some(scope) = pattern.and_then(|it| it.restrict(&all)) {
                let used = [quota.usage.keys, quota.usage.bytes];
                limits.push(Limit {
                    quota: Some(quota.pattern),
                    range: scope.range,
                    max: [quota.limits.keys, quota.limits.bytes],
                    used,
                    needed: used,
                });
            }
        }
        Ok(Self(limits))
    }

    /// Counts the write of `key` in place of `old`.
    pub(super) fn add(&mut self, key: &SourceKey, old: Option<&KeyEntry>) {
        for limit in self.0.iter_mut().filter(|it| it.range.contains(&key.name)) {
            let [keys, bytes] = &mut limit.needed;
            *keys += u64::from(old.is_none());
            *bytes = (*bytes + key.size() as u64).saturating_sub(old.map_or(0, KeyEntry::size) as u64);
        }
    }

    /// Reserves room for the record of so many keys: two hashes for each, in one key for each transaction.
    pub(super) fn add_record(&mut self, count: usize) {
        let store = &mut self.0[0];
        let growth = store.needed[1].saturating_sub(store.used[1]);
        let parts = count.div_ceil(OPERATIONS_MAX) as u64 + (2 * growth).div_ceil(BATCH_LEN as u64);
        store.needed[0] += parts;
        store.needed[1] += 16 * count as u64 + 64 * parts;
    }

    /// Reports each limit that the writes would exceed, and returns whether they fit.
    pub(super) fn report(&self, migration: &Migration) -> bool {
        let mut fits = true;
        for limit in &self.0 {
            for (index, unit) in UNITS.into_iter().enumerate() {
                let used = limit.used[index];
                let needed = limit.needed[index];
                let Some(max) = limit.max[index].filter(|max| needed > used.max(*max)) else {
                    continue;
                };
                fits = false;
                let can_grow = unit == "bytes" && needed <= STORE_LEN_MAX;
                let advice = match (&limit.quota, can_grow) {
                    (Some(_), _) => "no key is copied until they fit: raise the quota with `quorate quota set`",
                    (None, true) => "no key is copied until they fit: run `quorate key store --max-size SIZE`",
                    (None, false) => "no key is copied until they fit into 500,000 keys and 2 GiB: delete keys",
                };
                let is_step = can_grow && migration.target.is_none();
                let verdict = if is_step { Verdict::Step } else { Verdict::Blocks };
                let name = limit.quota.as_deref().unwrap_or("store");
                let detail = format!("needs {needed} {unit}, uses {used}, and the limit is {max}");
                migration.note(verdict, Subject::Cluster, advice, name, &detail);
            }
        }
        fits
    }
}
