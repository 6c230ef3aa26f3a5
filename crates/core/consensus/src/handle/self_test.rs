//! Tests of the disk and the links on request, before an operator stops another member.
//!
//! The regular reports assume that all is well until a fault shows, and an idle disk shows none.

use std::{collections::BTreeMap, time::Duration};

use async_recursion::async_recursion as boxed;
use futures::future::{join, join_all};
use quorate_model::MemberId;
use tokio::{
    sync::Mutex,
    time::{Instant, sleep_until, timeout},
};

use crate::Monitoring;
use crate::{
    health::{Report, SLOW_SYNC, SYNCS_PER_WRITE_MAX},
    status::{Member, MemberRole},
};

/// Enough for the syncs of a write on a disk that is not slow, and for a handshake with a distant member.
const TEST_TIMEOUT: Duration = Duration::from_secs(3);

/// The shortest interval between tests, each of which costs a sync, and a handshake with each voter.
const INTERVAL_MIN: Duration = Duration::from_millis(500);

/// The results of the tests of this member.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SelfTest {
    /// Why the disk has not passed.
    pub disk_problem: Option<String>,
    /// For each other voter, why the link to it has not passed.
    pub link_problems: BTreeMap<MemberId, Option<String>>,
}

/// Coalesces tests and limits their rate. It has the start of the last test, and its result unless it was cancelled.
#[derive(Debug, Default)]
pub(super) struct Schedule(Mutex<Option<(Instant, Option<SelfTest>)>>);

// === impl Monitoring ===

impl Monitoring<'_> {
    /// Returns the results of tests that have begun after this call.
    #[boxed]
    pub async fn self_test(&self) -> SelfTest {
        // Entries keep most of the time of the disk.
        let interval = INTERVAL_MIN.max(self.consensus.log.progress().last_sync.min(SLOW_SYNC) * SYNCS_PER_WRITE_MAX);
        self.consensus
            .self_tests
            .run(interval, self.test_disk_and_links())
            .await
    }

    async fn test_disk_and_links(self) -> SelfTest {
        let mut peers = self.consensus.status().members;
        peers.retain(|peer| peer.id != self.consensus.identity.member_id && peer.role == MemberRole::Voter);
        let links = join_all(peers.iter().map(|peer| self.test_link(peer)));
        let (disk, links) = join(self.test_disk(), links).await;
        let ids = peers.iter().map(|peer| peer.id);
        SelfTest {
            disk_problem: disk.err(),
            link_problems: ids.zip(links.into_iter().map(Result::err)).collect(),
        }
    }

    async fn test_link(self, peer: &Member) -> Result<(), String> {
        // A faulty link may pass one test by chance.
        self.topology()
            .link(self.consensus.identity.member_id, peer.id)
            .check()?;
        self.test_link_now(peer, TEST_TIMEOUT).await
    }

    async fn test_disk(self) -> Result<(), String> {
        if let Some(shortage) = self.consensus.health.disk_space().shortage {
            return Err(format!("it {shortage}"));
        }
        // Tests must not queue up on a slow disk. The monitor notices its recovery.
        let known = self
            .topology()
            .reports
            .get(&self.consensus.identity.member_id)
            .map(Report::sync);
        check_sync(known.unwrap_or_default())?;
        // A test writes the vote again, and would delay an election.
        if self.active_leader().is_none() || self.consensus.log.vote().is_none() {
            return Err("the test needs a leader".to_owned());
        }
        self.consensus.log.test_sync();
        match timeout(TEST_TIMEOUT, self.consensus.log.flush()).await {
            Ok(Ok(())) => check_sync(self.consensus.log.progress().last_sync),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => check_sync(TEST_TIMEOUT),
        }
    }
}

fn check_sync(time: Duration) -> Result<(), String> {
    if time < SLOW_SYNC {
        return Ok(());
    }
    Err(format!("a sync takes {:.1} s or more", time.as_secs_f64()))
}

// === impl Schedule ===

impl Schedule {
    /// Runs `test` at least `interval` after the start of the last test, unless that one has begun after this call.
    async fn run(&self, interval: Duration, test: impl Future<Output = SelfTest>) -> SelfTest {
        let called_at = Instant::now();
        let mut last = self.0.lock().await;
        match &*last {
            Some((began, Some(result))) if *began > called_at => return result.clone(),
            Some((began, _)) => sleep_until(*began + interval).await,
            None => {}
        }
        let began = Instant::now();
        // A caller that gives up must not evade the rate limit.
        *last = Some((began, None));
        let result = test.await;
        *last = Some((began, Some(result.clone())));
        result
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    /// Returns how long after `origin` the test has begun whose result the caller gets.
    async fn request(schedule: &Schedule, origin: Instant) -> String {
        let test = async {
            let disk_problem = Some(format!("{:?}", origin.elapsed()));
            sleep(Duration::from_millis(100)).await;
            SelfTest {
                disk_problem,
                ..SelfTest::default()
            }
        };
        schedule.run(INTERVAL_MIN, test).await.disk_problem.unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn requests_during_a_test_share_the_next_one() {
        let (schedule, origin) = (Schedule::default(), Instant::now());
        let starts = join_all((0..4).map(|_| request(&schedule, origin))).await;
        assert_eq!(starts, ["0ns", "500ms", "500ms", "500ms"]);
        assert_eq!(request(&schedule, origin).await, "1s");
    }

    #[tokio::test(start_paused = true)]
    async fn cancelled_test_counts_for_the_rate_limit() {
        let (schedule, origin) = (Schedule::default(), Instant::now());
        let cancelled = timeout(Duration::from_millis(10), request(&schedule, origin)).await;
        assert_eq!(cancelled.ok(), None);
        assert_eq!(request(&schedule, origin).await, "500ms");
    }
}
