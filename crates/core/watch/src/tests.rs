//! The hub, compared with a model of the whole catalog.

mod bounds;
mod followers;

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use proptest::prelude::*;
use quorate_model::{
    Availability, Changes, Clock, Endpoint, Epoch, Filter, Generation, Instance, InstanceChange, InstanceKey,
    InstanceParts, InstanceSpec, ReadableServices, ResetReason, ResolvedInstance, ResumePoint, Resync, Revision,
    ServiceKey, SessionId, SpecParts, SubscriptionId, VisibleTarget, WatchScope,
};

use crate::{
    AckBeyondSent, AppliedChange, Hub, Limits, SessionUpdate, StateSnapshot, SubscribeError, WatchSession, Watcher,
};

const EPOCH: Epoch = Epoch::new(7);

#[derive(Debug, Default)]
pub(crate) struct ManualClock(pub(crate) AtomicU64);

impl Clock for ManualClock {
    fn now(&self) -> Duration {
        Duration::from_millis(self.0.load(Ordering::Relaxed))
    }

    fn wall_ms(&self) -> u64 {
        0
    }
}

/// The hub under test, and the true state of all instances.
struct TestHub {
    inner: Hub,
    clock: Arc<ManualClock>,
    state: BTreeMap<InstanceKey, ResolvedInstance>,
    revision: u64,
}

fn service(name: &str) -> ServiceKey {
    ServiceKey {
        namespace: "shop".parse().unwrap(),
        service: name.parse().unwrap(),
    }
}

fn key(service: &str, id: &str) -> InstanceKey {
    InstanceKey {
        namespace: "shop".parse().unwrap(),
        service: service.parse().unwrap(),
        id: id.parse().unwrap(),
    }
}

fn revision(number: u64) -> Revision {
    Revision::new(number)
}

fn subscription(number: u64) -> SubscriptionId {
    number.try_into().unwrap()
}

fn watched(scope: WatchScope) -> VisibleTarget {
    VisibleTarget {
        scope,
        filter: Filter::default(),
        readable: ReadableServices::All,
    }
}

fn one_service(name: &str) -> VisibleTarget {
    watched(WatchScope::Service(service(name)))
}

fn watcher(session: u64) -> Watcher {
    Watcher {
        client: Some(format!("client-{session}").parse().unwrap()),
        session: SessionId::try_from(session).ok(),
        address: "10.0.0.1:1".to_owned(),
    }
}

fn instance(key: InstanceKey, availability: Availability, at: u64) -> ResolvedInstance {
    let endpoint = Endpoint {
        address: "10.0.0.1".parse().unwrap(),
        port: "80".parse().unwrap(),
        protocol: None,
    };
    ResolvedInstance::without_overrides(Instance::new(InstanceParts {
        key,
        spec: InstanceSpec::new(SpecParts::new(endpoint.into())).unwrap(),
        availability,
        create_revision: revision(at),
        modify_revision: revision(at),
        generation: Generation::new(at),
        registered_at_ms: 0,
        lease: None,
        lapse: None,
        drains_until: None,
        checks: Box::default(),
    }))
}

/// The state of a watcher, according to the updates that it received.
#[derive(Debug, Default, Clone, PartialEq)]
struct Cache {
    state: BTreeMap<InstanceKey, ResolvedInstance>,
    revision: u64,
}

impl TestHub {
    fn new(limits: Limits) -> Self {
        let clock = Arc::new(ManualClock::default());
        Self {
            inner: Hub::new(limits, clock.clone()),
            clock,
            state: BTreeMap::new(),
            revision: 0,
        }
    }

    /// Lets the hub process the queued changes.
    fn process(&self) {
        use std::{
            pin::pin,
            task::{Context, Poll, Waker},
        };
        let mut run = pin!(self.inner.clone().run());
        let mut context = Context::from_waker(Waker::noop());
        // The task yields after each revision.
        for _ in 0..=self.revision {
            assert!(matches!(run.as_mut().poll(&mut context), Poll::Pending));
        }
    }

