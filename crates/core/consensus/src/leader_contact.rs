//! Tracks when the leader was last heard from, and whether a leader that was presumed dead has returned.
//!
//! Once a member has released its leader, openraft grants its vote to any other candidate for as long as that leader
//! leads. If the release was a mistake and the leader sends heartbeats again, this member must reject pre-votes as
//! before. Pings do not count for that: a leader that pings without replicating must not prevent an election.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::{runtime::next_tick, type_config::LeaderId};

/// Messages of a leader can still arrive for this time after its process has ended.
const DELIVERY_TIME_MAX: Duration = Duration::from_millis(100);

/// Times of the last contact with the leader. Locked for a look-up, never across an await.
#[derive(Debug, Default)]
pub(crate) struct LeaderContact(Mutex<ContactTimes>);

#[derive(Debug, Default)]
struct ContactTimes {
    /// The leadership that was presumed dead, and when.
    presumed_dead: Option<(LeaderId, Instant)>,
    /// The newest leadership that has sent a raft message, and when it last did.
    last_message: Option<(LeaderId, Instant)>,
    /// The same for pings, since a leader was last presumed dead.
    last_ping: Option<(LeaderId, Instant)>,
    /// The term of the first raft message.
    first_term: Option<u64>,
}

// === impl LeaderContact ===

impl LeaderContact {
    /// Records that this member presumes its leader dead.
    pub(crate) fn presume_dead(&self, leadership: LeaderId) {
        let mut times = self.lock();
        times.presumed_dead = Some((leadership, Instant::now()));
        times.last_ping.take_if(|(pinging, _)| *pinging == leadership);
    }

    /// Records a raft message of a leader.
    pub(crate) fn note_message(&self, leadership: LeaderId) {
        let mut times = self.lock();
        times.first_term.get_or_insert(leadership.term);
        note(&mut times.last_message, leadership);
    }

    /// Whether a leader of an earlier term has sent a message. Several candidates can win one term, in the order of their
    /// ids, so a message of that term may be from a rival.
    pub(crate) fn has_heard_before(&self, term: u64) -> bool {
        self.lock().first_term.is_some_and(|first| first < term)
    }

    /// Records a ping of a leader.
    pub(crate) fn note_ping(&self, leadership: LeaderId) {
        note(&mut self.lock().last_ping, leadership);
    }

    /// Waits until a leader that has sent pings is silent for `silence_max`.
    ///
    /// The silence is counted in steps of at most `step_max`, however long each step really takes. So a pause of this
    /// member, during which messages wait in its sockets, does not count.
    pub(crate) async fn wait_silent(&self, leadership: LeaderId, silence_max: Duration, step_max: Duration) {
        let mut silence = Duration::ZERO;
        let mut heard_before = None;
        let mut is_silent = false;
        while silence < silence_max {
            let mut step = step_max.min(silence_max.saturating_sub(silence));
            // On the grid, late timers shorten the steps, so that a busy member would count a silence too slowly.
            if !is_silent {
                step = step.min(next_tick(step_max) - Instant::now());
            }
            sleep(step).await;
            let heard = self.last_heard(leadership);
            is_silent = heard.is_some() && heard == heard_before;
            silence = match heard {
                None => Duration::ZERO,
                Some(_) if is_silent => silence + step,
                Some(at) => at.elapsed().min(step),
            };
            heard_before = heard;
        }
    }

    /// Returns the time of the last ping or raft message of a leader that sends pings.
    fn last_heard(&self, leadership: LeaderId) -> Option<Instant> {
        let times = self.lock();
        let time_of = |last: Option<(LeaderId, Instant)>| last.filter(|(id, _)| *id == leadership).map(|(_, at)| at);
        Some(time_of(times.last_ping)?).max(time_of(times.last_message))
    }

    /// Returns the time of the last message of a leader.
    pub(crate) fn last_message_at(&self) -> Option<Instant> {
        self.lock().last_message.map(|(_, at)| at)
    }

