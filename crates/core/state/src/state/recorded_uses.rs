//! The kinds of client that the cluster has had.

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
