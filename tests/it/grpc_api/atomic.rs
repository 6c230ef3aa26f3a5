//! Atomic batches, conditional writes and options of checks, through each native API.

use std::{fs, time::Duration};

use futures::future::join_all;
use http::StatusCode;
use quorate_client::{
    Client, Error, Lifetime, Reason, RegisterOptions, SessionOptions, Write,
    model::{InstancePatch, LeaseTtl, Precondition, Propagate, Weight},
};
use quorate_tests::{Cluster, ensure, eventually, id, parts, registration, service};
use serde_json::{Value, json};

use crate::http::client::HttpApi;

const INSTANCE: &str = "/v1/services/web/instances/a";

const BODY: &str = r#"{"endpoints": [{"address": "127.0.0.1", "port": 80}]}"#;

const WITHIN: Duration = Duration::from_secs(20);

#[tokio::test]
async fn atomic_batch_applies_all_writes_or_none() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let missing = Write::update(service("web"), id("missing"), None, weight(1));
    let error = client.write_atomic(vec![register("a"), missing]).await.unwrap_err();
    assert_eq!(error.reason(), Some(Reason::NotFound), "{error}");
    assert!(error.to_string().contains("missing"), "{error}");
    assert_eq!(ids(&client).await, [""; 0]);

    let created = client.write_atomic(vec![register("a").if_absent(), register("b")]);
    let created = created.await.unwrap();
    let revision = created.header.revision;
    assert!(created.value.iter().all(|item| item.written.revision == revision));
    assert_condition_failed(
        client
            .write_atomic(vec![register("c"), register("a").if_absent()])
            .await,
    );
    assert_eq!(ids(&client).await, ["a", "b"]);

    let session = client.open_session(SessionOptions::default()).await.unwrap();
    let remove = Write::deregister(service("web"), id("a"), None).if_revision(revision);
    session.write_atomic(vec![remove.clone(), register("c")]).await.unwrap();
    assert_condition_failed(session.write_atomic(vec![remove]).await);
    assert_eq!(ids(&client).await, ["b", "c"]);

    let outcomes = client.write_batch(vec![register("d").if_absent(), register("e")]).await;
    let error = outcomes[0].as_ref().unwrap_err();
    assert!(error.to_string().contains("set `atomic`"), "{error}");
    assert_eq!(ids(&client).await, ["b", "c", "e"]);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn registrations_with_a_ttl_share_a_lease() {
    let cluster = Cluster::start(1).await;
    let lifetime = Lifetime::Ttl(LeaseTtl::default());
    let leased = |name| Write::register(service("web"), id(name), RegisterOptions { lifetime, ..options() });
    let written = cluster.client().write_atomic(vec![leased("a"), leased("b")]).await;
    let written = written.unwrap().value;
    assert!(
        written[0].lease.is_some() && written[0].lease == written[1].lease,
        "{written:?}"
    );
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn concurrent_compare_and_set_has_one_winner() {
    let cluster = Cluster::start(3).await;
    let (client, web, a) = (cluster.client(), service("web"), id("a"));
    let revision = client.register(&web, &a, options()).await.unwrap().header.revision;
    let conditional = client.with_precondition(Precondition::UnchangedSince(revision));
    let results = join_all((1..=8).map(|number| conditional.update(&web, &a, None, weight(number)))).await;
    let (won, lost): (Vec<_>, Vec<_>) = results.into_iter().partition(Result::is_ok);
    assert_eq!(won.len(), 1, "{lost:?}");
    lost.into_iter().for_each(assert_condition_failed);

    let waiting = client.with_propagation(Propagate::default());
    let existing = waiting.with_precondition(Precondition::Exists);
    let removed = existing.deregister(&web, &a, None).await.unwrap().value;
    assert!(removed.existed && removed.propagation.is_some(), "{removed:?}");
    assert_condition_failed(existing.deregister(&web, &a, None).await);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn http_writes_honor_entity_tags() {
    let cluster = Cluster::start(1).await;
    let api = HttpApi::of(cluster.member(1));
    let (absent, existing) = (api.with("if-none-match", "*"), api.with("if-match", "*"));
    assert_eq!(existing.send("PUT", INSTANCE, BODY).await.reason(), "STALE_GENERATION");
    absent.send("PUT", INSTANCE, BODY).await.ok();
    assert_eq!(
        absent.send("PUT", INSTANCE, BODY).await.status,
        StatusCode::PRECONDITION_FAILED
    );

    let read = api.get(INSTANCE).await;
    let tag = read.headers["etag"].to_str().unwrap().to_owned();
    assert_eq!(tag, format!("\"{}\"", read.ok()["instance"]["modifyRevision"]));
    let unchanged = api.with("if-match", &tag);
    unchanged.send("PATCH", INSTANCE, r#"{"weight": 5}"#).await.ok();
    for (method, path) in [("DELETE", INSTANCE), ("POST", &format!("{INSTANCE}/drain"))] {
        assert_eq!(unchanged.send(method, path, "").await.reason(), "STALE_GENERATION");
    }
    let forms = ["5", "W/\"5\"", "\"5\", \"6\"", "\"0\""].map(|value| api.with("if-match", value));
    let others = [api.with("if-none-match", "\"5\""), existing.with("if-none-match", "*")];
    for invalid in forms.iter().chain(&others) {
        let reply = invalid.send("DELETE", INSTANCE, "").await;
        assert_eq!(reply.status, StatusCode::BAD_REQUEST, "{invalid:?}");
    }

    let items = json!([{"deregister": {"service": "web", "id": "a"}}, {"deregister": {"service": "web"}}]);
    let batch = json!({"atomic": true, "items": items}).to_string();
    let reply = api.send("POST", "/v1/batch", batch).await.json();
    assert!(reply["message"].as_str().unwrap().contains("items[1]"), "{reply}");
    assert_eq!(existing.send("DELETE", INSTANCE, "").await.ok()["existed"], true);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn unreported_check_becomes_critical_and_its_instance_is_removed() {
    let cluster = Cluster::start(1).await;
    let api = HttpApi::of(cluster.member(1));
    let line = "register web --id=a --address=127.0.0.1 --port=80 --check-ttl=2s --check-remove-after=4s";
    cluster.run_ok(&words(line)).await;
    cluster
        .run_ok(&words("report web --id=a passing --output-text=fine"))
        .await;
    let check = api.get(INSTANCE).await.ok()["instance"]["checks"][0].take();
    assert_eq!(
        (&check["health"], &check["output"]),
        (&json!("passing"), &json!("fine"))
    );
    assert_eq!(check["check"]["options"]["ttlMs"], 2_000);
    let listed: Value = serde_json::from_str(&cluster.run_ok(&words("instances web -o json")).await).unwrap();
    assert_eq!(
        listed["instances"][0]["checks"][0]["check"]["options"],
        check["check"]["options"]
    );
    eventually(WITHIN, "the check is critical", async || {
        let read = api.get(INSTANCE).await.json();
        ensure(read["instance"]["health"] == "critical", read.to_string())
    })
    .await;
    eventually(WITHIN, "the instance is removed", async || {
        let reply = api.get(INSTANCE).await;
        ensure(reply.status == StatusCode::NOT_FOUND, format!("{reply:?}"))
    })
    .await;
}

#[tokio::test]
async fn command_line_writes_conditionally_and_atomically() {
    let cluster = Cluster::start(1).await;
    let register = words("register web --id=a --address=127.0.0.1 --port=80 --if-absent");
    cluster.run_ok(&register).await;
    cluster
        .run(&register)
        .await
        .exited_with(1)
        .assert_stderr_line(&["STALE_GENERATION"]);
    for verb in ["deregister", "drain", "enable", "disable"] {
        let refused = cluster.run(&[verb, "web", "--id=a", "--if-revision=1"]).await;
        refused.exited_with(1).assert_stderr_line(&["STALE_GENERATION"]);
    }

    let commands = json!([
        words("deregister web --id=a"),
        words("register web --id=b --address=127.0.0.1 --port=80 --check-ttl=1m --if-absent"),
        words("report web --id=b warning"),
    ]);
    let file = cluster.files().join("batch.json");
    fs::write(&file, format!("\u{feff}{commands:#}").replace('\n', "\r\n")).unwrap();
    let batch = ["batch", file.to_str().unwrap()];
    let printed = cluster.run_ok(&batch).await;
    assert!(
        printed.contains("2: created") && printed.contains("3 writes"),
        "{printed}"
    );
    cluster
        .run(&batch)
        .await
        .exited_with(1)
        .assert_stderr_line(&["web/b", "STALE_GENERATION"]);
    assert_eq!(ids(&cluster.client()).await, ["b"]);
}

fn options() -> RegisterOptions {
    registration(parts(80))
}

fn register(name: &str) -> Write {
    Write::register(service("web"), id(name), options())
}

fn weight(number: u16) -> InstancePatch {
    InstancePatch {
        weight: Some(Weight::new(number)),
        ..InstancePatch::default()
    }
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

async fn ids(client: &Client) -> Vec<String> {
    let listed = client.list_instances(&service("web")).await;
    let listed = listed.expect("the member responds").value.instances;
    listed.iter().map(|instance| instance.key().id.to_string()).collect()
}

#[track_caller]
fn assert_condition_failed<T>(result: Result<T, Error>) {
    let error = result.err();
    assert_eq!(
        error.as_ref().and_then(Error::reason),
        Some(Reason::StaleGeneration),
        "{error:?}"
    );
}
