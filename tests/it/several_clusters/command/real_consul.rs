//! Mirrors from and to a real Consul. Each wait is shorter than the interval of their periodic reads.

use quorate_tests::{Loopback, Process, SETTLED_WITHIN, ensure, eventually, skip};
use serde_json::{Value, json};

use super::{address, start, stop, words};
use crate::{consul, consul::put_ok, http::client::HttpApi};

/// Registers `web` without a check, on a node in this rack.
async fn register(api: &HttpApi, rack: &str, port: u16) {
    let service = json!({ "Service": "web", "ID": "web", "Port": port, "Tags": ["urlprefix-/"] });
    let body = json!({ "Node": "n", "Address": "10.1.0.1", "NodeMeta": { "rack": rack }, "Service": service });
    put_ok(api, "/v1/catalog/register", body).await;
}

/// Waits until the elements of a list have these values in a field.
async fn wait_for(api: &HttpApi, path: &str, field: &str, expected: Value) {
    eventually(SETTLED_WITHIN / 2, &format!("{path} has {expected}"), async || {
        let list = api.get(path).await.json();
        let elements = list.as_array().into_iter().flatten();
        let found: Value = elements.filter_map(|it| it.pointer(field).cloned()).collect();
        ensure(found == expected, list.to_string())
    })
    .await;
}

#[tokio::test]
#[ignore = "long: mirrors"]
async fn copies_from_consul_follow_ports_nodes_and_deregistrations_without_checks() {
    let Some(binary) = consul::find_consul() else {
        return skip("QUORATE_TEST_CONSUL is not the path of Consul 1.8.7");
    };
    let (cluster, host) = (consul::start(1, "").await, Loopback::claim());
    let (remote, target) = (host.port(8_500), consul::api(&cluster, 1));
    let (_consul, source) = consul::comparison::start_consul(&binary, remote.ip(), cluster.files()).await;
    let line = format!(
        "mirror run east --from=consul://{remote} --endpoints={}",
        address(&cluster)
    );
    let mirror = start(&cluster, "mirror", &line, 0).await;
    for (rack, port) in [("a", 80), ("a", 81), ("b", 81)] {
        register(&source, rack, port).await;
        let path = format!("/v1/health/service/web?node-meta=rack:{rack}");
        wait_for(&target, &path, "/Service/Port", json!([port])).await;
    }
    put_ok(
        &source,
        "/v1/catalog/deregister",
        json!({ "Node": "n", "ServiceID": "web" }),
    )
    .await;
    wait_for(&target, "/v1/health/service/web", "/Service/Port", json!([])).await;
    stop(mirror).await;
}

#[tokio::test]
#[ignore = "long: mirrors"]
async fn copies_in_consul_have_a_check_and_node_metadata_and_are_repaired_after_a_restore() {
    let Some(binary) = consul::find_consul() else {
        return skip("QUORATE_TEST_CONSUL is not the path of Consul 1.8.7");
    };
    let (cluster, host) = (consul::start(1, "").await, Loopback::claim());
    let (remote, source) = (host.port(8_500), consul::api(&cluster, 1));
    let (_consul, target) = consul::comparison::start_consul(&binary, remote.ip(), cluster.files()).await;
    register(&source, "a", 80).await;
    let to = format!("--to=consul://{remote}");
    let line = format!("mirror run east {to} --endpoints={}", address(&cluster));
    let mirror = start(&cluster, "mirror", &line, 1).await;
    let (web, checks) = ("/v1/health/service/web", "/v1/health/checks/web");
    wait_for(&target, web, "/Node/Meta/rack", json!(["a"])).await;
    wait_for(&target, checks, "/ServiceTags/0", json!(["urlprefix-/"])).await;
    let snapshot = target.get("/v1/snapshot").await.body;

    register(&source, "b", 80).await;
    wait_for(&target, "/v1/catalog/nodes", "/Meta/rack", json!(["b"])).await;
    assert_eq!(target.send("PUT", "/v1/snapshot", snapshot).await.status, 200);
    wait_for(&target, web, "/Node/Meta/rack", json!(["b"])).await;

    stop(mirror).await;
    let check = target.get(checks).await.ok()[0].take();
    let body = json!({ "Node": check["Node"], "CheckID": check["CheckID"] });
    put_ok(&target, "/v1/catalog/deregister", body).await;
    stop(start(&cluster, "again", &line, 1).await).await;
    wait_for(&target, checks, "/Status", json!(["passing"])).await;
    cluster.run_ok(&["mirror", "run", "east", &to, "--remove"]).await;
    wait_for(&target, "/v1/catalog/nodes", "/Meta/quorate-origin", json!([])).await;
}

#[tokio::test]
#[ignore = "long: mirrors"]
async fn drain_waits_while_a_second_process_takes_over_in_consul() {
    let Some(binary) = consul::find_consul() else {
        return skip("QUORATE_TEST_CONSUL is not the path of Consul 1.8.7");
    };
    let (cluster, host) = (consul::start(1, "").await, Loopback::claim());
    let remote = host.port(8_500);
    let (_consul, target) = consul::comparison::start_consul(&binary, remote.ip(), cluster.files()).await;
    super::register(&cluster.client(), "web/1", 80).await;
    let line = format!(
        "mirror run east --to=consul://{remote} --endpoints={}",
        address(&cluster)
    );
    let first = start(&cluster, "first", &line, 1).await;
    let _second = Process::start(cluster.files(), "second", words(&line));
    eventually(SETTLED_WITHIN, "the first process is replaced", async || {
        ensure(first.log().contains("as a spare"), first.log())
    })
    .await;
    cluster.run_ok(&["drain", "web", "--id=1", "--wait"]).await;
    assert_eq!(target.get("/v1/health/service/web").await.ok(), json!([]));
}

