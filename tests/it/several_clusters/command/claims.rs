//! Several processes under one name.

use std::time::Duration;

use quorate_model::{CopyChange, Filter, InstanceSpec, Origin, Weight};
use quorate_proto::registry::{
    WatchRequest,
    watch_request::{self, subscribe},
};
use quorate_tests::{Cluster, Loopback, Process, SETTLED_WITHIN, ensure, eventually, id, parts, service};
use rustix::process::Signal;
use tokio::time::{sleep, timeout};

use super::{instances, metric, origin, pull, register, start, stop, wait_for_instances, wait_for_metric, words};
use crate::grpc_api::wire::Api;

#[tokio::test]
async fn second_source_under_one_name_is_refused() {
    let (source, other, target) = tokio::join!(
        Box::pin(Cluster::start(1)),
        Box::pin(Cluster::start(1)),
        Box::pin(Cluster::start(1))
    );
    register(&source.client(), "web/1", 80).await;
    register(&other.client(), "web/2", 80).await;
    let _first = start(&target, "first", &pull(&source, &target), 1).await;
    let loopback = Loopback::claim();
    let listener = loopback.port(9000);
    let line = format!("{} --listen={listener}", pull(&other, &target));
    let second = Process::start(target.files(), "second", words(&line));
    wait_for_metric(listener, "refused", 1).await;
    assert_eq!(metric(listener, "current").await, 0);
    assert!(
        second.log().contains("a mirror from another source"),
        "{}",
        second.log()
    );
    assert_eq!(instances(&target.client()).await, "web/east.1:80");
}

#[tokio::test]
#[ignore = "long: mirrors"]
async fn spare_replaces_a_paused_or_stopped_process_and_drains_still_wait() {
    let (source, target) = tokio::join!(Cluster::start(1), Cluster::start(1));
    let (from, to, loopback) = (source.client(), target.client(), Loopback::claim());
    let (one, two, line) = (loopback.port(9000), loopback.port(9001), pull(&source, &target));
    register(&from, "web/1", 80).await;
    let mut first = start(&target, "first", &format!("{line} --listen={one}"), 1).await;
    let mut second = start(&target, "second", &format!("{line} --listen={two}"), 1).await;
    wait_for_metric(one, "spare", 1).await;
    wait_for_metric(one, "current", 1).await;

    second.signal(Signal::STOP);
    wait_for_metric(one, "spare", 0).await;
    for port in [81, 82] {
        register(&from, "web/1", port).await;
    }
    wait_for_instances(&to, "web/east.1:82").await;
    wait_for_metric(one, "current", 1).await;
    assert_eq!(origin(&target).await["suspect"], 0);
    second.signal(Signal::CONT);
    wait_for_metric(two, "spare", 1).await;
    assert_eq!(metric(two, "writes_total").await, 0);

    first.signal(Signal::TERM);
    source
        .run_ok(&["drain", "web", "--id=1", "--wait", "--wait-timeout=25s"])
        .await;
    assert_eq!(instances(&to).await, "");
    wait_for_metric(two, "spare", 0).await;
    stop(second).await;
}

#[tokio::test]
#[ignore = "long: mirrors"]
async fn refused_process_leaves_a_vacant_name_to_the_first_source() {
    let (source, other, target) = tokio::join!(
        Box::pin(Cluster::start(1)),
        Box::pin(Cluster::start(1)),
        Box::pin(Cluster::start(1))
    );
    register(&source.client(), "web/1", 80).await;
    register(&other.client(), "web/2", 80).await;
    let first = start(&target, "first", &pull(&source, &target), 1).await;
    let loopback = Loopback::claim();
    let listener = loopback.port(9000);
    let line = format!("{} --listen={listener}", pull(&other, &target));
    let _second = Process::start(target.files(), "second", words(&line));
    wait_for_metric(listener, "refused", 1).await;
    stop(first).await;
    target.run_ok(&["mirror", "run", "east", "--remove"]).await;

    // The refused process asks for the claim each second.
    sleep(Duration::from_secs(3)).await;
    assert_eq!(metric(listener, "refused").await, 1);
    other.run_ok(&["drain", "web", "--id=2", "--wait"]).await;
    let _again = start(&target, "again", &pull(&source, &target), 1).await;
    assert_eq!(instances(&target.client()).await, "web/east.1:80");
}

#[tokio::test]
#[ignore = "long: mirrors"]
async fn wrong_source_leaves_a_suspect_copy_to_the_first_source() {
    let (source, other, target) = tokio::join!(
        Box::pin(Cluster::start(1)),
        Box::pin(Cluster::start(1)),
        Box::pin(Cluster::start(1))
    );
    register(&source.client(), "web/1", 80).await;
    register(&other.client(), "web/1", 81).await;
    stop(start(&target, "first", &pull(&source, &target), 1).await).await;
    eventually(SETTLED_WITHIN, "the copy is suspect", async || {
        let found = origin(&target).await;
        ensure(found["suspect"] == 1, found.to_string())
    })
    .await;
    let loopback = Loopback::claim();
    let listener = loopback.port(9000);
    let line = format!("{} --listen={listener}", pull(&other, &target));
    let _second = Process::start(target.files(), "second", words(&line));
    wait_for_metric(listener, "refused", 1).await;
    let _again = start(&target, "again", &pull(&source, &target), 1).await;
    assert_eq!(metric(listener, "writes_total").await, 0);
    assert_eq!(instances(&target.client()).await, "web/east.1:80");
}

