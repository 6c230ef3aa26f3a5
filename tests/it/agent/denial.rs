//! A guard keeps the instance of a holder that is cut off, and not that of one whose token is refused.

mod moves;
mod restarts;

use std::{fs, net::TcpListener};

use quorate_client::{Client, LeaseSecret, Reason, SessionOptions};
use quorate_model::{
    Check, CheckOutput, Checks, Consistency, Filter, LeaseId, LeaseTtl, Liveness, Probe, SpecParts, Verdict,
};
use quorate_proto::{cluster::CreateTokenResponse, registry as pb};
use quorate_tests::{
    Cluster, Loopback, Process, ProcessEnvironment, SETTLED_WITHIN, ensure, eventually, id, parts, registration,
    service,
};
use rustix::process::Signal;

use super::{
    directory::{agent, counting, stop, write_service},
    instances, line, new_directory, start, wait_for_log, wait_for_states, write,
};
use crate::{
    grpc_api::wire::Api,
    security::access::setup::{create_token, enforce, revoke, set_role},
};

/// A cluster with a guard on the service `web`, and a definition of that service.
struct Guarded {
    cluster: Cluster,
    admin: Api,
    reader: String,
}

impl Guarded {
    async fn start() -> Self {
        let cluster = Cluster::start(1).await;
        cluster.run_ok(&["guard", "raise", "--service=web"]).await;
        let admin = enforce(&cluster).await;
        set_role(&admin, "wide", &["register default/*"]).await;
        set_role(&admin, "narrow", &["register default/other", "read default/*"]).await;
        let reader = create_token(&admin, &["admin"], 0).await.secret;
        write(cluster.files(), "reader", &reader);
        let directory = new_directory(&cluster, "services");
        write_service(&directory, "web", 0, &counting(&cluster), ("1s", "30s"));
        Self { cluster, admin, reader }
    }

    /// Replaces the token of the agent.
    async fn issue(&self, role: &str, expires_after_ms: u64) -> CreateTokenResponse {
        let token = create_token(&self.admin, &[role], expires_after_ms).await;
        write(self.cluster.files(), "token", &token.secret);
        token
    }

    fn agent(&self, name: &str) -> Process {
        self.agent_with_ttl(name, "3s")
    }

    fn agent_with_ttl(&self, name: &str, ttl: &str) -> Process {
        self.agent_in(&ProcessEnvironment::default(), name, &[&format!("--ttl={ttl}")])
    }

    fn agent_in(&self, environment: &ProcessEnvironment, name: &str, flags: &[&str]) -> Process {
        let files = self.cluster.files();
        let endpoints = format!("--endpoints={}", self.cluster.addresses(1).client);
        let (token, directory) = (
            format!("--token-file={}/token", files.display()),
            files.join("services"),
        );
        let common = [
            "agent",
            "--allow-scripts",
            &endpoints,
            &token,
            directory.to_str().unwrap(),
        ];
        Process::start_in(environment, files, name, [&common, flags].concat())
    }

    fn client(&self, token: &str) -> Client {
        let client = self.cluster.client_builder(0).token(token).build().unwrap();
        client.with_consistency(Consistency::Linearizable)
    }

    async fn wait_for_lease(&self) -> LeaseId {
        self.wait_for_returned(&[Liveness::Live]).await;
        let client = self.client(&self.reader);
        let resolved = client.resolve(&service("web"), Filter::default()).await.unwrap().value;
        resolved.instances[0].lease().unwrap()
    }

    async fn wait_for_returned(&self, expected: &[Liveness]) {
        let client = self.client(&self.reader);
        eventually(SETTLED_WITHIN, "the response changes", async || {
            let resolved = client.resolve(&service("web"), Filter::default()).await.unwrap().value;
            let found: Vec<_> = resolved
                .instances
                .iter()
                .map(quorate_model::ResolvedInstance::liveness)
                .collect();
            ensure(found == expected, format!("{found:?}"))
        })
        .await;
    }

