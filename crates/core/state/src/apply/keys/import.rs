//! The preview of an import, which needs several transactions and must not be rejected halfway.

use std::{collections::BTreeSet, iter};

use quorate_model::keys::{
    Growth, GrowthByQuota, Key, KeyPattern, Operation, PackedEntry, Stamp, TransactionParts, limits::KEYS_MAX,
};

use super::{locks::held, plan::Plan};
use crate::{KeyRejection, Limit, Rejection, State, Usage};

impl State {
    /// Adds a transaction to the growth of the earlier ones, or returns its rejection.
    pub fn preview_import(
        &self,
        transaction: &TransactionParts,
        mut growth: GrowthByQuota,
    ) -> Result<GrowthByQuota, Rejection> {
        // Only these are judged: a rejection shows the usage of its quota, and the caller could name any.
        let mut affected = BTreeSet::new();
        for (key, entry) in self.plan_puts(transaction)?.writes {
            let stored = self.keys().get(&key);
            let written = entry.map_or(0, |entry| entry.size()) as u64;
            let replaced = stored.map_or(0, PackedEntry::size) as u64;
            for quota in iter::once(None).chain(self.quotas().of_key(&key).cloned().map(Some)) {
                let sum = growth.entry(quota.clone()).or_default();
                sum.keys = sum.keys.saturating_add(stored.is_none().into());
                sum.written_bytes = sum.written_bytes.saturating_add(written);
                sum.replaced_bytes = sum.replaced_bytes.saturating_add(replaced);
                affected.insert(quota);
            }
        }
        for (quota, sum) in growth.iter().filter(|(quota, _)| affected.contains(*quota)) {
            self.check_growth(quota.as_ref(), *sum)?;
        }
        // The keys of a quota are adjacent, so the other quotas get no further key. That keeps the next request short.
        if let Some(last) = transaction.written().last().map(|scope| scope.first()) {
            growth.retain(|quota, _| {
                quota
                    .as_ref()
                    .is_none_or(|quota| self.quotas().of_key(&last).any(|it| it == quota))
            });
        }
        Ok(growth)
    }

    fn plan_puts(&self, transaction: &TransactionParts) -> Result<Plan, Rejection> {
        let mut plan = Plan::new(Stamp::new(self.revision(), None, None, transaction.comment.clone()));
        for operation in &transaction.operations {
            let Operation::Put { name, value, flags } = operation else {
                let reason = "an import has only puts".to_owned();
                return Err(Rejection::Invalid { reason });
            };
            let key = Key::new(transaction.namespace.clone(), name.clone());
            if let Some(holder) = plan.holder(self, &key).filter(|holder| holder.session().is_none()) {
                return Err(held(&key, holder));
            }
            plan.put(self.keys().get(&key), key, value, *flags);
        }
        Ok(plan)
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
