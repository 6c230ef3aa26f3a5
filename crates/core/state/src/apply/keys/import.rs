//! The preview of an import, which needs several transactions and must not be rejected halfway.

use std::{collections::BTreeSet, iter};

use quorate_model::keys::{Growth, GrowthByQuota, Key, KeyPattern, PackedEntry, limits::KEYS_MAX};

use super::locks::held;
use crate::{KeyRejection, Limit, Rejection, State, Usage};

impl State {
    /// Adds the puts of one transaction to the growth of the earlier ones, or returns their rejection. Each key has the
    /// length of its value and comment.
    pub fn preview_import(&self, puts: &[(Key, u32)], mut growth: GrowthByQuota) -> Result<GrowthByQuota, Rejection> {
        // Only these are judged: a rejection shows the usage of its quota, and the caller could name any.
        let mut affected = BTreeSet::new();
        for (key, len) in puts {
            let stored = self.keys().get(key);
            if let Some(holder) = stored.and_then(PackedEntry::holder)
                && holder.session().is_none()
            {
                return Err(held(key, holder));
            }
            let written = key.name.as_str().len() as u64 + u64::from(*len);
            let replaced = stored.map_or(0, PackedEntry::size) as u64;
            for quota in iter::once(None).chain(self.quotas().of_key(key).map(Some)) {
                let sum = growth.entry(quota.cloned()).or_default();
                sum.keys = sum.keys.saturating_add(stored.is_none().into());
                sum.written_bytes = sum.written_bytes.saturating_add(written);
                sum.replaced_bytes = sum.replaced_bytes.saturating_add(replaced);
                affected.insert(quota);
            }
        }
        for (quota, sum) in growth.iter().filter(|(quota, _)| affected.contains(&quota.as_ref())) {
            self.check_growth(quota.as_ref(), *sum)?;
        }
        Ok(growth)
    }

    fn check_growth(&self, quota: Option<&KeyPattern>, growth: Growth) -> Result<(), Rejection> {
        let added = Usage {
            instances: 0,
            keys: growth.keys,
            bytes: growth.written_bytes.saturating_sub(growth.replaced_bytes),
        };
        if let Some(pattern) = quota {
            return self.quotas().excess(pattern, added).map_or(Ok(()), |it| Err(it.into()));
        }
        let store = self.keys().counts();
        if added.bytes > store.bytes_max.saturating_sub(store.bytes) {
            return Err(KeyRejection::Full(store.bytes_max).into());
        }
        if added.keys > KEYS_MAX.saturating_sub(store.keys) as u64 {
            return Err(Rejection::LimitExceeded { limit: Limit::Keys });
        }
        Ok(())
    }
}