    async fn wait_for_denial(&self) {
        self.wait_for_returned(&[]).await;
        let reader = format!("--token-file={}/reader", self.cluster.files().display());
        eventually(SETTLED_WITHIN, "the check has the reason", async || {
            let listed = self.cluster.run_ok(&["instances", "web", "-o", "json", &reader]).await;
            ensure(listed.contains("may no longer report"), listed)
        })
        .await;
    }
}

#[tokio::test]
#[ignore = "long: clients"]
async fn service_is_critical_while_its_token_is_revoked_expired_or_narrower() {
    let guarded = Guarded::start().await;
    let first = guarded.issue("wide", 0).await;
    let _agent = guarded.agent("agent");
    guarded.wait_for_returned(&[Liveness::Live]).await;
    revoke(&guarded.admin, &first).await;
    guarded.wait_for_denial().await;
    let second = guarded.issue("wide", 0).await;
    guarded.wait_for_returned(&[Liveness::Live]).await;

    guarded.issue("narrow", 0).await;
    // The agent may not have read the file yet.
    revoke(&guarded.admin, &second).await;
    write(guarded.cluster.files(), "web.down", "");
    guarded.wait_for_denial().await;
    fs::remove_file(guarded.cluster.files().join("web.down")).unwrap();
    guarded.issue("wide", 0).await;
    guarded.wait_for_returned(&[Liveness::Live]).await;

    guarded.issue("wide", 2_000).await;
    guarded.wait_for_denial().await;
}

#[tokio::test]
#[ignore = "long: clients"]
async fn silent_agent_stays_suspect_after_a_rotation_until_it_restarts_with_a_revoked_token() {
    let guarded = Guarded::start().await;
    let first = guarded.issue("wide", 0).await;
    let mut running = guarded.agent("first");
    guarded.wait_for_returned(&[Liveness::Live]).await;
    running.signal(Signal::STOP);
    set_role(&guarded.admin, "successor", &["register default/*"]).await;
    let second = guarded.issue("successor", 0).await;
    revoke(&guarded.admin, &first).await;
    set_role(&guarded.admin, "wide", &[]).await;
    guarded.wait_for_returned(&[Liveness::Suspect]).await;
    running.signal(Signal::CONT);
    guarded.wait_for_returned(&[Liveness::Live]).await;

    stop(running).await;
    revoke(&guarded.admin, &second).await;
    guarded.wait_for_returned(&[Liveness::Suspect]).await;
    let _restarted = guarded.agent("second");
    guarded.wait_for_denial().await;
}

#[tokio::test]
#[ignore = "long: clients"]
async fn agent_that_stops_with_a_revoked_token_leaves_a_lease_that_only_a_registrant_revives() {
    let guarded = Guarded::start().await;
    let token = guarded.issue("wide", 0).await;
    let running = guarded.agent("agent");
    let lease = guarded.wait_for_lease().await;
    revoke(&guarded.admin, &token).await;
    stop(running).await;
    guarded.wait_for_denial().await;

    let narrow = guarded.client(&guarded.issue("narrow", 0).await.secret);
    let error = narrow.renew(vec![lease]).await.unwrap_err();
    assert_eq!(error.reason(), Some(Reason::PermissionDenied));
    let wide = guarded.client(&guarded.issue("wide", 0).await.secret);
    wide.renew(vec![lease]).await.unwrap();
    guarded.wait_for_returned(&[Liveness::Suspect]).await;
    narrow.renew(vec![lease]).await.unwrap();
}

#[tokio::test]
#[ignore = "long: clients"]
async fn run_without_checks_that_stops_with_a_revoked_token_leaves_no_suspect_instance() {
    let guarded = Guarded::start().await;
    let token = guarded.issue("wide", 0).await;
    let host = Loopback::claim();
    let (files, address) = (guarded.cluster.files().display(), host.port(8_080).ip());
    let flags = format!("run --service=web --address={address} --port=8080 --ttl=3s --token-file={files}/token");
    let command = ["--", "sh", "-c", "echo started; exec sleep 600"];
    let mut running = start(&guarded.cluster, "run", &flags, &command);
    line(&running, 0).await;
    let _listener = TcpListener::bind(host.port(8_080)).unwrap();
    guarded.wait_for_returned(&[Liveness::Live]).await;
    revoke(&guarded.admin, &token).await;
    running.signal(Signal::TERM);
    running.wait_for_exit(SETTLED_WITHIN).await;
    guarded.wait_for_returned(&[]).await;
}

