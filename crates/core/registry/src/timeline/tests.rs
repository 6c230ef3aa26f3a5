//! Tests of the limits of the history.

use super::*;

fn service(number: usize) -> ServiceKey {
    ServiceKey {
        namespace: "default".parse().unwrap(),
        service: format!("s{number}").parse().unwrap(),
    }
}

fn event(at_ms: usize) -> ServiceEvent {
    events::gap((Revision::ZERO, at_ms as u64), "")
}

#[test]
fn flapping_service_loses_only_its_own_events() {
    let mut history = History::default();
    history.add(&service(0), event(1));
    (2..2 * EVENTS_MAX).for_each(|at| history.add(&service(1), event(at)));
    let (quiet, flapping) = (history.list(&service(0)), history.list(&service(1)));
    assert_eq!((quiet.events.len(), quiet.has_dropped), (1, false));
    assert_eq!(
        (flapping.events.len(), flapping.has_dropped),
        (EVENTS_PER_SERVICE_MAX, true)
    );
    assert_eq!(flapping.since_ms + 1, flapping.events[0].at_ms);
}

#[test]
fn full_history_drops_the_oldest_events_and_begins_later_for_all_services() {
    let mut history = History::default();
    (0..EVENTS_MAX + 10).for_each(|at| history.add(&service(at), event(at)));
    assert_eq!((history.services.len(), history.oldest.len()), (EVENTS_MAX, EVENTS_MAX));
    let dropped = history.list(&service(9));
    assert_eq!(
        (dropped.events.len(), dropped.since_ms, dropped.has_dropped),
        (0, 9, true)
    );
    assert_eq!(history.list(&service(10)).events, [event(10)]);
}

#[test]
fn gaps_appear_in_order_for_the_services_in_their_scope() {
    let mut history = History::default();
    history.add(&service(0), event(1));
    history.add_wide(Resync::All, event(2));
    history.add_wide(Resync::Scope(WatchScope::Service(service(1))), event(3));
    history.add(&service(0), event(4));
    assert_eq!(history.list(&service(0)).events, [1, 2, 4].map(event));
    assert_eq!(history.list(&service(1)).events, [2, 3].map(event));
}

#[test]
fn many_flapping_services_and_their_gaps_displace_no_event_of_a_quiet_one() {
    let mut history = History::default();
    history.add(&service(0), event(1));
    (2..EVENTS_MAX + 10).for_each(|at| history.add(&service(1 + at % 200), event(at)));
    for _ in 0..=WIDE_EVENTS_MAX {
        history.add_wide(Resync::Scope(WatchScope::Service(service(1))), event(2 * EVENTS_MAX));
    }
    let quiet = history.list(&service(0));
    assert_eq!((quiet.events.len(), quiet.has_dropped), (1, false));
    assert_eq!((history.len, history.list(&service(1)).has_dropped), (EVENTS_MAX, true));
}
