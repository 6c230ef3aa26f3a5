//! Several processes under one name.

use quorate_tests::{Cluster, Loopback, Process};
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
