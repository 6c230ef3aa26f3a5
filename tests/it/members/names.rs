//! Members have names, which tables and messages show, and commands accept.

use quorate_tests::{Cluster, READY_WITHIN, ensure, eventually};
use serde_json::Value;

/// Waits until the members have these names, in the order of their ids.
async fn wait_for_names(cluster: &Cluster, expected: &[&str]) {
    eventually(READY_WITHIN, "the members have the names, and vote", async || {
        let printed = cluster.run(&["member", "list", "-o", "json"]).await.stdout;
        let list: Value = serde_json::from_str(&printed).map_err(|error| error.to_string())?;
        let members = list["members"].as_array().unwrap().iter();
        let names = members.map(|member| member["name"].as_str().filter(|_| member["voter"] == true));
        ensure(names.eq(expected.iter().copied().map(Some)), printed)
    })
    .await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clusters"]
async fn members_are_shown_replaced_and_removed_by_name() {
    let mut cluster = Cluster::empty();
    let join = format!("--join={}", cluster.addresses(1).peer);
    let flags = |more: &[&str]| {
        more.iter()
            .map(ToString::to_string)
            .chain([join.clone()])
            .collect::<Vec<_>>()
    };
    cluster
        .add(&["--bootstrap".to_owned(), "--name=a".to_owned()])
        .wait_ready()
        .await;
    cluster.add(&flags(&["--name=c"])).wait_ready().await;
    cluster.add(&flags(&["--name=b"])).wait_ready().await;
    wait_for_names(&cluster, &["a", "c", "b"]).await;
    let printed = cluster.run_ok(&["transfer-leader", "--to=b"]).await;
    assert!(
        printed.starts_with("member 3 (b) is the leader") && !printed.contains("no leader"),
        "{printed}"
    );
    assert!(cluster.run_ok(&["services"]).await.contains("from member 1 (a)"));
    let unknown = cluster.run(&["member", "remove", "d"]).await.exited_with(3);
    unknown.assert_stderr_line(&["named d", "1 (a), 2 (c), 3 (b)"]);

    // The operator means the dead member, and gives the id of a healthy one.
    cluster.member(2).kill();
    cluster.forget(2);
    let mistaken = cluster.add(&flags(&["--replace=3"]));
    let advice = "--replace 2";
    eventually(READY_WITHIN, "the node names the dead member", async || {
        ensure(mistaken.log().contains(advice), mistaken.log())
    })
    .await;
    let log = mistaken.log();
    assert!(
        log.contains("member 2 (c) has been silent") && !log.contains("stop it"),
        "{log}"
    );
    assert!(!log.contains("does not respond"), "{log}");
    mistaken.kill();
    cluster.forget(4);
    assert!(
        cluster.run_ok(&["status"]).await.contains("member 2 (c): "),
        "the cause is named"
    );

    cluster.add(&flags(&["--name=b", "--replace=c"])).wait_ready().await;
    wait_for_names(&cluster, &["a", "b", "b"]).await;
    let ambiguous = cluster.run(&["member", "demote", "b"]).await.exited_with(2);
    ambiguous.assert_stderr_line(&["3 (b), 4 (b) have the same name"]);
}

#[tokio::test]
async fn name_is_the_host_name_and_follows_the_configuration() {
    let cluster = Cluster::start(2).await;
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap();
    let host = quorate_model::MemberName::from_host_name(&host);
    wait_for_names(&cluster, &[host.as_str(); 2]).await;
    let mut environment = cluster.member(2).environment();
    environment
        .variables
        .push(("QUORATE_NAME".to_owned(), "renamed".into()));
    cluster.member(2).set_environment(environment);
    cluster.member(2).restart();
    wait_for_names(&cluster, &[host.as_str(), "renamed"]).await;
    cluster.run_ok(&["member", "remove", "renamed"]).await;
    assert_eq!(cluster.member(2).wait_for_exit().await, Some(0));
}
