//! Tests of the limits.

use std::{pin::pin, time::Duration};

use futures::FutureExt as _;
use quorate_consensus::{Applied, ProposeError};
use quorate_model::{
    Endpoints, InstanceKey, InstanceSpec, NamespaceName, OverrideSpec, OverrideTarget, Revision, SpecParts, Takeover,
    Weight,
    keys::{KeyName, KeyPrefix, Transaction},
};
use quorate_state::{ConsulCommand, FanOut, KeyWrite, Mutation, Outcome, State, Verb, Verbs};
use tokio::runtime::Handle;

use super::*;
use crate::{
    CallerKey, Tasks,
    route::{Retry, Route, Submission},
    testing::{ScriptedConsensus, applied, deadline, new_gate},
};

const CALLER: CallerKey = CallerKey::Unknown;

const OTHER: CallerKey = CallerKey::Administrator;

const LONG: Duration = Duration::from_secs(10);

fn key(id: usize) -> InstanceKey {
    InstanceKey {
        namespace: "default".parse().unwrap(),
        service: "web".parse().unwrap(),
        id: format!("web-{id}").parse().unwrap(),
    }
}

fn register(id: usize) -> Command {
    let endpoint = quorate_model::Endpoint {
        address: "10.0.0.1".parse().unwrap(),
        port: "80".parse().unwrap(),
        protocol: None,
    };
    let endpoints = Endpoints::try_from(vec![endpoint]).unwrap();
    Command::Mutate(Mutation::Register {
        key: key(id),
        spec: InstanceSpec::new(SpecParts::new(endpoints)).unwrap(),
        takeover: Takeover::Forbidden,
        lifetime: quorate_model::Lifetime::Persistent,
        registered_at_ms: 0,
    })
}

fn write_keys(transaction: Transaction) -> Command {
    Command::WriteKeys(Box::new(KeyWrite {
        transaction: transaction.into_parts(),
        key: None,
        step: None,
        written_at_ms: 0,
    }))
}

fn cost_us(micros: u64) -> Cost {
    Cost {
        apply: Duration::from_micros(micros),
        possible: Duration::ZERO,
        instance: None,
        takes_out: false,
        transfer: Duration::ZERO,
        caller: CALLER,
        team: CALLER,
        returns_values: false,
    }
}

fn token(number: u64) -> CallerKey {
    CallerKey::Token(quorate_model::TokenId::from_random(number))
}

fn sent_by(caller: CallerKey, cost: Cost) -> Cost {
    Cost {
        caller,
        team: caller,
        ..cost
    }
}

/// Reserves the cost as often as the budget allows without a wait, whichever window the caller has.
fn fill(gate: &Gate, caller: CallerKey, cost: Cost) -> Vec<Arc<Reservation>> {
    let (limit, cost) = (deadline(LONG), sent_by(caller, cost));
    let reserve = || {
        gate.budget.reopen_windows();
        tokio::task::unconstrained(gate.reserve(&cost, &limit)).now_or_never()
    };
    std::iter::from_fn(reserve).map(Result::unwrap).collect()
}

