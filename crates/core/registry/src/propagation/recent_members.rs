//! Members that were removed recently. Their watchers may not have noticed it yet.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use quorate_model::MemberId;

/// The time for which a removed member still counts. It may not know of its removal, and still send its old state to
/// watchers. The SDK leaves a member that is 15 s behind the cluster, checks that every 3 s, and resumes at another
/// member within 2 s.
const RETENTION: Duration = Duration::from_secs(20);

/// The last time at which each member was part of the membership, by the clock of this member.
#[derive(Debug, Default)]
pub(super) struct RecentMembers {
    /// Locked for one access, never across an await.
    last_seen: Mutex<BTreeMap<MemberId, Duration>>,
}

// === impl RecentMembers ===

impl RecentMembers {
    /// Records the current members, and returns them together with the recently removed ones.
    pub(super) fn update(&self, members: &[MemberId], now: Duration) -> Vec<MemberId> {
        let mut last_seen = self.last_seen.lock().unwrap_or_else(PoisonError::into_inner);
        last_seen.extend(members.iter().map(|member| (*member, now)));
        last_seen.retain(|_, at| now.saturating_sub(*at) <= RETENTION);
        last_seen.keys().copied().collect()
    }
}
