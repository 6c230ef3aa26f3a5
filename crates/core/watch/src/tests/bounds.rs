//! Limits on memory, sharing between watchers, and disconnected sessions.

use quorate_model::Selectors;

use quorate_model::{
    NamespaceName,
    keys::{KeyName, KeyScope},
};

use super::*;
use crate::{KeyTarget, KeyUpdate};

/// Sends the whole state that a subscription receives next.
fn send_snapshot(hub: &TestHub, session: &WatchSession) -> Arc<StateSnapshot> {
    let Some(SessionUpdate::Reset(id, _, request)) = session.pull() else {
        panic!("the subscription did not start with a reset");
    };
    let snapshot = request.get_or_build(EPOCH, |watched| {
        let instances = hub.matching(watched).into_values().collect();
        StateSnapshot::new(EPOCH, revision(hub.revision), instances)
    });
    session.snapshot_sent(id, snapshot.revision);
    snapshot
}

fn subscribe(hub: &TestHub, watched: &VisibleTarget) -> WatchSession {
    let session = hub.open_session(1);
    session
        .subscribe(subscription(1), watched, Err(ResetReason::New))
        .unwrap();
    session
}

fn apply_oversized_entry(hub: &mut TestHub, name: &str) {
    hub.revision += 1;
    hub.feed(Changes {
        anew: vec![Resync::Scope(WatchScope::Service(service(name)))],
        ..Changes::default()
    });
    hub.process();
}

fn topics_len(hub: &TestHub) -> usize {
    hub.inner.counters().topics_len.load(Ordering::Relaxed)
}

#[test]
fn snapshot_is_shared_until_the_topic_changes() {
    let mut hub = TestHub::new(Limits::default());
    let web = one_service("web");
    hub.put("web", "a");
    let slow = subscribe(&hub, &web);
    let in_flight = send_snapshot(&hub, &slow);
    hub.put("other", "a");
    assert!(Arc::ptr_eq(&in_flight, &send_snapshot(&hub, &subscribe(&hub, &web))));
    hub.put("web", "b");
    assert_eq!(send_snapshot(&hub, &subscribe(&hub, &web)).instances.len(), 2);
}

#[test]
fn oversized_entry_prevents_resuming_only_in_its_scope() {
    let mut hub = TestHub::new(Limits::default());
    let _others = (
        subscribe(&hub, &one_service("web")),
        subscribe(&hub, &one_service("api")),
    );
    hub.put("web", "a");
    hub.put("api", "a");
    apply_oversized_entry(&mut hub, "web");
    for (name, expected) in [("web", vec![ResetReason::Compacted]), ("api", vec![])] {
        // The first subscription finds an existing topic, the second creates one.
        let all = VisibleTarget {
            filter: Filter {
                include: quorate_model::Include::All,
                ..Filter::default()
            },
            ..one_service(name)
        };
        for watched in [one_service(name), all] {
            let (session, mut cache) = (hub.open_session(1), Cache::default());
            session.subscribe(subscription(1), &watched, from(0)).unwrap();
            assert_eq!(hub.receive(&session, &mut cache), expected, "{watched:?}");
            assert_eq!(cache.state, hub.matching(&watched));
        }
    }
}

#[test]
fn entries_beyond_the_history_displace_no_small_entry_of_another_service() {
    let limits = Limits::default();
    displaces_no_small_entry(Limits {
        ring_bytes_max: 100_000,
        ..limits
    });
    displaces_no_small_entry(Limits {
        ring_changes_max: 1_000,
        ..limits
    });
}

#[test]
fn entries_with_many_names_displace_no_small_entry_of_another_service() {
    for count in [1_000, 5_000] {
        let mut hub = TestHub::new(Limits {
            ring_bytes_max: 300_000,
            ring_changes_max: 10_000,
            ..Limits::default()
        });
        hub.put("api", "a");
        let services = (0..count).map(|number| service(&format!("web-{number}")));
        let anew: Vec<_> = services.map(WatchScope::Service).map(Resync::Scope).collect();
        for _ in 0..100 {
            hub.revision += 1;
            hub.feed(Changes {
                anew: anew.clone(),
                ..Changes::default()
            });
            hub.process();
        }
        assert!(hub.inner.status().kept_bytes <= 300_000);
        let resets = ["api", "web-70000", "web-7"].map(|service| resets_on_resume(&hub, &one_service(service)));
        assert_eq!(resets, [0, 0, 1]);
    }
}

