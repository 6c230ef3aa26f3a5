//! Secrets, certificates and versions change under writes and leases, and no call fails.

use std::{fs, path::Path};

use quorate_client::{Builder, Client};
use quorate_model::NamespaceName;
use quorate_tests::{
    Cluster, Member, ProcessEnvironment, READY_WITHIN, Release, SETTLED_WITHIN, SessionWorkers, WallClock,
    certificates::Authority,
    ensure, eventually,
    secure::{Certificates, builder, create_credentials, create_secret, secure, start_closed, wait_ready, with_secret},
    seed, skip,
};
use quorate_tls::{Roots, ServerName, client_config, connect, secret::Secrets};
use tokio::net::TcpStream;

use super::{flag, restart};
use crate::security::change::{WORKERS, WRITES, assert_no_failure, restart_all};

/// Starts workers with credentials of their own, in a namespace of their own.
async fn start_workers(cluster: &Cluster, secret: &Path) -> SessionWorkers {
    cluster
        .run_ok(&[
            "role",
            "set",
            "worker",
            "register closed/*",
            &flag("secret-file", secret),
        ])
        .await;
    let credentials = create_credentials(cluster, secret, "worker").await;
    let namespace = NamespaceName::try_from("closed").unwrap();
    let builder = Client::builder().credentials_file(credentials).namespace(namespace);
    // Clients with the seeds of other workers would get their leases.
    SessionWorkers::start_with(WORKERS, !seed(), |_| builder.clone()).await
}

/// The certificate that a new client gets.
async fn certificate(member: &Member, secret: &Path) -> Vec<u8> {
    let roots = Roots::from_pem(&Secrets::read(secret).unwrap().client_authorities()).unwrap();
    let address = member.addresses().client;
    let socket = TcpStream::connect(address).await.unwrap();
    let stream = connect(
        socket,
        client_config(&roots, None).unwrap(),
        ServerName::from(address.ip()),
    )
    .await;
    stream.unwrap().0.get_ref().1.peer_certificates().unwrap()[0].to_vec()
}