    /// Whether the leader that was presumed dead has sent messages since, the last one within `silence_max`.
    pub(crate) fn has_returned(&self, silence_max: Duration) -> bool {
        let times = self.lock();
        let (Some((released, since)), Some((last_message, at))) = (times.presumed_dead, times.last_message) else {
            return false;
        };
        released == last_message && at > since + DELIVERY_TIME_MAX && at.elapsed() < silence_max
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, ContactTimes> {
        self.0.lock()
    }
}

/// A deposed leader may still send messages, which must not hide those of its successor.
fn note(last: &mut Option<(LeaderId, Instant)>, leadership: LeaderId) {
    *last = (*last).max(Some((leadership, Instant::now())));
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::poll;
    use tokio::time::{advance, timeout};

    use super::*;

    const SILENCE_MAX: Duration = Duration::from_secs(1);

    #[test]
    fn rival_in_the_same_term_is_no_earlier_leader() {
        let contact = LeaderContact::default();
        contact.note_message(LeaderId { term: 2, node_id: 1 });
        assert!(!contact.has_heard_before(2));
        contact.note_message(LeaderId { term: 3, node_id: 2 });
        assert!(contact.has_heard_before(3));
    }

    #[tokio::test(start_paused = true)]
    async fn leader_presumed_dead_returns_with_its_next_message_until_it_is_silent() {
        let (contact, first) = (LeaderContact::default(), LeaderId { term: 1, node_id: 1 });
        contact.note_message(first);
        assert!(
            !contact.has_returned(SILENCE_MAX),
            "a leader returned that was never presumed dead"
        );
        contact.presume_dead(first);
        advance(DELIVERY_TIME_MAX).await;
        contact.note_message(first);
        assert!(
            !contact.has_returned(SILENCE_MAX),
            "a message that may be older than the end of the process counted"
        );
        advance(DELIVERY_TIME_MAX).await;
        contact.note_message(first);
        assert!(contact.has_returned(SILENCE_MAX));
        advance(SILENCE_MAX).await;
        assert!(!contact.has_returned(SILENCE_MAX));
        contact.note_message(LeaderId { term: 2, node_id: 2 });
        assert!(
            !contact.has_returned(SILENCE_MAX),
            "a message of a new leader counted for the old one"
        );
    }

    const FIRST: LeaderId = LeaderId { term: 1, node_id: 1 };
    const SECOND: LeaderId = LeaderId { term: 2, node_id: 2 };
    const STEP: Duration = Duration::from_millis(50);

    async fn falls_silent(contact: &LeaderContact, leadership: LeaderId) -> bool {
        let silent = contact.wait_silent(leadership, SILENCE_MAX, STEP);
        timeout(10 * SILENCE_MAX, silent).await.is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_leader_that_has_pinged_since_its_last_release_falls_silent() {
        let contact = LeaderContact::default();
        contact.note_message(FIRST);
        assert!(!falls_silent(&contact, FIRST).await, "a leader of an older version");
        contact.note_ping(FIRST);
        assert!(!falls_silent(&contact, SECOND).await, "pings of another leader counted");
        assert!(falls_silent(&contact, FIRST).await);
        contact.presume_dead(FIRST);
        assert!(!falls_silent(&contact, FIRST).await, "one silence counted twice");
        contact.note_ping(SECOND);
        contact.note_ping(FIRST);
        assert!(
            falls_silent(&contact, SECOND).await,
            "a deposed leader hid its successor"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn silence_counts_from_the_last_ping_or_raft_message() {
        let contact = LeaderContact::default();
        contact.note_ping(FIRST);
        let last_message = async {
            sleep(SILENCE_MAX / 2 + STEP / 5).await;
            contact.note_message(FIRST);
            Instant::now()
        };
        let ((), last_message) = tokio::join!(contact.wait_silent(FIRST, SILENCE_MAX, STEP), last_message);
        assert_eq!(last_message.elapsed(), SILENCE_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn pause_of_this_member_is_no_silence() {
        let contact = LeaderContact::default();
        contact.note_ping(FIRST);
        let mut silent = pin!(contact.wait_silent(FIRST, SILENCE_MAX, STEP));
        for _ in 0..3 {
            assert!(poll!(&mut silent).is_pending());
            advance(10 * SILENCE_MAX).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn pings_alone_do_not_bring_a_leader_back() {
        let contact = LeaderContact::default();
        contact.note_message(FIRST);
        contact.presume_dead(FIRST);
        advance(2 * DELIVERY_TIME_MAX).await;
        contact.note_ping(FIRST);
        assert!(!contact.has_returned(SILENCE_MAX));
    }
}
