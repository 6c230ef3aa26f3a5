//! The wall-clock time of the cluster: for log entries, for the expiry of tokens, and for every stored time.
//!
//! A member compares its clock with those of the voters, which the tests of links carry, and uses their median if its
//! own is wrong.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use quorate_model::Clock;
use tokio::sync::Notify;

/// A clock counts as right within this distance from the median. Readings of peers are late by the delay of a message.
const SKEW_MS_MAX: i128 = 5_000;

/// How far a leader may advance the time before it knows the clock of another voter: enough for a restart of all.
const UNCONFIRMED_MS_MAX: i128 = 60_000;

/// A clock is a problem beyond this distance from the median, which the delay of a message does not explain.
const SKEW_MS_SHOWN: i128 = 2 * SKEW_MS_MAX;

/// The wall clock of this member, corrected by those of the other voters.
#[derive(Debug)]
pub(crate) struct WallClock {
    member_id: u64,
    clock: Arc<dyn Clock>,
    offsets: Mutex<Offsets>,
    /// The offset of the corrected time at the last [`WallClock::update`]. Each request reads it, so it has no lock.
    agreed: AtomicI64,
    late_commit: Notify,
}

/// Wall-clock times minus the monotonic clock of this member, in milliseconds. They stay valid as time passes.
#[derive(Debug, Default)]
struct Offsets {
    /// The other members: whether each votes, and its clock.
    peers: BTreeMap<u64, (bool, Option<i128>)>,
    /// The highest of the applied entries: a lower bound of the real time.
    applied: Option<i128>,
    /// The last time of the state, to detect a step back.
    applied_ms: Option<u64>,
    /// The time of the oldest entry whose late commit is not recorded yet.
    late_ms: Option<u64>,
    /// The time of the last entry before the latest election. Absent in a new or restored cluster.
    before_election_ms: Option<u64>,
}

impl WallClock {
    pub(crate) fn new(member_id: u64, clock: Arc<dyn Clock>) -> Self {
        let wall_clock = Self {
            member_id,
            clock,
            offsets: Mutex::default(),
            agreed: AtomicI64::default(),
            late_commit: Notify::new(),
        };
        wall_clock.update();
        wall_clock
    }

    /// Compares the clocks again, for [`Clock::wall_ms`].
    pub(crate) fn update(&self) {
        let own_ms = self.own_ms();
        let mut agreed_ms = self.correct(own_ms);
        if !self.knows_other_voter() {
            // The time of the log stands still while a member is down, and would let expired tokens pass.
            agreed_ms = agreed_ms.max(own_ms);
        }
        let offset = self.offset_of(agreed_ms);
        self.agreed
            .store(offset.try_into().unwrap_or(i64::MAX), Ordering::Relaxed);
    }

    /// The members whose clocks are wrong, each with the milliseconds by which it is ahead.
    pub(crate) fn wrong_clocks(&self) -> Vec<(u64, i128)> {
        if self.has_other_voters() && !self.knows_other_voter() {
            return Vec::new();
        }
        let own_ms = self.own_ms();
        let median = self.offset_of(self.correct(own_ms));
        let offsets = self.lock();
        let peers = offsets
            .peers
            .iter()
            .filter_map(|(id, (_, offset))| Some((*id, (*offset)?)));
        let clocks = peers.chain([(self.member_id, self.offset_of(own_ms))]);
        let errors = clocks.map(|(id, offset)| (id, offset - median));
        errors.filter(|(_, error)| error.abs() > SKEW_MS_SHOWN).collect()
    }

    fn knows_other_voter(&self) -> bool {
        self.lock()
            .peers
            .values()
            .any(|(votes, offset)| *votes && offset.is_some())
    }

    /// Sets the members, and whether each of them votes.
    pub(crate) fn set_members(&self, members: impl Iterator<Item = (u64, bool)>) {
        let peers = &mut self.lock().peers;
        *peers = members
            .filter(|(id, _)| *id != self.member_id)
            .map(|(id, votes)| (id, (votes, peers.get(&id).and_then(|(_, offset)| *offset))))
            .collect();
    }