#[test]
fn repeated_changes_of_many_small_services_displace_no_small_entry_of_another_service() {
    let mut hub = TestHub::new(Limits {
        ring_changes_max: 5_000,
        ..Limits::default()
    });
    hub.put("api", "a");
    let keys = (1_000..2_000).map(|number| key(&format!("web-{number}"), "a"));
    let large: Vec<_> = keys.map(|key| (key, Some(Availability::Enabled))).collect();
    for _ in 0..10 {
        hub.apply(&large);
        hub.process();
    }
    let resets = ["api", "web-1007"].map(|service| resets_on_resume(&hub, &one_service(service)));
    assert_eq!(resets, [0, 1]);
}

#[test]
fn unreadable_changes_do_not_prevent_resuming() {
    let mut hub = TestHub::new(Limits::default());
    hub.put("api", "a");
    (0..17_000).for_each(|_| hub.put("web", "a"));
    hub.process();
    let resets = ["shop/api", "shop/web"].map(|pattern| {
        let readable = ReadableServices::matching([pattern.parse().unwrap()]);
        let namespace = watched(WatchScope::Namespace("shop".parse().unwrap()));
        resets_on_resume(&hub, &VisibleTarget { readable, ..namespace })
    });
    assert_eq!(resets, [0, 1]);
}

fn resets_on_resume(hub: &TestHub, watched: &VisibleTarget) -> usize {
    let session = hub.open_session(1);
    session.subscribe(subscription(1), watched, from(0)).unwrap();
    hub.receive(&session, &mut Cache::default()).len()
}

fn displaces_no_small_entry(limits: Limits) {
    let mut hub = TestHub::new(limits);
    let own_namespace = VisibleTarget {
        readable: ReadableServices::matching(["shop/api".parse().unwrap()]),
        ..watched(WatchScope::Namespace("shop".parse().unwrap()))
    };
    let targets = [one_service("api"), own_namespace, one_service("web")];
    let sessions = targets.each_ref().map(|it| subscribe(&hub, it));
    for session in &sessions {
        send_snapshot(&hub, session);
    }
    let large: Vec<_> = (0..1_200)
        .map(|id| (key("web", &format!("i{id}")), Some(Availability::Enabled)))
        .collect();
    for id in ["a", "b", "c"] {
        hub.apply(&large);
        hub.put("api", id);
    }
    assert!(hub.inner.status().kept_bytes <= 100_000);
    let receive = |session: &WatchSession, watched: &VisibleTarget| {
        let mut cache = Cache::default();
        let resets = hub.receive(session, &mut cache);
        assert_eq!(cache.state, hub.matching(watched));
        resets.len()
    };
    assert_eq!(
        [0, 1, 2].map(|index| receive(&sessions[index], &targets[index])),
        [0, 0, 1]
    );
    drop(sessions);
    let resumed = targets.each_ref().map(|watched| {
        let session = hub.open_session(1);
        session.subscribe(subscription(1), watched, from(0)).unwrap();
        receive(&session, watched)
    });
    assert_eq!(resumed, [0, 0, 1]);
}

#[test]
fn large_entry_is_delivered_while_small_entries_fill_the_logs_of_topics() {
    let mut hub = TestHub::new(Limits {
        ring_changes_max: 1_000,
        ..Limits::default()
    });
    let filtered = |number: u32| VisibleTarget {
        filter: Filter {
            metadata: Selectors::parse([format!("!k{number}")]).unwrap(),
            ..Filter::default()
        },
        ..one_service("web")
    };
    let _sessions: Vec<_> = (0..10).map(|number| subscribe(&hub, &filtered(number))).collect();
    let session = subscribe(&hub, &one_service("api"));
    send_snapshot(&hub, &session);
    (0..200).for_each(|_| hub.put("web", "a"));
    let large: Vec<_> = (0..300)
        .map(|id| (key("api", &format!("i{id}")), Some(Availability::Enabled)))
        .collect();
    hub.apply(&large);
    hub.process();
    assert_eq!(hub.receive(&session, &mut Cache::default()), []);
}

#[test]
fn memory_stays_bounded_under_repeated_oversized_entries() {
    let limits = Limits {
        ring_changes_max: 10,
        ..Limits::default()
    };
    let mut hub = TestHub::new(limits);
    let session = subscribe(&hub, &one_service("web"));
    hub.receive(&session, &mut Cache::default());
    hub.put("web", "a");
    let len_of_one = topics_len(&hub);
    for _ in 0..50 {
        hub.put("web", "a");
        apply_oversized_entry(&mut hub, "api");
    }
    assert!(hub.inner.status().kept_changes <= 10);
    assert!(topics_len(&hub) <= 10 * len_of_one, "{} bytes", topics_len(&hub));
    drop(session);
    assert_eq!(topics_len(&hub), 0);
}

