//! A change wakes only clients that watch it.

use futures::{StreamExt as _, stream};
use quorate_client::Write;
use quorate_proto::registry::{ResetReason, watch_response::Told};
use quorate_tests::{Cluster, id, parts, registration, report_figure, service};

use super::raw_watch::{RawWatch, service_target, subscribe, watch_status};

/// Writes in one request.
const WRITES: u64 = 100;

#[tokio::test]
async fn hundred_watchers_are_not_woken_by_a_thousand_changes_of_another_service() {
    check_wakeups(100, 1_000).await;
}

#[tokio::test]
#[ignore = "ten thousand writes and a thousand streams; watches.rs has the command"]
async fn thousand_watchers_are_not_woken_by_ten_thousand_changes_of_another_service() {
    check_wakeups(1_000, 10_000).await;
}

async fn check_wakeups(watchers: usize, writes: u64) {
    let cluster = Cluster::start(1).await;
    let member = cluster.member(1);
    let opening = stream::iter(0..watchers).map(|_| async {
        let mut watch = RawWatch::open(member, vec![subscribe(1, service_target("a"), None)]).await;
        assert_eq!(watch.next_reset(1).await.reason(), ResetReason::New);
        watch
    });
    let mut raw_watches: Vec<RawWatch> = opening.buffer_unordered(50).collect().await;
    let before = watch_status(member).await;
    assert_eq!((before.sessions, before.topics), (watchers as u64, 1));
    for first in (0..writes).step_by(usize::try_from(WRITES).unwrap()) {
        let batch = (first..first + WRITES).map(|number| {
            let name = id(&format!("b-{}", number % 500));
            let port = u16::try_from(1 + number % 60_000).unwrap();
            Write::register(service("b"), name, registration(parts(port)))
        });
        for outcome in cluster.client().write_batch(batch.collect()).await {
            outcome.unwrap();
        }
    }
    let after = watch_status(member).await;
    report_figure(format_args!(
        "{} changes woke {} of {watchers} watchers; {} filters were evaluated, and {} updates encoded",
        after.changes - before.changes,
        after.wakes - before.wakes,
        after.evaluations - before.evaluations,
        after.encodes - before.encodes
    ));
    assert!(after.changes >= before.changes + writes);
    assert_eq!(
        after.wakes, before.wakes,
        "a watcher was woken by a change that it does not watch"
    );
    assert_eq!((after.evaluations, after.encodes), (before.evaluations, before.encodes));

    // A change that they watch wakes all of them, and is evaluated and encoded once.
    cluster
        .client()
        .register(&service("a"), &id("one"), registration(parts(80)))
        .await
        .unwrap();
    for watch in &mut raw_watches {
        assert!(matches!(watch.next_update_of(1).await, Told::Batch(_)));
    }
    let last = watch_status(member).await;
    assert_eq!(last.wakes - after.wakes, watchers as u64);
    assert_eq!(
        (last.evaluations - after.evaluations, last.encodes - after.encodes),
        (1, 1)
    );
}
