//! Invalid requests of watchers, and a subscription that ends while its state is sent.

use quorate_client::Write;
use quorate_model::Metadata;
use quorate_proto::{
    registry::{self as pb, ResetReason, watch_request, watch_response::Told},
    request::watch::WatchMessage,
};
use quorate_tests::{Cluster, id, parts, registration, service};

use super::raw_watch::{RawWatch, service_target, subscribe};
use crate::grpc_api::wire;

/// Instances in one batch, each with this amount of metadata.
const INSTANCES: usize = 100;
const METADATA_LEN: usize = 7_000;

/// A state with this many times as many instances takes a while to be sent: more than any connection buffers, too.
const LARGE_PARTS: usize = 20;

async fn register(cluster: &Cluster, of: &str, name: &str) -> (u64, u64) {
    let written = cluster
        .client()
        .register(&service(of), &id(name), registration(parts(80)))
        .await
        .unwrap();
    (written.header.epoch.get(), written.header.revision.get())
}

#[tokio::test]
#[ignore = "long: processes"]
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
#[ignore = "long: processes"]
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
#[ignore = "long: processes"]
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
#[ignore = "long: clusters"]
async fn rest_of_a_state_is_not_sent_after_an_unsubscribe() {
    let cluster = Cluster::start(1).await;
    for part in 0..LARGE_PARTS {
        for outcome in cluster.client().write_batch(writes(part * INSTANCES)).await {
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

/// Writes [`INSTANCES`] instances with long metadata.
fn writes(first: usize) -> Vec<Write> {
    let writes = (first..first + INSTANCES).map(|number| {
        let mut parts = parts(80);
        let filling = |part: usize| (format!("filling-{part}"), "x".repeat(METADATA_LEN / 8));
        parts.metadata = Metadata::parse((0..8).map(filling)).unwrap();
        Write::register(service("large"), id(&format!("large-{number}")), registration(parts))
    });
    writes.collect()
}