#[test]
fn many_filters_shorten_the_history() {
    let limits = Limits {
        ring_changes_max: 20,
        ..Limits::default()
    };
    let mut hub = TestHub::new(limits);
    let subscribe_with_filter = |hub: &TestHub, number: u32| {
        let filter = Filter {
            metadata: Selectors::parse([format!("!k{number}")]).unwrap(),
            ..Filter::default()
        };
        subscribe(
            hub,
            &VisibleTarget {
                filter,
                ..one_service("web")
            },
        )
    };
    let sessions: Vec<WatchSession> = (0..10).map(|number| subscribe_with_filter(&hub, number)).collect();
    for _ in 0..20 {
        hub.put("web", "a");
        assert!(topics_len(&hub) <= limits.topics_len_max());
    }
    let history_len = hub.inner.status().kept_changes;
    assert!((1..20).contains(&history_len), "{history_len} changes");
    // The log of another topic is not completed from the history if it would exceed the limit.
    let (session, mut cache) = (hub.open_session(1), Cache::default());
    let from = from(hub.revision - 1);
    session.subscribe(subscription(1), &one_service("web"), from).unwrap();
    hub.receive(&session, &mut cache);
    assert!(topics_len(&hub) <= limits.topics_len_max());
    assert_eq!(cache.revision, hub.revision);
    drop(sessions);
}

#[test]
fn resuming_after_too_many_changes_causes_a_reset() {
    let mut hub = TestHub::new(Limits::default());
    for _ in 0..17 {
        let change = |id| (key("web", &format!("i{id}")), Some(Availability::Enabled));
        let changes: Vec<_> = (0..1_000).map(change).collect();
        hub.apply(&changes);
    }
    hub.process();
    for (at, expected) in [(0, vec![ResetReason::Compacted]), (1, vec![])] {
        let (session, mut cache) = (hub.open_session(1), Cache::default());
        session
            .subscribe(subscription(1), &one_service("web"), from(at))
            .unwrap();
        assert_eq!(hub.receive(&session, &mut cache), expected);
        assert_eq!(cache.state.len(), 1_000);
    }
}

#[test]
fn resuming_finds_a_reset_behind_more_resets_than_are_scanned() {
    let mut hub = TestHub::new(Limits::default());
    for name in std::iter::repeat_n("api", 17_000).chain(["web"]) {
        hub.revision += 1;
        hub.feed(Changes {
            anew: vec![Resync::Scope(WatchScope::Service(service(name)))],
            ..Changes::default()
        });
    }
    hub.process();
    let session = hub.open_session(1);
    session
        .subscribe(subscription(1), &one_service("web"), from(0))
        .unwrap();
    assert_eq!(hub.receive(&session, &mut Cache::default()), [ResetReason::Compacted]);
}

#[test]
fn messages_of_a_batch_are_encoded_once() {
    let mut hub = TestHub::new(Limits::default());
    let sessions = [1, 2].map(|_| subscribe(&hub, &one_service("web")));
    for session in &sessions {
        send_snapshot(&hub, session);
    }
    hub.put("web", "a");
    let batches_received = sessions.each_ref().map(|session| {
        let Some(SessionUpdate::Batches(_, batches)) = session.pull() else {
            panic!("no batch was received");
        };
        Arc::clone(&batches[0])
    });
    let first = batches_received[0].messages(crate::Format::Grpc, |batch| {
        vec![[bytes::Bytes::from(vec![0; batch.items.len()])].into()]
    });
    assert_eq!(
        first,
        batches_received[1].messages(crate::Format::Grpc, |_| panic!("the messages are already encoded"))
    );
}

#[test]
fn status_may_be_incomplete_after_a_restart_or_too_many_disconnects() {
    let limits = Limits {
        sessions_max: 2,
        ..Limits::default()
    };
    let scope = WatchScope::Service(service("web"));
    let may_be_incomplete = |hub: &TestHub, at_ms: u64| {
        hub.clock.0.store(at_ms, Ordering::Relaxed);
        hub.inner
            .ack_status(&scope.clone().into(), revision(0), &[])
            .may_be_incomplete
    };
    let hub = TestHub::new(limits);
    assert!(!may_be_incomplete(&hub, 0), "a new member never had sessions");
    hub.inner.note_restart();
    assert!(may_be_incomplete(&hub, 15_000));
    assert!(!may_be_incomplete(&hub, 15_001));
    // More sessions disconnect than can be recorded.
    for (at_ms, is_full) in [(16_000, false), (17_000, false), (18_000, true)] {
        hub.clock.0.store(at_ms, Ordering::Relaxed);
        drop(subscribe(&hub, &one_service("web")));
        assert_eq!(may_be_incomplete(&hub, at_ms), is_full);
    }
    assert!(may_be_incomplete(&hub, 31_000));
    assert!(!may_be_incomplete(&hub, 31_001));
}

