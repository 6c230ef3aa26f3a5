//! A member that is only partly broken does not stop the cluster.
//!
//! Each scenario runs with three and with five members and default settings. Its fault stays until the end, while
//! clients write, renew leases and hold locks. The bounds are promises: `QUORATE_TEST_PATIENCE` does not extend them.

mod can_stop;
mod clients;
mod testbed;

use std::{env, time::Duration};

use quorate_tests::{READY_WITHIN, ensure, eventually, report_figure, skip};
use tokio::time::{Instant, sleep, timeout_at};

use self::{
    Leadership::{ChangesAtMost, MovesWithin, Stays},
    clients::Clients,
    testbed::{
        Fault::{self, ClosedPorts, CutLink, DeathBesideSlowVoter, HangingDisk, Isolation, Loss, SmallMtu, SyncMs},
        Place::{self, All, Follower, Leader},
        Testbed,
    },
};

/// A fault lasts longer than the TTL of 15 s, so that missing renewals show.
const SECONDS_MIN: u64 = 20;

/// A fault of all members lasts long enough for more than three hand-overs.
const SHARED_SECONDS_MIN: u64 = 45;

/// Writes continue for this time after the longest pause that a scenario allows.
const SECONDS_AFTER_PAUSE: u64 = 5;

/// Short compared to all bounds, and long enough not to load the members.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The expected effect of a fault on the leadership.
#[derive(Debug, Clone, Copy)]
enum Leadership {
    /// No election happens.
    Stays,
    /// Another member leads within this number of seconds, and stays the leader.
    MovesWithin(u64),
    ChangesAtMost(u64),
}

macro_rules! scenarios {
    ($($name:ident: $($argument:expr),+;)+) => {$(
        mod $name {
            use super::*;

            #[tokio::test]
            #[ignore = "long: faults"]
            async fn with_three_members() {
                run(3, $($argument),+).await;
            }

            #[tokio::test]
            #[ignore = "long: faults"]
            async fn with_five_members() {
                run(5, $($argument),+).await;
            }
        }
    )+};
}

// The last column is the longest pause of writes in seconds. With `None`, no healthy majority is left to serve clients.
scenarios! {
    leader_with_closed_ports_is_replaced:            ClosedPorts,          Leader,   MovesWithin(5),   Some(5);
    leader_with_small_mtu_is_replaced:               SmallMtu,             Leader,   MovesWithin(10),  Some(10);
    leader_with_packet_loss_is_replaced:             Loss,                 Leader,   MovesWithin(30),  Some(30);
    leader_with_a_cut_link_is_replaced:              CutLink,              Leader,   MovesWithin(15),  Some(15);
    leader_in_isolation_is_replaced:                 Isolation,            Leader,   MovesWithin(5),   Some(5);
    leader_with_a_hanging_disk_does_not_stop_writes: HangingDisk,          Leader,   ChangesAtMost(1), Some(15);
    leader_dying_beside_a_slow_voter_is_replaced:    DeathBesideSlowVoter, Leader,   MovesWithin(10),  Some(15);
    leader_with_slow_syncs_does_not_stop_writes:     SyncMs(1_200),        Leader,   Stays,            Some(0);
    follower_with_closed_ports_is_tolerated:         ClosedPorts,          Follower, Stays,            Some(5);
    follower_with_small_mtu_is_tolerated:            SmallMtu,             Follower, Stays,            Some(10);
    follower_with_packet_loss_is_tolerated:          Loss,                 Follower, Stays,            Some(30);
    follower_with_a_cut_link_is_tolerated:           CutLink,              Follower, Stays,            Some(0);
    follower_in_isolation_is_tolerated:              Isolation,            Follower, Stays,            Some(5);
    follower_dying_beside_a_slow_voter_is_tolerated: DeathBesideSlowVoter, Follower, Stays,            Some(5);
    follower_with_slow_syncs_is_tolerated:           SyncMs(1_200),        Follower, Stays,            Some(0);
    shared_syncs_of_1200_ms_are_tolerated:           SyncMs(1_200),        All,      Stays,            Some(0);
    shared_syncs_of_5_s_are_tolerated:               SyncMs(5_000),        All,      Stays,            Some(0);
    shared_packet_loss_causes_no_flapping:           Loss,                 All,      ChangesAtMost(3), None;
    shared_small_mtu_causes_no_flapping:             SmallMtu,             All,      ChangesAtMost(3), None;
}

