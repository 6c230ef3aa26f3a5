//! Keys, watches and locks through the Rust client.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    time::Duration,
};

use quorate_client::{
    Client, Error, LeaseState, Propagation, Reason, ResetReason, SetEnforcement,
    keys::{KeyEvent, KeyWatcher, Keys, Lock, LockOptions},
    model::Role,
};
use quorate_model::{
    Clock, LeaseTtl, NamespaceName, PageRequest, Propagate, Revision, RoleName, TokenDescription,
    keys::{
        HistoryDepth, KeyName, KeyPrefix, KeyRule, KeySelection, Requires, StoreSize, Value, limits::VALUE_LEN_MAX,
    },
};
use quorate_tests::{Cluster, Cut, Direction, Proxy, SETTLED_WITHIN, TrafficMode, ensure, eventually, run_example};
use tokio::time::timeout;

fn name(text: &str) -> KeyName {
    text.parse().unwrap()
}

fn prefix(text: &str) -> KeyPrefix {
    text.parse().unwrap()
}

fn value(text: &str) -> Value {
    text.parse().unwrap()
}

fn large(byte: u8) -> Value {
    Value::new(vec![byte; VALUE_LEN_MAX]).unwrap()
}

fn keys_of(client: &Client) -> Keys {
    client.keys(NamespaceName::default())
}

fn reason<T>(result: Result<T, Error>) -> Option<Reason> {
    result.err()?.reason()
}

fn shortest_ttl() -> LockOptions {
    LockOptions::default().ttl(LeaseTtl::from_ms(2_000).unwrap())
}

/// Options with a TTL that no test outlasts.
fn long_ttl() -> LockOptions {
    LockOptions::default().ttl(LeaseTtl::from_ms(600_000).unwrap())
}

async fn in_time<T>(future: impl Future<Output = T>) -> T {
    timeout(SETTLED_WITHIN, future).await.expect("it completes in time")
}

async fn put(keys: &Keys, key: &str, text: &str) -> Revision {
    keys.put(name(key), value(text)).await.unwrap().value.revision
}

async fn next(watcher: &mut KeyWatcher) -> KeyEvent {
    in_time(watcher.next()).await.unwrap()
}

async fn lock(keys: &Keys, options: LockOptions) -> Lock {
    in_time(keys.lock(name("job"), options)).await.unwrap()
}

async fn leases(client: &Client) -> Vec<LeaseState> {
    client.list_leases(false).await.unwrap().value
}

/// Writes a key, and waits for its propagation up to `wait_ms`.
async fn propagated(keys: &Keys, text: &str, wait_ms: u64) -> Propagation {
    let waiting = keys.clone().propagate(Propagate::from_ms(wait_ms).unwrap());
    let written = waiting.put(name("app/port"), value(text)).await.unwrap();
    written.value.propagation.unwrap()
}

/// Returns a client that reaches each member through a proxy.
fn behind_proxies(cluster: &Cluster) -> (Client, Vec<Proxy>) {
    let members = cluster.members().iter();
    let proxies: Vec<_> = members.map(|it| Proxy::start(it.addresses().client)).collect();
    let builder = cluster.client_builder_through(0, |it| proxies[usize::try_from(it.number()).unwrap() - 1].address());
    (builder.deadline(SETTLED_WITHIN).build().unwrap(), proxies)
}

