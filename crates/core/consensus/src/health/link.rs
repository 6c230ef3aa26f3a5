//! The state of the link to one peer, from the results of its tests.
//!
//! | Test | Interval | Result |
//! |---|---|---|
//! | short | 250 ms | *Down* after 1.5 s without a response. *Lossy* if 5 of 40 responses show the delay of a retransmission. |
//! | 9 KiB each way | 2 s | *Loses large packets* after two failures during which short tests passed. |
//! | a new connection | 3 s | *Only established connections work* after three such failures. An election cannot use the link. |
//!
//! While the cluster has no fault, only the links to the leader have these intervals, and the others three times as long.
//! On a lossy link, and between starved processes, tests have to fail three times as long. A response is not late if
//! the delays of the timers in both processes explain it, so that load is not taken for loss.

use std::{collections::VecDeque, time::Duration};

use tokio::time::Instant;

/// The number of tests from which loss is estimated: those of ten seconds, unless they are rarer.
const TESTS_KEPT: usize = 40;

/// A response is late if it takes twice the shortest round trip and this time. TCP sends a lost packet again after
/// 200 ms or more.
const LATE_AFTER: Duration = Duration::from_millis(150);

/// A test passes through several tasks of each process, and may wait for each of them as long as a timer does.
const LAGS_PER_ROUND_TRIP: u32 = 5;

/// From this number of late responses on, a link is unsteady. A lossy link stays lossy until it has fewer.
const UNSTEADY_FROM: usize = 2;

/// From this number of late responses on, a link is lossy.
const LOSSY_FROM: usize = 5;

/// After this number of failed long tests in a row, a link counts as losing large packets.
const LONG_FAILURES_MAX: u32 = 2;

/// The same for new connections, which fail with one lost packet.
const CONNECTION_FAILURES_MAX: u32 = 3;

/// With timers that are this late, a test can time out on a good link. Shorter delays must not postpone a hand-over.
const STARVED_FROM: Duration = Duration::from_millis(400);

/// On a lossy link and between starved processes, tests fail by chance. They have to fail this many times as long.
const LOSS_PATIENCE: u32 = 3;

/// The number of consecutive round trips that show a slow network rather than lost packets.
const SLOW_TESTS: usize = 4;

/// The state of a link, from the best to the worst.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LinkState {
    /// No fault is known.
    #[default]
    Good,
    /// A few responses are late. Such a link is neither a problem nor clearly better than a lossy link.
    Unsteady,
    /// Many responses are late.
    Lossy,
    /// Established connections work, and no new connection opens. A new leader could not use the link.
    EstablishedOnly,
    /// Short messages arrive, and long messages do not.
    ShortOnly,
    /// No message arrives.
    Down,
}

/// The recent tests of a link.
#[derive(Debug, Default)]
pub(crate) struct LinkHistory {
    /// The round trips of the last short tests. Consecutive failures are one entry of `Duration::MAX`.
    round_trips: VecDeque<Duration>,
    /// The state according to the round trips.
    loss: LinkState,
    /// The start of the first short test that failed after the last response.
    failing_since: Option<Instant>,
    /// The first response to a short test after the last failure.
    working_since: Option<Instant>,
    /// The delays of the timers in both processes at the last response.
    lag: Duration,
    is_down: bool,
    long_messages: Failures,
    new_connections: Failures,
}

/// A test that is rarer than the short test, because it costs more.
#[derive(Debug, Clone, Copy)]
pub(crate) enum RareTest {
    LongMessage,
    NewConnection,
}

/// The failures of a rare test.
#[derive(Debug, Default)]
struct Failures {
    in_a_row: u32,
    /// Whether the test has failed often enough. Only a passed test ends this state.
    is_broken: bool,
}

// === impl LinkState ===

impl LinkState {
    /// Whether messages of any length arrive, also on new connections.
    pub(crate) fn works(self) -> bool {
        self <= Self::Lossy
    }

    /// Returns the fault if a quorum should not depend on such a link.
    pub(crate) fn check(self) -> Result<(), String> {
        let fault = match self {
            Self::Good | Self::Unsteady => return Ok(()),
            Self::Lossy => "packets are lost or delayed",
            Self::EstablishedOnly => "only established connections work",
            Self::ShortOnly => "large packets are lost",
            Self::Down => "connections fail",
        };
        Err(fault.to_owned())
    }
}

// === impl LinkHistory ===

impl LinkHistory {
    pub(crate) fn state(&self) -> LinkState {
        match (
            self.is_down,
            self.long_messages.is_broken,
            self.new_connections.is_broken,
        ) {
            (true, _, _) => LinkState::Down,
            (false, true, _) => LinkState::ShortOnly,
            (false, false, true) => LinkState::EstablishedOnly,
            (false, false, false) => self.loss,
        }
    }

    /// Whether the last short test has passed.
    pub(crate) fn responds(&self) -> bool {
        self.working_since.is_some()
    }

    /// Whether the last test of each kind has passed.
    pub(crate) fn have_tests_passed(&self) -> bool {
        self.responds() && self.long_messages.in_a_row == 0 && self.new_connections.in_a_row == 0
    }

    /// Whether each of the last round trips has taken at least `time`.
    pub(crate) fn is_slower_than(&self, time: Duration) -> bool {
        let last = self.round_trips.iter().rev().take(SLOW_TESTS);
        last.filter(|last| **last >= time).count() == SLOW_TESTS
    }