#[test]
fn refused_subscription_counts_until_resubscribed_or_timeout() {
    let mut hub = TestHub::new(Limits::default());
    let lagging_count = |hub: &TestHub| lagging(hub).0.len();
    let session = subscribe(&hub, &one_service("web"));
    let all_services = watched(WatchScope::Namespace("shop".parse().unwrap()));
    session
        .subscribe(subscription(2), &all_services, Err(ResetReason::New))
        .unwrap();
    hub.put("web", "a");
    hub.receive(&session, &mut Cache::default());
    for id in [1, 2] {
        session.acknowledge(subscription(id), revision(hub.revision)).unwrap();
    }
    assert_eq!(lagging_count(&hub), 0);

    hub.put("web", "b");
    session.refuse(subscription(1));
    hub.receive(&session, &mut Cache::default());
    session.acknowledge(subscription(2), revision(hub.revision)).unwrap();
    assert_eq!(
        lagging_count(&hub),
        1,
        "acknowledgements of another subscription must not count"
    );
    let scope = WatchScope::Service(service("web"));
    let elsewhere = [1.try_into().unwrap()];
    let status = hub
        .inner
        .ack_status(&scope.clone().into(), revision(hub.revision), &elsewhere);
    assert_eq!(status.resumed, []);

    // The client subscribes again.
    let resubscribed = session.subscribe(subscription(3), &one_service("web"), Err(ResetReason::New));
    assert_eq!(resubscribed, Ok(()));
    send_snapshot(&hub, &session);
    session.acknowledge(subscription(3), revision(hub.revision)).unwrap();
    assert_eq!(lagging_count(&hub), 0);

    hub.put("web", "c");
    session.refuse(subscription(3));
    session.unsubscribe(subscription(2));
    assert_eq!(lagging_count(&hub), 1);
    drop(session);
    assert_eq!(
        lagging_count(&hub),
        1,
        "the refused subscription counts after the disconnect as well"
    );
    hub.clock.0.store(15_001, Ordering::Relaxed);
    assert_eq!(lagging_count(&hub), 0);
}

#[test]
fn progress_markers_have_the_epoch_while_changes_are_processed() {
    let mut hub = TestHub::new(Limits::default());
    // More changes than the hub processes in one turn.
    for id in 0..100 {
        hub.apply(&[(key("web", &id.to_string()), Some(Availability::Enabled))]);
    }
    let mut run = Box::pin(hub.inner.clone().run());
    let mut context = std::task::Context::from_waker(std::task::Waker::noop());
    assert!(run.as_mut().poll(&mut context).is_pending());
    assert_eq!(
        hub.inner.position(),
        (EPOCH, revision(0)),
        "the epoch is set before the changes are processed"
    );
    let session = subscribe(&hub, &one_service("web"));
    send_snapshot(&hub, &session);
    session.request_progress(None);
    let Some(SessionUpdate::Progress(_, EPOCH, at)) = session.pull() else {
        panic!("no progress marker of this epoch was received");
    };
    assert_eq!(at, revision(hub.revision));

    let scope = KeyScope::new(NamespaceName::default(), "a".parse::<KeyName>().unwrap());
    let target = KeyTarget {
        visible: vec![scope.clone()],
        scope,
        readable: None,
    };
    let (watcher, from) = (session.watcher().clone(), Err(ResetReason::New));
    let keys = hub.inner.watch_keys(watcher, target.into(), from).unwrap();
    assert!(matches!(keys.pull(), Some(KeyUpdate::NeedsState(_))));
    assert!(keys.send_state((EPOCH, at), ResetReason::New, Vec::new()));
    assert!(matches!(keys.pull(), Some(KeyUpdate::Part(_))));
    keys.request_progress();
    assert!(matches!(keys.pull(), Some(KeyUpdate::Progress(EPOCH, _))));
}