    /// Records the clock of a peer. It is 0 if the peer has sent none.
    pub(crate) fn note_peer(&self, id: u64, wall_ms: u64) {
        if let Some((_, offset)) = self.lock().peers.get_mut(&id).filter(|_| wall_ms > 0) {
            *offset = Some(self.offset_of(wall_ms));
        }
    }

    /// Records the time of the applied state.
    pub(crate) fn note_applied(&self, wall_ms: Option<u64>) {
        let mut offsets = self.lock();
        if wall_ms < offsets.applied_ms {
            offsets.applied = None;
        }
        offsets.applied_ms = wall_ms;
        offsets.applied = offsets.applied.max(wall_ms.map(|ms| self.offset_of(ms)));
    }

    /// Records the time of the applied state before the first entry of a leader.
    pub(crate) fn note_election(&self, wall_ms: Option<u64>) {
        self.lock().before_election_ms = wall_ms;
    }

    /// The time since the last entry before the latest election.
    pub(crate) fn since_earlier_leaders(&self) -> Option<Duration> {
        let before_ms = self.lock().before_election_ms?;
        Some(Duration::from_millis(self.stamp().saturating_sub(before_ms)))
    }

    pub(crate) fn has_other_voters(&self) -> bool {
        self.lock().peers.values().any(|(votes, _)| *votes)
    }

    /// Records the time of an entry that this member has committed late.
    pub(crate) fn note_late_commit(&self, wall_ms: u64) {
        let late_ms = &mut self.lock().late_ms;
        *late_ms = Some(late_ms.map_or(wall_ms, |ms| ms.min(wall_ms)));
        self.late_commit.notify_one();
    }

    /// Waits for late commits, and returns the time of their oldest entry.
    pub(crate) async fn take_late_commit(&self) -> u64 {
        loop {
            let late_ms = self.lock().late_ms.take();
            if let Some(wall_ms) = late_ms {
                return wall_ms;
            }
            self.late_commit.notified().await;
        }
    }

    /// The clock of this member, without a correction.
    pub(crate) fn own_ms(&self) -> u64 {
        self.clock.wall_ms()
    }

    /// The time for an entry that is appended now.
    pub(crate) fn stamp(&self) -> u64 {
        self.correct(self.own_ms())
    }

    fn correct(&self, own_ms: u64) -> u64 {
        let own = self.offset_of(own_ms);
        let offsets = self.lock();
        let voters = || offsets.peers.values().filter(|(votes, _)| *votes);
        let mut clocks: Vec<i128> = voters().filter_map(|(_, offset)| *offset).chain([own]).collect();
        let is_unconfirmed = clocks.len() == 1 && voters().next().is_some();
        clocks.sort_unstable();
        // Of two medians, the earlier one counts, unless it is clearly before the time of the log.
        let earlier = clocks[(clocks.len() - 1) / 2];
        let later = clocks[clocks.len() / 2];
        let is_behind = offsets.applied.is_some_and(|applied| applied - earlier > SKEW_MS_MAX);
        let median = if is_behind { later } else { earlier };
        // An unconfirmed clock must not set the time back either.
        let logged = offsets.applied.filter(|_| is_unconfirmed);
        let error = own - logged.unwrap_or(median);
        let error_max = if is_unconfirmed && error > 0 {
            UNCONFIRMED_MS_MAX
        } else {
            SKEW_MS_MAX
        };
        if error.abs() <= error_max {
            return own_ms;
        }
        u64::try_from(i128::from(own_ms) - error).unwrap_or(own_ms)
    }

    fn offset_of(&self, wall_ms: u64) -> i128 {
        i128::from(wall_ms) - self.clock.now().as_millis().cast_signed()
    }

    fn lock(&self) -> MutexGuard<'_, Offsets> {
        self.offsets.lock()
    }
}

impl Clock for WallClock {
    fn now(&self) -> Duration {
        self.clock.now()
    }

