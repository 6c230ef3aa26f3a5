//! Tests of the windows of teams.

use futures::{FutureExt as _, future::BoxFuture};
use quorate_model::TokenId;
use tokio::{task::unconstrained, time::advance};

use super::*;

const TEAM: CallerKey = CallerKey::Unknown;

const CHEAP: Duration = Duration::from_micros(20);

const COSTLY: Duration = Duration::from_millis(30);

/// Occupies all free places of a team.
fn fill(windows: &Windows, team: CallerKey) -> Vec<Place> {
    std::iter::from_fn(|| unconstrained(windows.enter(team, team)).now_or_never()).collect()
}

/// Commits a backlog, one window after the other, and returns the sizes of the windows.
fn drain(windows: &Windows, rounds: usize, apply_time: impl Fn(usize) -> Duration) -> Vec<usize> {
    let waiting = (0..rounds * SIZE_MAX).map(|_| unconstrained(windows.enter(TEAM, TEAM)).boxed());
    let mut waiting: Vec<BoxFuture<'_, Place>> = waiting.collect();
    let round = |_| {
        let mut places = Vec::new();
        waiting.retain_mut(|it| it.now_or_never().map(|place| places.push(place)).is_none());
        let count = places.len();
        for (number, place) in places.into_iter().enumerate() {
            place.record(apply_time(number));
        }
        count
    };
    (0..rounds).map(round).collect()
}

#[tokio::test(start_paused = true)]
async fn window_of_a_backlog_of_cheap_commands_grows_up_to_its_limit() {
    let windows = Windows::default();
    assert_eq!(drain(&windows, 4, |_| CHEAP), [16, 128, 512, 512]);
    assert_eq!(fill(&windows, CallerKey::Administrator).len(), FIRST_SIZE);
}

#[tokio::test(start_paused = true)]
async fn window_grows_further_while_round_trips_are_long() {
    let windows = Windows::default();
    drain(&windows, 3, |_| CHEAP);
    let in_flight = fill(&windows, TEAM);
    let mut backlog: Vec<_> = (0..2_000).map(|_| windows.enter(TEAM, TEAM).boxed()).collect();
    assert!(backlog.iter_mut().all(|it| unconstrained(it).now_or_never().is_none()));
    advance(Duration::from_millis(400)).await;
    for place in in_flight {
        place.record(CHEAP);
    }
    let admitted = backlog.iter_mut().filter_map(|it| unconstrained(it).now_or_never());
    assert_eq!(admitted.collect::<Vec<_>>().len(), 1_000);
}

#[tokio::test(start_paused = true)]
async fn window_shrinks_for_costly_commands_and_recovers() {
    let windows = Windows::default();
    drain(&windows, 4, |_| CHEAP);
    let sizes = drain(&windows, 8, |_| COSTLY);
    assert!(sizes[1..].iter().all(|size| (1..=4).contains(size)), "{sizes:?}");
    assert_eq!(drain(&windows, 8, |_| CHEAP)[7], SIZE_MAX);
}

#[tokio::test(start_paused = true)]
async fn cheap_commands_do_not_hide_costly_commands() {
    let windows = Windows::default();
    let sizes = drain(&windows, 20, |number| if number % 4 == 3 { COSTLY } else { CHEAP });
    assert!(sizes.iter().all(|size| *size < SIZE_MAX / 4), "{sizes:?}");
}

#[tokio::test(start_paused = true)]
async fn commands_that_leave_places_free_earn_no_larger_window() {
    let windows = Windows::default();
    for _ in 0..1_000 {
        windows.enter(TEAM, TEAM).await.record(CHEAP);
    }
    assert_eq!(fill(&windows, TEAM).len(), FIRST_SIZE);
}

#[tokio::test(start_paused = true)]
async fn team_loses_a_window_that_it_does_not_use() {
    for has_command_in_flight in [false, true] {
        let windows = Windows::default();
        drain(&windows, 4, |_| CHEAP);
        let in_flight: Vec<_> = fill(&windows, TEAM)
            .drain(..usize::from(has_command_in_flight))
            .collect();
        advance(UNUSED_TIME / 2).await;
        assert_eq!(fill(&windows, TEAM).len() + in_flight.len(), SIZE_MAX);
        advance(UNUSED_TIME).await;
        assert_eq!(fill(&windows, TEAM).len() + in_flight.len(), FIRST_SIZE);
    }
}

#[tokio::test(start_paused = true)]
async fn windows_of_idle_teams_are_removed() {
    let windows = Windows::default();
    let _in_flight = windows.enter(CallerKey::Administrator, TEAM).await;
    for number in 0..100 {
        windows
            .enter(CallerKey::Token(TokenId::from_random(number)), TEAM)
            .await;
    }
    advance(UNUSED_TIME).await;
    windows.enter(TEAM, TEAM).await;
    assert_eq!(windows.0.lock().windows.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn reopened_window_admits_waiting_commands_beside_the_commands_in_flight() {
    let windows = Windows::default();
    let _in_flight = fill(&windows, TEAM);
    let mut waiting = windows.enter(TEAM, TEAM).boxed();
    assert!((&mut waiting).now_or_never().is_none());
    windows.reopen();
    let _place = waiting.now_or_never().expect("the window has new places");
    assert_eq!(fill(&windows, TEAM).len(), FIRST_SIZE - 1);
}

#[tokio::test(start_paused = true)]
async fn caller_does_not_wait_for_the_backlog_of_another_caller_of_its_team() {
    let windows = Windows::default();
    let mut in_flight = fill(&windows, TEAM);
    let callers = [TEAM; 9].into_iter().chain([CallerKey::Administrator]);
    let mut waiting: Vec<_> = callers.map(|caller| windows.enter(TEAM, caller).boxed()).collect();
    assert!(waiting.iter_mut().all(|it| it.now_or_never().is_none()));
    in_flight.truncate(FIRST_SIZE - 2);
    assert!(waiting.remove(9).now_or_never().is_some());
}
