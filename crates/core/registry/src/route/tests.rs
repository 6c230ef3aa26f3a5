//! Tests of routing and retries, with scripted consensus.

use std::time::Duration;

use super::*;
use crate::testing::{ScriptedConsensus, applied, deadline, member};

const LONG: Duration = Duration::from_secs(10);

fn not_leader(hint: Option<u64>) -> Result<Applied, ProposeError> {
    Err(ProposeError::NotLeader(hint.map(member)))
}

fn unknown() -> Result<Applied, ProposeError> {
    Err(ProposeError::OutcomeUnknown("no response in time".to_owned()))
}

fn outcome_unknown() -> Result<Applied, Error> {
    Err(super::outcome_unknown("no response in time".to_owned()))
}

async fn propose(script: &ScriptedConsensus, time_left: Duration) -> Result<Applied, Error> {
    propose_with(script, Retry::NotIdempotent, time_left).await
}

async fn propose_with(script: &ScriptedConsensus, retry: Retry, time_left: Duration) -> Result<Applied, Error> {
    let route = Route::new(script.clone());
    let command = Bytes::from_static(b"command");
    route.propose(command, retry, &deadline(time_left)).await
}

#[tokio::test(start_paused = true)]
async fn command_is_proposed_to_the_leader() {
    let (script, _) = ScriptedConsensus::new(Some(2));
    script.set_proposal_results([Ok(applied(7))]);
    assert_eq!(propose(&script, LONG).await, Ok(applied(7)));
    assert_eq!(script.proposed_to(), [2]);
}

#[tokio::test(start_paused = true)]
async fn not_leader_response_redirects_to_the_leader() {
    let (script, _) = ScriptedConsensus::new(Some(2));
    script.set_proposal_results([not_leader(Some(3)), Ok(applied(7))]);
    assert_eq!(propose(&script, LONG).await, Ok(applied(7)));
    assert_eq!(script.proposed_to(), [2, 3]);
}

#[tokio::test(start_paused = true)]
async fn leader_hint_is_used_once() {
    let (script, _) = ScriptedConsensus::new(Some(2));
    script.set_proposal_results([not_leader(Some(3)), not_leader(None), Ok(applied(7))]);
    assert_eq!(propose(&script, LONG).await, Ok(applied(7)));
    assert_eq!(script.proposed_to(), [2, 3, 2]);
}

#[tokio::test(start_paused = true)]
async fn command_waits_for_an_election() {
    let (script, _) = ScriptedConsensus::new(None);
    script.set_proposal_results([Ok(applied(7))]);
    let elected = async {
        tokio::time::sleep(LONG / 2).await;
        assert_eq!(script.proposed_to(), [0_u64; 0]);
        script.set_leader(Some(1));
    };
    let (result, ()) = tokio::join!(propose(&script, LONG), elected);
    assert_eq!(result, Ok(applied(7)));
}

#[tokio::test(start_paused = true)]
async fn non_idempotent_command_is_not_retried_after_an_unknown_outcome() {
    let (script, _) = ScriptedConsensus::new(Some(2));
    script.set_proposal_results([not_leader(None), unknown(), Ok(applied(7))]);
    assert_eq!(propose(&script, LONG).await, outcome_unknown());
    assert_eq!(script.proposed_to(), [2, 2]);
}

#[tokio::test(start_paused = true)]
async fn idempotent_command_is_retried_with_the_same_bytes() {
    let (script, _) = ScriptedConsensus::new(Some(2));
    script.set_proposal_results([unknown(), not_leader(Some(3)), unknown(), Ok(applied(7))]);
    assert_eq!(propose_with(&script, Retry::Idempotent, LONG).await, Ok(applied(7)));
    assert_eq!(script.proposed_to(), [2, 2, 3, 2]);
    assert!(script.proposed().iter().all(|command| command == "command"));
}

#[tokio::test(start_paused = true)]
async fn outcome_stays_unknown_after_a_later_refusal() {
    let refusals = [
        Err(ProposeError::Refused("unsupported version".to_owned())),
        Err(ProposeError::TimedOut),
        Err(ProposeError::ReadOnly("the disk is full".to_owned())),
    ];
    for refusal in refusals {
        let (script, _) = ScriptedConsensus::new(Some(2));
        script.set_proposal_results([unknown(), refusal]);
        assert_eq!(propose_with(&script, Retry::Idempotent, LONG).await, outcome_unknown());
    }
}

