//! Tests of the queries, on a store in memory. The time of each revision is its number in seconds.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use quorate_model::{InstanceId, PageRequest, Revision, Role, ServiceKey, Weight, keys::Key, traffic::Impairment};
use quorate_timeline::{
    Author, Category, Event, EventAddress, Kind, MemoryFiles, Record, Retention, Selection, Store, Subject, Target,
};

use super::{ChartQuery, EventPage, EventQuery, EventRange, Moment, requests::times, rewind::Rewind};
use crate::{
    access::Grants,
    read::ReadView,
    testing::{TokioClock, deadline},
};

fn service(name: &str) -> ServiceKey {
    ServiceKey {
        namespace: "default".parse().unwrap(),
        service: name.parse().unwrap(),
    }
}

fn target(version: &str) -> Option<Target> {
    (!version.is_empty()).then(|| Target {
        endpoint: None,
        version: Some(version.parse().unwrap()),
        zone: None,
        weight: Weight::default(),
    })
}

/// Changes the version of `count` instances. An empty version stands for an absent instance.
fn changes(name: &str, count: usize, before: &str, after: &str) -> Vec<Event> {
    let kind = if after.is_empty() { Kind::Left } else { Kind::Entered };
    let change = |id: usize| Event {
        id: Some(id.to_string().parse().unwrap()),
        before: target(before),
        after: target(after),
        ..Event::new(
            Subject::Service(service(name)),
            Category::Instance,
            kind,
            format!("{name}{id}"),
        )
    };
    (0..count).map(change).collect()
}

fn added(name: &str, count: usize) -> Vec<Event> {
    changes(name, count, "", "1")
}

fn targets(events: Vec<Event>) -> BTreeMap<InstanceId, Target> {
    events.into_iter().filter_map(|it| it.id.zip(it.after)).collect()
}

fn store(entries: impl IntoIterator<Item = (u64, Vec<Event>)>) -> Store {
    let store = Store::new(
        Arc::new(MemoryFiles::default()),
        Retention::default(),
        Arc::new(TokioClock::default()),
    );
    for (number, events) in entries {
        let revision = Revision::new(number);
        let record = Record {
            revision,
            at_ms: number * 1_000,
            is_local_time: false,
            is_replayed: false,
            author: Some(Author {
                name: "deployer".into(),
                ..Author::default()
            }),
            team: "ops".into(),
            events,
        };
        store.append(revision, revision, &[record]);
    }
    store
}

fn grants(rule: &str) -> Grants {
    Grants::Roles(vec![
        Role::new("test".parse().unwrap(), vec![rule.parse().unwrap()]).unwrap(),
    ])
}

fn query(range: EventRange, size: usize, is_grouped: bool) -> EventQuery {
    EventQuery {
        selection: Selection::All,
        range,
        times_ms: 0..=u64::MAX,
        kinds: Vec::new(),
        address: None,
        is_grouped,
        page: PageRequest::new(size, None),
    }
}

/// All pages, the oldest first. Each ends as early as it may.
async fn pages(store: &Store, rule: &str, mut query: EventQuery) -> Vec<EventPage> {
    let (mut pages, newest) = (Vec::new(), store.coverage(&Selection::All).last);
    while pages.is_empty() || query.page.after.is_some() {
        let page = query.run(store, grants(rule), newest, &deadline(Duration::ZERO)).await;
        assert!(page.events.len() <= query.page.size && pages.len() < 100, "{page:?}");
        query.page.after = page.next;
        pages.push(page);
    }
    if query.is_backward() {
        pages.reverse();
    }
    pages
}

/// The explanations, with `@` for an author or a team.
async fn lines(store: &Store, rule: &str, query: EventQuery) -> String {
    let events = pages(store, rule, query).await.into_iter().flat_map(|page| page.events);
    let lines = events.map(|it| {
        let is_anonymous = it.record.author.is_none() && it.record.team.is_empty();
        format!("{}{}", it.event.explanation, if is_anonymous { "" } else { "@" })
    });
    lines.collect::<Vec<_>>().join("|")
}

fn rewind<'a>(store: &'a Store, service: &'a ServiceKey) -> Rewind<'a> {
    let revision = store.coverage(&Selection::All).last;
    Rewind {
        store,
        service,
        revision,
        now_ms: 9_000,
        known_ms: 9_000,
    }
}

const DIRECTIONS: [EventRange; 2] = [EventRange::Newest, EventRange::After(Revision::ZERO)];

