//! `quorate mirror` between two clusters of one member: its flags, its errors, its metrics and its output.

#[cfg(feature = "long")]
mod real_consul;
#[cfg(feature = "long")]
mod records;
#[cfg(feature = "long")]
mod repairs;
#[cfg(feature = "long")]
mod resets;

#[cfg(feature = "long")]
mod claims;

use std::{ffi::OsStr, fs, net::SocketAddr, path::PathBuf};

use quorate_client::{Client, WatchEvent};
use quorate_model::{Consistency, Filter, InstanceSearch};
use quorate_tests::{
    Cluster, Finished, Loopback, Process, SETTLED_WITHIN,
    certificates::Authority,
    ensure, eventually, id, parts, registration, run,
    secure::{Certificates, secure, wait_ready},
    service,
};
use rustix::process::Signal;
use serde_json::Value;

use crate::{consul, http::client::HttpApi};

/// A cluster with TLS that enforces access.
struct Secured {
    cluster: Cluster,
    authorities: PathBuf,
    admin: Client,
}

fn address(cluster: &Cluster) -> SocketAddr {
    cluster.addresses(1).client
}

fn words(line: &str) -> impl Iterator<Item = &OsStr> {
    line.split_whitespace().map(OsStr::new)
}

/// The command line of a mirror between two open clusters.
fn pull(source: &Cluster, target: &Cluster) -> String {
    let (from, to) = (address(source), address(target));
    format!("mirror run east --from={from} --endpoints={to}")
}

/// Starts a mirror, and waits until it reports this number of current copies.
async fn start(target: &Cluster, name: &str, line: &str, copies: usize) -> Process {
    start_with_counts(target, name, line, &[copies]).await
}

/// The same for all numbers of the report: the copies, and the skipped instances if there are any.
async fn start_with_counts(target: &Cluster, name: &str, line: &str, expected: &[usize]) -> Process {
    let mirror = Process::start(target.files(), name, words(line));
    eventually(SETTLED_WITHIN, "the first comparison is complete", async || {
        ensure(mirror.output().ends_with('\n'), mirror.log())
    })
    .await;
    let output = mirror.output();
    let counts: Vec<usize> = output.split_whitespace().filter_map(|word| word.parse().ok()).collect();
    assert!(
        ["east", "default", "current"].iter().all(|word| output.contains(word)) && counts == expected,
        "{output}"
    );
    mirror
}

async fn stop(mut mirror: Process) {
    mirror.signal(Signal::TERM);
    assert_eq!(mirror.wait_for_exit(SETTLED_WITHIN).await.code(), Some(0));
}

/// Registers an instance that is written as `service/id`.
async fn register(client: &Client, instance: &str, port: u16) {
    let (name, instance) = instance.split_once('/').unwrap();
    let options = registration(parts(port));
    client.register(&service(name), &id(instance), options).await.unwrap();
}

/// All instances, each as `service/id:port`.
async fn instances(client: &Client) -> String {
    let client = client.with_consistency(Consistency::Linearizable);
    let found = client.find_instances(&InstanceSearch::default()).await.unwrap().value;
    let texts = found.iter().map(|instance| {
        let (key, port) = (instance.key(), instance.spec().endpoints().as_slice()[0].port);
        format!("{}/{}:{port}", key.service, key.id)
    });
    texts.collect::<Vec<_>>().join(" ")
}

async fn wait_for_instances(client: &Client, expected: &str) {
    eventually(SETTLED_WITHIN, &format!("the instances are {expected}"), async || {
        let found = instances(client).await;
        ensure(found == expected, found)
    })
    .await;
}

async fn metric(listener: SocketAddr, name: &str) -> u64 {
    let api = HttpApi::at(listener);
    api.wait_listening(SETTLED_WITHIN).await;
    let text = String::from_utf8(api.get("/metrics").await.body.to_vec()).unwrap();
    let prefix = format!("quorate_mirror_{name}{{origin=\"east\",namespace=\"default\"}} ");
    let value = text.lines().find_map(|line| line.strip_prefix(&prefix));
    value.unwrap_or_else(|| panic!("no {name} in {text}")).parse().unwrap()
}

async fn wait_for_metric(listener: SocketAddr, name: &str, expected: u64) {
    eventually(SETTLED_WITHIN, &format!("{name} is {expected}"), async || {
        let value = metric(listener, name).await;
        ensure(value == expected, value.to_string())
    })
    .await;
}

/// The first row of `mirror list`.
async fn origin(cluster: &Cluster) -> Value {
    let list = cluster.run_ok(&["mirror", "list", "--output=json"]).await;
    serde_json::from_str::<Value>(&list).unwrap()["origins"][0].take()
}