    fn wall_ms(&self) -> u64 {
        let own_ms = self.own_ms();
        let error = self.offset_of(own_ms) - i128::from(self.agreed.load(Ordering::Relaxed));
        if error.abs() <= SKEW_MS_MAX {
            return own_ms;
        }
        u64::try_from(i128::from(own_ms) - error).unwrap_or(own_ms)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::testing::ManualClock;

    const NOW: u64 = 1_800_000_000_000;
    const DAY: u64 = 86_400_000;

    /// The stamp of one of three voters, a second after it has received the other times.
    fn stamp(own: u64, peers: &[u64], applied: u64) -> u64 {
        let clock = Arc::new(ManualClock::default());
        let wall_clock = WallClock::new(1, clock.clone());
        wall_clock.set_members((1..=3).map(|id| (id, true)));
        wall_clock.note_applied(Some(applied - 1_000));
        for (id, wall_ms) in (2..).zip(peers) {
            wall_clock.note_peer(id, wall_ms - 1_000);
        }
        clock.advance(Duration::from_secs(1));
        wall_clock.correct(own)
    }

    #[test]
    fn one_wrong_clock_does_not_move_the_time() {
        for wrong in [NOW - DAY, NOW + DAY] {
            assert_eq!(stamp(wrong, &[NOW, NOW], NOW), NOW);
            assert_eq!(stamp(wrong, &[NOW], NOW), NOW);
            assert_eq!(stamp(NOW, &[wrong, NOW - 30], NOW), NOW);
            assert_eq!(stamp(NOW, &[wrong], NOW - 30), NOW);
        }
    }

    #[derive(Debug)]
    struct SetClock(std::sync::atomic::AtomicU64);

    impl Clock for SetClock {
        fn now(&self) -> Duration {
            Duration::ZERO
        }

        fn wall_ms(&self) -> u64 {
            self.0.load(Ordering::Relaxed)
        }
    }

    #[test]
    fn member_whose_clock_jumps_keeps_the_time_of_the_voters_and_is_named() {
        let clock = Arc::new(SetClock(NOW.into()));
        let wall_clock = WallClock::new(1, clock.clone());
        wall_clock.set_members((1..=3).map(|id| (id, true)));
        wall_clock.note_applied(Some(NOW - DAY));
        wall_clock.update();
        assert_eq!(wall_clock.wall_ms(), NOW, "after a day without contact");
        assert_eq!(wall_clock.wrong_clocks(), []);
        wall_clock.note_peer(2, NOW);
        wall_clock.note_peer(3, NOW);
        assert_eq!(wall_clock.wrong_clocks(), []);
        clock.0.store(NOW + 730 * DAY, Ordering::Relaxed);
        assert_eq!(wall_clock.wall_ms(), NOW, "before the next comparison");
        wall_clock.update();
        assert_eq!(wall_clock.wall_ms(), NOW);
        assert_eq!(wall_clock.wrong_clocks(), [(1, i128::from(730 * DAY))]);

        wall_clock.note_peer(2, NOW + 730 * DAY);
        wall_clock.update();
        assert_eq!(wall_clock.wall_ms(), NOW + 730 * DAY);
        assert_eq!(wall_clock.wrong_clocks(), [(3, -i128::from(730 * DAY))]);
    }

    #[test]
    fn time_steps_back_once_another_voter_confirms_it() {
        assert_eq!(stamp(NOW, &[], NOW + DAY), NOW + DAY);
        assert_eq!(stamp(NOW, &[NOW], NOW + DAY), NOW);
        let wall_clock = WallClock::new(1, Arc::new(ManualClock::default()));
        wall_clock.set_members((1..=3).map(|id| (id, true)));
        wall_clock.note_applied(Some(NOW + DAY));
        wall_clock.note_applied(Some(NOW));
        assert_eq!(wall_clock.correct(NOW), NOW);
    }

    #[test]
    fn clock_before_the_log_does_not_backdate_the_leader() {
        assert_eq!(stamp(NOW, &[NOW - 2 * DAY], NOW - DAY), NOW);
    }

    #[test]
    fn long_downtime_counts_once_another_voter_confirms_it() {
        assert_eq!(stamp(NOW, &[], NOW - 30_000), NOW);
        assert_eq!(stamp(NOW, &[], NOW - DAY), NOW - DAY);
        assert_eq!(stamp(NOW, &[NOW - 30], NOW - DAY), NOW);
    }
}