    /// Records the response to a short test. `lag` is the sum of the recent delays of timers in both processes.
    pub(crate) fn note_response(&mut self, round_trip: Duration, lag: Duration) {
        self.lag = lag;
        // An outage says nothing about loss, and a new connection takes several round trips.
        let was_down = std::mem::take(&mut self.is_down);
        let has_failed = self.failing_since.take().is_some();
        let is_first = self.working_since.is_none();
        self.working_since.get_or_insert_with(Instant::now);
        if has_failed && (!was_down || self.loss > LinkState::Good) && lag < LATE_AFTER {
            self.push(Duration::MAX);
        } else if !is_first && (round_trip < LATE_AFTER || round_trip > lag * LAGS_PER_ROUND_TRIP) {
            self.push(round_trip);
        }
    }

    /// Records that the short test from `sent_at` has failed. The link is down after `down_after` without a response.
    pub(crate) fn note_failure(&mut self, sent_at: Instant, down_after: Duration) {
        let failing_for = self.failing_since.get_or_insert(sent_at).elapsed();
        self.is_down = failing_for >= down_after * self.patience();
        self.working_since = None;
        self.long_messages.in_a_row = 0;
        self.new_connections.in_a_row = 0;
    }

    /// Records the result of the test from `sent_at`. A failure counts only if short tests worked meanwhile.
    pub(crate) fn note_test(&mut self, test: RareTest, sent_at: Instant, has_passed: bool) {
        let patience = self.patience();
        let (failures, max) = match test {
            RareTest::LongMessage => (&mut self.long_messages, LONG_FAILURES_MAX),
            RareTest::NewConnection => (&mut self.new_connections, CONNECTION_FAILURES_MAX),
        };
        if has_passed {
            *failures = Failures::default();
        } else if self.working_since.is_some_and(|since| since <= sent_at) {
            failures.in_a_row = failures.in_a_row.saturating_add(1);
            failures.is_broken |= failures.in_a_row >= max * patience;
        }
    }

    fn patience(&self) -> u32 {
        if self.loss == LinkState::Lossy || self.lag >= STARVED_FROM {
            LOSS_PATIENCE
        } else {
            1
        }
    }

    fn push(&mut self, round_trip: Duration) {
        if self.round_trips.len() == TESTS_KEPT {
            self.round_trips.pop_front();
        }
        self.round_trips.push_back(round_trip);
        let shortest = self.round_trips.iter().min().unwrap_or(&round_trip);
        let limit = shortest.saturating_mul(2).saturating_add(LATE_AFTER);
        self.loss = match self.round_trips.iter().filter(|time| **time >= limit).count() {
            LOSSY_FROM.. => LinkState::Lossy,
            UNSTEADY_FROM.. => self.loss.max(LinkState::Unsteady),
            _ => LinkState::Good,
        };
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const DOWN_AFTER: Duration = Duration::from_millis(1_500);

    fn respond(link: &mut LinkHistory, round_trips_ms: &[u64]) -> LinkState {
        for ms in round_trips_ms {
            link.note_response(Duration::from_millis(*ms), Duration::ZERO);
        }
        link.state()
    }

    async fn time_out(link: &mut LinkHistory) -> LinkState {
        let sent_at = Instant::now();
        advance(DOWN_AFTER).await;
        link.note_failure(sent_at, DOWN_AFTER);
        link.state()
    }

    #[test]
    fn retransmissions_make_a_link_lossy_and_jitter_does_not() {
        let mut distant = LinkHistory::default();
        assert_eq!(respond(&mut distant, &[200, 400].repeat(30)), LinkState::Good);
        let mut link = LinkHistory::default();
        assert_eq!(respond(&mut link, &[1, 1, 205].repeat(4)), LinkState::Unsteady);
        assert_eq!(respond(&mut link, &[205]), LinkState::Lossy);
        assert_eq!(respond(&mut link, &[1; TESTS_KEPT - 2]), LinkState::Lossy);
        assert_eq!(respond(&mut link, &[1]), LinkState::Good);
    }

    #[test]
    fn late_responses_of_a_busy_process_are_no_loss() {
        let mut link = LinkHistory::default();
        for ms in [5, 205].repeat(20) {
            link.note_response(Duration::from_millis(ms), Duration::from_millis(45));
        }
        assert_eq!(link.state(), LinkState::Good);
    }

    #[tokio::test(start_paused = true)]
    async fn only_starved_processes_get_more_time_for_a_response() {
        for (lag, expected) in [(STARVED_FROM / 2, LinkState::Down), (STARVED_FROM, LinkState::Good)] {
            let mut link = LinkHistory::default();
            link.note_response(lag, lag);
            assert_eq!(time_out(&mut link).await, expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn link_is_down_after_a_timeout_and_a_lossy_link_after_three() {
        let mut link = LinkHistory::default();
        link.note_failure(Instant::now(), DOWN_AFTER);
        assert_eq!(link.state(), LinkState::Good, "one refused connection");
        assert!(!link.responds());
        assert_eq!(time_out(&mut link).await, LinkState::Down);
        assert_eq!(respond(&mut link, &[1]), LinkState::Good);
        respond(&mut link, &[1, 205].repeat(5));
        for expected in [LinkState::Lossy, LinkState::Lossy, LinkState::Down] {
            assert_eq!(time_out(&mut link).await, expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn long_tests_count_only_while_short_tests_work() {
        let (mut link, during_outage) = (LinkHistory::default(), Instant::now());
        time_out(&mut link).await;
        respond(&mut link, &[1]);
        link.note_test(RareTest::LongMessage, during_outage, false);
        link.note_test(RareTest::LongMessage, Instant::now(), false);
        assert_eq!(link.state(), LinkState::Good);
        link.note_test(RareTest::LongMessage, Instant::now(), false);
        assert_eq!(link.state(), LinkState::ShortOnly);
        link.note_test(RareTest::LongMessage, Instant::now(), true);
        assert_eq!(link.state(), LinkState::Good);
    }
}