#[tokio::test]
async fn keys_are_written_read_and_rolled_back_in_their_namespace() {
    let cluster = Cluster::start(1).await;
    let keys = cluster.client().keys("shop".parse().unwrap());
    let keys = keys.comment("why".parse().unwrap());
    let first = put(&keys, "app/port", "80").await;
    put(&keys, "app/port", "8080").await;
    let last = put(&keys, "apple", "red").await;

    let entry = keys.get(&name("app/port")).await.unwrap().value.unwrap();
    assert_eq!(entry.key.to_string(), "shop/app/port");
    assert_eq!((&entry.value, entry.stamp.comment.as_str()), (&value("8080"), "why"));
    let missing = keys.get(&name("app")).await.unwrap();
    assert!(
        missing.value.is_none() && missing.header.revision >= last,
        "{missing:?}"
    );
    let old = keys.get_at(&name("app/port"), first).await.unwrap().value;
    assert_eq!(old.value, value("80"));
    let at_zero = keys.get_at(&name("app/port"), Revision::ZERO).await;
    assert!(matches!(at_zero, Err(Error::InvalidArgument { .. })), "{at_zero:?}");
    let (all, one) = (prefix(""), PageRequest::new(1, None));
    let page = keys
        .list_page(&all, KeySelection::All, false, &one)
        .await
        .unwrap()
        .value;
    assert_eq!((page.sizes, page.next), (vec![4], Some(name("app/port"))));

    assert_eq!(keys.delete_prefix(prefix("app")).await.unwrap().value.changed, 2);
    assert_eq!(keys.rollback(all.clone().into(), first).await.unwrap().value.changed, 1);
    assert_eq!(keys.delete(name("app/port")).await.unwrap().value.changed, 1);
    let versions = keys.versions(&name("app/port")).await.unwrap().value;
    let lengths: Vec<_> = versions.iter().map(|it| it.entry().map(|it| it.value.len())).collect();
    assert_eq!(lengths, [None, Some(2), None, Some(4), Some(2)]);
    keys.purge(all.into()).await.unwrap();
    assert_eq!(
        reason(keys.get_at(&name("app/port"), first).await),
        Some(Reason::NotFound)
    );

    let exists = keys.transaction().require(name("apple"), Requires::Exists);
    assert_eq!(reason(keys.transact(exists).await), Some(Reason::StaleGeneration));
    let too_long = keys.transaction().put(name("a"), large(1)).put(name("b"), large(2));
    let too_long = keys.transact(too_long).await;
    assert!(matches!(too_long, Err(Error::InvalidArgument { .. })), "{too_long:?}");
    keys.set_store_size(StoreSize::try_from(1 << 20).unwrap())
        .await
        .unwrap();
    let store = keys.store().await.unwrap().value;
    assert_eq!((store.keys, store.versions, store.max_bytes), (0, 0, 1 << 20));
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clusters"]
async fn list_of_several_pages_is_of_one_revision_unless_the_history_is_gone() {
    let cluster = Cluster::start(1).await;
    let keys = keys_of(&cluster.client());
    for key in ["b", "c"] {
        keys.put(name(key), large(1)).await.unwrap();
    }
    let write_both = async |number: u32| {
        let number = value(&number.to_string());
        let both = keys.transaction().put(name("a"), number.clone()).put(name("z"), number);
        keys.transact(both).await.unwrap();
    };
    for depth in [100, 0] {
        let setting = Some(HistoryDepth::try_from(depth).unwrap());
        let setting = keys.transaction().set_history_depth(prefix(""), setting);
        keys.transact(setting).await.unwrap();
        write_both(0).await;
        let writing = async {
            for number in 1..100 {
                write_both(number).await;
            }
        };
        let listing = async {
            for _ in 0..5 {
                let list = keys.list(&prefix(""), KeySelection::All).await.unwrap().value;
                assert_eq!(list.len(), 4);
                assert!(depth == 0 || list[0].revision() == list[3].revision(), "{list:?}");
            }
        };
        tokio::join!(writing, listing);
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn write_takes_effect_once_after_a_lost_response_and_is_not_repeated_without_its_lease() {
    let cluster = Cluster::start(1).await;
    let (direct, (client, proxies)) = (cluster.client(), behind_proxies(&cluster));
    let (keys, proxy) = (keys_of(&client), &proxies[0]);
    let revoke_all = async || {
        for lease in leases(&direct).await {
            assert!(lease.strict);
            direct.revoke_lease(lease.lease.id).await.unwrap();
        }
    };
    for (key, loses_lease) in [("repeated", false), ("unknown", true)] {
        // A lease that has ended before a write is replaced.
        revoke_all().await;
        put(&keys, "first", key).await;
        assert_eq!(leases(&direct).await.len(), 1);

        proxy.set(Direction::ToClient, TrafficMode::BlackHole);
        let create = keys.transaction().require(name(key), Requires::Absent);
        let losing = async {
            let entry = eventually(SETTLED_WITHIN, "the write is applied", async || {
                let found = keys_of(&direct).get(&name(key)).await.unwrap();
                found.value.ok_or("it is missing")
            });
            let revision = entry.await.revision();
            if loses_lease {
                revoke_all().await;
            }
            proxy.cut(Cut::Reset);
            proxy.heal();
            revision
        };
        let (written, revision) = tokio::join!(keys.transact(create.put(name(key), value("1"))), losing);
        let written = written.map(|it| it.value.revision).map_err(|error| error.reason());
        let expected = if loses_lease {
            Err(Some(Reason::OutcomeUnknown))
        } else {
            Ok(revision)
        };
        assert_eq!(written, expected);
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn watcher_cache_and_lock_continue_through_broken_connections_and_a_new_leader() {
    let cluster = Cluster::start(3).await;
    let (client, proxies) = behind_proxies(&cluster);
    let keys = keys_of(&client);
    let mut watcher = keys.watch(prefix("app/").into());
    assert_eq!(next(&mut watcher).await.reset, Some(ResetReason::New));
    let mut cache = keys.cache(prefix("app/")).await.unwrap();
    let held = lock(&keys, long_ttl()).await;

    let mut expected = Vec::new();
    for round in 0..3 {
        // Each value fills a part.
        let part = Value::new(vec![round; 100 << 10]).unwrap();
        let fenced = keys.transaction().require(name("job"), Requires::Token(held.token()));
        let both = fenced.put(name("app/a"), part.clone()).put(name("app/b"), part);
        expected.push(keys.transact(both).await.unwrap().value.revision);
        match round {
            0 => proxies.iter().for_each(|proxy| proxy.cut(Cut::Reset)),
            1 => cluster.leader().await.kill(),
            _ => {}
        }
    }
    for revision in &expected {
        let event = next(&mut watcher).await;
        assert_eq!((event.revision, event.reset, event.changes.len()), (*revision, None, 2));
    }
    let deleted = keys.delete(name("app/a")).await.unwrap().value.revision;
    assert_eq!(next(&mut watcher).await.revision, deleted);
    while cache.revision() < deleted {
        in_time(cache.changed()).await.unwrap();
    }
    assert_eq!(cache.entries(), [cache.get(&name("app/b")).unwrap()]);
    assert_eq!(cache.entries()[0].revision(), expected[2]);
    assert!(held.is_held() && cache.age().is_some());
    held.release().await.unwrap();
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn barrier_waits_for_each_watcher_until_it_acknowledges_or_ends() {
    let cluster = Cluster::start(1).await;
    let keys = keys_of(&cluster.client());
    let mut watchers = [(); 3].map(|()| keys.watch(name("app/port").into()));
    for watcher in &mut watchers {
        next(watcher).await;
    }
    let cache = keys.cache(prefix("app/")).await.unwrap();
    let late = propagated(&keys, "1", 500).await;
    let sessions = late.laggards.iter().filter_map(|it| it.session.as_ref()?.session);
    assert!(sessions.collect::<BTreeSet<_>>().len() >= 3, "{late:?}");

    let [mut reading, closed, dropped] = watchers;
    closed.close().await;
    drop(dropped);
    let read = async {
        loop {
            next(&mut reading).await;
        }
    };
    // Shorter than the wait for a watcher that has disconnected.
    let complete = tokio::select! {
        propagation = propagated(&keys, "2", 10_000) => propagation,
        () = read => unreachable!(),
    };
    assert!(complete.is_complete(), "{complete:?}");
    assert_eq!(cache.get(&name("app/port")).unwrap().value, value("2"));
    reading.close().await;
    cache.close().await;
    assert_eq!(propagated(&keys, "3", 10_000).await, Propagation::default());
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn watcher_that_falls_behind_leaves_its_stream_and_catches_up() {
    let cluster = Cluster::start(1).await;
    let keys = keys_of(&cluster.client());
    let mut watcher = keys.watch(prefix("app/").into());
    next(&mut watcher).await;
    for number in 0..36 {
        keys.put(name(&format!("app/{number}")), large(number)).await.unwrap();
    }
    eventually(SETTLED_WITHIN, "the watcher has left its stream", async || {
        let late = propagated(&keys, "1", 100).await;
        let mut sessions = late.laggards.iter().filter_map(|it| it.session.as_ref());
        ensure(sessions.any(|it| !it.connected), format!("{late:?}"))
    })
    .await;
    let mut seen = BTreeMap::new();
    while seen.len() < 37 {
        let event = next(&mut watcher).await;
        for change in event.changes {
            let before = seen.insert(change.key().clone(), change);
            assert!(before.is_none() || event.reset.is_some(), "repeated: {before:?}");
        }
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn lock_passes_to_a_waiter_whose_lease_was_revoked_and_leaves_no_lease() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let keys = keys_of(&client);
    let first = lock(&keys, long_ttl().value(value("10.0.0.1"))).await;
    let held = keys.list(&prefix(""), KeySelection::Held).await.unwrap().value;
    assert_eq!(held[0].value, value("10.0.0.1"));
    for wait in [Duration::ZERO, Duration::from_millis(100)] {
        let refused = keys.lock(name("job"), long_ttl().wait(Some(wait))).await;
        assert_eq!(reason(refused), Some(Reason::AlreadyExists));
    }
    let locks: Vec<_> = leases(&client).await.iter().map(|it| it.locks).collect();
    assert_eq!(locks, [1]);

    let token = first.token();
    let releasing = async {
        let waiter = eventually(SETTLED_WITHIN, "the waiter has a lease", async || {
            leases(&client).await.get(1).map(|it| it.lease.id).ok_or("none")
        });
        let revoked = waiter.await;
        client.revoke_lease(revoked).await.unwrap();
        first.release().await.unwrap();
        revoked
    };
    let (second, revoked) = tokio::join!(lock(&keys, long_ttl()), releasing);
    assert!(second.is_held() && second.token() > token && second.lease() != revoked);

    drop(second);
    lock(&keys, long_ttl()).await.release().await.unwrap();
    eventually(SETTLED_WITHIN, "all leases are revoked", async || {
        let left = leases(&client).await;
        ensure(left.is_empty(), format!("{left:?}"))
    })
    .await;
}

#[tokio::test]
async fn lock_is_renewed_and_is_lost_before_the_next_holder_gets_it() {
    let cluster = Cluster::start(1).await;
    let (direct, (client, proxies)) = (keys_of(&cluster.client()), behind_proxies(&cluster));
    let first = lock(&keys_of(&client), shortest_ttl()).await;
    let waiting = shortest_ttl().wait(Some(Duration::from_millis(2_500)));
    assert_eq!(
        reason(direct.lock(name("job"), waiting).await),
        Some(Reason::AlreadyExists)
    );
    assert!(first.is_held());

    proxies[0].set_both(TrafficMode::BlackHole);
    let second = lock(&direct, shortest_ttl()).await;
    assert!(!first.is_held() && second.token() > first.token());
    proxies[0].heal();
    in_time(first.lost()).await;
    first.release().await.unwrap();
    let holder = direct.get(&name("job")).await.unwrap().value.unwrap().holder;
    assert_eq!(holder.unwrap().token, second.token());
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn broken_lock_is_lost_at_the_next_renewal() {
    let cluster = Cluster::start(1).await;
    let keys = keys_of(&cluster.client());
    let ttl = Duration::from_secs(9);
    let held = lock(&keys, LockOptions::default().ttl(ttl.try_into().unwrap())).await;
    keys.transact(keys.transaction().break_lock(name("job"))).await.unwrap();
    timeout(ttl * 3 / 4, held.lost())
        .await
        .expect("it is lost before its TTL");
    assert!(!held.is_held());
}

/// A clock that advances without the timers of the runtime, as while the machine is suspended.
#[derive(Debug, Default)]
struct SuspendedClock(Mutex<Duration>);

impl Clock for SuspendedClock {
    fn now(&self) -> Duration {
        *self.0.lock().unwrap()
    }

    fn wall_ms(&self) -> u64 {
        0
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn lock_is_renewed_after_a_short_suspension_of_the_machine_and_lost_after_a_long_one() {
    let (cluster, clock) = (Cluster::start(1).await, Arc::new(SuspendedClock::default()));
    let client = cluster.client_builder(0).clock(clock.clone()).build().unwrap();
    let held = lock(&keys_of(&client), long_ttl()).await;
    let ttl = held.valid_beyond(Duration::ZERO).await.unwrap();
    let suspend = async |time| *clock.0.lock().unwrap() += time;
    let (renewed, ()) = tokio::join!(biased; in_time(held.valid_beyond(ttl)), suspend(ttl / 2));
    assert_eq!(renewed, Some(ttl / 2 + ttl));
    tokio::join!(biased; in_time(held.lost()), async {
        suspend(ttl).await;
        assert!(!held.is_held());
    });
}

#[tokio::test]
async fn lock_of_a_paused_runtime_is_not_held_once_it_has_another_holder() {
    let cluster = Cluster::start(1).await;
    let keys = keys_of(&cluster.client());
    // Its tasks run only within `block_on`.
    let acquiring = tokio::task::spawn_blocking(move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        (runtime.block_on(lock(&keys, shortest_ttl())), runtime)
    });
    let (paused, runtime) = acquiring.await.unwrap();
    let next_holder = lock(&keys_of(&cluster.client()), long_ttl()).await;
    let are_held = (paused.is_held(), next_holder.is_held());
    runtime.shutdown_background();
    assert_eq!(are_held, (false, true));
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn token_with_only_key_rules_writes_and_locks_and_its_cache_recovers_from_a_denial() {
    let cluster = Cluster::start(1).await;
    let open = cluster.client();
    let with_role = async |role: RoleName| {
        let created = open
            .create_token([role], "test".parse::<TokenDescription>().unwrap(), None)
            .await;
        let builder = cluster.client_builder(0).token(created.unwrap().value.text.reveal());
        builder.build().unwrap()
    };
    let admin = with_role(RoleName::admin()).await;
    let set_rules = async |rules: &[KeyRule]| {
        let role = Role::new("app".parse().unwrap(), Vec::new()).unwrap();
        admin
            .put_role(role.with_key_rules(rules.to_vec()).unwrap())
            .await
            .unwrap();
    };
    let rules: [KeyRule; 2] = ["key-read default/job*", "key-write default/job*"].map(|it| it.parse().unwrap());
    set_rules(&rules).await;
    let client = with_role("app".parse().unwrap()).await;
    let enforce = SetEnforcement::Enforce {
        peer_network_is_private: true,
    };
    admin.set_enforcement(enforce).await.unwrap();

    let keys = keys_of(&client);
    assert_eq!(client.access_report().await.unwrap().value.key_rules, rules);
    let mut cache = keys.cache(prefix("jobs/")).await.unwrap();
    put(&keys, "jobs/a", "1").await;
    assert_eq!(leases(&admin).await.len(), 1, "the write has a request key");
    in_time(cache.changed()).await.unwrap();
    lock(&keys, long_ttl()).await.release().await.unwrap();
    let denied = Some(Reason::PermissionDenied);
    assert_eq!(reason(keys.put(name("other"), value("1")).await), denied);
    assert_eq!(reason(keys.get(&name("j")).await), denied);
    assert_eq!(reason(in_time(keys.lock(name("other"), long_ttl())).await), denied);
    assert_eq!(reason(in_time(keys.watch(name("other").into()).next()).await), denied);

    set_rules(&[]).await;
    assert_eq!(reason(in_time(cache.changed()).await), denied);
    assert_eq!(cache.entries().len(), 1);
    assert_eq!(reason(in_time(keys.cache(prefix("jobs/"))).await), denied);
    keys_of(&admin).delete(name("jobs/a")).await.unwrap();
    set_rules(&rules).await;
    in_time(cache.changed()).await.unwrap();
    assert_eq!((cache.entries(), cache.failure()), (Vec::new(), None));
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn example_prints_each_state_of_its_cache() {
    let cluster = Cluster::start(1).await;
    let finished = run_example("keys", &cluster.member(1).addresses().client.to_string()).await;
    let expected = "at first: 8080\ndeployed: 9090\nrolled back: 8080\ndeleted: no port\n";
    assert_eq!(finished.exited_with(0).stdout, expected);
}
