//! Writes that wait for their propagation.

use std::time::Duration;

use quorate_model::{Availability, Consistency};
use quorate_tests::{
    Cluster, Finished, Member, SETTLED_WITHIN, ensure, eventually, id, parts, registration, run, service,
};
use serde_json::Value;
use tokio::time::Instant;

/// A wait that ends because a member lags.
const BRIEF: &[&str] = &["--wait", "--wait-timeout", "1500ms"];

/// A wait that ends long before its timeout, because no member lags.
const LONG: &[&str] = &["--wait", "--wait-timeout", "60s"];

#[tokio::test]
#[ignore = "long: clusters"]
async fn member_that_has_not_applied_a_write_is_reported_until_it_has() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client();
    let (web, a) = (service("web"), id("a"));
    client.register(&web, &a, registration(parts(80))).await.unwrap();

    let finished = run_through(cluster.members(), &["drain", "web", "--id=a", "-o=json"], LONG).await;
    assert_eq!(laggards(&finished.exited_with(0)), [0; 0]);

    // One member is paused: after it resumes, it may still serve the old state for a moment.
    let silent = cluster.followers().await[0];
    let others: Vec<&Member> = cluster.present().filter(|member| member.id() != silent.id()).collect();
    silent.pause_and_wait().await;
    for line in [
        &["enable", "web", "--id=a", "-o=json"][..],
        &[
            "override",
            "set",
            "web",
            "--id=a",
            "--weight=7",
            "--reason=r",
            "-o=json",
        ],
        &["override", "clear", "web", "--id=a", "--weight", "-o=json"],
        // A write that changes nothing waits for the propagation of the existing state, too.
        &["enable", "web", "--id=a", "-o=json"],
    ] {
        let finished = run_through(others.iter().copied(), line, BRIEF).await.exited_with(4);
        finished.assert_stderr_line(&["succeeded", "may still use the previous state"]);
    }
    let finished = run_through(others.iter().copied(), &["disable", "web", "--id=a", "-o=json"], BRIEF).await;
    assert_eq!(laggards(&finished.exited_with(4)), [silent.number()]);
    let finished = run_through(others.iter().copied(), &["disable", "web", "--id=a"], BRIEF).await;
    let line = format!("\nmember {}: the query failed: ", quorate_tests::label(silent.number()));
    let finished = finished.exited_with(4);
    assert!(finished.stdout.contains(&line), "{finished:?}");

    // The member resumes while a write waits for it, which then ends at once.
    let began = Instant::now();
    let waiting = run_through(others.iter().copied(), &["drain", "web", "--id=a", "-o=json"], LONG);
    let resuming = async {
        let reader = others[0].client().with_consistency(Consistency::Linearizable);
        eventually(SETTLED_WITHIN, "the instance drains", async || {
            let found = reader.get_instance(&service("web"), &id("a")).await;
            let availability = found.map_err(|error| error.to_string())?.value.availability();
            ensure(availability == Availability::Draining, availability.to_string())
        })
        .await;
        silent.resume();
    };
    let (finished, ()) = tokio::join!(waiting, resuming);
    assert_eq!(laggards(&finished.exited_with(0)), [0; 0]);
    assert!(began.elapsed() < Duration::from_secs(50), "{:?}", began.elapsed());

    let finished = run_through(cluster.members(), &["deregister", "web", "--id=a"], LONG).await;
    let printed = finished.exited_with(0).stdout;
    assert!(printed.contains(" 0 watchers"), "{printed}");
}

/// Runs a command, with these members as its endpoints.
async fn run_through<'a>(members: impl IntoIterator<Item = &'a Member>, line: &[&str], wait: &[&str]) -> Finished {
    let addresses: Vec<String> = members
        .into_iter()
        .map(|member| member.addresses().client.to_string())
        .collect();
    let endpoints = format!("--endpoints={}", addresses.join(","));
    run(line.iter().chain(wait).copied().chain([endpoints.as_str()])).await
}

/// The members that a command has reported, none of them because of a session.
fn laggards(finished: &Finished) -> Vec<u64> {
    let response: Value = serde_json::from_str(&finished.stdout).expect("the output is JSON");
    let propagation = &response["propagation"];
    let laggards = propagation["laggards"].as_array().expect("a list");
    assert_eq!(propagation["laggardCount"], laggards.len());
    assert!(
        laggards.iter().all(|laggard| laggard["session"].is_null()),
        "{response}"
    );
    laggards
        .iter()
        .map(|laggard| laggard["memberId"].as_u64().expect("a number"))
        .collect()
}