/// The chosen member works with a majority, but with fewer voters than the previous leader.
#[tokio::test]
#[ignore = "long: faults"]
async fn transfer_by_an_operator_is_not_undone() {
    let mut testbed = match Testbed::start(3, Follower).await {
        Ok(testbed) => testbed,
        Err(problem) => return skip(&problem),
    };
    let clients = Clients::start(&testbed, CutLink).await;
    testbed.inject(CutLink).await;
    // A fault that appears after the transfer is a reason to hand over.
    let chosen = testbed.sick();
    let is_known = async || testbed.check_status(chosen, CutLink).await;
    eventually(READY_WITHIN, "status shows the cut", is_known).await;
    let to = format!("--to={}", chosen.id());
    testbed.cluster.run_ok(&["transfer-leader", &to]).await;
    let term = chosen.wait_ready().await.header.term;
    let writes = clients.write(Instant::now(), duration(SHARED_SECONDS_MIN)).await;
    assert_eq!(testbed.leadership().await, Ok((chosen.id(), term)));
    assert_eq!(writes.check(Duration::from_secs(5)), Ok(()));
}

/// Runs a scenario, and reports all expectations that it does not meet.
async fn run(members: u64, fault: Fault, place: Place, leadership: Leadership, pause_seconds: Option<u64>) {
    let mut testbed = match Testbed::start(members, place).await {
        Ok(testbed) => testbed,
        Err(problem) => return skip(&problem),
    };
    let clients = Clients::start(&testbed, fault).await;
    let (leader, term) = testbed.leadership().await.unwrap();
    let changes_before = testbed.leader_changes().await;
    let seconds = if place == All { SHARED_SECONDS_MIN } else { SECONDS_MIN };
    let duration = duration(seconds.max(pause_seconds.unwrap_or(0) + SECONDS_AFTER_PAUSE));

    testbed.inject(fault).await;
    let start = Instant::now();
    let moved = async {
        let MovesWithin(seconds) = leadership else {
            return Ok(());
        };
        let has_moved = async || expect(testbed.leadership().await?.0 != leader, "the leader is the same");
        within(start, seconds, "another member leads", has_moved).await
    };
    let read = async {
        match fault {
            CutLink => clients::check_members_are_current(&testbed, start).await,
            Isolation => clients::check_first_endpoint_is_left(&testbed, start).await,
            ClosedPorts | SmallMtu | Loss | SyncMs(_) | HangingDisk | DeathBesideSlowVoter => Ok(()),
        }
    };
    let is_named = async || testbed.check_status(testbed.witness(), fault).await;
    let named = within(start, duration.as_secs(), "status shows the fault", is_named);
    let (writes, moved, read, named) = tokio::join!(clients.write(start, duration), moved, read, named);

    let changes = testbed.leader_changes().await - changes_before;
    report_figure(format_args!("{writes}; {changes} changes of leader"));
    let last = testbed.leadership().await;
    let is_stable = match leadership {
        Stays => last == Ok((leader, term)),
        MovesWithin(_) => changes <= 1,
        ChangesAtMost(most) => changes <= most,
    };
    let unstable = format!("{changes} changes of leader, from {leader} in term {term} to {last:?}");
    let mut results = vec![
        testbed.check_injected(fault),
        moved,
        read,
        named,
        expect(is_stable, &unstable),
    ];
    if let Some(seconds) = pause_seconds {
        results.push(writes.check(Duration::from_secs(seconds)));
        results.extend([clients.check_locks(), clients::check_leases(&testbed).await]);
    }
    let failures: Vec<String> = results.into_iter().filter_map(Result::err).collect();
    assert!(failures.is_empty(), "- {}", failures.join("\n- "));
}

/// How long a fault lasts.
fn duration(seconds_min: u64) -> Duration {
    let seconds = env::var("QUORATE_TEST_SECONDS").map_or(0, |text| text.parse().expect("a number of seconds"));
    Duration::from_secs(seconds_min.max(seconds))
}

fn expect(holds: bool, problem: &str) -> Result<(), String> {
    ensure(holds, problem.to_owned())
}

/// Waits for a condition until `seconds` after `start`, and reports the time that it took.
async fn within(
    start: Instant,
    seconds: u64,
    what: &str,
    condition: impl AsyncFn() -> Result<(), String>,
) -> Result<(), String> {
    let mut seen = "no response".to_owned();
    let waited = timeout_at(start + Duration::from_secs(seconds), async {
        while let Err(problem) = condition().await {
            seen = problem;
            sleep(POLL_INTERVAL).await;
        }
    });
    let waited = waited.await;
    waited.map_err(|_| format!("not within {seconds} s: {what}: {seen}"))?;
    report_figure(format_args!("{what} after {:.1?}", start.elapsed()));
    Ok(())
}
