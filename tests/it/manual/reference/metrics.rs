//! The reference of metrics, from the pages that a member and a mirror serve.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    process::Stdio,
};

use quorate_model::{CopyChange, InstanceSpec, Origin};
use quorate_tests::{
    Cluster, ProcessEnvironment, READY_WITHIN, certificates::Authority, ensure, eventually, id, parts, service, tree,
};
use serde_json::Value;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use super::assert_current;

/// A metric, as the text format of Prometheus describes it.
#[derive(Default)]
struct Metric<'a> {
    kind: &'a str,
    help: &'a str,
    labels: BTreeSet<&'a str>,
}

#[tokio::test]
async fn reference_of_metrics_is_current() {
    let mut cluster = Cluster::empty();
    let (address, of_member) = scrape_member(&mut cluster).await;
    let sections = [
        ("Members: `/metrics`", of_member + &scrape_expiring_token().await),
        (
            "Services: `/v1/metrics/services`",
            scrape_services(&cluster, &address).await,
        ),
        ("Mirrors: `/metrics` at `--listen`", scrape_mirror(&address).await),
    ];
    let rules: Value = serde_saphyr::from_str(&tree::file("deploy/monitoring/alerts.yml").text).unwrap();
    let groups = rules["groups"].as_array().unwrap();
    let alerts = groups.iter().flat_map(|group| group["rules"].as_array().unwrap());
    let mut page = String::new();
    for (title, text) in sections {
        writeln!(
            page,
            "\n## {title}\n\n| Metric | Type | Labels | Meaning |\n|---|---|---|---|"
        )
        .unwrap();
        for (name, Metric { kind, help, labels }) in metrics(&text) {
            let labels: Vec<_> = labels.iter().map(|label| format!("`{label}`")).collect();
            writeln!(page, "| `{name}` | {kind} | {} | {help} |", labels.join(", ")).unwrap();
        }
    }
    page.push_str("\n## Alerts\n\n| Alert | Severity | Runbook |\n|---|---|---|\n");
    for alert in alerts {
        let text = |pointer| alert.pointer(pointer).and_then(Value::as_str).unwrap();
        let runbook = text("/annotations/runbook").trim_start_matches("docs/");
        let name = text("/alert");
        let severity = text("/labels/severity");
        writeln!(page, "| `{name}` | {severity} | [{runbook}](../{runbook}) |").unwrap();
    }
    assert_current(
        "metrics",
        "Metrics",
        "the served metrics and `deploy/monitoring/alerts.yml`",
        &page,
    );
}

fn metrics(text: &str) -> BTreeMap<&str, Metric<'_>> {
    let mut metrics: BTreeMap<&str, Metric<'_>> = BTreeMap::new();
    let mut current = "";
    for line in text.lines() {
        if let Some((name, help)) = line.strip_prefix("# HELP ").and_then(|rest| rest.split_once(' ')) {
            metrics.entry(name).or_default().help = help;
            current = name;
        } else if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|rest| rest.split_once(' ')) {
            metrics.entry(name).or_default().kind = kind;
        } else if let Some((_, labels)) = line.split_once('{') {
            let names = labels.split("\",").filter_map(|label| label.split_once("=\""));
            let names = names.map(|(name, _)| name).filter(|name| *name != "le");
            metrics.entry(current).or_default().labels.extend(names);
        }
    }
    metrics
}