#[tokio::test]
#[ignore = "long: clients"]
async fn check_of_a_session_is_critical_after_its_token_is_revoked() {
    let guarded = Guarded::start().await;
    let token = guarded.issue("wide", 0).await;
    let client = guarded
        .cluster
        .client_builder(0)
        .token(token.secret.as_str())
        .build()
        .unwrap();
    let options = SessionOptions {
        ttl: LeaseTtl::from_ms(3_000).unwrap(),
        ..SessionOptions::default()
    };
    let session = client.open_session(options).await.unwrap();
    let check = Check::new("alive".parse().unwrap(), Probe::Reported);
    let (web, instance, name) = (service("web"), id("a"), check.name.clone());
    let checks = Checks::try_from(vec![check]).unwrap();
    let options = registration(SpecParts { checks, ..parts(80) });
    session.register_with_lease(&web, &instance, options).await.unwrap();
    let result = (Verdict::Passing, CheckOutput::default());
    client.report_check(&web, &instance, None, &name, result).await.unwrap();
    guarded.wait_for_returned(&[Liveness::Live]).await;
    revoke(&guarded.admin, &token).await;
    guarded.wait_for_denial().await;
}

#[tokio::test]
#[ignore = "long: clients"]
async fn agent_without_its_secret_keeps_the_lease_and_removes_a_deleted_service() {
    let cluster = Cluster::start(1).await;
    let (directory, stored) = (new_directory(&cluster, "services"), cluster.files().join("agent-state"));
    for name in ["web", "x-lost", "x-unwritable"] {
        write_service(&directory, name, 0, "true", ("1s", "30s"));
    }
    let mut running = agent(&cluster, "first", &directory, "--allow-scripts --ttl=1h");
    let mut expected = vec![
        "web passing enabled",
        "x-lost passing enabled",
        "x-unwritable passing enabled",
    ];
    wait_for_states(&cluster, &expected).await;
    let instance = format!("--id={}", instances(&cluster).await.unwrap()[0].key().id);
    cluster.run_ok(&["disable", "web", &instance]).await;
    expected[0] = "web passing disabled";
    let before = instances(&cluster).await.unwrap().remove(0);
    for case in ["lost", "unwritable"] {
        stop(running).await;
        fs::remove_dir_all(&stored).unwrap();
        if case == "unwritable" {
            fs::write(&stored, "").unwrap();
        }
        fs::remove_file(directory.join(format!("x-{case}.toml"))).unwrap();
        expected.remove(1);
        running = agent(&cluster, case, &directory, "--allow-scripts --ttl=1h");
        wait_for_states(&cluster, &expected).await;
        let after = instances(&cluster).await.unwrap().remove(0);
        assert_eq!(
            (after.lease(), after.generation()),
            (before.lease(), before.generation())
        );
    }
    wait_for_log(&running, "set STATE_DIRECTORY").await;
}

#[tokio::test]
#[ignore = "long: clients"]
async fn only_the_stored_secret_proves_a_denial_and_not_the_machine_id_or_incarnation() {
    let guarded = Guarded::start().await;
    guarded.issue("wide", 0).await;
    let running = guarded.agent("agent");
    let held = guarded.wait_for_lease().await;
    stop(running).await;
    guarded.wait_for_returned(&[Liveness::Suspect]).await;
    let client = guarded.client(&guarded.reader);
    let lease = client.get_lease(held).await.unwrap().value.lease;
    let owner = lease.owner.as_ref().unwrap();
    let secret = |seed: &str| LeaseSecret::new(Some(owner.clone()), format!("0 {seed}").as_bytes());
    let machine = fs::read_to_string("/etc/machine-id").unwrap_or_default();
    for known in [
        format!("{} {machine} {machine}", lease.ttl),
        machine,
        lease.incarnation.get().to_string(),
    ] {
        client.abandon_leases(secret(&known)).await.unwrap();
    }
    guarded.wait_for_returned(&[Liveness::Suspect]).await;
    let mut files = fs::read_dir(guarded.cluster.files().join("agent-state")).unwrap();
    let stored = fs::read_to_string(files.next().unwrap().unwrap().path()).unwrap();
    client.abandon_leases(secret(&stored)).await.unwrap();
    guarded.wait_for_denial().await;
}