#[test]
fn topics_are_limited_and_shared_by_equal_subscriptions() {
    let limits = Limits {
        topics_max: 2,
        ..Limits::default()
    };
    let hub = TestHub::new(limits);
    let session = hub.open_session(1);
    let subscribe = |number, name| session.subscribe(subscription(number), &one_service(name), Err(ResetReason::New));
    assert_eq!(subscribe(1, "web"), Ok(()));
    assert_eq!(subscribe(2, "api"), Ok(()));
    assert_eq!(subscribe(3, "db"), Err(SubscribeError::TooManyTopics { limit: 2 }));
    assert_eq!(subscribe(3, "web"), Ok(()));
    assert!(session.unsubscribe(subscription(2)));
    assert_eq!(subscribe(4, "db"), Ok(()));
    drop(session);
    assert_eq!(hub.inner.status().topics, 0);
}

#[test]
fn overflow_of_the_change_queue_resets_other_watchers_only_if_the_names_overflow() {
    let limits = Limits {
        ring_bytes_max: 1_000,
        ..Limits::default()
    };
    for (count, of_web, of_api) in [
        (15, ResetReason::Large, &[][..]),
        (100, ResetReason::Compacted, &[ResetReason::Compacted]),
    ] {
        let mut hub = TestHub::new(limits);
        let mut watchers = ["web", "api"].map(|name| {
            let (session, mut cache) = (hub.open_session(1), Cache::default());
            session
                .subscribe(subscription(1), &one_service(name), Err(ResetReason::New))
                .unwrap();
            hub.receive(&session, &mut cache);
            (session, cache)
        });
        for number in 0..count {
            hub.apply(&[(key("web", &format!("i{number}")), Some(Availability::Enabled))]);
        }
        hub.process();
        let resets = watchers.each_mut().map(|(session, cache)| hub.receive(session, cache));
        assert_eq!(resets, [&[of_web], of_api]);
        assert_eq!(watchers[0].1.state, hub.matching(&one_service("web")));
    }
}

#[test]
fn change_queue_is_limited_by_size() {
    let limits = Limits {
        ring_bytes_max: 1_000,
        ..Limits::default()
    };
    let mut hub = TestHub::new(limits);
    for (changes, expected) in [(8, ResetReason::Slow), (20, ResetReason::Large)] {
        let session = subscribe(&hub, &one_service("web"));
        let mut cache = Cache::default();
        hub.receive(&session, &mut cache);
        for number in 0..changes {
            let id = format!("i{changes}-{number}");
            hub.apply(&[(key("web", &id), Some(Availability::Enabled))]);
        }
        hub.process();
        assert_eq!(hub.receive(&session, &mut cache), [expected]);
    }
}

#[test]
fn unread_snapshot_is_dropped_when_memory_is_needed() {
    let hub = TestHub::new(Limits::default());
    let [stalled, read] = [1, 2].map(|number| {
        let snapshot = StateSnapshot::new(EPOCH, revision(number), Vec::new());
        hub.inner.deliver(Arc::new(snapshot), ReadableServices::All).unwrap()
    });
    hub.clock.0.store(29_000, Ordering::Relaxed);
    assert!(read.snapshot().is_some());
    hub.clock.0.store(30_000, Ordering::Relaxed);
    let waiting_bytes = &hub.inner.counters().waiting_bytes;
    waiting_bytes.store(128 << 20, Ordering::Relaxed);
    hub.inner.drop_stalled_snapshots();
    let number = |delivery: &crate::Delivery| delivery.snapshot().map(|snapshot| snapshot.revision.get());
    assert_eq!(
        number(&stalled),
        Some(1),
        "an unread snapshot must not be dropped while memory is available"
    );

    hub.clock.0.store(60_000, Ordering::Relaxed);
    assert!(read.snapshot().is_some());
    waiting_bytes.fetch_add(1, Ordering::Relaxed);
    hub.inner.drop_stalled_snapshots();
    assert_eq!((number(&stalled), number(&read)), (None, Some(2)));
}

#[test]
fn watcher_that_may_not_read_a_service_never_delays_its_writes() {
    let hub = TestHub::new(Limits {
        sessions_max: 2,
        ..Limits::default()
    });
    let mut target = watched(WatchScope::Namespace("shop".parse().unwrap()));
    target.readable = ReadableServices::matching(["shop/web".parse().unwrap()]);
    // More sessions disconnect than can be recorded, and one stalls.
    for _ in 0..3 {
        drop(subscribe(&hub, &target));
    }
    let _stalled = subscribe(&hub, &target);
    for (name, is_delayed) in [("web", true), ("billing", false)] {
        let scope = WatchScope::Service(service(name)).into();
        let status = hub.inner.ack_status(&scope, revision(1_000), &[]);
        assert_eq!(
            (!status.lagging.is_empty(), status.may_be_incomplete),
            (is_delayed, is_delayed)
        );
    }
}
