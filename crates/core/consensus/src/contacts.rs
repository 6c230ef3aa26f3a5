//! The time of the last response of each peer, to ping late voters, and to name silent members when there is no quorum.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::{Mutex, MutexGuard};
use quorate_model::MemberLabel;
use tokio::{
    sync::{Notify, futures::Notified},
    time::Instant,
};

/// A member counts as silent after this time. It is longer than an election, so that no member counts as silent during
/// a change of the leader.
const SILENT_AFTER: Duration = Duration::from_secs(3);

/// A member that has not responded for some time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SilentMember {
    /// Its id and name.
    pub label: MemberLabel,
    /// The time since its last response, or since this member started to send it requests.
    pub silent_for: Duration,
}

/// The time of the last response of each peer. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Contacts {
    started_at: Instant,
    /// Locked for a look-up, never across an await.
    responses: Arc<Mutex<BTreeMap<u64, Instant>>>,
    responded: Arc<Notify>,
}

// === impl Contacts ===

impl Default for Contacts {
    fn default() -> Self {
        Self {
            started_at: Instant::now(),
            responses: Arc::default(),
            responded: Arc::default(),
        }
    }
}

impl Contacts {
    /// Records a response of the member `id`.
    pub(crate) fn note(&self, id: u64) {
        self.lock().insert(id, Instant::now());
        self.responded.notify_waiters();
    }

    /// Waits for the first response of any member after this call.
    pub(crate) fn next_response(&self) -> Notified<'_> {
        self.responded.notified()
    }

    pub(crate) fn has_responded_within(&self, id: u64, time: Duration) -> bool {
        self.lock().get(&id).is_some_and(|at| at.elapsed() < time)
    }

    /// The members among `members` that are silent.
    ///
    /// A follower sends requests to its leader only. `leader_heard` is the time of the leader's last message: before
    /// it, missing responses of other members mean nothing.
    pub(crate) fn silent(
        &self,
        members: impl IntoIterator<Item = MemberLabel>,
        leader_heard: Option<Instant>,
    ) -> Vec<SilentMember> {
        let responses = self.lock();
        let requests_since = leader_heard.map_or(self.started_at, |at| at.max(self.started_at));
        let silent = members.into_iter().filter_map(|label| {
            let last = responses.get(&label.id()).copied().unwrap_or(requests_since);
            let silent_for = last.max(requests_since).elapsed();
            (silent_for >= SILENT_AFTER).then_some(SilentMember { label, silent_for })
        });
        silent.collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Instant>> {
        self.responses.lock()
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    fn label(id: u64) -> MemberLabel {
        MemberLabel::new(id, None)
    }

    #[tokio::test(start_paused = true)]
    async fn member_is_silent_some_time_after_its_last_response() {
        let contacts = Contacts::default();
        let silent = || contacts.silent([label(2), label(3)], None);
        advance(SILENT_AFTER / 2).await;
        contacts.note(2);
        advance(SILENT_AFTER / 2).await;
        let never_responded = SilentMember {
            label: label(3),
            silent_for: SILENT_AFTER,
        };
        assert_eq!(silent(), [never_responded]);
        contacts.note(3);
        assert_eq!(silent(), []);
    }

    #[tokio::test(start_paused = true)]
    async fn silence_counts_from_the_last_message_of_the_leader() {
        let contacts = Contacts::default();
        advance(10 * SILENT_AFTER).await;
        let leader_message = Some(Instant::now());
        assert_eq!(contacts.silent([label(2)], leader_message), []);
        advance(SILENT_AFTER).await;
        assert_eq!(contacts.silent([label(2)], leader_message).len(), 1);
    }
}
