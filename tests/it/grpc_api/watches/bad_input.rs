//! Invalid requests of watchers, and a watcher that does not read: other clients are not affected.

use std::time::Duration;

use quorate_client::Write;
use quorate_model::{Filter, Metadata, Revision, WatchScope, WatchTarget, limits};
use quorate_proto::{
    registry::{self as pb, ResetReason, watch_request, watch_response::Told},
    request::watch::WatchMessage,
};
use quorate_tests::{
    Cluster, READY_WITHIN, SETTLED_WITHIN, ensure, eventually, id, parts, registration, report_figure, service,
};
use tokio::{task::JoinSet, time::timeout};
use tonic::Code;

use super::raw_watch::{RawWatch, service_target, subscribe, watch_status};
use crate::grpc_api::wire;

/// Instances that are written repeatedly, each with this amount of metadata.
const INSTANCES: usize = 100;
const METADATA_LEN: usize = 7_000;

/// How often all of them are written: in total more than any connection buffers.
const ROUNDS: u64 = 25;

/// A state with this many times as many instances takes a while to be sent: more than any connection buffers, too.
const LARGE_PARTS: usize = 20;

/// The most that a member may buffer for a watcher that does not read: the initial state, and a little more.
const WAITING_BYTES_MAX: u64 = 8 << 20;

async fn register(cluster: &Cluster, of: &str, name: &str) -> (u64, u64) {
    let written = cluster
        .client()
        .register(&service(of), &id(name), registration(parts(80)))
        .await
        .unwrap();
    (written.header.epoch.get(), written.header.revision.get())
}

#[tokio::test]
async fn resuming_from_an_impossible_revision_is_answered_with_a_reset_and_its_reason() {
    let cluster = Cluster::start(3).await;
    let (epoch, revision) = register(&cluster, "s", "one").await;
    let cases = [
        ((epoch, revision + 1_000_000), ResetReason::Ahead),
        ((epoch, u64::MAX), ResetReason::Ahead),
        ((epoch + 1, revision), ResetReason::Epoch),
        ((epoch.wrapping_add(7), u64::MAX), ResetReason::Epoch),
    ];
    for member in cluster.members() {
        for (from, reason) in cases {
            let mut watch = RawWatch::open(member, vec![subscribe(1, service_target("s"), Some(from))]).await;
            let reset = watch.next_reset(1).await;
            assert_eq!((reset.reason(), reset.epoch), (reason, epoch), "{from:?}");
            assert!(reset.revision >= revision);
            assert_eq!(reset.instances.len(), 1);
        }
    }
    // After the reset, the subscription continues normally.
    let ahead = Some((epoch, revision + 1_000_000));
    let mut watch = RawWatch::open(cluster.member(1), vec![subscribe(1, service_target("s"), ahead)]).await;
    watch.next_reset(1).await;
    register(&cluster, "s", "two").await;
    assert_eq!(watch.next_put_ids(1).await, ["two"]);
}

#[tokio::test]
async fn unknown_namespace_is_empty_until_an_instance_is_registered() {
    let cluster = Cluster::start(1).await;
    let watched = WatchTarget {
        scope: WatchScope::Namespace("nowhere".parse().unwrap()),
        filter: Filter::default(),
    };
    let mut watch = RawWatch::open(cluster.member(1), vec![subscribe(1, watched, None)]).await;
    let reset = watch.next_reset(1).await;
    assert_eq!(
        (reset.reason(), reset.instances.len(), reset.more),
        (ResetReason::New, 0, false)
    );
    register(&cluster, "s", "elsewhere").await;
    let builder = cluster.client_builder(0).namespace("nowhere".parse().unwrap());
    let client = builder.build().unwrap();
    client
        .register(&service("s"), &id("first"), registration(parts(80)))
        .await
        .unwrap();
    assert_eq!(watch.next_put_ids(1).await, ["first"]);
}