#[tokio::test]
#[ignore = "long: mirrors"]
async fn large_origin_in_consul_records_its_source_and_replaces_a_reverted_mark() {
    let Some(binary) = consul::find_consul() else {
        return skip("QUORATE_TEST_CONSUL is not the path of Consul 1.8.7");
    };
    let (cluster, host) = (consul::start(1, "").await, Loopback::claim());
    let (remote, source) = (host.port(8_500), consul::api(&cluster, 1));
    let (_consul, target) = consul::comparison::start_consul(&binary, remote.ip(), cluster.files()).await;
    for number in 1..=25 {
        let (name, ip) = (format!("n{number}"), format!("192.0.2.{number}"));
        let service = json!({ "Service": "web", "Port": 80 });
        let body = json!({ "Node": name, "Address": ip, "NodeMeta": { "rack": name }, "Service": service });
        put_ok(&source, "/v1/catalog/register", body).await;
    }
    let line = format!(
        "mirror run east --to=consul://{remote} --endpoints={}",
        address(&cluster)
    );
    let _mirror = start(&cluster, "mirror", &line, 25).await;
    let node = "quorate-east-0000000000000001";
    for _ in 0..2 {
        eventually(SETTLED_WITHIN, "the mirror writes a mark", async || {
            let found = target.get(&format!("/v1/catalog/node/{node}")).await.ok();
            ensure(found["Node"]["Meta"]["quorate-mark"].is_string(), found.to_string())
        })
        .await;
        put_ok(&target, "/v1/catalog/deregister", json!({ "Node": node })).await;
    }
    let sessions = target.get("/v1/session/node/quorate-east").await.ok().to_string();
    assert!(sessions.contains("quorate-source "), "{sessions}");
}

#[tokio::test]
#[ignore = "long: mirrors"]
async fn drain_names_the_stopped_one_of_two_mirrors_to_consuls_with_equal_histories() {
    let Some(binary) = consul::find_consul() else {
        return skip("QUORATE_TEST_CONSUL is not the path of Consul 1.8.7");
    };
    let (cluster, hosts) = (consul::start(1, "").await, [Loopback::claim(), Loopback::claim()]);
    super::register(&cluster.client(), "web/1", 80).await;
    let mut running = Vec::new();
    for (host, name) in hosts.iter().zip(["first", "second"]) {
        let remote = host.port(8_500);
        let (process, api) = consul::comparison::start_consul(&binary, remote.ip(), cluster.files()).await;
        let line = format!(
            "mirror run east --to=consul://{remote} --endpoints={}",
            address(&cluster)
        );
        let mirror = start(&cluster, name, &line, 1).await;
        let id = api.get("/v1/catalog/node/quorate-east").await.ok()["Node"]["ID"].take();
        running.push((id, mirror, process));
    }
    let (id, mirror, _process) = running.pop().unwrap();
    assert_ne!(id, running[0].0);
    stop(mirror).await;
    let drain = ["drain", "web", "--id=1", "--wait", "--wait-timeout=5s"];
    let output = cluster.run(&drain).await.exited_with(4).stdout;
    assert!(output.contains("s to resume"), "{output}");
}

#[tokio::test]
#[ignore = "long: mirrors"]
async fn drain_waits_for_a_mirror_that_includes_the_origin_until_its_copies_are_removed() {
    let Some(binary) = consul::find_consul() else {
        return skip("QUORATE_TEST_CONSUL is not the path of Consul 1.8.7");
    };
    let (source, target) = (consul::start(1, "").await, consul::start(1, "").await);
    let host = Loopback::claim();
    let remote = host.port(8_500);
    let (_consul, api) = consul::comparison::start_consul(&binary, remote.ip(), source.files()).await;
    super::register(&source.client(), "web/1", 80).await;
    super::register(&source.client(), "web/2", 81).await;
    let line = format!(
        "mirror run east --to=consul://{remote} --endpoints={}",
        address(&source)
    );
    let writer = start(&source, "writer", &line, 2).await;
    let without_reader = api.get("/v1/snapshot").await.body;
    let from = format!("--from=consul://{remote}");
    let include = "--include-origin=east";
    let line = format!("mirror run east {from} {include} --endpoints={}", address(&target));
    let reader = start(&target, "reader", &line, 2).await;
    let drain = |id, timeout| ["drain", "web", id, "--wait", "--wait-timeout", timeout];
    source.run_ok(&drain("--id=1", "25s")).await;
    let copies = super::instances(&target.client()).await;
    assert!(copies.contains(":81") && !copies.contains(":80"), "{copies}");

    stop(reader).await;
    assert_eq!(api.send("PUT", "/v1/snapshot", without_reader).await.status, 200);
    let output = source.run(&drain("--id=2", "5s")).await.exited_with(4).stdout;
    assert!(output.contains("mirror east"), "{output}");
    eventually(SETTLED_WITHIN, "the log names the reader", async || {
        ensure(writer.log().contains("quorate-east-reader-"), writer.log())
    })
    .await;
    target
        .run_ok(&["mirror", "run", "east", &from, include, "--remove"])
        .await;
    source.run_ok(&drain("--id=2", "25s")).await;
}
