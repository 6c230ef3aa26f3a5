//! `quorate events --follow` while members die.

use quorate_tests::{Cluster, Load, Process, READY_WITHIN, SETTLED_WITHIN, ensure, eventually, seed};
use serde_json::Value;

use super::{complete_timeline, having, lines, list, register};

/// Registers an instance, and waits until the follower has printed its event. Returns all printed events.
async fn wait_for_next(cluster: &Cluster, follower: &Process, number: u16) -> Value {
    let client = cluster.client();
    eventually(READY_WITHIN, "the instance is registered", async || {
        register(&client, number).await
    })
    .await;
    eventually(SETTLED_WITHIN, "the follower prints the event", async || {
        let output = follower.output();
        let complete = output.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        let events: Value = complete
            .map(|line| serde_json::from_str::<Value>(line).unwrap())
            .collect();
        let ids = lines(&having(&events, "service", "web"), "id");
        ensure(
            ids.contains(&number.to_string()),
            format!("{ids:?}; {}", follower.log()),
        )
        .map(|()| events)
    })
    .await
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn follower_prints_each_event_once_while_each_member_is_killed_in_turn() {
    let cluster = Cluster::start(3).await;
    let endpoints = [1, 2, 3]
        .map(|number| cluster.addresses(number).client.to_string())
        .join(",");
    let arguments = [
        "events",
        "-A",
        "--follow",
        "--expand",
        "-o",
        "json",
        "--endpoints",
        &endpoints,
    ];
    let mut follower = Process::start(cluster.files(), "follower", arguments);
    wait_for_next(&cluster, &follower, 0).await;
    for (number, member) in (1_u16..).zip(cluster.members()) {
        let load = Load::start_with(2, seed(), &number.to_string(), |skipped| {
            cluster.client_builder(skipped)
        });
        load.wait_for_acknowledged(20, READY_WITHIN).await;
        member.kill();
        load.wait_for_acknowledged(20, READY_WITHIN).await;
        load.stop().await;
        wait_for_next(&cluster, &follower, number).await;
        member.start();
        cluster.converge(SETTLED_WITHIN).await;
    }
    let printed = wait_for_next(&cluster, &follower, 4).await;
    assert_eq!(follower.exit_status(), None, "{}", follower.log());

    let fields = "revision category action service id explanation";
    let mut expected = lines(&complete_timeline(&cluster, "").await, fields);
    // An election may follow the last registration.
    expected.truncate(list(&printed).len());
    assert_eq!(lines(&printed, fields), expected);
}