/// Starts a member that has all metrics. Returns its address and its page.
async fn scrape_member(cluster: &mut Cluster) -> (String, String) {
    let file = |name: &str| cluster.files().join(name).into_os_string();
    Authority::new("all")
        .server(&["127.0.0.1"])
        .write(cluster.files(), "server");
    // With everything that has metrics of its own.
    let variables = [
        ("QUORATE_AUDIT_FILE", file("audit.log")),
        ("QUORATE_ZONE", "a".into()),
        ("QUORATE_TLS_MODE", "optional".into()),
        ("QUORATE_TLS_CERT_FILE", file("server.crt")),
        ("QUORATE_TLS_KEY_FILE", file("server.key")),
    ];
    let environment = ProcessEnvironment {
        variables: variables.map(|(name, value)| (name.to_owned(), value)).to_vec(),
        ..ProcessEnvironment::default()
    };
    let addresses = cluster.addresses(1);
    let token = cluster.files().join("dns-token");
    let member = cluster.add_with(environment.clone(), addresses, &["--bootstrap".to_owned()]);
    member.wait_ready().await;
    let created = cluster
        .run_ok(&["token", "create", "--role=admin", "--expires-after=1h"])
        .await;
    std::fs::write(&token, created).expect("the directory is writable");
    let member = cluster.member(1);
    let mut environment = environment;
    let dns = crate::dns::DnsClient::of(cluster, 1).0.to_string();
    let variables = [
        ("QUORATE_LISTEN_DNS", dns.into()),
        ("QUORATE_DNS_TOKEN_FILE", token.into_os_string()),
    ];
    (environment.variables).extend(variables.map(|(name, value)| (name.to_owned(), value)));
    member.terminate().await;
    member.set_environment(environment);
    member.start();
    member.wait_ready().await;
    // Some metrics exist only for raised guards, for namespaces with services, for quotas, and for origins.
    cluster.run_ok(&["quota", "set", "default/*", "--instances=10"]).await;
    write_copy(cluster).await;
    cluster.run(&["guard", "raise", "--cluster"]).await.exited_with(0);
    let register = ["register", "web", "--id=a", "--address=10.0.0.1", "--port=80"];
    cluster.run(&register).await.exited_with(0);
    let status: Value = serde_json::from_str(&cluster.run_ok(&["status", "-o", "json"]).await).expect("it is JSON");
    let address = status["members"][0]["clientAddress"]
        .as_str()
        .expect("a member has an address");
    let response = eventually(READY_WITHIN, "the member has checked its token file", async || {
        let response = send(address, "GET /metrics", "").await;
        ensure(response.contains("quorate_token_file_"), "no metric").map(|()| response)
    })
    .await;
    (address.to_owned(), response)
}

/// The metrics of a mirror to the member at `target`.
async fn scrape_mirror(target: &str) -> String {
    let source = Cluster::start(1).await;
    let listen = source.addresses(2).client.to_string();
    let mut mirror = tokio::process::Command::new(quorate_tests::binary_under_test());
    mirror.args(["mirror", "run", "west", "--endpoints", target, "--listen", &listen]);
    mirror.arg(format!("--from={}", source.addresses(1).client));
    let _running = mirror
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    eventually(READY_WITHIN, "the mirror listens", async || {
        TcpStream::connect(&listen).await
    })
    .await;
    send(&listen, "GET /metrics", "").await
}

/// The metrics of a member that enforces access, for a token that expires soon.
async fn scrape_expiring_token() -> String {
    let cluster = Cluster::start(1).await;
    let admin = crate::security::access::setup::enforce(&cluster).await;
    let token = crate::security::access::setup::create_token(&admin, &["admin"], 3_600_000).await;
    let api = crate::http::client::HttpApi::of(cluster.member(1)).with_token(&token.secret);
    String::from_utf8_lossy(&api.get("/metrics").await.body).into_owned()
}

/// Writes and renews a copy, as a mirror does.
async fn write_copy(cluster: &Cluster) {
    let origin = Origin::new("east".parse().expect("the name is valid"), false);
    let spec = InstanceSpec::new(parts(80)).expect("the parts are valid");
    let copy = CopyChange::put(service("copied"), origin.copy_id(&id("a")), spec);
    let client = cluster.client();
    client.write_copies(&origin, vec![copy]).await.expect("it is allowed");
    client.renew_copies(&origin.name).await.expect("the origin exists");
}

/// Returns the metrics of services, including those that exist only with a minimum and with a reported load.
async fn scrape_services(cluster: &Cluster, address: &str) -> String {
    cluster.run_ok(&["service", "set", "web", "--min-available=1"]).await;
    let instance = r#"{"endpoints": [{"address": "10.0.0.2", "port": 80}], "ttlMs": 600000}"#;
    let registered = send(address, "PUT /v1/services/web/instances/b", instance).await;
    let (_, body) = registered.split_once("\r\n\r\n").expect("the response has a body");
    let lease = serde_json::from_str::<Value>(body).expect("it is JSON")["leaseId"].take();
    let renewal = format!(r#"{{"leaseIds": [{lease}], "loads": [12]}}"#);
    eventually(READY_WITHIN, "the service has a load", async || {
        let renewed = send(address, "POST /v1/leases/renew", &renewal).await;
        let response = send(address, "GET /v1/metrics/services", "").await;
        ensure(response.contains("quorate_service_load{"), renewed).map(|()| response)
    })
    .await
}

/// Sends an HTTP request such as `GET /metrics`, and returns the response with its headers.
async fn send(address: &str, route: &str, body: &str) -> String {
    let mut stream = TcpStream::connect(address).await.expect("the member listens");
    let length = body.len();
    let request =
        format!("{route} HTTP/1.1\r\nhost: quorate\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}");
    stream.write_all(request.as_bytes()).await.expect("the member reads");
    let mut response = String::new();
    stream.read_to_string(&mut response).await.expect("the member responds");
    response
}
