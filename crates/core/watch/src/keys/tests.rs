//! Watches of keys, compared with the true state.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
};

use futures::FutureExt as _;
use proptest::prelude::*;
use quorate_model::{
    Epoch, NamespaceName, ResetReason, ResumePoint, Revision,
    keys::{Comment, Deletion, Key, KeyEntry, KeyName, KeyPrefix, KeyScope, KeyVersion, PackedEntry, Stamp, Value},
};

use super::{Awaited, KeySession, KeyTarget, KeyUpdate, STALLED_AFTER, index::ScopeIndex, watcher::EXAMINED_MAX};
use crate::{AppliedChange, Hub, Limits, Watcher, WrittenScope, tests::ManualClock};

const EPOCH: Epoch = Epoch::new(7);

/// The hub under test, with the true keys and all their changes.
struct Store {
    hub: Hub,
    clock: Arc<ManualClock>,
    keys: BTreeMap<Key, KeyVersion>,
    batches: Vec<Vec<KeyVersion>>,
}

/// A client, and the complete updates that it has received.
struct Client {
    session: KeySession,
    scope: KeyScope,
    parts: Vec<KeyVersion>,
    received: Vec<(Option<ResetReason>, u64, Vec<KeyVersion>)>,
}

fn key(name: &str) -> Key {
    Key::new(NamespaceName::default(), name.parse().unwrap())
}

/// A prefix if the text ends with a star.
fn scope(text: &str) -> KeyScope {
    match text.strip_suffix('*') {
        Some(prefix) => KeyScope::new(NamespaceName::default(), prefix.parse::<KeyPrefix>().unwrap()),
        None => KeyScope::new(NamespaceName::default(), text.parse::<KeyName>().unwrap()),
    }
}

impl Store {
    fn new(key_bytes_max: usize) -> Self {
        let (clock, limits) = (Arc::<ManualClock>::default(), Limits::default());
        let hub = Hub::new(
            Limits {
                key_bytes_max,
                ..limits
            },
            clock.clone(),
        );
        let mut store = Self {
            hub,
            clock,
            keys: BTreeMap::new(),
            batches: Vec::new(),
        };
        store.write(&[]);
        store
    }

    fn revision(&self) -> Revision {
        Revision::new(self.batches.len() as u64)
    }

    /// Writes values of these lengths at the next revision. `None` deletes a key.
    fn write(&mut self, changes: &[(&str, Option<usize>)]) {
        let revision = Revision::new(self.revision().get() + 1);
        let stamp = Stamp::new(revision, None, None, Comment::default());
        let changes: BTreeMap<&str, Option<usize>> = changes.iter().copied().collect();
        let mut batch = Vec::new();
        for (name, len) in changes {
            let (key, stamp) = (key(name), stamp.clone());
            self.keys.remove(&key);
            batch.push(match len {
                Some(len) => KeyVersion::Put(KeyEntry::new(key, Value::new(vec![0; len]).unwrap(), stamp).into()),
                None => KeyVersion::Deleted(Deletion { key, stamp }.into()),
            });
        }
        let put = batch.iter().filter(|version| version.entry().is_some());
        self.keys
            .extend(put.map(|version| (version.key().clone(), version.clone())));
        let applied = (!batch.is_empty()).then(|| AppliedChange::Keys(revision, batch.clone()));
        self.batches.push(batch);
        self.hub.feed(EPOCH, applied.into_iter().collect(), revision);
        let mut running = std::pin::pin!(self.hub.clone().run());
        while self.hub.position().1 < revision {
            running.as_mut().now_or_never();
        }
    }

    fn watch(&self, text: &str, from: Option<Revision>) -> Client {
        let (scope, epoch) = (scope(text), Some(EPOCH));
        let target = KeyTarget {
            scope: scope.clone(),
            visible: vec![scope.clone()],
            readable: None,
        };
        let watcher = Watcher {
            client: None,
            session: 9.try_into().ok(),
            address: String::new(),
        };
        let from = from.map(|revision| ResumePoint { epoch, revision });
        let session = self
            .hub
            .watch_keys(watcher, target.into(), from.ok_or(ResetReason::New));
        Client {
            session: session.unwrap(),
            scope,
            parts: Vec::new(),
            received: Vec::new(),
        }
    }

    fn keys_in(&self, scope: &KeyScope) -> Vec<KeyVersion> {
        self.keys
            .values()
            .filter(|it| scope.contains(it.key()))
            .cloned()
            .collect()
    }
}