// === impl Secured ===

impl Secured {
    async fn start() -> Self {
        let mut cluster = Cluster::empty();
        let (addresses, directory) = (cluster.addresses(1), cluster.files().join("tls"));
        let ips = [addresses.client.ip().to_string()];
        let certificates = Certificates::create(&directory, &ips, &Authority::new(&ips[0]));
        cluster.add_with(
            certificates.environment("required"),
            addresses,
            &["--bootstrap".to_owned()],
        );
        let authorities = certificates.authorities();
        let builder = secure(cluster.client_builder(0), &authorities);
        wait_ready(cluster.member(1), builder.clone()).await;
        let token = cluster.files().join("admin");
        let create = format!("token create --role=admin --out={}", token.display());
        let flags = format!(
            "--endpoints={} --tls-ca-file={}",
            addresses.client,
            authorities.display()
        );
        run(words(&format!("{create} {flags}"))).await.exited_with(0);
        let secured = Self {
            admin: builder.token_file(token).build().unwrap(),
            cluster,
            authorities,
        };
        secured.administer(&["access", "enforce"]).await;
        secured
    }

    fn file(&self, name: &str) -> String {
        self.cluster.files().join(name).display().to_string()
    }

    /// The flags for this cluster as the local side.
    fn local(&self, token: &str) -> String {
        let (address, authorities, token) = (address(&self.cluster), self.authorities.display(), self.file(token));
        format!("--endpoints={address} --tls-ca-file={authorities} --token-file={token}")
    }

    /// The address and the flags for this cluster as the remote side.
    fn remote(&self, token: &str) -> String {
        let (address, authorities, token) = (address(&self.cluster), self.authorities.display(), self.file(token));
        format!("{address} --remote-ca={authorities} --remote-token-file={token}")
    }

    async fn administer(&self, arguments: &[&str]) {
        let flags = self.local("admin");
        let arguments = arguments.iter().map(OsStr::new).chain(words(&flags));
        run(arguments).await.exited_with(0);
    }

    /// Creates a role, and a token in a file with the same name.
    async fn create_token(&self, name: &str, rule: &str) {
        self.administer(&["role", "set", name, rule]).await;
        let file = self.file(name);
        self.administer(&["token", "create", "--role", name, "--out", &file])
            .await;
    }
}

/// A source with the token `reader`, and a target with the token `writer`.
async fn secured_pair() -> (Secured, Secured) {
    let (source, target) = tokio::join!(Box::pin(Secured::start()), Box::pin(Secured::start()));
    source.create_token("reader", "read default/*").await;
    target.create_token("writer", "mirror east default/*").await;
    (source, target)
}

async fn run_mirror(flags: &str) -> Finished {
    run(words(&format!("mirror run east --timeout=2s {flags}"))).await
}

#[tokio::test]
async fn mirror_copies_changes_restarts_without_writes_and_removes_its_copies() {
    let (source, target) = tokio::join!(Cluster::start(1), Cluster::start(1));
    let (from, to, line) = (source.client(), target.client(), pull(&source, &target));
    register(&from, "web/1", 80).await;
    register(&from, "web/2", 80).await;
    register(&to, "web/local", 80).await;
    let mirror = start(&target, "first", &line, 2).await;
    assert_eq!(instances(&to).await, "web/east.1:80 web/east.2:80 web/local:80");

    register(&from, "web/1", 81).await;
    source.run_ok(&["drain", "web", "--id=2", "--wait"]).await;
    assert_eq!(instances(&to).await, "web/east.1:81 web/local:80");
    let table = target.run_ok(&["mirror", "list"]).await;
    let columns: Vec<_> = table.split_whitespace().take(6).collect();
    assert_eq!(
        columns,
        ["ORIGIN", "NAMESPACE", "COPIES", "STANDBY", "SUSPECT", "RENEWED"]
    );
    let cells: Vec<_> = table.lines().skip(1).flat_map(str::split_whitespace).take(5).collect();
    assert_eq!(cells, ["east", "default", "1", "0", "0"], "{table}");

    stop(mirror).await;
    let loopback = Loopback::claim();
    let listener = loopback.port(9000);
    let mirror = start(&target, "second", &format!("{line} --listen={listener}"), 1).await;
    assert_eq!(metric(listener, "writes_total").await, 0);
    stop(mirror).await;

    let removed = target.run_ok(&["mirror", "run", "east", "--remove"]).await;
    let side = address(&target).to_string();
    assert!(removed.contains(" 1 copy") && removed.contains(&side), "{removed}");
    let removed = target.run_ok(&["mirror", "run", "east", "--remove"]).await;
    assert!(removed.contains("no copies") && removed.contains(&side), "{removed}");
    assert_eq!(instances(&to).await, "web/local:80");
}

