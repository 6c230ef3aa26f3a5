//! Tests of batches, with scripted consensus.

use bytes::Bytes;
use futures::future::{join_all, pending};
use tokio::{runtime::Handle, task::yield_now};

use super::*;
use crate::testing::{ScriptedConsensus, applied, member};

const LONG: Duration = Duration::from_secs(10);

/// A proposer with its tasks.
fn proposer(script: &ScriptedConsensus) -> (Proposer, Tasks) {
    let tasks = Tasks::new(Handle::current());
    (start(script.clone(), &tasks), tasks)
}

async fn propose(proposer: &Proposer, leader: u64) -> ProposeResult {
    propose_within(proposer, leader, LONG).await
}

async fn propose_within(proposer: &Proposer, leader: u64, time_left: Duration) -> ProposeResult {
    let command = Bytes::from_static(b"command");
    proposer.propose(member(leader), command, 1, time_left, pending()).await
}

/// Lets all other tasks run until they wait.
async fn settle() {
    for _ in 0..100 {
        yield_now().await;
    }
}

/// Delays as many batches as may be in flight. Returns the senders that release them.
fn hold_all_batches(script: &ScriptedConsensus) -> Vec<oneshot::Sender<()>> {
    (0..BATCHES_MAX).map(|_| script.hold_next_batch()).collect()
}

/// Sends as many commands as there may be batches in flight, each alone, and returns their results.
async fn send_alone(proposer: &Proposer) -> Vec<ProposeResult> {
    let alone = (0..BATCHES_MAX).map(async |earlier| {
        for _ in 0..earlier {
            settle().await;
        }
        propose(proposer, 1).await
    });
    join_all(alone).await
}

/// Lets all single commands be sent first.
async fn settle_all() {
    for _ in 0..=BATCHES_MAX {
        settle().await;
    }
}

#[tokio::test(start_paused = true)]
async fn commands_that_arrive_while_batches_are_in_flight_share_a_batch() {
    let (script, _) = ScriptedConsensus::new(Some(1));
    script.set_proposal_results((1..=20).map(|revision| Ok(applied(revision))));
    let (proposer, _tasks) = proposer(&script);
    let held = hold_all_batches(&script);
    let others = async {
        settle_all().await;
        join_all((0..10).map(|_| propose(&proposer, 1))).await
    };
    let release_all = async {
        settle_all().await;
        settle_all().await;
        assert_eq!(
            script.batches(),
            [1; BATCHES_MAX],
            "the limit of batches in flight is reached"
        );
        for release in held {
            release.send(()).unwrap();
        }
    };
    let (alone, others, ()) = tokio::join!(send_alone(&proposer), others, release_all);
    assert!(alone.iter().chain(&others).all(Result::is_ok), "{alone:?} {others:?}");
    assert_eq!(script.batches().last(), Some(&10));
}

#[tokio::test(start_paused = true)]
async fn each_command_of_a_batch_gets_its_own_result() {
    let (script, _) = ScriptedConsensus::new(Some(1));
    let refused = || ProposeError::Refused("unsupported version".to_owned());
    script.set_proposal_results([Ok(applied(7)), Err(refused()), Ok(applied(9))]);
    let (proposer, _tasks) = proposer(&script);
    let results = join_all((0..3).map(|_| propose(&proposer, 1))).await;
    assert_eq!(results, [Ok(applied(7)), Err(refused()), Ok(applied(9))]);
    assert_eq!(script.batches(), [3]);
}

#[tokio::test(start_paused = true)]
async fn command_that_was_never_sent_times_out_without_an_unknown_outcome() {
    let (script, _) = ScriptedConsensus::new(Some(1));
    let (proposer, _tasks) = proposer(&script);
    let _held = hold_all_batches(&script);
    let later = async {
        settle_all().await;
        propose_within(&proposer, 1, LONG / 2).await
    };
    let (sent, later) = tokio::join!(send_alone(&proposer), later);
    let is_unknown = |sent: &ProposeResult| matches!(sent, Err(ProposeError::OutcomeUnknown(_)));
    assert!(sent.iter().all(is_unknown), "{sent:?}");
    assert_eq!(later, Err(ProposeError::TimedOut));
    assert_eq!(script.batches(), [1; BATCHES_MAX]);
}

#[tokio::test(start_paused = true)]
async fn commands_for_a_hanging_leader_are_rejected_when_another_one_leads() {
    let (script, _) = ScriptedConsensus::new(Some(1));
    let (proposer, _tasks) = proposer(&script);
    let _held = hold_all_batches(&script);
    let waiting = async {
        settle_all().await;
        let (waited, ()) = tokio::join!(propose(&proposer, 1), async {
            settle().await;
            script.set_leader(Some(2));
        });
        assert_eq!(waited, Err(ProposeError::NotLeader(None)));
        script.set_proposal_results([Ok(applied(7))]);
        assert_eq!(propose(&proposer, 2).await, Ok(applied(7)));
    };
    tokio::select! {
        sent = send_alone(&proposer) => panic!("the leader does not respond: {sent:?}"),
        () = waiting => {}
    }
    assert_eq!(script.proposed_to(), [2]);
}

#[tokio::test(start_paused = true)]
async fn batch_is_limited_by_the_length_and_the_cost_of_its_commands() {
    let half = BATCH_COST_MAX / 2;
    for (len, cost) in [(half * BYTES_PER_WRITE, 1), (1, half)] {
        let (script, _) = ScriptedConsensus::new(Some(1));
        script.set_proposal_results((1..=5).map(|revision| Ok(applied(revision))));
        let (proposer, _tasks) = proposer(&script);
        let command = Bytes::from(vec![0; len]);
        let all = join_all((0..5).map(|_| proposer.propose(member(1), command.clone(), cost, LONG, pending()))).await;
        assert!(all.iter().all(Result::is_ok), "{all:?}");
        assert_eq!(script.batches(), [2, 2, 1]);
    }
}

#[tokio::test(start_paused = true)]
async fn command_times_out_without_a_driver() {
    let (script, _) = ScriptedConsensus::new(Some(1));
    let (proposer, driver) = pair(script.clone());
    drop(driver);
    assert_eq!(propose(&proposer, 1).await, Err(ProposeError::TimedOut));
}
