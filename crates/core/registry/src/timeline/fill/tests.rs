//! Tests with stores in memory and simulated time.

use std::{collections::BTreeMap, ops::ControlFlow};

use parking_lot::Mutex;
use quorate_model::{ClusterId, Epoch};
use quorate_timeline::{Category, Event, Kind, MemoryFiles, Record, Retention, Scan, Selection, Subject};
use tokio::runtime::Handle;

use super::*;
use crate::testing::TokioClock;

/// Members 1 to 3. Those without a store fail as an older version does.
#[derive(Default)]
struct FakePeers {
    stores: Mutex<BTreeMap<u64, Store>>,
    requests: Mutex<Vec<(u64, TimelineRange)>>,
}

impl Peers for Arc<FakePeers> {
    fn ids(&self) -> Vec<MemberId> {
        (1..=3_u64).map(|id| id.try_into().unwrap()).collect()
    }

    fn page(&self, member: MemberId, range: TimelineRange) -> BoxFuture<'_, Result<Bytes, String>> {
        self.requests.lock().push((member.get(), range));
        let store = self.stores.lock().get(&member.get()).cloned();
        Box::pin(async move {
            match store {
                Some(store) => Ok(export(&store, range).await),
                None => Err("unimplemented".to_owned()),
            }
        })
    }
}

fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    Tasks::new(Handle::current()).spawn("test", TaskPolicy::Expendable, task);
}

/// A store that covers `first..=last`, with `count` events of 1 KB in the last revision.
async fn store(first: u64, last: u64, count: usize) -> Store {
    let store = Store::new(
        Arc::new(MemoryFiles::default()),
        Retention::default(),
        Arc::new(TokioClock::default()),
    );
    store.set_cluster(ClusterId::new(1), Epoch::new(1));
    spawn(store.clone().run_writer());
    spawn(store.clone().run_reader());
    let event = |number: usize| {
        Event::new(
            Subject::Cluster,
            Category::Member,
            Kind::Added,
            format!("{number:01000}"),
        )
    };
    let record = Record {
        revision: Revision::new(last),
        at_ms: 1,
        events: (0..count).map(event).collect(),
        ..Record::default()
    };
    store.append(Revision::new(first), Revision::new(last), &[record]);
    assert!(store.flush().await);
    store
}

fn fill(store: &Store, stores: impl IntoIterator<Item = (u64, Store)>) -> Arc<FakePeers> {
    let peers = Arc::new(FakePeers::default());
    peers.stores.lock().extend(stores);
    let filler = Filler {
        store: store.clone(),
        peers: Arc::clone(&peers),
        fetched_bytes: Counter::default(),
    };
    spawn(filler.run());
    peers
}

/// Waits until nothing is missing, and returns the revision of each event.
async fn filled(store: &Store) -> Vec<u64> {
    let end = Instant::now() + RETRY_FAILED_MAX * 2;
    while !store.missing().is_empty() {
        assert!(Instant::now() < end, "{:?}", store.missing());
        sleep(PAUSE_MIN).await;
    }
    let mut revisions = Vec::new();
    let visit = |position: Position, _: &Record, _: Event| {
        revisions.push(position.revision.get());
        ControlFlow::Continue(())
    };
    assert_eq!(store.scan(&Scan::new(Selection::All), visit).await.rest, None);
    revisions
}

#[tokio::test(start_paused = true)]
async fn new_member_combines_the_parts_of_its_peers_newest_first_and_skips_an_older_version() {
    let own = store(100_000, 100_000, 1).await;
    let peers = fill(&own, [(2, store(0, 500, 1).await), (3, store(501, 99_999, 2).await)]);
    assert_eq!(filled(&own).await, [500, 99_999, 99_999, 100_000]);
    let requests = peers.requests.lock();
    assert_eq!(requests[0].1.first.get(), 100_000 - WINDOW_MIN);
    assert!(
        requests.iter().rev().is_sorted_by_key(|(_, range)| range.last),
        "{requests:?}"
    );
    assert_eq!(requests.iter().filter(|(member, _)| *member == 1).count(), 1);
}

#[tokio::test(start_paused = true)]
async fn large_entry_arrives_in_pages_at_a_limited_rate() {
    let own = store(8, 8, 1).await;
    let peers = fill(&own, [(1, store(0, 7, 2_500).await)]);
    let started = Instant::now();
    assert_eq!(filled(&own).await.len(), 2_501);
    let before_last_page = u64::from(peers.requests.lock().last().unwrap().1.first_index);
    assert!(before_last_page > 0);
    let pauses = Duration::from_micros(before_last_page * 1_000 / BYTES_PER_MICROSECOND);
    assert!(started.elapsed() >= CHECK_INTERVAL + pauses);
}

#[tokio::test(start_paused = true)]
async fn unfillable_gap_costs_few_requests_and_does_not_delay_a_new_gap() {
    const FIRST: u64 = 1 << 30;
    let (own, other) = (store(FIRST, FIRST, 1).await, store(FIRST, FIRST + 5, 1).await);
    let peers = fill(&own, (1..=3).map(|id| (id, other.clone())));
    sleep(Duration::from_secs(100)).await;
    // Nine passes with ten windows, for three members.
    assert_eq!(peers.requests.lock().len(), 270);
    own.append(Revision::new(FIRST + 6), Revision::new(FIRST + 6), &[]);
    assert_eq!(own.stats().gaps, 1);
    sleep(CHECK_INTERVAL * 2).await;
    assert_eq!(own.stats().gaps, 0);
}

#[tokio::test(start_paused = true)]
async fn gap_is_filled_soon_after_a_peer_returns() {
    let (own, other) = (store(8, 8, 1).await, store(0, 7, 1).await);
    let peers = fill(&own, []);
    sleep(Duration::from_secs(100)).await;
    peers.stores.lock().insert(3, other);
    assert_eq!(filled(&own).await, [7, 8]);
}

#[tokio::test(start_paused = true)]
async fn exports_above_the_limit_are_refused_until_others_end() {
    let exporter = Exporter {
        store: store(0, 7, 1).await,
        tasks: Tasks::new(Handle::current()),
        permits: Arc::new(Semaphore::new(1)),
    };
    let range = TimelineRange {
        first: Revision::ZERO,
        first_index: 0,
        last: Revision::new(7),
    };
    let running = exporter.export(range);
    assert_eq!(exporter.export(range).await, None);
    let page = running.await.unwrap();
    assert_eq!(exporter.export(range).await, Some(page));
}