#[tokio::test(start_paused = true)]
async fn outcome_stays_unknown_after_an_inconclusive_rejection() {
    let rejected = |rejection| Outcome::Rejected(rejection);
    let item = |rejection| Outcome::Batch(vec![Err(rejection)]);
    let over = |limit| Rejection::LimitExceeded { limit };
    let window_start = 9_u64.try_into().unwrap();
    for (outcome, is_conclusive) in [
        (rejected(Rejection::LeaseNotFound), false),
        (rejected(Rejection::SequenceTooOld { window_start }), false),
        (rejected(over(Limit::Leases)), false),
        (item(over(Limit::RetainedOutcomes)), false),
        (item(over(Limit::RetainedOutcomesPerLease)), false),
        (item(over(Limit::InstancesPerService)), true),
        (item(Rejection::NotFound), true),
        (Outcome::Batch(vec![]), true),
    ] {
        let applied = Applied { outcome, ..applied(7) };
        let (script, _) = ScriptedConsensus::new(Some(2));
        script.set_proposal_results([unknown(), Ok(applied.clone())]);
        let result = propose_with(&script, Retry::Idempotent, LONG).await;
        let expected = if is_conclusive {
            Ok(applied.clone())
        } else {
            outcome_unknown()
        };
        assert_eq!(result, expected);

        // Without an earlier attempt that may have been appended, every outcome is conclusive.
        let (script, _) = ScriptedConsensus::new(Some(2));
        script.set_proposal_results([not_leader(None), Ok(applied.clone())]);
        assert_eq!(propose_with(&script, Retry::Idempotent, LONG).await, Ok(applied));
    }
}

#[tokio::test(start_paused = true)]
async fn outcome_stays_unknown_at_the_deadline() {
    let (script, _) = ScriptedConsensus::new(Some(2));
    script.set_proposal_results([unknown()]);
    assert_eq!(propose_with(&script, Retry::Idempotent, LONG).await, outcome_unknown());

    let (script, _) = ScriptedConsensus::new(Some(2));
    script.set_proposal_results([unknown()]);
    let vanishes = async { script.set_leader(None) };
    let (result, ()) = tokio::join!(propose_with(&script, Retry::Idempotent, LONG), vanishes);
    assert_eq!(result, outcome_unknown());
}

#[tokio::test(start_paused = true)]
async fn read_only_error_is_not_retried() {
    let (script, _) = ScriptedConsensus::new(Some(2));
    let reason = "the disk is full".to_owned();
    script.set_proposal_results([Err(ProposeError::ReadOnly(reason.clone())), Ok(applied(7))]);
    assert_eq!(propose(&script, LONG).await, Err(Error::ReadOnly { reason }));
}

#[tokio::test(start_paused = true)]
async fn refusal_is_not_retried() {
    let (script, _) = ScriptedConsensus::new(Some(2));
    script.set_proposal_results([
        Err(ProposeError::Refused("unsupported version".to_owned())),
        Ok(applied(7)),
    ]);
    let problem = "unsupported version".to_owned();
    assert_eq!(propose(&script, LONG).await, Err(Error::Refused { problem }));
    assert_eq!(script.proposed_to(), [2]);
}

#[tokio::test(start_paused = true)]
async fn command_fails_without_a_leader_at_the_deadline() {
    let (script, _) = ScriptedConsensus::new(None);
    let started = tokio::time::Instant::now();
    assert_eq!(propose(&script, LONG).await, Err(Error::NoLeader));
    assert!(started.elapsed() >= LONG);
    assert_eq!(script.proposed_to(), [0_u64; 0]);
}

#[tokio::test(start_paused = true)]
async fn retries_end_at_the_deadline_and_are_rate_limited() {
    let (script, _) = ScriptedConsensus::new(Some(2));
    assert_eq!(propose(&script, Duration::from_secs(1)).await, Err(Error::NoLeader));
    let attempts = script.proposed_to().len();
    assert!((20..=30).contains(&attempts), "{attempts} attempts in a second");
}

#[tokio::test(start_paused = true)]
async fn only_an_idempotent_command_leaves_a_hanging_leader_for_its_successor() {
    for (retry, expected) in [(Retry::Idempotent, Some(applied(7))), (Retry::NotIdempotent, None)] {
        let (script, _) = ScriptedConsensus::new(Some(1));
        script.set_proposal_results([Ok(applied(7))]);
        let _hanging = script.hold_next_batch();
        let tasks = Tasks::new(tokio::runtime::Handle::current());
        let (route, deadline) = (Route::start(script.clone(), &tasks), deadline(LONG));
        let elected = async {
            tokio::time::sleep(LONG / 2).await;
            script.set_leader(Some(2));
        };
        let (result, ()) = tokio::join!(route.propose(Bytes::from_static(b"command"), retry, &deadline), elected);
        assert_eq!(script.proposed_to(), Vec::from_iter(expected.as_ref().map(|_| 2)));
        assert_eq!(result.ok(), expected);
    }
}
