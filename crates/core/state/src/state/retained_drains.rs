//! Changes of the retained drains. Each change also updates the state hash.

use quorate_model::{Availability, Holder, Instance, InstanceKey, LeaseId, old_rules};

use super::State;
use crate::{
    format::ObjectV1,
    retained_drains::{RETAINED_DRAINS_MAX, RetainedDrain},
};

impl State {
    /// Retains the availability of an instance that is about to expire. The holder of a copy or of an unguarded lease
    /// registers for other processes, so its incarnation does not tell whether these have restarted.
    pub(crate) fn retain_drain(&mut self, instance: &Instance) {
        if instance.origin().is_none() && !self.is_unguarded(instance) {
            self.put_retained_drain(RetainedDrain {
                key: instance.key().clone(),
                holder: instance.spec().holder().clone(),
                availability: instance.availability(),
                drains_until: instance.drains_until(),
                removed_at: self.revision(),
                token: self.lease_token_of(instance),
                secret_hash: instance.lease().and_then(|id| self.lease(id)?.secret_hash()),
            });
        }
    }

    /// Ends the drain of an id. Returns it if the new registration has its holder, or a lease with its secret.
    pub(crate) fn take_retained_drain(
        &mut self,
        key: &InstanceKey,
        holder: &Holder,
        lease: Option<LeaseId>,
    ) -> Option<RetainedDrain> {
        let drain = self.retained_drains.remove(key)?;
        self.remove_from_hash(&ObjectV1::from(&drain));
        let hash = lease.and_then(|id| self.lease(id)?.secret_hash());
        (drain.holder == *holder || (hash.is_some() && hash == drain.secret_hash)).then_some(drain)
    }

    /// Returns false if there is nothing to retain, or the id has a drain already.
    pub(super) fn put_retained_drain(&mut self, drain: RetainedDrain) -> bool {
        let is_valid = self.feature_level >= old_rules::RETAINED_DRAINS
            && drain.availability != Availability::Enabled
            && drain.holder.incarnation.is_some()
            && !self.retained_drains.contains(&drain.key);
        if is_valid {
            self.add_to_hash(&ObjectV1::from(&drain));
            if let Some(evicted) = self.retained_drains.insert(drain, RETAINED_DRAINS_MAX) {
                self.remove_from_hash(&ObjectV1::from(&evicted));
            }
        }
        is_valid
    }
}
