//! `status` states only what it knows.

use quorate_tests::{
    Cluster, Loopback, MemberAddresses, READY_WITHIN,
    certificates::Authority,
    ensure, eventually, run,
    secure::{self, Certificates},
};

/// Waits until `status` begins with `verdict` and contains `part`.
async fn wait_for_verdict(cluster: &Cluster, verdict: &str, part: &str) {
    eventually(READY_WITHIN, verdict, async || {
        let printed = cluster.run_ok(&["status"]).await;
        ensure(printed.starts_with(verdict) && printed.contains(part), printed)
    })
    .await;
}

#[tokio::test]
#[ignore = "long: processes"]
async fn verdict_follows_the_loss_and_the_return_of_members() {
    let cluster = Cluster::start(3).await;
    wait_for_verdict(&cluster, "healthy: ", "3 voters, survives 1 failure").await;
    cluster.member(1).kill();
    wait_for_verdict(&cluster, "degraded: ", "\nmember-down: ").await;
    cluster.member(2).kill();
    wait_for_verdict(&cluster, "unavailable: ", "\nno-quorum: ").await;
    cluster.member(1).start();
    cluster.member(2).start();
    wait_for_verdict(&cluster, "healthy: ", "3 voters").await;
}

#[tokio::test]
#[ignore = "long: processes"]
async fn status_names_a_certificate_problem_and_invents_no_hidden_values() {
    let (elsewhere, mut cluster) = (Loopback::claim(), Cluster::empty());
    let first = cluster.addresses(1);
    let ips = [first.client.ip().to_string()];
    let certificates = Certificates::create(&cluster.files().join("tls"), &ips, &Authority::new("test"));
    let environment = certificates.environment("required");
    cluster.add_with(environment.clone(), first, &["--bootstrap".to_owned()]);
    let client = secure::secure(secure::builder(&cluster, 0), &certificates.authorities());
    secure::wait_ready(cluster.member(1), client).await;
    // The certificate lacks the address of this member.
    let (client, peer) = (elsewhere.port(7300), elsewhere.port(7400));
    let flags = [format!("--join={}", first.peer), "--name=b".to_owned()];
    cluster.add_with(environment, MemberAddresses { client, peer }, &flags);

    let (ca, token) = (certificates.authorities(), cluster.files().join("token"));
    let run = async |line: &str| {
        let line = format!("{line} --endpoints={} --tls-ca-file={}", first.client, ca.display());
        run(line.split(' ')).await.exited_with(0).stdout
    };
    eventually(READY_WITHIN, "status names the certificate", async || {
        let printed = run("status").await;
        let is_cause = |line: &str| line.starts_with("member 2 (b): ") && line.contains("certificate");
        ensure(
            printed.lines().any(is_cause) && !printed.contains("no response"),
            printed,
        )
    })
    .await;

    run(&format!("token create --role=admin --out={}", token.display())).await;
    run(&format!(
        "access enforce --peer-network-is-private --token-file={}",
        token.display()
    ))
    .await;
    let (text, json) = (run("status").await, run("status -o json").await);
    assert!(
        text.contains("access enforced") && text.contains("cluster-read"),
        "{text}"
    );
    for invented in ["healthy", "off", "0 services", "state hash", "renewals"] {
        assert!(!text.contains(invented), "{text}");
    }
    assert!(!json.contains("stateHash") && !json.contains("\"off\""), "{json}");
}
