//! The limits of the history of keys, and the writes that it can undo.

use quorate_model::{
    NamespaceName, Revision,
    keys::{Comment, Operation, Stamp},
};

use super::State;
use crate::PastVersion;

impl State {
    /// Drops versions and remembered deletions beyond their limits, and merges gaps.
    pub(crate) fn enforce_history_limits(&mut self) {
        let now = self.log_time();
        let quotas = self.quotas.all().keys();
        self.keys.enforce_history_limits(now, quotas, self.access.roles());
    }

    /// Whether the history could keep the values that these deletions and rollbacks of the next entry would remove, apart
    /// from those of held keys. It deletes them in this copy of the state, which takes as long as the real write.
    pub fn can_undo(mut self, namespace: &NamespaceName, operations: &[Operation]) -> bool {
        let Some(keys) = self.keys().removed_by(namespace, operations) else {
            return false;
        };
        let before = self.revision();
        let next = Revision::new(before.get().saturating_add(1));
        let stamp = Stamp::new(next, None, None, Comment::default());
        let ceiling = self.keys().history_ceiling();
        for key in &keys {
            self.write_key(key, None, &stamp, Some(ceiling));
        }
        // An extension ends, and later writes finish the eviction that one entry leaves.
        self.keys_mut().set_extension(None);
        while self.keys().exceeds_history_limits() {
            self.enforce_history_limits();
        }
        keys.iter()
            .all(|key| matches!(self.keys().get_at(key, before), PastVersion::Known(Some(_))))
    }
}