#[tokio::test]
async fn caller_sees_only_readable_events_and_authors_only_with_operate() {
    let key = Key {
        namespace: "default".parse().unwrap(),
        name: "app/port".parse().unwrap(),
    };
    let others = [
        (Subject::Namespace(key.namespace.clone()), Category::Override),
        (Subject::Key(key), Category::Key),
        (Subject::Cluster, Category::Guard),
        (Subject::Cluster, Category::Leader),
        (Subject::Cluster, Category::Quota),
        (Subject::Cluster, Category::Access),
    ];
    let others = others.map(|(subject, category)| Event::new(subject, category, Kind::Changed, category.as_str()));
    let store = store([(1, added("web", 1)), (2, added("db", 1)), (3, others.to_vec())]);
    for (rule, expected) in [
        ("read default/web", "web0|override|guard"),
        ("register default/db", "db0|override|guard"),
        ("operate default/web", "web0@|override|guard"),
        ("operate */*", "web0@|db0@|override@|guard@"),
        ("operate other/*", "guard"),
        ("key-write default/app/*", "key"),
        ("key-read default/other/*", ""),
        ("cluster-read", "guard|leader"),
    ] {
        assert_eq!(
            lines(&store, rule, query(EventRange::Newest, 0, false)).await,
            expected,
            "{rule}"
        );
    }
}

#[tokio::test]
async fn pages_of_any_size_have_each_event_or_summary_once() {
    let store = store([(1, added("a", 3)), (2, added("b", 11)), (3, added("c", 2))]);
    let expanded = "b0|b1|b2|b3|b4|b5|b6|b7|b8|b9|b10";
    for size in 1..=17 {
        for (is_grouped, middle) in [(false, expanded), (true, "11 instances entered; the first: b0")] {
            for range in DIRECTIONS {
                let listed = lines(&store, "read */*", query(range, size, is_grouped)).await;
                assert_eq!(listed, format!("a0|a1|a2|{middle}|c0|c1"), "{range:?} by {size}");
            }
        }
        let only = query(EventRange::Only(Revision::new(2)), size, false);
        assert_eq!(lines(&store, "read */*", only).await, expanded);
    }
}

#[tokio::test]
async fn hidden_events_affect_neither_summaries_nor_cursors() {
    let mixed = [added("db", 20), added("web", 12), added("api", 20)].concat();
    let (mixed, alone) = (store([(1, mixed)]), store([(1, added("web", 12))]));
    for range in DIRECTIONS {
        for is_grouped in [false, true] {
            let seen = pages(&mixed, "read default/web", query(range, 5, is_grouped)).await;
            let expected = pages(&alone, "read default/web", query(range, 5, is_grouped)).await;
            assert_eq!(format!("{seen:?}"), format!("{expected:?}"));
        }
    }
}

#[tokio::test]
async fn page_that_ends_early_splits_no_summary() {
    let long = |event: Event| Event {
        explanation: event.explanation.repeat(140).into(),
        ..event
    };
    let large: Vec<Event> = added("web", 6_000).into_iter().map(long).collect();
    let store = store([(1, added("a", 1)), (2, large), (3, added("c", 1))]);
    for range in DIRECTIONS {
        let pages = pages(&store, "read */*", query(range, 0, true)).await;
        let counts: Vec<u32> = pages.iter().flat_map(|page| &page.events).map(|it| it.count).collect();
        assert_eq!((pages.len(), counts), (2, vec![1, 6_000, 1]), "{range:?}");
    }
}

#[tokio::test]
async fn filters_apply_before_grouping() {
    let address = |port: &str| EventAddress {
        address: "10.0.0.1".parse().unwrap(),
        port: port.parse().ok(),
    };
    let mut events = [added("web", 20), changes("db", 1, "1", "")].concat();
    events[7].addresses.push(address("80"));
    let (store, mut query) = (store([(1, events)]), query(EventRange::Newest, 0, true));
    for (port, expected) in [("", "web7"), ("80", "web7"), ("81", "")] {
        query.address = Some(address(port));
        assert_eq!(lines(&store, "read */*", query.clone()).await, expected);
    }
    (query.address, query.kinds) = (None, vec!["instance/left".to_owned(), "key".to_owned()]);
    assert_eq!(lines(&store, "read */*", query).await, "db0");
}

