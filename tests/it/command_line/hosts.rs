//! Commands across services and namespaces.

use quorate_client::Write;
use quorate_model::InstanceSearch;
use quorate_tests::{Cluster, SETTLED_WITHIN, ensure, eventually, id, parts, registration, service};

use super::json;

/// The given fields of each entry of a list in the output of a command.
async fn rows(cluster: &Cluster, line: &str, list: &str, fields: &[&str]) -> Vec<String> {
    let response = json(cluster, &line.split(' ').collect::<Vec<_>>()).await;
    let row = |entry: &serde_json::Value| {
        let cells = fields.iter().map(|field| entry[field].to_string().replace('"', ""));
        cells.collect::<Vec<_>>().join(" ")
    };
    response[list].as_array().unwrap().iter().map(row).collect()
}

#[tokio::test]
async fn instances_of_a_host_are_listed_drained_and_enabled() {
    let cluster = Cluster::start(1).await;
    let run = async |line: &str| cluster.run(&line.split(' ').collect::<Vec<_>>()).await;
    for line in [
        "register web --id=a --address=10.0.0.1 --port=80 --region=eu",
        "register web --id=b --address=10.0.0.2 --port=80",
        "register db --id=c --address=10.0.0.1 --port=81",
        "register web --id=d --address=10.0.0.1 --port=82 -n staging",
        "disable db --id=c",
    ] {
        assert_eq!(run(line).await.exited_with(0).stderr, "");
    }
    let namespaces = rows(&cluster, "namespaces", "namespaces", &["name", "services", "instances"]).await;
    assert_eq!(namespaces, ["default 2 3", "staging 1 1"]);
    let services = rows(
        &cluster,
        "services --all-namespaces",
        "services",
        &["namespace", "name"],
    )
    .await;
    assert_eq!(services, ["default db", "default web", "staging web"]);
    let states = async |line| rows(&cluster, line, "instances", &["id", "availability"]).await;
    assert_eq!(
        states("instances --address=10.0.0.1").await,
        ["c disabled", "a enabled"]
    );
    assert_eq!(states("instances web --address=10.0.0.2").await, ["b enabled"]);
    assert_eq!(states("resolve web --region=eu").await, ["a enabled"]);

    let drained = run("drain --address=10.0.0.1 --wait").await.exited_with(4);
    assert!(drained.stdout.contains("still gets traffic in other namespaces"));
    assert!(drained.stderr.contains("1 instance outside the namespace default"));
    assert_eq!(
        states("instances -A").await,
        ["c disabled", "a draining", "b enabled", "d enabled"]
    );
    run("drain --address=10.0.0.1 -A --wait").await.exited_with(0);
    run("enable web --address=10.0.0.1 -n staging").await.exited_with(0);
    assert_eq!(
        states("instances web -A").await,
        ["a draining", "b enabled", "d enabled"]
    );
    run("drain --address=10.0.0.9").await.exited_with(3);
    for line in [
        "drain",
        "drain web",
        "drain --id=a",
        "drain web --id=a -A",
        "drain --address=h --id=a",
    ] {
        run(line).await.exited_with(2);
    }

    let again = run("register web --id=a --address=10.0.0.1 --port=80 --version=2").await;
    again
        .exited_with(0)
        .assert_stderr_line(&["still draining", "quorate enable web --id a"]);
    run("override set web --id=a --disable --reason=leak")
        .await
        .exited_with(0);
    let enabled = run("enable web --id=a").await.exited_with(0);
    enabled.assert_stderr_line(&["disabled", "override"]);
    let enabled = run("enable --address=10.0.0.1 -A").await.exited_with(0);
    enabled.assert_stderr_line(&["overrides", "1 instance"]);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn search_continues_after_full_and_empty_pages() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    // More instances than one page examines, and more matches than one page holds.
    for (name, count) in [("a", 5_100), ("b", 5_100), ("c", 1_100)] {
        for first in (0..count).step_by(850) {
            let writes = (first..count.min(first + 850)).map(|number| {
                let mut parts = parts(80);
                if name == "c" {
                    let mut endpoint = parts.endpoints.as_slice()[0].clone();
                    endpoint.address = "host.example".parse().unwrap();
                    parts.endpoints = endpoint.into();
                }
                Write::register(service(name), id(&format!("{number:04}")), registration(parts))
            });
            let written = client.write_batch(writes.collect::<Vec<_>>()).await;
            assert!(written.iter().all(Result::is_ok));
        }
    }
    let mut search = InstanceSearch::default();
    search.address = Some("host.example".parse().unwrap());
    let found = client.find_instances(&search).await.unwrap().value;
    let keys = found.iter().map(|instance| instance.key().to_string());
    assert!(keys.eq((0..1_100).map(|number| format!("default/c/{number:04}"))));
}

#[tokio::test]
async fn override_succeeds_only_if_it_takes_out_all_that_it_names() {
    let cluster = Cluster::start(1).await;
    for (line, code) in [
        (
            "register web --id=a --address=10.0.0.1 --port=80 --zone=a --version=1",
            0,
        ),
        ("register db --id=b --address=10.0.0.2 --port=80 --zone=a -n staging", 0),
        ("override set web --id=x --disable --reason=r", 3),
        ("override set web --version=2 --weight=1 --reason=r", 3),
        ("override set --zone-out=x --reason=r", 3),
        ("override set --zone-out=x --reason=r -A", 3),
        ("override set web --id=x --disable --reason=r --in-advance", 0),
        ("override set web --id=x --disable --reason=changed", 0),
        ("override set --zone-out=a --reason=r --wait", 4),
        ("override set --zone-out=a --reason=r --wait -A", 0),
        ("pick db -n staging", 3),
        ("deregister db --id=b -n staging", 0),
        ("override clear --zone-out=a -A", 0),
        ("register db --id=b --address=10.0.0.2 --port=80 --zone=a -n staging", 0),
        ("pick db -n staging", 0),
    ] {
        let finished = cluster.run(&line.split(' ').collect::<Vec<_>>()).await;
        finished.exited_with(code);
    }
    cluster
        .run_ok(&["override", "set", "--zone-out=a", "--reason=r", "-A"])
        .await;
    let listed = cluster.run_ok(&["override", "list", "-A"]).await;
    assert!(listed.contains("default") && listed.contains("staging"), "{listed}");
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn status_and_lists_show_a_service_without_its_instances() {
    let cluster = Cluster::start(1).await;
    cluster
        .run_ok(&["service", "set", "web", "--min-available=1", "-n", "shop"])
        .await;
    let services = rows(&cluster, "services -A", "services", &["namespace", "name"]).await;
    assert_eq!(services, ["shop web"]);
    let register = "register db --id=a --address=10.0.0.1 --port=80 --ttl=2s";
    cluster.run_ok(&register.split(' ').collect::<Vec<_>>()).await;
    eventually(SETTLED_WITHIN, "the status names both", async || {
        let status = cluster.run(&["status"]).await.stdout;
        let problems = ["shop/web has 0 of its minimum", "default/db has lost all"];
        ensure(problems.iter().all(|problem| status.contains(problem)), status)
    })
    .await;
}