/// Restarts two members, so that peers and clients have to open new connections.
async fn reconnect(cluster: &Cluster, workers: &SessionWorkers, client: &Builder) {
    for member in cluster.members().iter().take(2) {
        restart(member, member.environment()).await;
        wait_ready(member, client.clone()).await;
        workers.wait_for_acknowledged(WRITES, SETTLED_WITHIN).await;
    }
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn no_call_fails_while_the_secret_is_rotated() {
    let mut cluster = Cluster::empty();
    let old_file = create_secret(cluster.files(), "old.secret").await;
    let new_file = create_secret(cluster.files(), "new.secret").await;
    let [old, new] = [&old_file, &new_file].map(|file| fs::read_to_string(file).unwrap());
    let secret = cluster.files().join("quorate.secret");
    fs::copy(&old_file, &secret).unwrap();
    start_closed(&mut cluster, &secret, |_| ProcessEnvironment::default()).await;
    let workers = start_workers(&cluster, &secret).await;
    let administrator = Client::builder().secret_file(&secret);
    let credentials = cluster.files().join("worker.json");
    let refresh = [
        "secret",
        "refresh",
        credentials.to_str().unwrap(),
        &flag("secret-file", &secret),
    ];

    for (step, contents) in [format!("{old}{new}"), format!("{new}{old}"), new]
        .into_iter()
        .enumerate()
    {
        let changes = |member: &Member| member.log().matches("using the changed secret").count();
        fs::write(&secret, contents).unwrap();
        eventually(READY_WITHIN, "all members use the changed secret", async || {
            ensure(cluster.members().iter().all(|member| changes(member) > step), step)
        })
        .await;
        cluster.run_ok(&refresh).await;
        reconnect(&cluster, &workers, &administrator).await;
    }
    assert_no_failure(workers).await;
    let refused = cluster
        .run(&["services", "--timeout=1s", &flag("secret-file", &old_file)])
        .await;
    refused.assert_stderr_line(&["does not have the secret"]);
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn no_call_fails_while_members_with_wrong_clocks_renew_their_certificates() {
    let mut cluster = Cluster::empty();
    let clocks = ["1", "2", "3"].map(|name| WallClock::new(cluster.files(), name));
    let clocks: Vec<WallClock> = match clocks.into_iter().collect() {
        Ok(clocks) => clocks,
        Err(problem) => return skip(&problem),
    };
    let secret = create_secret(cluster.files(), "quorate.secret").await;
    let environment = |number| clocks[usize::try_from(number).unwrap() - 1].environment();
    start_closed(&mut cluster, &secret, environment).await;
    let workers = start_workers(&cluster, &secret).await;
    for ((member, clock), offset) in cluster.members().iter().zip(&clocks).zip(["+2d", "-3y", "+20y"]) {
        let before = certificate(member, &secret).await;
        clock.set(offset);
        eventually(READY_WITHIN, "the member renews its certificate", async || {
            ensure(certificate(member, &secret).await != before, offset)
        })
        .await;
    }
    reconnect(&cluster, &workers, &Client::builder().secret_file(&secret)).await;
    assert_no_failure(workers).await;
}

/// Starts three members of the last release in `environment`.
async fn start_released(cluster: &mut Cluster, environment: &ProcessEnvironment, client: &Builder) {
    let peers = crate::members::bootstrapping::peers(cluster, 3);
    for number in 1..=3 {
        cluster.add_with(
            environment.clone(),
            cluster.addresses(number),
            std::slice::from_ref(&peers),
        );
    }
    for member in cluster.members() {
        wait_ready(member, client.clone()).await;
    }
    let endpoints = cluster
        .members()
        .iter()
        .map(|it| it.addresses().client.try_into().unwrap());
    quorate_tests::secure::wait_for_voters(client.clone().endpoints(endpoints), 3).await;
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn no_call_fails_while_an_open_cluster_of_the_last_release_is_upgraded_and_closed() {
    let Some(release) = Release::last() else { return };
    let mut cluster = Cluster::empty();
    start_released(&mut cluster, &release.environment(), &Client::builder()).await;
    let plain_workers = SessionWorkers::start_with(WORKERS, seed(), |number| builder(&cluster, number)).await;
    let secret = create_secret(cluster.files(), "quorate.secret").await;
    let administrator = Client::builder().secret_file(&secret);
    let mut optional = with_secret(&secret);
    optional.variables.push(("QUORATE_INSECURE".to_owned(), "true".into()));
    restart_all(&cluster, &plain_workers, &optional, &administrator).await;

    let workers = start_workers(&cluster, &secret).await;
    assert_no_failure(plain_workers).await;
    restart_all(&cluster, &workers, &with_secret(&secret), &administrator).await;
    cluster
        .run_ok(&["upgrade", "finish", &flag("secret-file", &secret)])
        .await;
    workers.wait_for_acknowledged(WRITES, SETTLED_WITHIN).await;
    assert_no_failure(workers).await;
    cluster.run(&["services"]).await.assert_stderr_line(&["TLS_REQUIRED"]);
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn cluster_with_certificates_and_tokens_of_the_last_release_upgrades_without_a_change() {
    // In namespaces, because the members listen on all addresses.
    let name = "security::secret::under_load::cluster_with_certificates_and_tokens_of_the_last_release_upgrades_without_a_change";
    if !crate::dns::resolvers::is_isolated_as(name, &[]).await {
        return;
    }
    let Some(release) = Release::last() else { return };
    let mut cluster = Cluster::empty();
    let ip = cluster.addresses(1).client.ip().to_string();
    let certificates = Certificates::create(&cluster.files().join("tls"), &[ip], &Authority::new("all"));
    let ca = certificates.authorities();
    let client = secure(Client::builder(), &ca);
    let environment = |binary, number: u64| {
        let mut environment = certificates.environment("required");
        environment.binary = binary;
        (environment.variables).push((
            "QUORATE_LISTEN_CONSUL".to_owned(),
            format!("0.0.0.0:750{number}").into(),
        ));
        environment
    };
    let released = ProcessEnvironment {
        binary: Some(release.binary),
        ..certificates.environment("required")
    };
    start_released(&mut cluster, &released, &client).await;
    let trust = flag("tls-ca-file", &ca);
    let token = cluster.files().join("admin.token");
    cluster
        .run_ok(&["token", "create", "--role=admin", &trust, &flag("out", &token)])
        .await;

    // While access is open, a member that other hosts can reach refuses all requests.
    let member = cluster.member(3);
    restart(member, environment(None, 3)).await;
    crate::members::bootstrapping::wait_for_log(member, "set secret_file or enforce_access").await;
    let only_third = format!("--endpoints={}", member.addresses().client);
    let refused = quorate_tests::run(["services", "--timeout=2s", &trust, &only_third]).await;
    refused.assert_stderr_line(&["serves no clients", "insecure"]);
    quorate_tests::run(["status", "--probe", &only_third])
        .await
        .exited_with(4);

    cluster
        .run_ok(&["access", "enforce", &trust, &flag("token-file", &token)])
        .await;
    wait_ready(member, client.clone()).await;
    let workers = SessionWorkers::start_with(WORKERS, seed(), |number| {
        secure(builder(&cluster, number), &ca).token_file(&token)
    });
    let workers = workers.await;
    for member in cluster.members() {
        restart(member, environment(None, member.number())).await;
        wait_ready(member, client.clone()).await;
        workers.wait_for_acknowledged(WRITES, SETTLED_WITHIN).await;
    }
    assert_no_failure(workers).await;
}