#[tokio::test]
async fn invalid_subscription_ends_and_the_others_continue() {
    let cluster = Cluster::start(1).await;
    let mut watch = RawWatch::open(cluster.member(1), vec![subscribe(1, service_target("s"), None)]).await;
    assert_eq!(watch.next_reset(1).await.reason(), ResetReason::New);

    let unfit = |subscription_id, filter| pb::WatchRequest {
        request: Some(watch_request::Request::Subscribe(watch_request::Subscribe {
            subscription_id,
            scope: Some(watch_request::subscribe::Scope::Service("s".to_owned())),
            filter: Some(filter),
            ..watch_request::Subscribe::default()
        })),
    };
    let bad = [
        pb::WatchFilter {
            version: "^not a version".to_owned(),
            ..pb::WatchFilter::default()
        },
        pb::WatchFilter {
            selectors: vec!["=x".to_owned()],
            ..pb::WatchFilter::default()
        },
        pb::WatchFilter {
            port: 70_000,
            ..pb::WatchFilter::default()
        },
    ];
    for (filter, id) in bad.into_iter().zip(2..) {
        watch.stream.send_raw(unfit(id, filter));
        let ended = ended(watch.next_update_of(id).await);
        assert_eq!(ended.reason, "INVALID_ARGUMENT", "{ended:?}");
        assert!(ended.message.contains("filter"), "{ended:?}");
    }
    // A subscription without a scope.
    watch.stream.send_raw(pb::WatchRequest {
        request: Some(watch_request::Request::Subscribe(watch_request::Subscribe {
            subscription_id: 9,
            ..watch_request::Subscribe::default()
        })),
    });
    assert_eq!(ended(watch.next_update_of(9).await).reason, "INVALID_ARGUMENT");

    register(&cluster, "other", "unseen").await;
    register(&cluster, "s", "one").await;
    assert_eq!(watch.next_put_ids(1).await, ["one"]);
}

#[tokio::test]
async fn subscription_id_that_is_in_use_ends_the_stream() {
    let cluster = Cluster::start(1).await;
    let mut watch = RawWatch::open(cluster.member(1), vec![subscribe(1, service_target("s"), None)]).await;
    assert_eq!(watch.next_reset(1).await.reason(), ResetReason::New);
    watch.stream.send(subscribe(1, service_target("other"), None));
    let status = stream_error(&mut watch).await;
    assert_eq!(wire::reason(&status), "INVALID_ARGUMENT");
    assert!(status.message().contains("subscription 1"), "{status:?}");
}

/// The error that ends a stream.
async fn stream_error(watch: &mut RawWatch) -> tonic::Status {
    loop {
        match watch.next_response().await {
            Ok(Some(_)) => {}
            Ok(None) => panic!("the stream ended without an error"),
            Err(status) => return status,
        }
    }
}

fn ended(update: Told) -> pb::watch_response::Ended {
    let Told::Ended(ended) = update else {
        panic!("not an end: {update:?}");
    };
    ended
}

#[tokio::test]
async fn subscription_over_the_limit_is_rejected_and_the_others_continue() {
    let cluster = Cluster::start(1).await;
    let most = limits::SUBSCRIPTIONS_PER_STREAM_MAX as u64;
    let subscriptions = (1..=most + 1).map(|id| subscribe(id, service_target(&format!("s-{id}")), None));
    let mut watch = RawWatch::open(cluster.member(1), subscriptions.collect()).await;
    let (mut begun, mut refused) = (0, Vec::new());
    while begun < most || refused.is_empty() {
        match watch.next_update().await {
            (_, Told::Reset(_)) => begun += 1,
            (id, Told::Ended(ended)) => refused.push((id, ended.reason)),
            (_, _) => {}
        }
    }
    assert_eq!((begun, refused), (most, vec![(most + 1, "LIMIT_EXCEEDED".to_owned())]));
    for last in [1, most] {
        register(&cluster, &format!("s-{last}"), "one").await;
        assert_eq!(watch.next_put_ids(last).await, ["one"]);
    }
    // When a subscription ends, another one can begin.
    watch.stream.send(WatchMessage::Unsubscribe(7.try_into().unwrap()));
    assert_eq!(ended(watch.next_update_of(7).await).reason, "");
    watch.stream.send(subscribe(most + 1, service_target("late"), None));
    assert_eq!(watch.next_reset(most + 1).await.reason(), ResetReason::New);
}

