//! The records of mirrors that a crash or the loss of this member would lose. Their mirrors get no instances yet.

use std::collections::BTreeMap;

use super::{Rosters, missing::MissingKey};

/// The new records, each with the number of the watch session that added it.
pub(super) type NewRecords = BTreeMap<MissingKey, u64>;

/// The records that were new at one time.
#[derive(Debug)]
pub struct NewMirrors(NewRecords);

impl Rosters {
    /// From now on, a mirror with a new record waits for [`Self::admit_mirrors`].
    pub fn hold_new_mirrors(&self) {
        self.0.proxies().table().holds_new_mirrors = true;
    }

    /// Waits for new records, and adds them to the own roster.
    pub async fn wait_for_new_mirrors(&self) -> NewMirrors {
        let proxies = self.0.proxies();
        let mut changes = proxies.new_mirrors.subscribe();
        drop(changes.wait_for(|records| !records.is_empty()).await);
        let copies = proxies.copies();
        proxies.table().adopt(&copies.missing.clients);
        NewMirrors(proxies.new_mirrors.borrow().clone())
    }

    /// Lets those of these mirrors get instances whose records another member has copied, or all of them unless
    /// `needs_peer` is set. Their records must be on the disk.
    pub fn admit_mirrors(&self, stored: &NewMirrors, needs_peer: bool) {
        let (proxies, table) = (self.0.proxies(), self.0.proxies().table());
        let is_copied = |key: &MissingKey| (table.adopted.get(key)).is_none_or(|(at, _)| *at <= table.peer_sequence);
        proxies.new_mirrors.send_if_modified(|records| {
            let count = records.len();
            records.retain(|key, session| stored.0.get(key) != Some(session) || (needs_peer && !is_copied(key)));
            records.len() != count
        });
    }
}