#[tokio::test]
async fn drain_lists_the_mirror_while_a_member_of_its_target_hangs() {
    let (source, target) = tokio::join!(Cluster::start(1), Cluster::start(3));
    register(&source.client(), "web/1", 80).await;
    let mirror = start(&target, "mirror", &pull(&source, &target), 1).await;
    target.member(3).pause_and_wait().await;

    let drain = |timeout| ["drain", "web", "--id=1", "--wait", "--wait-timeout", timeout];
    let output = source.run(&drain("2s")).await.exited_with(4).stdout;
    assert!(output.contains("mirror"), "{output}");
    target.member(3).resume();
    source.run_ok(&drain("25s")).await;
    stop(mirror).await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: mirrors"]
async fn restart_with_standby_rewrites_the_copies() {
    let (source, target) = tokio::join!(Cluster::start(1), Cluster::start(1));
    register(&source.client(), "web/1", 80).await;
    for (name, flag, standby) in [("active", "", 0), ("standby", "--standby", 1), ("again", "", 0)] {
        let mirror = start(&target, name, &format!("{} {flag}", pull(&source, &target)), 1).await;
        let origin = origin(&target).await;
        assert!(origin["copies"] == 1 && origin["standby"] == standby, "{origin}");
        stop(mirror).await;
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: mirrors"]
async fn wrong_address_certificate_token_or_cluster_ends_the_start_with_its_side_and_flag() {
    let (source, target) = secured_pair().await;
    source.create_token("blind", "read other/*").await;
    target.create_token("plain", "register default/*").await;
    let (from, good, local) = (
        address(&source.cluster),
        source.remote("reader"),
        target.local("writer"),
    );
    let (own_ca, other_ca) = (source.authorities.display(), target.authorities.display());
    let loopback = Loopback::claim();
    let unused = loopback.port(9000);
    fs::copy(target.file("writer"), source.file("foreign")).unwrap();
    for (remote, code, cause) in [
        (unused.to_string(), 4, "its address"),
        (format!("consul://{unused}"), 4, "its address"),
        (from.to_string(), 1, "--remote-tls"),
        (format!("{from} --remote-ca={other_ca}"), 4, "certificate"),
        (format!("{from} --remote-ca={own_ca}"), 1, "--remote-token-file"),
        (source.remote("foreign"), 1, "--remote-token-file"),
        (source.remote("blind"), 1, "--remote-token-file"),
        (source.remote("blind"), 1, "no service in default"),
    ] {
        let failed = run_mirror(&format!("--from {remote} {local}")).await.exited_with(code);
        failed.assert_stderr_line(&["the source (--from ", cause]);
        assert!(
            !failed.stderr.contains("QUORATE_TOKEN_FILE") && !failed.stderr.contains("?;"),
            "{failed:?}"
        );
    }
    let failed = run_mirror(&format!("--from {good} {}", target.local("plain"))).await;
    failed
        .exited_with(1)
        .assert_stderr_line(&["the target (--endpoints ", "mirror", "--token-file"]);
    let failed = run_mirror(&format!("--from {} {local}", target.remote("plain"))).await;
    failed.exited_with(1).assert_stderr_line(&["the same cluster"]);
    let failed = run_mirror(&format!("--to consul://{unused} --standby {local}")).await;
    failed.exited_with(2).assert_stderr_line(&["--standby"]);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: mirrors"]
async fn push_with_tls_and_tokens_skips_the_services_without_a_mirror_rule() {
    let (source, target) = secured_pair().await;
    target.create_token("narrow", "mirror east default/web").await;
    register(&source.admin, "db/1", 80).await;
    register(&source.admin, "web/1", 80).await;
    let loopback = Loopback::claim();
    let (listener, to, local) = (loopback.port(9000), target.remote("narrow"), source.local("reader"));
    let line = format!("mirror run east --to {to} {local} --listen={listener}");
    let mirror = start_with_counts(&target.cluster, "mirror", &line, &[1, 1]).await;

    assert_eq!(instances(&target.admin).await, "web/east.1:80");
    assert!(mirror.log().contains("skipped db/east.1"), "{}", mirror.log());
    for (name, value) in [("current", 1), ("skipped_instances", 1), ("writes_total", 1)] {
        wait_for_metric(listener, name, value).await;
    }
    assert_eq!(HttpApi::at(listener).get("/readyz").await.status, 200);
    source.administer(&["drain", "db", "--id=1", "--wait"]).await;
    assert_eq!(
        metric(listener, "failures_total").await,
        0,
        "the denied barrier is no failure"
    );

    source.cluster.kill_all();
    wait_for_metric(listener, "current", 0).await;
    assert_eq!(HttpApi::at(listener).get("/readyz").await.status, 503);
    assert_eq!(HttpApi::at(listener).get("/livez").await.status, 200);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: mirrors"]
async fn narrower_token_stops_the_comparison_until_it_is_widened_or_removal_is_allowed() {
    let (source, target) = secured_pair().await;
    for instance in ["db/1", "db/2", "db/3", "web/1"] {
        register(&source.admin, instance, 80).await;
    }
    let loopback = Loopback::claim();
    let (listener, from, local) = (loopback.port(9000), source.remote("reader"), target.local("writer"));
    let line = format!("mirror run east --from {from} {local} --listen={listener}");
    let mirror = start(&target.cluster, "first", &line, 4).await;

    source.administer(&["role", "set", "reader", "read default/web"]).await;
    wait_for_metric(listener, "withheld_removals", 3).await;
    assert!(mirror.log().contains("--allow-removal"), "{}", mirror.log());
    register(&source.admin, "web/1", 81).await;
    wait_for_instances(&target.admin, "db/east.1:80 db/east.2:80 db/east.3:80 web/east.1:81").await;
    let drain = format!("drain web --id=1 --wait --wait-timeout=1s {}", source.local("admin"));
    run(words(&drain)).await.exited_with(4);
    source.administer(&["enable", "web", "--id=1"]).await;
    eventually(SETTLED_WITHIN, "the copies become suspect", async || {
        let origins = target.admin.origins().await.unwrap().value;
        ensure(origins[0].suspect == 4, format!("{origins:?}"))
    })
    .await;

    source.administer(&["role", "set", "reader", "read default/*"]).await;
    wait_for_metric(listener, "current", 1).await;
    assert_eq!(target.admin.origins().await.unwrap().value[0].suspect, 0);

    stop(mirror).await;
    source.administer(&["role", "set", "reader", "read default/web"]).await;
    let mirror = Process::start(target.cluster.files(), "second", words(&line));
    wait_for_metric(listener, "withheld_removals", 3).await;
    stop(mirror).await;
    let _mirror = start(&target.cluster, "third", &format!("{line} --allow-removal"), 1).await;
    assert_eq!(instances(&target.admin).await, "web/east.1:81");
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: mirrors"]
async fn frozen_watcher_at_the_target_blocks_only_the_drains_of_its_service() {
    let (source, target) = tokio::join!(Cluster::start(1), Cluster::start(1));
    for instance in ["db/1", "web/1"] {
        register(&source.client(), instance, 80).await;
    }
    let mirror = start(&target, "mirror", &pull(&source, &target), 2).await;
    let watch = target.client().watch(&service("db"), Filter::default());
    let mut frozen = watch.acknowledge_by_hand().open();
    assert!(matches!(frozen.next().await.unwrap(), WatchEvent::Reset { .. }));
    frozen.acknowledge();

    let drain_db = ["drain", "db", "--id=1", "--wait", "--wait-timeout=3s"];
    let blocked = source.run(&drain_db).await.exited_with(4);
    assert!(blocked.stdout.contains("mirror east"), "{blocked:?}");
    source.run_ok(&["drain", "web", "--id=1", "--wait"]).await;
    assert_eq!(instances(&target.client()).await, "");
    source.run(&drain_db).await.exited_with(4);

    stop(mirror).await;
    let _mirror = start(&target, "restarted", &pull(&source, &target), 0).await;
    source.run(&drain_db).await.exited_with(4);

    // The drain waits already when the watcher ends, or finds no laggard.
    let drain = source.run_ok(&["drain", "db", "--id=1", "--wait"]);
    tokio::join!(drain, frozen.close());
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: mirrors"]
async fn consul_api_of_quorate_is_refused_as_a_target_and_as_the_source_of_its_own_cluster() {
    let (cluster, other) = tokio::join!(Box::pin(consul::start(1, "")), Cluster::start(1));
    register(&cluster.client(), "web/1", 80).await;
    let api = consul::address(&cluster, 1);
    for (flag, local, cause) in [
        ("--from", &cluster, "the same cluster"),
        ("--to", &cluster, "without consul://"),
        ("--to", &other, "without consul://"),
    ] {
        let failed = run_mirror(&format!("{flag} consul://{api} --endpoints={}", address(local))).await;
        failed.exited_with(1).assert_stderr_line(&[flag, cause]);
    }
    assert_eq!(instances(&cluster.client()).await, "web/1:80");
}
