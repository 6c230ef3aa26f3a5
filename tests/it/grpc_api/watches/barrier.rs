//! A write that waits for its propagation reports exactly the watchers that have not acknowledged it.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::{StreamExt as _, stream};
use quorate_client::{Connector, Propagation, TcpConnector};
use quorate_model::{Availability, Propagate, Revision};
use quorate_proto::{
    registry::{event::Change, watch_response::Told},
    request::watch::{Open, WatchMessage},
};
use quorate_tests::{
    Cluster, Member, SETTLED_WITHIN, id, parts, registration, report_figure, service, watching::WatchStream,
};
use tokio::{
    task::JoinSet,
    time::{Instant, timeout},
};

use super::{
    raw_watch::{service_target, subscribe},
    watch_clients::client_address,
};

/// The instances that a watcher would choose from.
type KnownInstances = Arc<Mutex<BTreeSet<String>>>;

#[tokio::test]
async fn frozen_watcher_is_the_only_one_of_many_that_is_reported() {
    check_frozen_watcher(60).await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "a thousand streams; watches.rs has the command"]
async fn frozen_watcher_is_the_only_one_of_a_thousand_that_is_reported() {
    check_frozen_watcher(1_000).await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn member_that_is_cut_off_ends_its_streams_and_serves_its_last_state_to_new_ones() {
    let cluster = Cluster::start(2).await;
    let mut watch = subscribed(cluster.member(1), "plain").await;
    cluster.member(2).kill();
    let ending = async { while let Ok(Some(_)) = watch.next().await {} };
    timeout(SETTLED_WITHIN, ending).await.expect("the stream ends");

    let mut watch = subscribed(cluster.member(1), "plain").await;
    while !matches!(watch.next().await.unwrap().unwrap().told, Some(Told::Reset(_))) {}
}

async fn subscribed(member: &Member, client: &str) -> WatchStream {
    let connector: Arc<dyn Connector> = Arc::new(TcpConnector);
    let open = Open {
        client: Some(client.parse().expect("a name")),
        ..Open::default()
    };
    let first = [WatchMessage::Open(open), subscribe(1, service_target("web"), None)];
    let opened = WatchStream::open(&connector, &client_address(member), first).await;
    opened.expect("the member accepts the stream")
}

/// Behaves like a normal client: it applies an update, and then acknowledges it.
async fn acknowledge_updates(mut watch: WatchStream, known: KnownInstances) {
    while let Ok(Some(response)) = watch.next().await {
        let acknowledged = match response.told {
            Some(Told::Reset(reset)) => {
                assert!(!reset.more, "the state fits into one message");
                *known.lock().expect("no task has panicked") =
                    reset.instances.into_iter().map(|found| found.id).collect();
                reset.revision
            }
            Some(Told::Batch(batch)) => {
                let mut known = known.lock().expect("no task has panicked");
                for event in batch.events {
                    match event.change {
                        Some(Change::Put(found)) => known.insert(found.id),
                        Some(Change::Deleted(deleted)) => known.remove(&deleted.id),
                        Some(_) | None => false,
                    };
                }
                continue;
            }
            Some(Told::Progress(progress)) => progress.revision,
            Some(_) | None => continue,
        };
        watch.send(WatchMessage::Acknowledge {
            id: 1.try_into().expect("not 0"),
            revision: Revision::new(acknowledged),
        });
    }
}

async fn set(cluster: &Cluster, name: &str, availability: Availability, wait_ms: u64) -> Propagation {
    let client = cluster.client();
    let waiting = client.with_propagation(Propagate::from_ms(wait_ms).expect("the timeout is valid"));
    let response = waiting
        .set_availability(&service("web"), &id(name), None, availability)
        .await;
    response
        .expect("the write succeeds")
        .value
        .propagation
        .expect("the response reports the propagation")
}

async fn check_frozen_watcher(subscribers: usize) {
    let cluster = Cluster::start(3).await;
    for name in ["a", "b"] {
        let register = registration(parts(80));
        let registered = cluster.client().register(&service("web"), &id(name), register).await;
        registered.expect("the request is accepted");
    }
    let members = cluster.members();
    let opening = stream::iter(1..subscribers).map(|number| {
        let member = &members[number % members.len()];
        async move { subscribed(member, &format!("subscriber-{number}")).await }
    });
    let watches: Vec<WatchStream> = opening.buffer_unordered(50).collect().await;
    let frozen = subscribed(&members[0], "frozen").await;
    let mut tasks = JoinSet::new();
    let known: Vec<KnownInstances> = watches
        .into_iter()
        .map(|watch| {
            let known = KnownInstances::default();
            tasks.spawn(acknowledge_updates(watch, Arc::clone(&known)));
            known
        })
        .collect();

    let propagation = set(&cluster, "a", Availability::Draining, 4_000).await;
    let reported: Vec<String> = propagation
        .laggards
        .iter()
        .map(|laggard| format!("{laggard:?}"))
        .collect();
    assert_eq!(propagation.laggard_count, 1, "{reported:?}");
    let session = propagation.laggards[0]
        .session
        .as_ref()
        .expect("the laggard is a session");
    assert_eq!(
        session.client.as_ref().map(ToString::to_string).as_deref(),
        Some("frozen")
    );
    assert_eq!(propagation.acknowledged_count as usize, subscribers - 1);

    // A watcher that has left is not waited for.
    frozen.close(Duration::from_secs(5)).await;
    let began = Instant::now();
    let propagation = set(&cluster, "b", Availability::Draining, 60_000).await;
    // Checked before any other task has time to run.
    let still: usize = known
        .iter()
        .filter(|known| known.lock().expect("no task has panicked").contains("b"))
        .count();
    report_figure(format_args!(
        "a drain was propagated to {} watchers in {:?}",
        propagation.acknowledged_count,
        began.elapsed()
    ));
    assert_eq!(
        (propagation.laggards.len(), propagation.laggard_count, still),
        (0, 0, 0)
    );
    assert_eq!(propagation.acknowledged_count as usize, subscribers - 1);
}