#[tokio::test]
#[ignore = "long: mirrors"]
async fn drain_names_a_stopped_mirror_until_it_returns_is_dismissed_or_removes_its_copies() {
    let (source, target, other) = tokio::join!(
        Box::pin(Cluster::start(3)),
        Box::pin(Cluster::start(1)),
        Box::pin(Cluster::start(1))
    );
    register(&source.client(), "web/1", 80).await;
    let line = pull(&source, &target);
    let _same_name = start(&other, "other", &pull(&source, &other), 1).await;
    let drain = |timeout| ["drain", "web", "--id=1", "--wait", "--wait-timeout", timeout];
    stop(start(&target, "first", &line, 1).await).await;
    let output = source.run(&drain("5s")).await.exited_with(4).stdout;
    for expected in ["1 laggard,", "mirror east", "is stopped or disconnected"] {
        assert!(output.contains(expected), "{output}");
    }
    let label = output
        .split([' ', '`'])
        .find(|word| word.starts_with("mirror-"))
        .unwrap();
    source.run_ok(&["xds", "dismiss", "--address", label]).await;
    source.run_ok(&drain("25s")).await;

    let second = start(&target, "second", &line, 0).await;
    source.run_ok(&drain("25s")).await;
    stop(second).await;
    source.run(&drain("1s")).await.exited_with(4);
    quorate_tests::run(words(&format!("{line} --remove")))
        .await
        .exited_with(0);
    source.run_ok(&drain("25s")).await;
}

/// Writes a copy of `web/1` with the port 80 without a claim, as version 0.3.0 does. No source has its weight.
async fn write_unclaimed_copy(target: &Cluster) {
    let east = Origin::new("east".parse().unwrap(), false);
    let spec = east.copy_spec(&InstanceSpec::new(parts(80)).unwrap(), Weight::new(7));
    let change = CopyChange::put(service("web"), east.copy_id(&id("1")), spec.unwrap());
    target.client().write_copies(&east, vec![change]).await.unwrap();
}

#[tokio::test]
#[ignore = "long: mirrors"]
async fn live_copies_without_a_claim_refuse_a_wrong_source_and_admit_their_own() {
    let (source, other, target) = tokio::join!(
        Box::pin(Cluster::start(1)),
        Box::pin(Cluster::start(1)),
        Box::pin(Cluster::start(1))
    );
    register(&source.client(), "web/1", 80).await;
    register(&other.client(), "web/1", 81).await;
    write_unclaimed_copy(&target).await;
    let loopback = Loopback::claim();
    let listener = loopback.port(9000);
    let line = format!("{} --listen={listener}", pull(&other, &target));
    let _wrong = Process::start(target.files(), "wrong", words(&line));
    wait_for_metric(listener, "refused", 1).await;
    let upgraded = start(&target, "upgraded", &pull(&source, &target), 1).await;
    assert!(!upgraded.log().contains("another source"), "{}", upgraded.log());
    assert_eq!(metric(listener, "writes_total").await, 0);
}

#[tokio::test]
#[ignore = "long: mirrors"]
async fn upgraded_mirror_whose_instances_were_replaced_takes_over_when_the_copies_are_suspect() {
    let (source, target) = tokio::join!(Cluster::start(1), Cluster::start(1));
    register(&source.client(), "web/2", 81).await;
    write_unclaimed_copy(&target).await;
    let _mirror = Process::start(target.files(), "upgraded", words(&pull(&source, &target)));
    wait_for_instances(&target.client(), "web/east.2:81").await;
}

#[tokio::test]
#[ignore = "long: mirrors"]
async fn drain_names_a_mirror_whose_member_crashed_right_after_its_first_instances() {
    for count in [1, 3] {
        let source = Cluster::start(count).await;
        register(&source.client(), "web/1", 80).await;
        source.converge(SETTLED_WITHIN).await;
        let member = source.member(count);
        let watch = member.client().watch_namespace(Filter::default());
        let mut watcher = watch.for_mirror(7_u64.try_into().ok(), None).open();
        watcher.next().await.unwrap();
        member.kill();
        drop(watcher);
        if count == 1 {
            member.start();
            member.wait_ready().await;
        } else {
            source.run_ok(&["member", "remove", &member.id().to_string()]).await;
        }
        let drain = ["drain", "web", "--id=1", "--wait", "--wait-timeout=5s"];
        // Right after a removal, a barrier may name only the removed member.
        eventually(SETTLED_WITHIN, "the drain names the mirror", async || {
            let output = source.run(&drain).await.exited_with(4).stdout;
            ensure(output.contains("mirror-000000"), format!("{count} members: {output}"))
        })
        .await;
    }
}

#[tokio::test]
#[ignore = "long: mirrors"]
async fn member_that_cannot_record_a_new_mirror_refuses_it_with_the_cause() {
    let source = Cluster::start(1).await;
    std::fs::create_dir(source.member(1).data().join("snapshots/xds-rosters")).unwrap();
    let request = Some(watch_request::Request::Subscribe(watch_request::Subscribe {
        subscription_id: 1,
        scope: Some(subscribe::Scope::All(subscribe::All {})),
        mirror_id: 7,
        ..Default::default()
    }));
    let api = Api::of(source.member(1)).await;
    let mut updates = api.watch(futures::stream::iter([WatchRequest { request }])).await;
    let _opened = updates.message().await.unwrap();
    let first = format!("{:?}", timeout(SETTLED_WITHIN, updates.message()).await);
    assert!(
        first.contains("NOT_READY") && first.contains("cannot record the mirror"),
        "{first}"
    );
}
