//! The callers of several members, also while a member is silent, older or has dropped records.

use quorate_tests::{Cluster, Finished, READY_WITHIN, SETTLED_WITHIN, ensure, eventually, run, service};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{
    callers::{CLIENT_ID, MISSING_MAX, ask_for_invented_names, callers, look_up},
    line, list, register, run_ok, start, texts,
};
use crate::{dns::DnsClient, http::client::HttpApi};

async fn page(api: &HttpApi, service: &str) -> Value {
    api.get(&format!("/v1/callers?service={service}")).await.ok()
}

async fn run_at(cluster: &Cluster, member: u64) -> Finished {
    let endpoints = format!("--endpoints={}", cluster.addresses(member).client);
    run(["callers", "web", &endpoints]).await
}

/// Each member as `id state dropped`.
fn members(page: &Value) -> Vec<String> {
    let members = list(&page["members"]).iter();
    members.map(|it| line(it, &["memberId", "state", "dropped"])).collect()
}

/// Starts three members. `client-N` has looked up `web` at member N, for the first two members.
async fn start_with_callers() -> Cluster {
    let cluster = Cluster::start(3).await;
    register(&HttpApi::of(cluster.member(1)), "web", 1, json!({})).await;
    cluster.converge(SETTLED_WITHIN).await;
    for number in [1, 2] {
        look_up(&HttpApi::of(cluster.member(number)), &format!("client-{number}"), "").await;
    }
    cluster
}

#[tokio::test]
#[ignore = "long: processes"]
async fn member_without_lookups_lists_those_of_its_peers_and_the_shorter_observation_after_a_restart() {
    let cluster = start_with_callers().await;
    let api = |number| HttpApi::of(cluster.member(number));
    look_up(&api(1), "both", "").await;
    let mut watch = api(2).with(CLIENT_ID, "both").events("/v1/watch?service=web").await;
    watch.next_of("reset").await;
    let expected = ["both 2 true", "client-1 1 false", "client-2 1 false"];
    for query in ["service=web", "pageSize=1"] {
        let found = callers(&api(3), query, &["name", "lookups", "watching"]).await;
        assert_eq!(found, expected, "{query}");
    }
    let before = page(&api(3), "web").await;
    assert_eq!(before["sinceMs"], before["members"][2]["sinceMs"], "{before}");

    let restarted = cluster.member(2);
    restarted.kill();
    let stopped_at = Instant::now();
    restarted.start();
    restarted.wait_ready().await;
    let after = eventually(READY_WITHIN, "member 2 responds to its peers", async || {
        let output = cluster.run(&["callers", "web", "-o", "json"]).await;
        ensure(output.code() == Some(0), output.stderr.clone()).map(|()| output.stdout)
    });
    let after: Value = serde_json::from_str(&after.await).unwrap();
    assert_eq!(texts(&after["callers"], "/name"), ["both", "client-1"]);
    let observed = after["observedMs"].as_u64().unwrap();
    assert!(u128::from(observed) <= stopped_at.elapsed().as_millis(), "{after}");
    let text = run_ok(&cluster, "callers web").await;
    assert!(text.contains("2 callers") && text.contains("complete since"), "{text}");
    assert!(text.contains("when member 2"), "{text}");
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn stopped_member_is_named_as_silent_and_its_callers_return_with_it() {
    let cluster = start_with_callers().await;
    let api = HttpApi::of(cluster.member(3));
    cluster.member(2).pause_and_wait().await;
    let partial = page(&api, "web").await;
    let expected = ["1 observing false", "2 silent false", "3 observing false"];
    assert_eq!(members(&partial), expected);
    assert_eq!(texts(&partial["callers"], "/name"), ["client-1"]);
    assert_eq!(line(&partial, &["observedMs", "sinceMs"]), "null null");

    let output = run_at(&cluster, 3).await.exited_with(4);
    assert!(output.stdout.contains("client-1"), "{output:#?}");
    assert!(output.stdout.contains("observation is unknown"), "{output:#?}");
    output.assert_stderr_line(&["member 2", "are missing"]);

    cluster.member(2).resume();
    eventually(READY_WITHIN, "the list is complete again", async || {
        let page = page(&api, "web").await;
        let is_complete = page["observedMs"].is_u64() && list(&page["callers"]).len() == 2;
        ensure(is_complete, page.to_string())
    })
    .await;
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn dropped_record_of_a_missing_service_shortens_its_observation_also_after_it_appears() {
    let cluster = start(2).await;
    let (flooded, other) = (HttpApi::of(cluster.member(1)), HttpApi::of(cluster.member(2)));
    register(&flooded, "early", 1, json!({})).await;
    // A flood drops only the records of its own address.
    DnsClient::of(&cluster, 1)
        .ask("web.service.quorate.", hickory_proto::rr::RecordType::A)
        .await;
    let looked_up_at = Instant::now();
    assert_eq!(list(&page(&other, "web").await["callers"]).len(), 1);
    let names = u32::try_from(MISSING_MAX).unwrap();
    ask_for_invented_names(DnsClient::of(&cluster, 1), 0..names).await;
    ask_for_invented_names(DnsClient::of(&cluster, 2), names - 1_500..names + 500).await;

    for is_registered in [false, true] {
        if is_registered {
            register(&flooded, "web", 1, json!({})).await;
        }
        let lost = page(&other, "web").await;
        assert_eq!(members(&lost), ["1 observing true", "2 observing false"]);
        assert_eq!(lost["callers"], json!([]));
        let observed = u128::from(lost["observedMs"].as_u64().unwrap());
        assert!(observed <= looked_up_at.elapsed().as_millis(), "{lost}");
    }
    let text = run_ok(&cluster, "callers web").await;
    assert!(text.contains("no lookups since") && text.contains("dropped"), "{text}");
    let complete = members(&page(&other, "early").await);
    assert_eq!(complete, ["1 observing false", "2 observing false"]);

    // The list has several pages, and the callers that both members have seen appear once.
    let all = cluster.client().callers(None, None).await.unwrap().value.callers;
    assert!(all.is_sorted_by(|one, next| one.service < next.service));
    assert_eq!(all.iter().filter(|caller| caller.lookups == 2).count(), 1_500);
    let last = service(&format!("invented-{:07}", names + 499));
    assert_eq!(all.last().unwrap().service, last.as_str());
}