#[tokio::test]
async fn follower_receives_each_gap_once_also_before_the_beginning() {
    let store = store([(3, added("a", 2)), (6, added("b", 2))]);
    let pages = pages(&store, "read */*", query(EventRange::After(Revision::new(1)), 1, false)).await;
    let gaps = pages.iter().flat_map(|page| &page.gaps);
    let gaps: Vec<_> = gaps.map(|gap| (gap.first.get(), gap.last.get())).collect();
    assert_eq!(gaps, [(2, 2), (4, 5)]);
    let ends: Vec<u64> = pages.iter().map(|page| page.last.get()).collect();
    assert_eq!(ends, [2, 5, 5, 6]);
}

#[tokio::test]
async fn earlier_instances_of_a_large_service_come_in_pages() {
    let store = store([
        (1, added("db", 1)),
        (2, changes("web", 10_001, "1", "")),
        (3, changes("web", 1, "", "2")),
    ]);
    let (web, now) = (service("web"), targets(changes("web", 1, "", "2")));
    let (rewind, mut page) = (
        rewind(&store, &web),
        PageRequest {
            size: 6_000,
            after: None,
        },
    );
    let empty = rewind
        .instances(now.clone(), Moment::TimeMs(2_000), &page)
        .await
        .unwrap();
    assert_eq!((empty.instances.len(), empty.revision.get()), (0, 2));
    let first = rewind
        .instances(now.clone(), Moment::TimeMs(1_999), &page)
        .await
        .unwrap();
    page.after = first.next;
    let second = rewind
        .instances(now, Moment::Revision(first.revision), &page)
        .await
        .unwrap();
    assert_eq!((first.instances.len(), second.next), (6_000, None));
    assert!(
        first
            .instances
            .into_iter()
            .chain(second.instances)
            .eq(targets(added("web", 10_001)))
    );
}

#[tokio::test]
async fn moment_in_the_future_or_before_a_gap_is_refused_with_the_nearest_time() {
    let (store, web) = (store([(1, added("db", 1)), (4, added("api", 1))]), service("web"));
    let (rewind, page) = (rewind(&store, &web), PageRequest::default());
    let earliest = "the earliest time is 1970-01-01T00:00:04.000Z (revision 3)";
    for (refused, accepted, expected) in [
        (Moment::TimeMs(3_999), Moment::TimeMs(4_000), earliest),
        (
            Moment::Revision(Revision::new(2)),
            Moment::Revision(Revision::new(3)),
            earliest,
        ),
        (Moment::TimeMs(9_001), Moment::TimeMs(9_000), "in the future"),
    ] {
        let error = rewind.instances(BTreeMap::new(), refused, &page).await.unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
        rewind.instances(BTreeMap::new(), accepted, &page).await.unwrap();
    }
}

#[tokio::test]
async fn chart_counts_versions_and_shows_an_outage_between_its_points() {
    let (web, deployed) = (service("web"), changes("web", 2, "", "2"));
    let store = store([
        (1, added("web", 3)),
        (2, changes("web", 3, "1", "")),
        (3, deployed.clone()),
    ]);
    let query = ChartQuery {
        since_ms: None,
        until_ms: u64::MAX,
        points: 3,
    };
    let chart = query.run(&rewind(&store, &web), targets(deployed)).await;
    let versions: Vec<String> = chart.versions.iter().flatten().map(ToString::to_string).collect();
    assert_eq!(versions, ["2", "1"]);
    assert!(chart.is_truncated);
    let points: Vec<_> = chart
        .points
        .into_iter()
        .map(|it| (it.at_ms, it.counts, it.lowest))
        .collect();
    assert_eq!(
        points,
        [(1_000, vec![0, 3], 3), (5_000, vec![2, 0], 0), (9_000, vec![2, 0], 2)]
    );
}

fn append(store: &Store, at_ms: u64, is_replayed: bool, events: Vec<Event>) {
    let revision = Revision::new(store.coverage(&Selection::All).last.get() + 1);
    let record = Record {
        revision,
        at_ms,
        is_local_time: is_replayed,
        is_replayed,
        events,
        ..Record::default()
    };
    store.append(revision, revision, &[record]);
}

fn step_from(ms: u64) -> Vec<Event> {
    let mut event = Event::new(Subject::Cluster, Category::Clock, Kind::Changed, "step");
    event.id = ms.to_string().parse().ok();
    vec![event]
}