    fn feed(&self, changes: Changes) {
        let step = AppliedChange::Changed(revision(self.revision), changes);
        self.inner.feed(EPOCH, vec![step], revision(self.revision));
    }

    fn apply(&mut self, changes_by_key: &[(InstanceKey, Option<Availability>)]) {
        self.revision += 1;
        let mut changes: BTreeMap<InstanceKey, InstanceChange> = BTreeMap::new();
        for (key, availability) in changes_by_key {
            let before = self.state.get(key).cloned();
            let after = availability.map(|availability| instance(key.clone(), availability, self.revision));
            match &after {
                Some(after) => self.state.insert(key.clone(), after.clone()),
                None => self.state.remove(key),
            };
            let first = InstanceChange { before, after: None };
            changes.entry(key.clone()).or_insert(first).after = after;
        }
        self.feed(Changes {
            instances: changes.into_values().filter(InstanceChange::has_changed).collect(),
            ..Changes::default()
        });
    }

    fn put(&mut self, service: &str, id: &str) {
        self.apply(&[(key(service, id), Some(Availability::Enabled))]);
        self.process();
    }

    fn replace(&mut self) {
        self.revision += 10;
        let at = revision(self.revision);
        self.inner.feed(EPOCH, vec![AppliedChange::Replaced(at)], at);
    }

    fn matching(&self, watched: &VisibleTarget) -> BTreeMap<InstanceKey, ResolvedInstance> {
        let all = self.state.iter();
        let matching = all.filter(|(key, instance)| {
            watched.covers(&key.service_key()) && watched.filter.matches(&instance.instance, &instance.standing)
        });
        matching
            .map(|(key, instance)| (key.clone(), instance.clone()))
            .collect()
    }

    fn open_session(&self, session: u64) -> WatchSession {
        self.inner
            .open_session(watcher(session))
            .expect("the session limit is not reached")
    }

    /// Applies all updates of a session with a single subscription to `cache`. Returns the reasons of its resets.
    fn receive(&self, session: &WatchSession, cache: &mut Cache) -> Vec<ResetReason> {
        let mut resets = Vec::new();
        while let Some(pulled) = session.pull() {
            match pulled {
                SessionUpdate::Batches(_, batches) => {
                    for batch in batches {
                        assert!(
                            batch.revision.get() > cache.revision,
                            "{batch:?} was received after revision {}",
                            cache.revision
                        );
                        cache.revision = batch.revision.get();
                        for item in &batch.items {
                            if let Some(instance) = item.put() {
                                cache.state.insert(instance.key().clone(), instance.clone());
                            }
                            if let Some(key) = item.deleted() {
                                assert!(
                                    cache.state.remove(key).is_some(),
                                    "{key} was deleted without having been put"
                                );
                            }
                        }
                    }
                }
                SessionUpdate::Reset(id, reason, request) => {
                    resets.push(reason);
                    let snapshot = request.get_or_build(EPOCH, |watched| {
                        let instance = self.matching(watched).into_values().collect();
                        StateSnapshot::new(EPOCH, revision(self.revision), instance)
                    });
                    assert!(snapshot.revision.get() >= cache.revision);
                    cache.revision = snapshot.revision.get();
                    let state = snapshot
                        .instances
                        .iter()
                        .map(|instance| (instance.key().clone(), instance.clone()));
                    cache.state = state.collect();
                    session.snapshot_sent(id, snapshot.revision);
                }
                SessionUpdate::Progress(_, epoch, at) => {
                    assert_eq!(epoch, EPOCH);
                    assert!(at.get() >= cache.revision);
                    cache.revision = at.get();
                }
            }
        }
        resets
    }
}

#[expect(clippy::unnecessary_wraps, reason = "subscriptions take a result")]
fn from(number: u64) -> Result<ResumePoint, ResetReason> {
    Ok(ResumePoint {
        epoch: Some(EPOCH),
        revision: revision(number),
    })
}

