//! A running mirror whose watch is reset, by an entry with too many changes or by the loss of a rule.

use quorate_client::{Client, Write};
use quorate_model::{Check, Checks, Probe};
use quorate_tests::{Cluster, Loopback, SETTLED_WITHIN, ensure, eventually, id, parts, registration, service};
use rustix::process::Signal;
use serde_json::json;

use super::{instances, pull, register, secured_pair, start, wait_for_instances, wait_for_metric};
use crate::http::client::HttpApi;

/// Registers `db` with three instances, and more instances than an entry lists. Those have no result, so no copies.
async fn fill(client: &Client) {
    let mut unknown = parts(80);
    unknown.checks = Checks::try_from(vec![Check::new("up".parse().unwrap(), Probe::Reported)]).unwrap();
    for batch in 0..17 {
        let (name, options) = (service(&format!("large-{batch}")), registration(unknown.clone()));
        let writes = (0..1_000).map(|number| Write::register(name.clone(), id(&number.to_string()), options.clone()));
        assert!(client.write_batch(writes.collect()).await.iter().all(Result::is_ok));
    }
    for instance in ["db/1", "db/2", "db/3"] {
        register(client, instance, 80).await;
    }
}

#[tokio::test]
#[ignore = "long: mirrors"]
async fn removals_in_an_entry_that_resets_the_watch_are_not_withheld() {
    let (source, target) = tokio::join!(Cluster::start(1), Cluster::start(1));
    fill(&source.client()).await;
    let _mirror = start(&target, "mirror", &pull(&source, &target), 3).await;

    let [first, second, third] = ["1", "2", "3"].map(|id| json!({"deregister": {"service": "db", "id": id}}));
    let failing_node = json!({"register": {
        "namespace": "consul", "service": "nodes", "id": "10.0.0.1",
        "endpoints": [{"address": "10.0.0.1", "port": 80}], "checks": [{"name": "up", "reported": {}}],
    }});
    let (api, batch) = (
        HttpApi::of(source.member(1)),
        json!({"items": [first, second, third, failing_node]}),
    );
    api.send("POST", "/v1/batch", batch.to_string()).await.ok();
    wait_for_instances(&target.client(), "").await;
}

#[tokio::test]
#[ignore = "long: mirrors"]
async fn reset_soon_after_the_loss_of_a_rule_removes_no_copy() {
    let (source, target) = secured_pair().await;
    fill(&source.admin).await;
    let loopback = Loopback::claim();
    let (listener, from, local) = (loopback.port(9000), source.remote("reader"), target.local("writer"));
    let line = format!("mirror run east --from {from} {local} --listen={listener}");
    let _mirror = start(&target.cluster, "mirror", &line, 3).await;

    source.administer(&["role", "set", "reader", "read default/web"]).await;
    source
        .administer(&["override", "set", "--zone-out=other", "--in-advance", "--reason=test"])
        .await;
    wait_for_metric(listener, "withheld_removals", 3).await;
    assert_eq!(instances(&target.admin).await, "db/east.1:80 db/east.2:80 db/east.3:80");
}

#[tokio::test]
#[ignore = "long: mirrors"]
async fn mirror_follows_a_service_again_after_a_short_loss_of_its_rule() {
    let (source, target) = secured_pair().await;
    let both = ["role", "set", "reader", "read default/web", "read default/db"];
    source.administer(&both).await;
    register(&source.admin, "db/1", 80).await;
    let line = format!(
        "mirror run east --from {} {}",
        source.remote("reader"),
        target.local("writer")
    );
    let _mirror = start(&target.cluster, "mirror", &line, 1).await;

    source.administer(&both[..4]).await;
    // Only a watch that has resumed with the remaining rule brings this copy.
    register(&source.admin, "web/1", 80).await;
    eventually(SETTLED_WITHIN, "the watch resumes", async || {
        let found = instances(&target.admin).await;
        ensure(found.contains("web/"), found)
    })
    .await;
    source.administer(&both).await;
    register(&source.admin, "db/2", 80).await;
    wait_for_instances(&target.admin, "db/east.1:80 db/east.2:80 web/east.1:80").await;
}

#[tokio::test]
#[ignore = "long: mirrors"]
async fn removals_during_a_reconnect_are_not_withheld_because_another_role_has_lost_a_rule() {
    let (source, target) = secured_pair().await;
    source.administer(&["role", "set", "reader", "read default/d*"]).await;
    source.create_token("other", "read default/*").await;
    for instance in ["db/1", "db/2", "db/3"] {
        register(&source.admin, instance, 80).await;
    }
    let line = format!(
        "mirror run east --from {} {}",
        source.remote("reader"),
        target.local("writer")
    );
    let mut mirror = start(&target.cluster, "mirror", &line, 3).await;

    mirror.signal(Signal::STOP);
    source.cluster.member(1).restart();
    source.administer(&["role", "set", "other", "read default/web"]).await;
    for instance in ["1", "2", "3"] {
        source.administer(&["deregister", "db", "--id", instance]).await;
    }
    mirror.signal(Signal::CONT);
    wait_for_instances(&target.admin, "").await;
}