/// Compares the number of instances, or a part of the error. The service has one instance now.
async fn expect_at(rewind: &Rewind<'_>, at_ms: u64, expected: Result<usize, &str>) {
    let (now, page) = (targets(added("web", 1)), PageRequest::default());
    match (rewind.instances(now, Moment::TimeMs(at_ms), &page).await, expected) {
        (Ok(past), Ok(count)) => assert_eq!(past.instances.len(), count, "at {at_ms}"),
        (Err(error), Err(part)) => assert!(error.to_string().contains(part), "at {at_ms}: {error}"),
        (found, _) => panic!("at {at_ms}: {found:?} in place of {expected:?}"),
    }
}

#[tokio::test]
async fn timeline_without_a_quorum_ends_at_the_last_contact() {
    let view = ReadView {
        state: Arc::default(),
        staleness: Some(Duration::from_secs(4)),
    };
    assert_eq!(times(&view, 9_000, true), (9_000, 9_000));
    let (store, web) = (store([(1, added("web", 1))]), service("web"));
    let mut rewind = rewind(&store, &web);
    (rewind.known_ms, rewind.now_ms) = times(&view, 9_000, false);
    expect_at(&rewind, 5_000, Ok(1)).await;
    expect_at(&rewind, 5_001, Err("ends at 1970-01-01T00:00:05.000Z")).await;
    let gap = |known_ms| query(EventRange::Newest, 0, false).final_gap(rewind.revision, known_ms, 9_000);
    assert_eq!(gap(5_000).map(|it| (it.first.get(), it.from_ms)), Some((2, 5_000)));
    assert_eq!(gap(9_000), None);
}

#[tokio::test]
async fn times_count_again_once_a_clock_in_the_future_is_corrected() {
    let (store, web) = (store([(1, added("db", 1))]), service("web"));
    append(&store, 900_000, false, added("web", 1));
    expect_at(&rewind(&store, &web), 9_000, Err("unreliable times")).await;
    append(&store, 3_000, false, step_from(900_000));
    expect_at(&rewind(&store, &web), 3_000, Ok(1)).await;
    expect_at(&rewind(&store, &web), 2_999, Err("00:00:03.000Z")).await;
}

#[tokio::test]
async fn times_are_refused_until_a_clock_in_the_past_has_caught_up() {
    let (store, web) = (store([(6, added("db", 1))]), service("web"));
    append(&store, 1, false, [step_from(6_000), added("web", 1)].concat());
    append(&store, 8_000, false, added("api", 1));
    expect_at(&rewind(&store, &web), 7_000, Err("00:00:08.000Z")).await;
    expect_at(&rewind(&store, &web), 8_000, Ok(1)).await;
}

#[tokio::test]
async fn time_of_a_replay_dates_no_change() {
    let (store, web) = (store([(1, added("db", 1))]), service("web"));
    append(&store, 5_000, true, added("web", 1));
    expect_at(&rewind(&store, &web), 4_999, Err("unreliable times")).await;
    expect_at(&rewind(&store, &web), 5_000, Ok(1)).await;
    let mut query = query(EventRange::Newest, 0, false);
    assert_eq!(lines(&store, "read */*", query.clone()).await, "db0|web0");
    query.times_ms = 4_000..=u64::MAX;
    let page = pages(&store, "read */*", query).await.remove(0);
    assert_eq!((page.events.len(), page.gaps[0].first.get()), (0, 2));
}

#[tokio::test]
async fn cause_on_a_node_is_only_for_readers_of_nodes() {
    let (mut events, public) = (added("web", 1), Impairment::NodeFails.description());
    let full = format!("{public}: new kernel");
    events[0].explanation = full.clone().into();
    let (store, query) = (store([(1, events)]), query(EventRange::Newest, 0, false));
    assert_eq!(lines(&store, "read */*", query.clone()).await, full);
    assert_eq!(lines(&store, "register default/web", query).await, public);
}

#[tokio::test]
async fn times_between_a_change_and_its_late_commit_are_refused_for_its_service_only() {
    let store = store([(1, added("db", 1)), (2, added("api", 1)), (3, added("web", 1))]);
    let (web, db, mut delay) = (service("web"), service("db"), step_from(2_000));
    delay[0].kind = Kind::Delayed;
    append(&store, 8_000, false, delay);
    let refused = Err("before 1970-01-01T00:00:02.000Z or from 1970-01-01T00:00:08.000Z on");
    for (at_ms, expected) in [
        (1_999, Ok(0)),
        (2_999, Ok(0)),
        (3_000, refused),
        (7_999, refused),
        (8_000, Ok(1)),
    ] {
        expect_at(&rewind(&store, &web), at_ms, expected).await;
    }
    expect_at(&rewind(&store, &db), 5_000, Ok(1)).await;
}
