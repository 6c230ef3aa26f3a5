//! Several processes under one name.

use quorate_model::{CopyChange, InstanceSpec, Origin, Weight};
use quorate_tests::{Cluster, Loopback, Process, id, parts, service};
use rustix::process::Signal;

use super::{instances, metric, origin, pull, register, start, stop, wait_for_instances, wait_for_metric, words};

#[tokio::test]
#[ignore = "long: processes"]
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
    source.run_ok(&["drain", "web", "--id=1", "--wait"]).await;
    assert_eq!(instances(&to).await, "");
    wait_for_metric(two, "spare", 0).await;
    stop(second).await;
}

#[tokio::test]
#[ignore = "long: mirrors"]
async fn drain_waits_for_a_stopped_mirror_until_its_copies_have_lost_their_traffic() {
    let (source, target) = tokio::join!(Cluster::start(1), Cluster::start(1));
    register(&source.client(), "web/1", 80).await;
    register(&target.client(), "web/2", 81).await;
    stop(start(&target, "mirror", &pull(&source, &target), 1).await).await;
    let output = source.run_ok(&["drain", "web", "--id=1", "--wait"]).await;
    assert!(output.contains("no longer waited for client mirror east"), "{output}");
    let resolved = target.run_ok(&["resolve", "web"]).await;
    assert!(!resolved.contains("east.1"), "{resolved}");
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