#[tokio::test(start_paused = true)]
async fn write_beyond_the_limit_is_rejected_after_a_short_wait() {
    let gate = new_gate(Limits {
        writes_in_flight_max: 2,
        ..Limits::default()
    });
    let first = gate.enter(&cost_us(20), &deadline(LONG)).await.unwrap();
    let _second = gate.enter(&cost_us(20), &deadline(LONG)).await.unwrap();

    let started = Instant::now();
    let refused = gate.enter(&cost_us(20), &deadline(LONG)).await.unwrap_err();
    assert_eq!(refused, gate.overloaded(2, "writes"));
    assert_eq!(started.elapsed(), Limits::default().write_wait);

    drop(first);
    let _third = gate.enter(&cost_us(20), &deadline(LONG)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn write_waits_for_another_one_to_end() {
    let gate = new_gate(Limits {
        writes_in_flight_max: 1,
        ..Limits::default()
    });
    let first = gate.enter(&cost_us(20), &deadline(LONG)).await.unwrap();
    let ends = async {
        tokio::time::sleep(Duration::from_millis(10)).await;
        drop(first);
    };
    let (cost, limit) = (cost_us(20), deadline(LONG));
    let (entered, ()) = tokio::join!(gate.enter(&cost, &limit), ends);
    let _permit = entered.unwrap();
}

#[tokio::test(start_paused = true)]
async fn backlog_of_a_team_with_many_tokens_leaves_permits_to_another_team() {
    let (gate, limit) = (new_gate(Limits::default()), deadline(LONG));
    let enter = |cost| tokio::task::unconstrained(gate.enter(&cost, &limit)).now_or_never();
    let of_token = |number| Cost {
        caller: token(number),
        ..cost_us(20)
    };
    let backlog: Vec<_> = (0..10_000).map(of_token).filter_map(enter).collect();
    assert_eq!(backlog.len(), Limits::default().writes_in_flight_max);
    assert!(enter(sent_by(OTHER, cost_us(20))).is_some());
}

#[tokio::test(start_paused = true)]
async fn write_that_gets_room_only_at_its_deadline_is_rejected() {
    let (gate, limit, cost) = (new_gate(Limits::default()), deadline(LONG), cost_us(50_000));
    let running = fill(&gate, CALLER, cost);
    let mut waiting = pin!(gate.reserve(&cost, &limit));
    assert!(waiting.as_mut().now_or_never().is_none());
    tokio::time::advance(LONG).await;
    drop(running);
    assert_eq!(waiting.await.unwrap_err(), Error::DeadlineExceeded);
}

#[tokio::test]
async fn write_without_time_is_rejected() {
    let gate = new_gate(Limits::default());
    assert_eq!(
        gate.enter(&cost_us(20), &deadline(Duration::ZERO)).await.unwrap_err(),
        Error::DeadlineExceeded
    );
}

#[tokio::test(start_paused = true)]
async fn commands_in_flight_are_limited_by_their_cost() {
    let (gate, all) = (new_gate(Limits::default()), KeyPrefix::default);
    let transaction = || Transaction::new(NamespaceName::default());
    let verb = |verb| {
        Command::Consul(Box::new(ConsulCommand::Write(Verbs {
            verbs: vec![verb],
            is_transaction: true,
            written_at_ms: 0,
        })))
    };
    let items = (0..1_000).map(|id| {
        (
            0,
            Mutation::Deregister {
                key: key(id),
                generation: None,
            },
        )
    });
    let name: KeyName = "a".parse().unwrap();
    for (command, len, count) in [
        (write_keys(transaction().delete(name)), 50, 5_000),
        (register(0), 50, 8),
        (register(0), 128 << 10, 4),
        (register(0), 1 << 20, 1),
        (
            Command::Batch {
                key: None,
                items: items.collect(),
            },
            8_000,
            2,
        ),
        (write_keys(transaction().delete(all())), 50, 200),
        (write_keys(transaction().purge(all())), 50, 200),
        (write_keys(transaction().rollback(all(), Revision::new(1))), 50, 1),
        (verb(Verb::DeleteTree(all())), 50, 200),
        (verb(Verb::GetTree(all())), 50, 2),
    ] {
        let cost = Cost::of(CALLER, &command, len, &State::default());
        assert_eq!(fill(&gate, CALLER, cost).len(), count, "{command:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn repeated_changes_of_an_instance_delay_neither_other_instances_nor_other_teams() {
    let gate = new_gate(Limits::default());
    let in_flight = [(CALLER, 0), (CALLER, 1), (OTHER, 0)].map(|(caller, id)| {
        let cost = Cost::of(caller, &register(id), 50, &State::default());
        fill(&gate, caller, cost)
    });
    assert_eq!(in_flight.each_ref().map(Vec::len), [8; 3]);
}

#[tokio::test(start_paused = true)]
async fn possible_cost_limits_the_light_commands_of_each_team() {
    let gate = new_gate(Limits::default());
    let cost = Cost {
        possible: Duration::from_millis(25),
        ..cost_us(20)
    };
    let in_flight = [CALLER, OTHER].map(|caller| fill(&gate, caller, cost));
    assert_eq!(in_flight.each_ref().map(Vec::len), [8; 2]);
}

#[tokio::test(start_paused = true)]
async fn command_that_was_rejected_for_its_fan_out_waits_for_that_cost_even_after_an_unknown_outcome() {
    let (gate, problem) = (new_gate(Limits::default()), "no response".to_owned());
    let exceeded = Applied {
        outcome: Outcome::Rejected(Rejection::FanOutExceeded { actual: FanOut(70_000) }),
        ..applied(6)
    };
    let write = async || {
        let ((script, _), limit) = (ScriptedConsensus::new(Some(2)), deadline(LONG));
        let unknown = Err(ProposeError::OutcomeUnknown(problem.clone()));
        script.set_proposal_results([unknown, Ok(exceeded.clone()), Ok(applied(7))]);
        let reservation = gate.reserve(&cost_us(20), &limit).await.unwrap();
        let submission = Submission::reserved(register(0).encode().unwrap(), reservation);
        Route::new(script).propose(submission, Retry::Idempotent, &limit).await
    };
    assert_eq!(write().await, Ok(applied(7)));
    let costly = Cost {
        possible: Duration::from_millis(100),
        ..cost_us(20)
    };
    let _in_flight = fill(&gate, CALLER, costly);
    assert_eq!(
        write().await,
        Err(Error::OutcomeUnknown {
            problem: problem.clone()
        })
    );
}

#[tokio::test(start_paused = true)]
async fn command_whose_fan_out_has_fallen_during_its_wait_frees_that_cost_and_gets_a_lower_limit() {
    let (gate, limit) = (new_gate(Limits::default()), deadline(LONG));
    let (script, _) = ScriptedConsensus::new(Some(2));
    script.set_proposal_results([Ok(applied(7))]);
    let release = script.hold_next_batch();
    let cost = Cost {
        possible: Duration::from_millis(200),
        ..cost_us(20)
    };
    let access = Authorization {
        fan_out_max: Some(FanOut(400_000)),
        ..Authorization::default()
    };
    let bytes = register(0).encode_authorized(access).unwrap();
    let submission = Submission::reserved(bytes, gate.reserve(&cost, &limit).await.unwrap());
    assert!(gate.reserve(&cost, &limit).now_or_never().is_none());
    let tasks = Tasks::new(Handle::current());
    let route = Route::start(script.clone(), &tasks);
    let (written, ()) = tokio::join!(route.propose(submission, Retry::NotIdempotent, &limit), async {
        let _next = gate.reserve(&cost, &limit).await.unwrap();
        release.send(()).unwrap();
    });
    assert_eq!(written, Ok(applied(7)));
    let (_, sent) = Command::decode_authorized(&script.proposed()[0]).unwrap();
    assert_eq!(sent.fan_out_max, Some(FanOut(2_048)));
}

#[tokio::test(start_paused = true)]
async fn light_command_passes_heavy_commands_for_the_same_instance_and_service() {
    let (gate, limit) = (new_gate(Limits::default()), deadline(LONG));
    let [light, heavy] = [20, 30_000].map(|micros| Cost {
        possible: Duration::from_millis(100),
        instance: Some(token(1)),
        ..cost_us(micros)
    });
    let mut backlog: Vec<_> = (0..10).map(|_| Box::pin(gate.reserve(&heavy, &limit))).collect();
    let _running: Vec<_> = backlog.iter_mut().filter_map(|it| it.as_mut().now_or_never()).collect();
    assert!(gate.reserve(&light, &limit).now_or_never().is_some());
}

#[tokio::test(start_paused = true)]
async fn isolated_member_refuses_a_burst_within_a_second() {
    let (gate, limit, cost) = (new_gate(Limits::default()), deadline(LONG), cost_us(20));
    let (script, _) = ScriptedConsensus::new(None);
    script.isolate();
    let (route, started) = (Route::new(script), Instant::now());
    let write = || async {
        let submission = Submission::reserved(Bytes::new(), gate.reserve(&cost, &limit).await?);
        route.propose(submission, Retry::NotIdempotent, &limit).await
    };
    let results = futures::future::join_all((0..2_000).map(|_| write())).await;
    assert!(results.iter().all(|result| *result == Err(Error::NoLeader)));
    assert!(started.elapsed() < Duration::from_secs(1), "{:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn light_command_passes_a_backlog_of_heavy_commands() {
    let gate = new_gate(Limits {
        writes_in_flight_max: 1,
        ..Limits::default()
    });
    let (limit, heavy) = (deadline(LONG), cost_us(30_000));
    let _running = gate.admit(&heavy, &limit).await.unwrap();
    let mut backlog = pin!(gate.admit(&heavy, &limit));
    assert!(backlog.as_mut().now_or_never().is_none());
    let light = gate.admit(&cost_us(20), &limit).now_or_never();
    assert!(light.expect("it must not wait").is_ok());
}

#[tokio::test(start_paused = true)]
async fn backlog_of_a_team_with_many_tokens_leaves_a_whole_share_to_another_team() {
    let (gate, limit) = (new_gate(Limits::default()), deadline(LONG));
    let costs: Vec<_> = (0..20)
        .map(|number| Cost {
            caller: token(number),
            ..cost_us(50_000)
        })
        .collect();
    let mut backlog: Vec<_> = costs.iter().map(|cost| Box::pin(gate.reserve(cost, &limit))).collect();
    let running: Vec<_> = backlog.iter_mut().filter_map(|it| it.as_mut().now_or_never()).collect();
    assert_eq!((running.len(), fill(&gate, OTHER, cost_us(2_000)).len()), (1, 25));
}

#[tokio::test(start_paused = true)]
async fn third_team_gets_a_whole_share_before_the_backlogs_of_two_teams() {
    let (gate, limit, full) = (new_gate(Limits::default()), deadline(LONG), cost_us(50_000));
    let [first, _second] = [CALLER, OTHER].map(|caller| fill(&gate, caller, full));
    let small = sent_by(token(1), cost_us(5_000));
    let costs = [&full; 3].into_iter().chain([&small; 30]);
    let mut waiting: Vec<_> = costs
        .map(|cost| Box::pin(tokio::task::unconstrained(gate.reserve(cost, &limit))))
        .collect();
    assert!(waiting.iter_mut().all(|it| it.now_or_never().is_none()));
    drop(first);
    let admitted: Vec<_> = waiting.iter_mut().filter_map(|it| it.as_mut().now_or_never()).collect();
    assert_eq!(admitted.len(), 10);
}

#[tokio::test(start_paused = true)]
async fn backlog_is_charged_less_when_its_correction_has_fallen() {
    let (gate, limit, cost) = (new_gate(Limits::default()), deadline(LONG), cost_us(2_000));
    let running = fill(&gate, CALLER, cost);
    (0..300).for_each(|_| running[0].record(Duration::from_millis(20)));
    let mut backlog: Vec<_> = (0..9).map(|_| Box::pin(gate.reserve(&cost, &limit))).collect();
    assert!(backlog.iter_mut().all(|it| it.now_or_never().is_none()));
    (0..300).for_each(|_| running[0].record(Duration::ZERO));
    drop(running);
    let admitted: Vec<_> = backlog.iter_mut().filter_map(|it| it.as_mut().now_or_never()).collect();
    assert_eq!(admitted.len(), 9);
}

#[tokio::test(start_paused = true)]
async fn measurements_raise_the_cost_for_one_caller_until_its_commands_are_cheap_again() {
    let (gate, cost) = (new_gate(Limits::default()), cost_us(100));
    let measure = |micros| {
        let reservation = fill(&gate, CALLER, cost).swap_remove(0);
        (0..300).for_each(|_| reservation.record(Duration::from_micros(micros)));
    };
    measure(10_000);
    assert_eq!(
        [CALLER, OTHER].map(|caller| fill(&gate, caller, cost).len()),
        [5, 1_000]
    );
    measure(1);
    assert_eq!(fill(&gate, CALLER, cost).len(), 1_000);
}

#[tokio::test(start_paused = true)]
async fn measurements_apply_to_commands_that_wait_already() {
    let (gate, limit, cost) = (new_gate(Limits::default()), deadline(LONG), cost_us(100));
    let running = fill(&gate, CALLER, cost);
    let mut backlog: Vec<_> = (0..9).map(|_| Box::pin(gate.reserve(&cost, &limit))).collect();
    assert!(backlog.iter_mut().all(|it| it.now_or_never().is_none()));
    for reservation in running {
        reservation.record(Duration::from_millis(20));
    }
    let admitted: Vec<_> = backlog.iter_mut().filter_map(|it| it.as_mut().now_or_never()).collect();
    assert_eq!(admitted.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn underestimated_burst_of_a_team_with_many_tokens_stays_within_its_window() {
    for estimate_us in [20, 1_100] {
        let (gate, limit) = (new_gate(Limits::default()), deadline(LONG));
        let of_token = |number| Cost {
            caller: token(number),
            ..cost_us(estimate_us)
        };
        let costs: Vec<_> = (0..1_000).map(of_token).collect();
        let reserve = |cost| Box::pin(tokio::task::unconstrained(gate.reserve(cost, &limit)));
        let mut burst: Vec<_> = costs.iter().map(reserve).collect();
        for expected in [16..=16, 1..=4, 1..=4] {
            let mut admitted = Vec::new();
            burst.retain_mut(|it| it.now_or_never().map(|it| admitted.push(it.unwrap())).is_none());
            assert!(expected.contains(&admitted.len()), "{}", admitted.len());
            let of_other_team = sent_by(OTHER, cost_us(estimate_us));
            assert!(gate.reserve(&of_other_team, &limit).now_or_never().is_some());
            for reservation in admitted {
                reservation.record(Duration::from_millis(30));
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn commands_at_a_hanging_leader_do_not_keep_their_team_from_the_next_leader() {
    let (gate, limit, cost) = (new_gate(Limits::default()), deadline(LONG), cost_us(20));
    let (script, _) = ScriptedConsensus::new(Some(1));
    let mut following = pin!(gate.clone().follow_leaders(script.clone()));
    let _unanswered: Vec<_> = std::iter::from_fn(|| gate.reserve(&cost, &limit).now_or_never()).collect();
    let mut next = pin!(gate.reserve(&cost, &limit));
    for (leader, is_admitted) in [(Some(1), false), (None, false), (Some(2), true)] {
        script.set_leader(leader);
        assert!(following.as_mut().now_or_never().is_none());
        assert_eq!(next.as_mut().now_or_never().is_some(), is_admitted, "{leader:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn command_is_counted_and_measured_after_its_writer_has_given_up() {
    let (gate, limit, cost) = (new_gate(Limits::default()), deadline(LONG), cost_us(100));
    let ((script, _), tasks) = (ScriptedConsensus::new(Some(1)), Tasks::new(Handle::current()));
    let (route, release) = (Route::start(script.clone(), &tasks), script.hold_next_batch());
    let submission = Submission::reserved(Bytes::new(), gate.reserve(&cost, &limit).await.unwrap());
    let short = deadline(Duration::from_millis(5));
    let result = route.propose(submission, Retry::NotIdempotent, &short).await;
    assert!(matches!(result, Err(Error::OutcomeUnknown { .. })), "{result:?}");
    assert_eq!(fill(&gate, OTHER, cost).len(), 999);

    let apply_time = Duration::from_millis(20);
    script.set_proposal_results([Ok(Applied {
        apply_time,
        ..applied(1)
    })]);
    release.send(()).unwrap();
    tokio::time::sleep(Duration::from_millis(1)).await;
    assert_eq!(fill(&gate, OTHER, cost).len(), 1_000);
    assert!(fill(&gate, CALLER, cost).len() < 200);
}

#[tokio::test(start_paused = true)]
async fn command_without_a_result_takes_back_the_growth_of_its_window() {
    let (gate, limit, cost) = (new_gate(Limits::default()), deadline(LONG), cost_us(20));
    let ((script, _), tasks) = (ScriptedConsensus::new(Some(1)), Tasks::new(Handle::current()));
    let reservation = fill(&gate, CALLER, cost).swap_remove(0);
    script.set_proposal_results([Err(ProposeError::OutcomeUnknown("no response in time".to_owned()))]);
    let submission = Submission::reserved(Bytes::new(), reservation);
    let route = Route::start(script, &tasks);
    let proposed = route.propose(submission, Retry::NotIdempotent, &limit).await;
    assert!(proposed.is_err());
    let reserve = || tokio::task::unconstrained(gate.reserve(&cost, &limit)).now_or_never();
    assert_eq!(std::iter::from_fn(reserve).collect::<Vec<_>>().len(), 16);
}

#[test]
fn command_length_limit_is_exact() {
    let command = register(0);
    let len = command.encode().unwrap().len();
    let gate = |command_len_max| {
        new_gate(Limits {
            command_len_max,
            ..Limits::default()
        })
    };
    assert_eq!(gate(len).encode(&command, Authorization::default()).unwrap().len(), len);
    let max = len - 1;
    assert_eq!(
        gate(max).encode(&command, Authorization::default()),
        Err(Error::TooLarge { len, max })
    );
}

#[tokio::test(start_paused = true)]
async fn late_voter_slows_costly_commands_for_a_limited_time() {
    let (is_late, limit) = (watch::Sender::new(true), deadline(LONG));
    let gate = Gate::new(Limits::default(), is_late.subscribe());
    for (micros, wait_ms) in [(100, 0), (500, 8), (50_000, 800)] {
        let started = Instant::now();
        gate.reserve(&cost_us(micros), &limit).await.unwrap();
        assert_eq!(started.elapsed(), Duration::from_millis(wait_ms));
    }
    let cost = cost_us(50_000);
    let mut waiting = pin!(gate.reserve(&cost, &limit));
    assert!(waiting.as_mut().now_or_never().is_none());
    is_late.send_replace(false);
    assert!(waiting.now_or_never().is_some());
}

#[tokio::test(start_paused = true)]
async fn late_voter_does_not_slow_a_light_command_that_takes_an_instance_out() {
    let (is_late, limit) = (watch::Sender::new(true), deadline(LONG));
    let gate = Gate::new(Limits::default(), is_late.subscribe());
    let deregister = Command::Mutate(Mutation::Deregister {
        key: key(0),
        generation: None,
    });
    let set_override = |target: OverrideTarget, weight| Command::SetOverride {
        spec: OverrideSpec::new(target.into(), weight, "test".parse().unwrap()).unwrap(),
        expires_after: None,
        set_at_ms: 0,
        force: false,
    };
    let disable = set_override(OverrideTarget::Disable { key: key(0) }, None);
    let reweigh = set_override(OverrideTarget::Weight { key: key(0) }, Some(Weight::new(7)));
    for (command, micros, is_slowed) in [
        (&disable, 500, false),
        (&reweigh, 500, true),
        (&deregister, 500, false),
        (&deregister, 2_000, true),
        (&register(0), 500, true),
    ] {
        let cost = Cost {
            apply: Duration::from_micros(micros),
            ..Cost::of(CALLER, command, 50, &State::default())
        };
        assert_eq!(gate.reserve(&cost, &limit).now_or_never().is_none(), is_slowed);
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_next_long_command_of_a_team_rests_after_a_long_entry() {
    let (gate, limit) = (new_gate(Limits::default()), deadline(LONG));
    let of_node = Cost {
        possible: Duration::from_millis(49),
        ..cost_us(50_000)
    };
    for (next, apply_ms, wait_ms) in [
        (of_node, 50, 0),
        (of_node, 200, 600),
        (of_node, 60_000, 3_000),
        (sent_by(OTHER, of_node), 200, 0),
        (cost_us(50_000), 200, 0),
        (
            Cost {
                takes_out: true,
                ..of_node
            },
            200,
            0,
        ),
    ] {
        (gate.reserve(&of_node, &limit).await.unwrap()).record(Duration::from_millis(apply_ms));
        let started = Instant::now();
        gate.reserve(&next, &limit).await.unwrap();
        assert_eq!(started.elapsed(), Duration::from_millis(wait_ms));
    }
    let mut resting = pin!(gate.reserve(&of_node, &limit));
    assert!(resting.as_mut().now_or_never().is_none());
    assert!(gate.reserve(&cost_us(50_000), &limit).now_or_never().is_some());
}