impl Client {
    /// Handles at most `count` updates.
    fn read(&mut self, store: &Store, count: usize) {
        for _ in 0..count {
            match self.session.pull() {
                None => return,
                Some(KeyUpdate::Searching) => {}
                Some(KeyUpdate::NeedsState(reason)) => {
                    let pack = |it: &KeyVersion| PackedEntry::new(it.entry().unwrap(), Revision::ZERO, false);
                    let keys = store.keys_in(&self.scope).iter().map(pack).collect();
                    assert!(self.session.send_state((EPOCH, store.revision()), reason, keys));
                }
                Some(KeyUpdate::Progress(_, revision)) => self.session.acknowledge(revision).unwrap(),
                Some(KeyUpdate::Part(part)) => {
                    if part.number == 0 {
                        self.parts.clear();
                    }
                    self.parts.extend(part.versions);
                    if !part.has_more {
                        self.received
                            .push((part.reset, part.revision.get(), self.parts.clone()));
                    }
                }
            }
        }
    }

    fn resets(&self) -> Vec<ResetReason> {
        self.received.iter().filter_map(|(reset, ..)| *reset).collect()
    }
}

#[derive(Debug, Clone)]
enum Step {
    Write(Vec<(&'static str, Option<usize>)>),
    Read(usize),
    Reconnect,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let name = prop::sample::select(vec!["a", "a/", "a/1", "a/2", "ab", "b"]);
    let change = (name, prop::option::of(prop::sample::select(vec![1, 70_000])));
    let write = prop::collection::vec(change, 0..4).prop_map(Step::Write);
    let step = prop_oneof![4 => write, 3 => (1..4_usize).prop_map(Step::Read), 1 => Just(Step::Reconnect)];
    prop::collection::vec(step, 0..60)
}

proptest! {
    #[test]
    fn watcher_receives_each_change_once_and_in_order_or_the_whole_state(
        steps in steps(),
        watched in prop::sample::select(vec!["a", "a/*", "a*", "*"]),
        key_bytes_max in prop::sample::select(vec![200_000, 32 << 20]),
    ) {
        let mut store = Store::new(key_bytes_max);
        let mut client = store.watch(watched, None);
        for step in steps {
            match step {
                Step::Write(changes) => store.write(&changes),
                Step::Read(count) => client.read(&store, count),
                Step::Reconnect => {
                    let from = client.received.last().map(|(_, revision, _)| Revision::new(*revision));
                    client = Client { received: client.received, ..store.watch(watched, from) };
                }
            }
        }
        client.read(&store, usize::MAX);
        prop_assert!(key_bytes_max < 1 << 20 || client.resets() == [ResetReason::New]);
        let expected_after = |at: u64| {
            let batches = (1..).zip(&store.batches).filter(move |(revision, _)| *revision > at);
            let selected = batches.map(|(revision, batch)| {
                let visible = batch.iter().filter(|it| client.scope.contains(it.key()));
                (revision, visible.cloned().collect::<Vec<_>>())
            });
            selected.into_iter().find(|(_, batch)| !batch.is_empty())
        };
        let mut at = 0;
        for (reset, revision, versions) in &client.received {
            prop_assert!(reset.is_some() || expected_after(at) == Some((*revision, versions.clone())));
            prop_assert!(*revision >= at);
            at = *revision;
        }
        prop_assert_eq!(expected_after(at), None);
    }

    #[test]
    fn index_finds_exactly_the_scopes_that_contain_a_key(
        scopes in prop::collection::vec("[ab/]{1,3}|[ab/]{0,3}\\*", 0..12),
        name in "[ab/]{1,4}",
    ) {
        let mut index = ScopeIndex::default();
        for (number, text) in (0..).zip(&scopes) {
            index.insert(&[scope(text)], number);
        }
        let expected = (0..).zip(&scopes).filter(|(_, text)| scope(text).contains(&key(&name)));
        let expected: Vec<u64> = expected.map(|(number, _)| number).collect();
        prop_assert_eq!(index.matching([&key(&name)].into_iter()), expected);
    }
}

#[test]
fn large_values_of_other_keys_reset_no_watcher() {
    let mut store = Store::new(100_000);
    let mut client = store.watch("quiet", None);
    client.read(&store, usize::MAX);
    for _ in 0..10 {
        store.write(&[("large", Some(90_000))]);
    }
    store.write(&[("quiet", Some(1))]);
    client.read(&store, usize::MAX);
    assert_eq!((client.resets(), client.received.len()), (vec![ResetReason::New], 2));
}

#[test]
fn resuming_watcher_searches_a_long_history_in_steps() {
    let mut store = Store::new(1 << 20);
    let from = store.revision();
    for _ in 0..=EXAMINED_MAX {
        store.write(&[("other", Some(1))]);
    }
    store.write(&[("a", Some(1))]);
    let mut client = store.watch("a", Some(from));
    assert_eq!(client.session.pull(), Some(KeyUpdate::Searching));
    client.read(&store, usize::MAX);
    assert_eq!(
        client.received,
        [(None, store.revision().get(), store.keys_in(&scope("a")))]
    );
}

#[test]
fn stalled_watcher_loses_its_state_snapshot() {
    let mut store = Store::new(1 << 20);
    store.write(&[("a", Some(70_000)), ("b", Some(70_000))]);
    let mut client = store.watch("*", None);
    client.read(&store, 2);
    store.clock.0.store(STALLED_AFTER.as_secs() * 1_000, Ordering::Relaxed);
    store.write(&[]);
    client.read(&store, usize::MAX);
    assert_eq!(
        client.received,
        [(Some(ResetReason::Slow), 3, store.keys_in(&scope("*")))]
    );
}

#[test]
fn write_waits_for_the_watchers_of_its_keys_also_after_a_disconnect() {
    let mut store = Store::new(1 << 20);
    let (mut client, _other) = (store.watch("a*", None), store.watch("b", None));
    store.write(&[("a/1", Some(1))]);
    let (written, revision) = (WrittenScope::Keys(vec![scope("a/1")]), store.revision());
    let lagging = |store: &Store| {
        let status = store.hub.ack_status(&written, store.revision(), &[]);
        status
            .lagging
            .iter()
            .map(|session| session.remaining.is_none())
            .collect::<Vec<_>>()
    };
    assert_eq!(lagging(&store), [true]);
    store.hub.request_progress(&written, revision);
    client.read(&store, usize::MAX);
    assert_eq!(lagging(&store), [true; 0]);

    drop(client);
    store.write(&[("a/1", Some(2))]);
    assert_eq!(lagging(&store), [false]);
}

#[test]
fn waiters_are_woken_only_by_later_changes_of_their_scopes() {
    let mut store = Store::new(1 << 20);
    let waiter = |text, after| store.hub.waiter(Awaited::Keys(vec![scope(text)]), Revision::new(after));
    let waiters = [
        waiter("a", 1),
        waiter("a/*", 1),
        waiter("a/b", 3),
        store.hub.waiter(Awaited::Sessions, Revision::ZERO),
    ];
    let woken = || waiters.each_ref().map(|it| it.woken().now_or_never().is_some());
    store.write(&[("ab", Some(1)), ("b", None)]);
    assert_eq!((woken(), store.hub.status().wakes), ([false; 4], 0));
    store.write(&[("a/b", Some(1))]);
    assert_eq!(woken(), [false, true, false, false]);
    store.write(&[("a", None), ("a/b", None)]);
    assert_eq!(woken(), [true, true, true, false]);
    for (change, expected) in [
        (AppliedChange::Sessions(Revision::new(5)), [false, false, false, true]),
        (AppliedChange::Replaced(Revision::new(6)), [true; 4]),
    ] {
        store.hub.feed(EPOCH, vec![change], store.revision());
        store.write(&[]);
        assert_eq!(woken(), expected);
    }
    drop(waiters);
    let wakes = store.hub.status().wakes;
    store.write(&[("a", Some(1))]);
    assert_eq!(store.hub.status().wakes, wakes);
}

#[test]
fn watcher_delays_only_the_writes_of_keys_that_it_may_read() {
    let store = Store::new(1 << 20);
    let target = KeyTarget {
        scope: scope("a/*"),
        visible: vec![scope("a/own/*")],
        readable: None,
    };
    let watcher = Watcher {
        client: None,
        session: None,
        address: String::new(),
    };
    let session = store.hub.watch_keys(watcher, target.into(), Err(ResetReason::New));
    let lagging = |text: &str| {
        let written = WrittenScope::Keys(vec![scope(text)]);
        store.hub.ack_status(&written, store.revision(), &[]).lagging.len()
    };
    assert_eq!(["a/own/*", "a/other/*"].map(lagging), [1, 0]);
    drop(session);
    assert_eq!(["a/own/*", "a/other/*"].map(lagging), [1, 0]);
}

#[test]
fn unread_states_leave_memory_to_watchers_with_other_permissions() {
    let store = Store::new(1 << 20);
    let mut sessions = Vec::new();
    for (team, len, is_sent) in [
        ("a/*", super::WAITING_MAX, true),
        ("a/*", 2_000, false),
        ("b/*", 2_000, true),
    ] {
        let target = KeyTarget {
            scope: scope(team),
            visible: vec![scope(team)],
            readable: Some(vec![format!("default/{team}").parse().unwrap()]),
        };
        let watcher = Watcher {
            client: None,
            session: None,
            address: String::new(),
        };
        let session = store.hub.watch_keys(watcher, target.into(), Err(ResetReason::New));
        let (session, at) = (session.unwrap(), (EPOCH, store.revision()));
        assert_eq!(
            session.send_state(at, ResetReason::New, Vec::with_capacity(len)),
            is_sent,
            "{team}"
        );
        sessions.push(session);
    }
}
