//! The checks that run on a substitute, because the assigned member cannot reach their instances.
//!
//! A member announces its moved checks to all others while it has any. They inform operators, and affect no result.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::join_all;
use parking_lot::{Mutex, MutexGuard};
use quorate_consensus::Consensus;
use quorate_model::{CheckName, Clock, InstanceKey, MemberId};
use quorate_peers::PeerClient;
use quorate_peers::Substitutes;
use tokio::time::{sleep, timeout};
use xxhash_rust::xxh3::xxh3_64;

/// The pause between two announcements, and the timeout of each.
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(2);

/// How long an announcement is valid: the next one may be lost.
const ANNOUNCEMENT_AGE_MAX: Duration = Duration::from_secs(9);

/// The shortest time between two warnings: the check of an overloaded instance may move back and forth.
const WARNING_INTERVAL: Duration = Duration::from_secs(600);

/// The moved checks of all members.
#[derive(Debug)]
pub(crate) struct MovedChecks {
    clock: Arc<dyn Clock>,
    lists: Mutex<Lists>,
}

#[derive(Debug, Default)]
struct Lists {
    /// Limited by the number of checks of this member.
    own: Substitutes,
    /// The last announcement of each member, this one included, and its time.
    announced: BTreeMap<MemberId, (Substitutes, Duration)>,
    next_warning_at: Duration,
}

// === impl MovedChecks ===

impl MovedChecks {
    pub(super) fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            clock,
            lists: Mutex::default(),
        }
    }

    /// The assigned member and its substitute, if the check has moved.
    pub(crate) fn find(&self, key: &InstanceKey, check: &CheckName) -> Option<(MemberId, MemberId)> {
        let lists = self.current();
        let mut announced = lists.announced.iter();
        announced.find_map(|(member, (moved, _))| Some((*member, *moved.get(&hash(key, check))?)))
    }

    /// The members with moved checks, and the number of those.
    pub(crate) fn counts(&self) -> Vec<(MemberId, usize)> {
        let lists = self.current();
        let announced = lists.announced.iter();
        announced.map(|(member, (moved, _))| (*member, moved.len())).collect()
    }

    pub(super) fn set_own(&self, key: &InstanceKey, check: &CheckName, substitute: Option<MemberId>) {
        let mut lists = self.current();
        let Some(substitute) = substitute else {
            lists.own.remove(&hash(key, check));
            return;
        };
        lists.own.insert(hash(key, check), substitute);
        if self.clock.now() >= lists.next_warning_at {
            lists.next_warning_at = self.clock.now() + WARNING_INTERVAL;
            tracing::warn!(
                instance = %key,
                %check,
                %substitute,
                "cannot reach an instance that another member reaches: check the firewall, the routes and the resolver, \
                 or probe_allow if it runs on this host"
            );
        }
    }

    pub(super) fn note_announcement(&self, member: MemberId, moved: Substitutes) {
        self.current().announced.insert(member, (moved, self.clock.now()));
    }

    /// Announces the moved checks of this member, and once that the last has returned. Never returns.
    pub(super) async fn announce(self: Arc<Self>, consensus: Consensus) {
        let own = consensus.identity().member_id;
        let mut was_empty = true;
        loop {
            sleep(ANNOUNCE_INTERVAL).await;
            let moved = self.current().own.clone();
            if std::mem::replace(&mut was_empty, moved.is_empty()) && moved.is_empty() {
                continue;
            }
            self.note_announcement(own, moved.clone());
            let others = consensus.status().members.into_iter().filter(|member| member.id != own);
            let send = |member| {
                timeout(
                    ANNOUNCE_INTERVAL,
                    PeerClient::new(&consensus).announce_moved_checks(member, &moved),
                )
            };
            let sending = join_all(others.map(|member| send(member.id)));
            // Failures need no handling: announcements are repeated, and expire.
            sending.await;
        }
    }

    /// The lists without empty and expired announcements.
    fn current(&self) -> MutexGuard<'_, Lists> {
        let mut lists = self.lists.lock();
        let is_recent = |at| self.clock.now().saturating_sub(at) <= ANNOUNCEMENT_AGE_MAX;
        lists
            .announced
            .retain(|_, (moved, at)| !moved.is_empty() && is_recent(*at));
        lists
    }
}

/// Identifies a check in announcements. The same in all versions.
fn hash(key: &InstanceKey, check: &CheckName) -> u64 {
    let names = [
        key.namespace.as_str(),
        key.service.as_str(),
        key.id.as_str(),
        check.as_str(),
    ];
    xxh3_64(names.join("\0").as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{ManualClock, member};

    #[test]
    fn announcement_counts_until_it_is_withdrawn_or_expires() {
        let clock = Arc::new(ManualClock::default());
        let moved = MovedChecks::new(Arc::<ManualClock>::clone(&clock));
        for id in [1, 2] {
            moved.note_announcement(member(id), [(id, member(3))].into());
        }
        moved.note_announcement(member(1), Substitutes::new());
        clock.advance(ANNOUNCEMENT_AGE_MAX);
        assert_eq!(moved.counts(), [(member(2), 1)]);
        clock.advance(Duration::from_millis(1));
        assert_eq!(moved.counts(), []);
    }
}
