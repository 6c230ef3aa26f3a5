//! The timeline during an upgrade from version 0.3.0, and with that version as a client.

use quorate_client::Write;
use quorate_tests::{
    Cluster, ProcessEnvironment, READY_WITHIN, Release, SETTLED_WITHIN, ensure, eventually, id, parts, registration,
    service,
};

use super::{complete_timeline, having, json_at, lines, list, register, released_events, run_at};
use crate::upgrades::rolling::{restart, start};

#[tokio::test]
#[ignore = "long: timeline"]
async fn events_survive_an_upgrade_and_have_authors_and_common_times_after_it() {
    let Some(release) = Release::two() else { return };
    let cluster = start(&release).await;
    let (client, old, new) = (cluster.client(), cluster.member(1), cluster.member(2));
    let mut revisions = vec![register(&client, 1).await.unwrap()];
    let before = eventually(READY_WITHIN, "the released member lists the event", async || {
        let page = json_at(old, "events web").await;
        ensure(lines(&page["events"], "kind id") == ["entered 1"], page.to_string()).map(|()| page)
    })
    .await;

    restart(new, ProcessEnvironment::default()).await;
    revisions.push(register(&client, 2).await.unwrap());
    assert_eq!(lines(&json_at(new, "events web").await["events"], "id"), ["1", "2"]);
    // The release starts beside the files of the timeline, and adds nothing to them.
    restart(new, release.environment()).await;
    revisions.push(register(&client, 3).await.unwrap());
    for member in cluster.members() {
        restart(member, ProcessEnvironment::default()).await;
    }
    cluster.converge(SETTLED_WITHIN).await;
    revisions.push(register(&client, 4).await.unwrap());
    client.finish_upgrade().await.unwrap();
    cluster.converge(SETTLED_WITHIN).await;
    revisions.push(register(&client, 5).await.unwrap());

    let events = having(&complete_timeline(&cluster, "").await, "service", "web");
    assert_eq!(
        lines(&events, "id localTime"),
        ["1 true", "2 true", "3 true", "4 true", "5 false"]
    );
    for event in list(&events) {
        assert_eq!(event["localTime"], event["author"].is_null(), "{event}");
    }
    for member in cluster.members() {
        let kept = json_at(member, "events web").await;
        restart(member, ProcessEnvironment::default()).await;
        assert_eq!(json_at(member, "events web").await["events"], kept["events"]);
        for (index, revision) in revisions.iter().enumerate() {
            let past = json_at(member, &format!("resolve web --at-revision={revision}")).await;
            assert_eq!(lines(&past["instances"], "id"), ["1", "2", "3", "4", "5"][..=index]);
        }
        // The entries of the release have no time.
        let refused = run_at(member, &format!("resolve web --at={}", before["events"][0]["atMs"])).await;
        refused.exited_with(1).assert_stderr_line(&["the earliest time is"]);
    }
}

#[tokio::test]
#[ignore = "long: timeline"]
async fn released_binary_lists_the_newest_events_of_instances_one_by_one() {
    let Some(release) = Release::two() else { return };
    let cluster = Cluster::start(1).await;
    let member = cluster.member(1);
    for line in [
        "register web --id=1 --address=10.0.0.1 --port=80 --version=1.0",
        "register web --id=1 --address=10.0.0.1 --port=80 --version=2.0",
        "service set web --min-available=1",
        "override set web --version=2.0 --disable --force --reason=leaks",
    ] {
        json_at(member, line).await;
    }
    let page = released_events(&release, member).await;
    assert_eq!(
        lines(&page["events"], "kind id rule"),
        ["entered 1", "changed 1", "left 1 override"]
    );
    assert_eq!(page["dropped"], false);

    let mut fields = parts(80);
    fields.version = Some("3.0".parse().unwrap());
    let writes = (1_000..2_100)
        .map(|number: u32| Write::register(service("web"), id(&number.to_string()), registration(fields.clone())));
    for outcome in member.client().write_batch(writes.collect()).await {
        outcome.unwrap();
    }
    json_at(member, "override set web --version=3.0 --disable --force --reason=slow").await;
    let (released, current) = (
        released_events(&release, member).await,
        json_at(member, "events web").await,
    );
    let newest: Vec<String> = (1_100..2_100).map(|number| format!("left {number}")).collect();
    assert_eq!(lines(&released["events"], "kind id"), newest);
    let fields = "atMs revision kind id rule explanation";
    assert_eq!(lines(&current["events"], fields), lines(&released["events"], fields));
    assert_eq!([&released["dropped"], &current["dropped"]], [true, true]);

    // Without a service, the override and its effects are one line.
    let page = json_at(member, "events --limit=1").await;
    assert_eq!(lines(&page["events"], "action service count"), ["left web 1101"]);
}