#[tokio::test]
async fn acknowledging_a_revision_that_was_not_sent_ends_the_stream() {
    let cluster = Cluster::start(1).await;
    let mut watch = RawWatch::open(cluster.member(1), vec![subscribe(1, service_target("s"), None)]).await;
    let reset = watch.next_reset(1).await;
    let acknowledge = |revision| WatchMessage::Acknowledge {
        id: 1.try_into().unwrap(),
        revision: Revision::new(revision),
    };
    watch.stream.send(acknowledge(reset.revision));
    register(&cluster, "s", "one").await;
    assert_eq!(watch.next_put_ids(1).await, ["one"]);
    watch.stream.send(acknowledge(reset.revision + 1_000));
    let status = stream_error(&mut watch).await;
    assert_eq!(
        (status.code(), wire::reason(&status)),
        (Code::InvalidArgument, "INVALID_ARGUMENT")
    );
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn watcher_that_does_not_read_affects_no_other_and_gets_a_reset_when_it_reads_again() {
    let cluster = Cluster::start_with(1, "watch_ring_bytes_max = 12582912\n").await;
    let member = cluster.member(1);
    let mut stalled = RawWatch::open(member, vec![subscribe(1, service_target("large"), None)]).await;
    let mut other = RawWatch::open(member, vec![subscribe(1, service_target("large"), None)]).await;
    assert_eq!(stalled.next_reset(1).await.reason(), ResetReason::New);
    assert_eq!(other.next_reset(1).await.reason(), ResetReason::New);

    let mut reading = JoinSet::new();
    reading.spawn(async move {
        let mut changes = 0;
        loop {
            let update = other.next_update_of(1).await;
            let Told::Batch(batch) = update else {
                panic!("a watcher that reads receives only changes: {update:?}");
            };
            changes += batch.events.len();
            if changes == INSTANCES * usize::try_from(ROUNDS).unwrap() {
                return changes;
            }
        }
    });
    let mut most_waiting = 0;
    for round in 0..ROUNDS {
        for outcome in cluster.client().write_batch(writes(0, round)).await {
            outcome.unwrap();
        }
        most_waiting = most_waiting.max(watch_status(member).await.waiting_bytes);
    }
    let read = timeout(SETTLED_WITHIN, reading.join_next()).await;
    let changes = read
        .expect("a watcher that reads receives everything in time")
        .unwrap()
        .unwrap();
    let held = watch_status(member).await;
    report_figure(format_args!(
        "{changes} changes for a watcher that reads; {most_waiting} bytes buffered for one that does not; {} bytes of history",
        held.kept_bytes
    ));
    assert!(most_waiting <= WAITING_BYTES_MAX, "{most_waiting} bytes are buffered");
    assert!(held.kept_bytes <= 12 << 20, "{} bytes of history", held.kept_bytes);

    // When it reads again, it receives the buffered updates, and then a reset because it was too slow.
    let reset = loop {
        let update = stalled.next_update_of(1).await;
        if let Told::Reset(reset) = update {
            break reset;
        }
        assert!(matches!(update, Told::Batch(_)), "{update:?}");
    };
    assert_eq!(reset.reason(), ResetReason::Slow);
    let mut shown = reset.instances.len();
    let mut more = reset.more;
    while more {
        let part = stalled.next_reset(1).await;
        shown += part.instances.len();
        more = part.more;
    }
    assert_eq!(shown, INSTANCES);
    register(&cluster, "large", "last").await;
    assert_eq!(stalled.next_put_ids(1).await, ["last"]);
    eventually(READY_WITHIN, "no bytes are buffered any more", async || {
        let waiting = watch_status(member).await.waiting_bytes;
        ensure(waiting == 0, format!("{waiting} bytes"))
    })
    .await;
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn rest_of_a_state_is_not_sent_after_an_unsubscribe() {
    let cluster = Cluster::start(1).await;
    for part in 0..LARGE_PARTS {
        for outcome in cluster.client().write_batch(writes(part * INSTANCES, 0)).await {
            outcome.unwrap();
        }
    }
    let mut watch = RawWatch::open(cluster.member(1), vec![subscribe(1, service_target("large"), None)]).await;
    assert!(watch.next_reset(1).await.more);
    watch.stream.send(WatchMessage::Unsubscribe(1.try_into().unwrap()));
    let ended = loop {
        let update = watch.next_update_of(1).await;
        let Told::Reset(part) = &update else {
            break ended(update);
        };
        assert!(part.more, "the whole state was sent");
    };
    assert_eq!(ended.reason, "");
}

/// Writes [`INSTANCES`] instances, which exist already or not, with new metadata.
fn writes(first: usize, round: u64) -> Vec<Write> {
    let writes = (first..first + INSTANCES).map(|number| {
        let mut parts = parts(80);
        let filling = |part: usize| (format!("filling-{part}"), "x".repeat(METADATA_LEN / 8));
        let metadata = (0..8).map(filling).chain([("round".to_owned(), round.to_string())]);
        parts.metadata = Metadata::parse(metadata).unwrap();
        Write::register(service("large"), id(&format!("large-{number}")), registration(parts))
    });
    writes.collect()
}

#[tokio::test]
async fn watcher_is_removed_when_its_connection_ends() {
    let cluster = Cluster::start(1).await;
    let member = cluster.member(1);
    let watches = futures::future::join_all(
        (0..20).map(|_| RawWatch::open(member, vec![subscribe(1, service_target("s"), None)])),
    );
    let watches = watches.await;
    let seen = watch_status(member).await;
    assert_eq!((seen.sessions, seen.subscriptions, seen.topics), (20, 20, 1));
    for (number, watch) in watches.into_iter().enumerate() {
        if number % 2 == 0 {
            watch.stream.close(Duration::from_secs(1)).await;
        }
    }
    eventually(READY_WITHIN, "the member has no watchers any more", async || {
        let seen = watch_status(member).await;
        let left = (seen.sessions, seen.subscriptions, seen.topics);
        ensure(left == (0, 0, 0), format!("{left:?}"))
    })
    .await;
}