#[test]
fn new_watcher_receives_the_state_and_then_each_change() {
    let mut hub = TestHub::new(Limits::default());
    hub.put("web", "a");
    let (session, mut cache) = (hub.open_session(1), Cache::default());
    let web = one_service("web");
    session.subscribe(subscription(1), &web, Err(ResetReason::New)).unwrap();
    assert_eq!(hub.receive(&session, &mut cache), [ResetReason::New]);
    assert_eq!(cache.state, hub.matching(&web));
    hub.put("web", "b");
    hub.apply(&[(key("web", "a"), Some(Availability::Draining))]);
    hub.process();
    assert_eq!(hub.receive(&session, &mut cache), []);
    assert_eq!(cache.state, hub.matching(&web));
    assert_eq!(
        cache.state.len(),
        1,
        "the draining instance no longer matches the filter"
    );
}

#[test]
fn changes_of_other_services_wake_no_session() {
    let mut hub = TestHub::new(Limits::default());
    let (session, mut cache) = (hub.open_session(1), Cache::default());
    session
        .subscribe(subscription(1), &one_service("web"), Err(ResetReason::New))
        .unwrap();
    hub.receive(&session, &mut cache);
    let before = hub.inner.status();
    for _ in 0..100 {
        hub.put("other", "a");
    }
    let after = hub.inner.status();
    assert_eq!((after.wakes, after.evaluations), (before.wakes, before.evaluations));
    assert!(session.pull().is_none());
}

#[test]
fn change_is_encoded_once_for_all_watchers() {
    let mut hub = TestHub::new(Limits::default());
    let sessions: Vec<WatchSession> = (1..=50).map(|number| hub.open_session(number)).collect();
    for session in &sessions {
        session
            .subscribe(subscription(1), &one_service("web"), Err(ResetReason::New))
            .unwrap();
        hub.receive(session, &mut Cache::default());
    }
    hub.put("web", "a");
    for session in &sessions {
        let Some(SessionUpdate::Batches(_, batches)) = session.pull() else {
            panic!("no batch was received");
        };
        for item in &batches[0].items {
            let bytes = session.encoded(item, crate::Format::Grpc, |_| bytes::Bytes::from_static(b"x"));
            assert_eq!(&bytes[..], b"x");
        }
    }
    let status = hub.inner.status();
    assert_eq!((status.encodes, status.evaluations, status.topics), (1, 1, 1));
    assert_eq!((status.sessions, status.subscriptions), (50, 50));
}

#[test]
fn client_resumes_from_its_revision() {
    let mut hub = TestHub::new(Limits::default());
    for id in ["a", "b", "c"] {
        hub.put("web", id);
    }
    let (session, mut cache) = (hub.open_session(1), Cache::default());
    session
        .subscribe(subscription(1), &one_service("web"), from(1))
        .unwrap();
    cache.revision = 1;
    assert_eq!(hub.receive(&session, &mut cache), []);
    assert_eq!(cache.state.len(), 2, "the client already had instance a");
    assert_eq!(cache.revision, 3);
}

#[test]
fn subscription_is_ahead_until_the_member_reaches_its_revision() {
    let mut hub = TestHub::new(Limits::default());
    hub.put("web", "a");
    let session = hub.open_session(1);
    let ahead = session.subscribe(subscription(1), &one_service("web"), from(2));
    assert_eq!(ahead, Err(SubscribeError::Ahead));
    hub.put("web", "b");
    assert_eq!(session.subscribe(subscription(1), &one_service("web"), from(2)), Ok(()));
}

#[test]
fn old_revision_or_other_epoch_causes_a_reset() {
    let limits = Limits {
        ring_changes_max: 2,
        ..Limits::default()
    };
    let mut hub = TestHub::new(limits);
    for id in ["a", "b", "c"] {
        hub.put("web", id);
    }
    let other = Ok(ResumePoint {
        epoch: Some(Epoch::new(8)),
        revision: revision(1 << 40),
    });
    for (from, reason) in [
        (from(0), ResetReason::Compacted),
        (other, ResetReason::Epoch),
        (Err(ResetReason::Ahead), ResetReason::Ahead),
    ] {
        let (session, mut cache) = (hub.open_session(1), Cache::default());
        session.subscribe(subscription(1), &one_service("web"), from).unwrap();
        assert_eq!(hub.receive(&session, &mut cache), [reason]);
        assert_eq!(cache.state.len(), 3);
    }
}

