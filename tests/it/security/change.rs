//! A running cluster is protected step by step, and no call of its clients fails.

use std::fs;

use quorate_client::{Builder, Client, Error};
use quorate_model::{Consistency, Filter, NamespaceName};
use quorate_tests::{
    Cluster, Loopback, MemberAddresses, ProcessEnvironment, READY_WITHIN, SETTLED_WITHIN, SessionWorkers,
    certificates::Authority,
    ensure, eventually, report_figure,
    secure::{Certificates, builder, secure, wait_ready},
    seed, service,
};

/// Concurrent clients, each with one call at a time.
pub(super) const WORKERS: usize = 3;

/// Acknowledged writes between two steps, so that each step happens under load.
pub(super) const WRITES: usize = 30;

/// Restarts all members, one after the other, under load.
pub(super) async fn restart_all(
    cluster: &Cluster,
    workers: &SessionWorkers,
    environment: &ProcessEnvironment,
    client: &Builder,
) {
    for member in cluster.present() {
        member.terminate().await;
        member.set_environment(environment.clone());
        member.start();
        wait_ready(member, client.clone()).await;
        workers.wait_for_acknowledged(WRITES, SETTLED_WITHIN).await;
    }
}

pub(super) async fn assert_no_failure(workers: SessionWorkers) -> usize {
    let report = workers.stop().await;
    assert!(report.problems.is_empty(), "{:#?}", report.problems);
    report.reads + report.writes
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn no_call_fails_while_a_cluster_gets_tls_new_certificates_and_new_addresses() {
    let mut cluster = Cluster::start(3).await;
    let new_home = Loopback::claim();
    let new_addresses = [1, 2, 3].map(|number| MemberAddresses {
        client: new_home.port(7_300 + number),
        peer: new_home.port(7_400 + number),
    });
    let directory = cluster.files().join("tls");
    let ips = [cluster.addresses(1), new_addresses[0]].map(|addresses| addresses.client.ip().to_string());
    let (first, second) = (Authority::new("first"), Authority::new("second"));
    let certificates = Certificates::create(&directory, &ips, &first);
    let authorities = certificates.authorities();
    let (plain, with_tls) = (Client::builder(), secure(Client::builder(), &authorities));

    // Plain text, then both, then TLS only. The clients change in between.
    let workers = SessionWorkers::start_with(WORKERS, seed(), |number| builder(&cluster, number)).await;
    restart_all(&cluster, &workers, &certificates.environment("optional"), &plain).await;
    // The workers expect that only they change their instances.
    let namespace = NamespaceName::try_from("secure").expect("a valid name");
    let secure_builder = |number| secure(builder(&cluster, number), &authorities).namespace(namespace.clone());
    let mut calls = assert_no_failure(workers).await;
    let secure_workers = SessionWorkers::start_with(WORKERS, seed(), secure_builder).await;
    let required = certificates.environment("required");
    restart_all(&cluster, &secure_workers, &required, &with_tls).await;

    // Certificates of another authority, without a restart.
    certificates.trust(&[&first, &second]);
    wait_for_reload(&cluster, 1).await;
    certificates.issue(&second);
    wait_for_reload(&cluster, 2).await;
    certificates.trust(&[&second]);
    for member in cluster.present() {
        wait_ready(member, with_tls.clone()).await;
    }
    secure_workers.wait_for_acknowledged(WRITES, SETTLED_WITHIN).await;

    // Addresses on another host.
    for (number, addresses) in (1..).zip(new_addresses) {
        cluster.member(number).terminate().await;
        let moved = cluster.members().len() as u64 + 1;
        let data = cluster.member(number).data();
        fs::rename(&data, data.with_file_name(format!("member-{moved}"))).expect("the directory can be renamed");
        cluster.forget(number);
        let member = cluster.add_with(required.clone(), addresses, &[]);
        wait_ready(member, with_tls.clone()).await;
        secure_workers.wait_for_acknowledged(WRITES, SETTLED_WITHIN).await;
    }
    calls += assert_no_failure(secure_workers).await;
    report_figure(format!("{calls} calls without a failure"));
}

/// Waits until each member has used changed files of its peer port this many times.
async fn wait_for_reload(cluster: &Cluster, times: usize) {
    for member in cluster.present() {
        eventually(READY_WITHIN, "the member uses the changed files", async || {
            let log = member.log();
            let is_reload = |line: &&str| line.contains("using the changed certificate files") && line.contains("peer");
            ensure(log.lines().filter(is_reload).count() >= times, log)
        })
        .await;
    }
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn enforcing_access_interrupts_no_caller_with_a_token_and_the_others_are_named_before() {
    let cluster = Cluster::start(3).await;
    let token = async |arguments: &[&str]| {
        let arguments = [&["token", "create"], arguments].concat();
        cluster.run_ok(&arguments).await.trim().to_owned()
    };
    let admin = token(&["--role=admin"]).await;
    cluster.run_ok(&["role", "set", "worker", "register default/*"]).await;
    let worker = token(&["--role=worker"]).await;
    let workers = SessionWorkers::start_with(WORKERS, seed(), |number| {
        builder(&cluster, number).token(worker.as_str())
    });
    let workers = workers.await;
    workers.wait_for_acknowledged(WRITES, SETTLED_WITHIN).await;
    let stranger = cluster.client();
    stranger.resolve(&service("web"), Filter::default()).await.unwrap();

    let admin_file = cluster.files().join("admin.token");
    fs::write(&admin_file, &admin).unwrap();
    let as_admin = format!("--token-file={}", admin_file.display());
    let callers = cluster
        .run_ok(&["access", "check", "--callers", "--output=json", &as_admin])
        .await;
    let callers: serde_json::Value = serde_json::from_str(&callers).unwrap();
    let callers = callers["refused"]["callers"].as_array().unwrap();
    assert!(!callers.is_empty(), "the caller without a token is named");
    assert!(callers.iter().all(|caller| caller["tokenId"] == ""), "{callers:#?}");
    assert!(
        callers.iter().any(|caller| caller["permission"] == "read default/web"),
        "{callers:#?}"
    );

    cluster
        .run_ok(&["access", "enforce", "--peer-network-is-private", &as_admin])
        .await;
    workers.wait_for_acknowledged(WRITES, SETTLED_WITHIN).await;
    let linearizable = stranger.with_consistency(Consistency::Linearizable);
    let refused = linearizable.resolve(&service("web"), Filter::default()).await;
    assert!(matches!(refused, Err(Error::AccessDenied { .. })), "{refused:?}");
    let calls = assert_no_failure(workers).await;
    report_figure(format!("{calls} calls without a failure"));
}
