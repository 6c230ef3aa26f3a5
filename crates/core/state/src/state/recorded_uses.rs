//! The kinds of client that the cluster has had, and its last backup.

use super::State;
use crate::format::ObjectV1;

impl State {
    /// Returns whether the use was not recorded before.
    pub(crate) fn record_xds_use(&mut self) -> bool {
        let is_new = !std::mem::replace(&mut self.uses_xds, true);
        if is_new {
            self.add_to_hash(&ObjectV1::XdsUse);
        }
        is_new
    }

    /// Raises the longest bound of the clients. Returns whether it was shorter.
    pub(crate) fn raise_client_bound(&mut self, seconds: u32) -> bool {
        let before = self.client_bound_s;
        if seconds > before {
            if before > 0 {
                self.remove_from_hash(&ObjectV1::ClientBound(before));
            }
            self.client_bound_s = seconds;
            self.add_to_hash(&ObjectV1::ClientBound(seconds));
        }
        seconds > before
    }

    /// The wall-clock time of the last backup of this cluster.
    pub fn last_backup_ms(&self) -> Option<u64> {
        self.last_backup_ms
    }

    pub(crate) fn set_last_backup(&mut self, at_ms: Option<u64>) {
        if let Some(old) = std::mem::replace(&mut self.last_backup_ms, at_ms) {
            self.remove_from_hash(&ObjectV1::LastBackup(old));
        }
        if let Some(new) = at_ms {
            self.add_to_hash(&ObjectV1::LastBackup(new));
        }
    }

    /// Returns whether the state has changed.
    pub(crate) fn record_mirror(&mut self, mirror: &quorate_model::RecordedMirror, exists: bool) -> bool {
        if self.mirrors.contains(mirror) == exists {
            return false;
        }
        let object = ObjectV1::MirrorUse(mirror.into());
        if exists {
            self.mirrors.insert(mirror.clone());
            self.add_to_hash(&object);
        } else {
            self.mirrors.remove(mirror);
            self.remove_from_hash(&object);
        }
        true
    }
}