#[test]
fn slow_watcher_is_reset_and_occupies_no_memory() {
    let limits = Limits {
        ring_changes_max: 10,
        ..Limits::default()
    };
    let mut hub = TestHub::new(limits);
    let (session, mut cache) = (hub.open_session(1), Cache::default());
    let web = one_service("web");
    session.subscribe(subscription(1), &web, Err(ResetReason::New)).unwrap();
    hub.receive(&session, &mut cache);
    for number in 0..100 {
        hub.put("web", &format!("i{number}"));
    }
    assert_eq!(hub.inner.status().kept_changes, 10);
    assert_eq!(hub.receive(&session, &mut cache), [ResetReason::Slow]);
    assert_eq!(cache.state, hub.matching(&web));
}

#[test]
fn changes_of_other_services_cause_no_reset() {
    let limits = Limits {
        ring_changes_max: 10,
        ..Limits::default()
    };
    let mut hub = TestHub::new(limits);
    let (session, mut cache) = (hub.open_session(1), Cache::default());
    let web = one_service("web");
    session.subscribe(subscription(1), &web, Err(ResetReason::New)).unwrap();
    hub.receive(&session, &mut cache);
    for number in 0..100 {
        hub.put("other", &format!("i{number}"));
    }
    hub.put("web", "a");
    assert_eq!(hub.receive(&session, &mut cache), []);
    assert_eq!(cache.state, hub.matching(&web));
}

#[test]
fn replaced_state_resets_watchers() {
    let mut hub = TestHub::new(Limits::default());
    let (session, mut cache) = (hub.open_session(1), Cache::default());
    session
        .subscribe(subscription(1), &one_service("web"), Err(ResetReason::New))
        .unwrap();
    hub.receive(&session, &mut cache);
    hub.replace();
    hub.process();
    assert_eq!(hub.receive(&session, &mut cache), [ResetReason::Installed]);
    assert_eq!(cache.revision, hub.revision);
}

#[test]
fn oversized_entry_resets_only_affected_watchers() {
    let mut hub = TestHub::new(Limits::default());
    let (web_session, api_session) = (hub.open_session(1), hub.open_session(2));
    let (mut web_cache, mut api_cache) = (Cache::default(), Cache::default());
    web_session
        .subscribe(subscription(1), &one_service("web"), Err(ResetReason::New))
        .unwrap();
    api_session
        .subscribe(subscription(1), &one_service("api"), Err(ResetReason::New))
        .unwrap();
    hub.receive(&web_session, &mut web_cache);
    hub.receive(&api_session, &mut api_cache);
    hub.revision += 1;
    hub.feed(Changes {
        anew: vec![Resync::Scope(WatchScope::Service(service("web")))],
        ..Changes::default()
    });
    hub.process();
    assert_eq!(hub.receive(&web_session, &mut web_cache), [ResetReason::Large]);
    assert_eq!(hub.receive(&api_session, &mut api_cache), []);
}

#[test]
fn acknowledging_an_unsent_revision_fails() {
    let mut hub = TestHub::new(Limits::default());
    hub.put("web", "a");
    let session = hub.open_session(1);
    session
        .subscribe(subscription(1), &one_service("web"), Err(ResetReason::New))
        .unwrap();
    let early = session.acknowledge(subscription(1), revision(1));
    assert_eq!(early, Err(AckBeyondSent { sent: revision(0) }));
    hub.receive(&session, &mut Cache::default());
    assert_eq!(session.acknowledge(subscription(1), revision(1)), Ok(()));
    let late = session.acknowledge(subscription(1), revision(2));
    assert_eq!(late, Err(AckBeyondSent { sent: revision(1) }));
    assert_eq!(
        session.acknowledge(subscription(9), revision(9)),
        Ok(()),
        "acknowledgements of an ended subscription are ignored"
    );
}