#[tokio::test]
#[ignore = "long: clients"]
async fn guard_keeps_no_service_that_was_deleted_during_a_return_to_an_earlier_lease() {
    let guarded = Guarded::start().await;
    let directory = guarded.cluster.files().join("services");
    write_service(&directory, "old", 0, "true", ("1s", "30s"));
    guarded.issue("wide", 0).await;
    let first = guarded.agent_with_ttl("first", "1h");
    wait_for_log(&first, "registered default/old/").await;
    stop(first).await;
    fs::remove_file(directory.join("old.toml")).unwrap();
    let second = guarded.agent("second");
    wait_for_log(&second, "registered default/web/").await;
    stop(second).await;
    guarded.wait_for_returned(&[Liveness::Suspect]).await;
    fs::remove_file(directory.join("web.toml")).unwrap();
    let _third = guarded.agent_with_ttl("third", "1h");
    guarded.wait_for_returned(&[]).await;
}

#[tokio::test]
#[ignore = "long: processes"]
async fn hash_that_no_secret_can_have_is_refused() {
    let cluster = Cluster::start(1).await;
    let request = pb::GrantLeaseRequest {
        incarnation: 1,
        secret_hash: 1 << 53,
        ..Default::default()
    };
    let api = Api::of(cluster.member(1)).await;
    let granted = api
        .ask::<pb::GrantLeaseResponse>("registry.v1.Leases/GrantLease", &request)
        .await;
    assert!(granted.unwrap_err().message().contains("more than 53 bits"));
}

#[tokio::test]
#[ignore = "long: clients"]
async fn agent_in_a_read_only_cluster_reports_results_and_withdraws_outdated_instances() {
    let cluster = Cluster::start(1).await;
    let directory = new_directory(&cluster, "services");
    for name in ["db", "old", "web"] {
        write_service(&directory, name, 0, "true", ("1s", "30s"));
    }
    let first = agent(&cluster, "first", &directory, "--allow-scripts --ttl=1h");
    wait_for_states(
        &cluster,
        &["db passing enabled", "old passing enabled", "web passing enabled"],
    )
    .await;
    stop(first).await;
    let member = cluster.member(1);
    let mut full = member.environment();
    full.variables
        .push(("QUORATE_MIN_FREE_DISK_BYTES".to_owned(), "1000000GB".into()));
    member.set_environment(full);
    member.restart();
    member.wait_ready().await;
    eventually(SETTLED_WITHIN, "the cluster is read-only", async || {
        ensure(member.log().contains("is short of disk space"), member.log())
    })
    .await;
    write_service(&directory, "web", 0, "exit 2", ("1s", "30s"));
    let second = agent(&cluster, "second", &directory, "--allow-scripts --ttl=1h");
    wait_for_log(&second, "is critical").await;
    wait_for_states(
        &cluster,
        &["db passing enabled", "old passing enabled", "web critical enabled"],
    )
    .await;
    // A deleted file, an edited check and a new port.
    fs::remove_file(directory.join("old.toml")).unwrap();
    write_service(&directory, "web", 0, "true", ("1s", "20s"));
    let moved = fs::read_to_string(directory.join("db.toml"))
        .unwrap()
        .replace("80", "81");
    write(&directory, "db.toml", &moved);
    wait_for_states(&cluster, &["db critical enabled", "web passing enabled"]).await;
}
