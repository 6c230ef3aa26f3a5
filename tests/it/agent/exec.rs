//! `quorate watch --exec`.

use std::fs;

use quorate_client::Write;
use quorate_tests::{Cluster, id, parts, registration, service};
use serde_json::Value;

use super::{line, start, wait_for_end, wait_for_log};

fn ids(input: &str) -> Vec<String> {
    let input: Value = serde_json::from_str(input).unwrap();
    let instances = input["instances"].as_array().unwrap().iter();
    instances.map(|it| it["id"].as_str().unwrap().to_owned()).collect()
}

#[tokio::test]
#[ignore = "long: processes"]
async fn changes_during_a_run_are_combined_and_acknowledged_after_a_success() {
    let cluster = Cluster::start(1).await;
    let gate = cluster.files().join("gate");
    let script = format!(
        "cat; cd '{}'; while [ ! -e gate ]; do sleep 0.02; done; exit $(cat gate)",
        cluster.files().display()
    );
    let set_exit_code = |code: &str| {
        fs::write(gate.with_extension("new"), code).unwrap();
        fs::rename(gate.with_extension("new"), &gate).unwrap();
    };
    let watch = start(&cluster, "watch", "watch web", &["--exec", &script]);
    assert_eq!(ids(&line(&watch, 0).await), [""; 0]);
    for name in ["a", "b", "c"] {
        let (client, options) = (cluster.client(), registration(parts(80)));
        client.register(&service("web"), &id(name), options).await.unwrap();
    }
    let drain = |limit| ["drain", "web", "--id=a", "--wait", limit];
    cluster.run(&drain("--wait-timeout=300ms")).await.exited_with(4);
    set_exit_code("3");
    assert_eq!(ids(&line(&watch, 1).await), ["b", "c"]);
    wait_for_log(&watch, "has failed with exit status: 3").await;
    cluster.run(&drain("--wait-timeout=300ms")).await.exited_with(4);
    set_exit_code("0");
    cluster.run_ok(&drain("--wait-timeout=50s")).await;
}

#[tokio::test]
#[ignore = "long: clients"]
async fn hanging_command_is_killed_and_one_that_reads_nothing_succeeds() {
    let cluster = Cluster::start(1).await;
    // More input than a pipe holds.
    let register = |number| Write::register(service("web"), id(&format!("i{number}")), registration(parts(80)));
    let written = cluster.client().write_batch((0..300).map(register).collect()).await;
    assert!(written.iter().all(Result::is_ok));
    let script = format!(
        "mkdir '{}/once' || exec echo done; sleep 600 & echo $!; wait",
        cluster.files().display()
    );
    let watch = start(&cluster, "watch", "watch web --exec-timeout=1s", &["--exec", &script]);
    wait_for_end(&line(&watch, 0).await).await;
    assert_eq!(line(&watch, 1).await, "done");
    cluster
        .run_ok(&["drain", "web", "--id=i0", "--wait", "--wait-timeout=50s"])
        .await;
}