#[test]
fn subscription_ids_are_unique_and_their_number_is_limited() {
    let limits = Limits {
        subscriptions_max: 2,
        sessions_max: 1,
        ..Limits::default()
    };
    let hub = TestHub::new(limits);
    let session = hub.open_session(1);
    assert!(hub.inner.open_session(watcher(2)).is_none());
    let subscribe = |number| session.subscribe(subscription(number), &one_service("web"), Err(ResetReason::New));
    assert_eq!(subscribe(1), Ok(()));
    assert_eq!(subscribe(1), Err(SubscribeError::InUse));
    assert_eq!(subscribe(2), Ok(()));
    assert_eq!(subscribe(3), Err(SubscribeError::TooManySubscriptions { limit: 2 }));
    assert!(session.unsubscribe(subscription(1)));
    assert!(!session.unsubscribe(subscription(1)));
    assert_eq!(subscribe(3), Ok(()));
    session.close();
    assert_eq!((hub.inner.status().sessions, hub.inner.status().topics), (0, 0));
    assert!(hub.inner.open_session(watcher(2)).is_some());
}

/// Returns the clients that have not acknowledged the current revision of `web`, with whether they are connected, and
/// the number of sessions that have acknowledged it.
fn lagging(hub: &TestHub) -> (Vec<(String, bool)>, usize) {
    let scope = WatchScope::Service(service("web"));
    let status = hub.inner.ack_status(&scope.clone().into(), revision(hub.revision), &[]);
    let name = |lagging: &crate::LaggingSession| {
        let client = lagging.client.as_ref().map(ToString::to_string);
        (client.unwrap_or_default(), lagging.remaining.is_none())
    };
    (status.lagging.iter().map(name).collect(), status.acknowledged)
}

#[test]
fn progress_marker_can_be_acknowledged_without_a_matching_change() {
    let mut hub = TestHub::new(Limits::default());
    let (session, mut cache) = (hub.open_session(1), Cache::default());
    let scope = WatchScope::Service(service("web"));
    session
        .subscribe(subscription(1), &one_service("web"), Err(ResetReason::New))
        .unwrap();
    hub.receive(&session, &mut cache);
    hub.put("other", "a");
    hub.inner
        .request_progress(&scope.clone().into(), revision(hub.revision));
    assert_eq!(lagging(&hub).0, [("client-1".to_owned(), true)]);
    hub.receive(&session, &mut cache);
    assert_eq!(cache.revision, hub.revision, "the progress marker was not received");
    session.acknowledge(subscription(1), revision(cache.revision)).unwrap();
    assert_eq!(lagging(&hub), (Vec::new(), 1));
}

#[test]
fn disconnected_session_counts_until_resume_or_timeout() {
    let mut hub = TestHub::new(Limits::default());
    let session = hub.open_session(1);
    session
        .subscribe(subscription(1), &one_service("web"), Err(ResetReason::New))
        .unwrap();
    hub.put("web", "a");
    drop(session);
    assert_eq!(lagging(&hub), (vec![("client-1".to_owned(), false)], 0));
    let elsewhere = [1.try_into().unwrap()];
    let scope = WatchScope::Service(service("web"));
    let resumed_sessions = |hub: &TestHub| {
        let status = hub
            .inner
            .ack_status(&scope.clone().into(), revision(hub.revision), &elsewhere);
        status.resumed.len()
    };
    assert_eq!(resumed_sessions(&hub), 0);
    // The same client, on another stream.
    let (second, mut cache) = (hub.open_session(1), Cache::default());
    second.subscribe(subscription(5), &one_service("web"), from(0)).unwrap();
    assert_eq!(lagging(&hub), (vec![("client-1".to_owned(), true)], 0));
    hub.receive(&second, &mut cache);
    second.acknowledge(subscription(5), revision(cache.revision)).unwrap();
    assert_eq!(lagging(&hub), (Vec::new(), 1));
    assert_eq!(resumed_sessions(&hub), 1);
    hub.put("web", "b");
    drop(second);
    assert_eq!(
        lagging(&hub).0.len(),
        2,
        "both disconnected streams count until the client resumes"
    );
    hub.clock.0.store(15_001, Ordering::Relaxed);
    assert_eq!(lagging(&hub), (Vec::new(), 0));
}

#[test]
fn closed_session_does_not_count() {
    let mut hub = TestHub::new(Limits::default());
    let session = hub.open_session(1);
    session
        .subscribe(subscription(1), &one_service("web"), Err(ResetReason::New))
        .unwrap();
    hub.put("web", "a");
    session.close();
    assert_eq!(lagging(&hub), (Vec::new(), 0));
}

/// A step of a random history.
#[derive(Debug, Clone)]
enum Step {
    Change(Vec<(InstanceKey, Option<Availability>)>),
    Process,
    Replace,
    /// A watcher receives its updates.
    Receive(usize),
    /// A watcher disconnects and resumes from its last revision.
    Reconnect(usize),
}

fn step() -> impl Strategy<Value = Step> {
    let keys = (prop::sample::select(vec!["web", "web-2", "api"]), 0..4_u8);
    let keys = keys.prop_map(|(service, id)| key(service, &format!("i{id}")));
    let availability = prop::option::weighted(
        0.7,
        prop::sample::select(vec![Availability::Enabled, Availability::Draining]),
    );
    prop_oneof![
        8 => prop::collection::vec((keys, availability), 1..4).prop_map(Step::Change),
        6 => Just(Step::Process),
        1 => Just(Step::Replace),
        8 => (0..7_usize).prop_map(Step::Receive),
        3 => (0..7_usize).prop_map(Step::Reconnect),
    ]
}

fn scopes() -> Vec<VisibleTarget> {
    let namespace = || "shop".parse().unwrap();
    vec![
        one_service("web"),
        one_service("web-2"),
        watched(WatchScope::Prefix(namespace(), "web".parse().unwrap())),
        watched(WatchScope::Namespace(namespace())),
        VisibleTarget {
            filter: Filter {
                include: quorate_model::Include::All,
                ..Filter::default()
            },
            ..watched(WatchScope::Namespace(namespace()))
        },
        // A watcher that may read only one of the services.
        VisibleTarget {
            readable: ReadableServices::matching(["shop/web-2".parse().unwrap()]),
            ..watched(WatchScope::Namespace(namespace()))
        },
        one_service("api"),
    ]
}

proptest! {
    /// After the hub has processed all changes and a watcher has received all updates, the watcher has exactly the
    /// matching instances. Until then it receives nothing twice, nothing out of order, and nothing impossible.
    #[test]
    fn watchers_end_with_exactly_the_matching_instances(
        steps in prop::collection::vec(step(), 1..120),
        ring_changes_max in 3..40_usize,
    ) {
        let limits = Limits { ring_changes_max, ..Limits::default() };
        let mut hub = TestHub::new(limits);
        hub.put("web", "i0");
        let watched = scopes();
        let begin = |hub: &TestHub, watched: &VisibleTarget, from| {
            let session = hub.open_session(1);
            session.subscribe(subscription(1), watched, from).map(|()| session)
        };
        let mut watchers: Vec<(WatchSession, Cache)> = watched
            .iter()
            .map(|watched| (begin(&hub, watched, Err(ResetReason::New)).unwrap(), Cache::default()))
            .collect();
        for step in steps {
            match step {
                Step::Change(changes) => hub.apply(&changes),
                Step::Process => hub.process(),
                Step::Replace => hub.replace(),
                Step::Receive(index) => {
                    let (session, cache) = &mut watchers[index];
                    hub.receive(session, cache);
                }
                Step::Reconnect(index) => {
                    let at = watchers[index].1.revision;
                    // A watcher that has received a snapshot may be ahead of the hub.
                    if let Ok(session) = begin(&hub, &watched[index], from(at)) {
                        watchers[index].0 = session;
                    }
                }
            }
        }
        hub.revision += 1;
        hub.inner.feed(EPOCH, Vec::new(), revision(hub.revision));
        hub.process();
        for ((session, cache), watched) in watchers.iter_mut().zip(&watched) {
            session.request_progress(None);
            hub.receive(session, cache);
            prop_assert_eq!(&cache.state, &hub.matching(watched));
            prop_assert_eq!(cache.revision, hub.revision);
        }
        let status = hub.inner.status();
        prop_assert!(status.kept_changes <= ring_changes_max);
    }
}
