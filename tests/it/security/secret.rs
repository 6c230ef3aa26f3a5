//! Clusters that are closed by default: the cluster secret, credentials files, and open access as a choice.

#[cfg(feature = "long")]
mod under_load;

use std::{fs, path::Path};

use quorate_client::{Client, CredentialsFile, Reason, TlsOptions};
use quorate_model::{Filter, MemberUrl};
use quorate_tests::{
    Cluster, Finished, Member, ProcessEnvironment, READY_WITHIN,
    certificates::Authority,
    ensure, eventually, run_with,
    secure::{
        Certificates, create_credentials, create_secret, secure, start_closed, wait_for_voters, wait_ready, with_secret,
    },
    service,
};
use quorate_tls::secret::{CLUSTER_NAME, Secrets};

use crate::members::bootstrapping::wait_for_log;

fn flag(name: &str, file: &Path) -> String {
    format!("--{name}={}", file.display())
}

/// Runs a command that has nothing but a credentials file.
async fn run_as(credentials: &Path, line: &str) -> Finished {
    run_with(
        line.split(' '),
        &[("QUORATE_CREDENTIALS", credentials.to_str().unwrap())],
    )
    .await
}

async fn restart(member: &Member, environment: ProcessEnvironment) {
    member.terminate().await;
    member.set_environment(environment);
    member.start();
}

#[tokio::test]
async fn healthy_start_logs_no_warning_and_no_debug_output() {
    let mut closed = Cluster::empty();
    let secret = create_secret(closed.files(), "quorate.secret").await;
    start_closed(&mut closed, &secret, |_| ProcessEnvironment::default()).await;
    let mut single = Cluster::empty();
    single.add(&["--bootstrap".to_owned()]).wait_ready().await;
    for log in [closed, single].iter().flat_map(Cluster::members).map(Member::log) {
        // On a busy machine, the other crates rightly warn of slow disks and late responses.
        for unwanted in [" WARN quorate_server::", "Id(", " { "] {
            assert!(!log.contains(unwanted), "{unwanted:?}:\n{log}");
        }
    }
}

#[tokio::test]
async fn cluster_with_the_secret_serves_credentials_and_refuses_strangers() {
    let mut cluster = Cluster::empty();
    let secret = create_secret(cluster.files(), "quorate.secret").await;
    let as_admin = flag("secret-file", &secret);
    start_closed(&mut cluster, &secret, |_| ProcessEnvironment::default()).await;

    let web = create_credentials(&cluster, &secret, "web").await;
    run_as(&web, "register web --id 1 --address 10.0.0.1 --port 80")
        .await
        .exited_with(0);
    for line in ["register other --id 1 --address 10.0.0.1 --port 80", "token list"] {
        run_as(&web, line)
            .await
            .exited_with(1)
            .assert_stderr_line(&["PERMISSION_DENIED"]);
    }
    // An operator's shell may have both variables.
    let both = [
        ("QUORATE_CREDENTIALS", web.to_str().unwrap()),
        ("QUORATE_SECRET_FILE", secret.to_str().unwrap()),
    ];
    run_with(["token", "list"], &both).await.exited_with(1);
    run_with(
        [
            "token",
            "list",
            &as_admin,
            &format!("--endpoints={}", cluster.addresses(1).client),
        ],
        &both,
    )
    .await
    .exited_with(0);

    // Neither plain text, nor the public authority, nor another secret gives access.
    cluster.run(&["services"]).await.assert_stderr_line(&["TLS_REQUIRED"]);
    let ca = cluster.files().join("ca.pem");
    fs::write(&ca, cluster.run_ok(&["secret", "ca", &as_admin]).await).unwrap();
    cluster
        .run(&["services", &flag("tls-ca-file", &ca)])
        .await
        .assert_stderr_line(&["UNAUTHENTICATED"]);
    let wrong = create_secret(cluster.files(), "wrong.secret").await;
    let refused = cluster
        .run(&["services", "--timeout=1s", &flag("secret-file", &wrong)])
        .await;
    refused.assert_stderr_line(&["does not have the secret in", "wrong.secret"]);
    let refresh = ["secret", "refresh", web.to_str().unwrap(), &flag("secret-file", &wrong)];
    cluster
        .run(&refresh)
        .await
        .exited_with(2)
        .assert_stderr_line(&["web.json is for another secret"]);
    cluster
        .run(&["access", "open", &as_admin])
        .await
        .exited_with(1)
        .assert_stderr_line(&["`insecure`"]);

    // The administrator's token counts only under the name of the cluster.
    let token = Secrets::read(&secret).unwrap().admin_token();
    let by_address = TlsOptions::default().ca_file(&ca);
    for (tls, is_accepted) in [
        (by_address.clone().server_name(CLUSTER_NAME), true),
        (by_address, false),
    ] {
        let client = cluster.client_builder(0).tls(tls).token(&token).build().unwrap();
        assert_eq!(client.list_roles().await.is_ok(), is_accepted);
    }

    assert_no_secret_in_logs_or_snapshot(&cluster, &secret, &web).await;
}

async fn assert_no_secret_in_logs_or_snapshot(cluster: &Cluster, secret: &Path, web: &Path) {
    let token = Secrets::read(secret).unwrap().admin_token();
    let snapshot = cluster.files().join("backup");
    cluster
        .run_ok(&[
            "snapshot",
            "save",
            snapshot.to_str().unwrap(),
            &flag("secret-file", secret),
        ])
        .await;
    let mut outputs: Vec<String> = cluster.members().iter().map(Member::log).collect();
    outputs.push(String::from_utf8_lossy(&fs::read(snapshot).unwrap()).into_owned());
    let web_token = CredentialsFile::read(web).unwrap().token;
    for text in [fs::read_to_string(secret).unwrap().trim(), &token, &web_token] {
        assert!(outputs.iter().all(|output| !output.contains(text)));
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn only_a_node_with_the_same_secret_joins() {
    let mut cluster = Cluster::empty();
    let secret = create_secret(cluster.files(), "quorate.secret").await;
    let wrong = create_secret(cluster.files(), "wrong.secret").await;
    let as_admin = flag("secret-file", &secret);
    cluster.add(&["--bootstrap".to_owned(), as_admin.clone()]);
    wait_ready(cluster.member(1), Client::builder().secret_file(&secret)).await;
    let join = format!("--join={}", cluster.addresses(1).peer);
    let stranger = cluster.add(&[join.clone(), flag("secret-file", &wrong)]);
    wait_for_log(stranger, &format!("does not have the secret in {}", wrong.display())).await;
    stranger.kill();
    cluster.forget(2);

    cluster.add(&[join, as_admin.clone(), "--name=new".to_owned()]);
    wait_for_voters(cluster.client_builder(0).secret_file(&secret), 2).await;
    let removed = cluster
        .run(&["member", "remove", "new", &as_admin])
        .await
        .exited_with(0);
    removed.assert_stderr_line(&["rotate the secret"]);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn secret_closes_an_existing_cluster_unless_its_members_are_insecure() {
    let cluster = Cluster::start(1).await;
    let member = cluster.member(1);
    cluster.run_ok(&["key", "put", "password", "value"]).await;
    // Nothing is bound to this address: the check of the configuration refuses it.
    let exposed = [
        "server",
        "--check-config",
        "--memory",
        "--bootstrap",
        "--listen-client=192.0.2.1",
    ];
    run_with(exposed, &[])
        .await
        .exited_with(2)
        .assert_stderr_line(&["--secret-file", "--insecure"]);

    let secret = create_secret(cluster.files(), "quorate.secret").await;
    let as_admin = flag("secret-file", &secret);
    let mut optional = with_secret(&secret);
    optional.variables.push(("QUORATE_INSECURE".to_owned(), "true".into()));
    let is_open = async || {
        wait_ready(member, Client::builder().secret_file(&secret)).await;
        let read = cluster.run(&["key", "get", "password"]).await;
        read.code() == Some(0)
    };
    restart(member, optional.clone()).await;
    assert!(is_open().await);
    let callers = cluster.run_ok(&["access", "check", "--callers", &as_admin]).await;
    assert!(callers.contains("a connection with TLS"), "{callers}");
    restart(member, with_secret(&secret)).await;
    assert!(!is_open().await);
    restart(member, optional).await;
    assert!(!is_open().await, "insecure lifts no enforcement that is stored");
    let status = cluster.run_ok(&["status", &as_admin]).await;
    assert!(status.contains("accepts plain text on its peer port"), "{status}");
    cluster.run_ok(&["access", "open", &as_admin]).await;
    assert!(is_open().await);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn client_ca_admits_no_caller_without_a_certificate_or_a_token() {
    let cluster = Cluster::start(1).await;
    let token = cluster.run_ok(&["token", "create", "--role=admin"]).await;
    let authority = Authority::new("all");
    let ip = cluster.addresses(1).client.ip().to_string();
    let certificates = Certificates::create(&cluster.files().join("tls"), &[ip], &authority);
    let ca = certificates.authorities();
    let mut environment = certificates.environment("required");
    environment
        .variables
        .push(("QUORATE_TLS_CLIENT_CA_FILE".to_owned(), ca.clone().into()));
    restart(cluster.member(1), environment).await;

    let anonymous = secure(cluster.client_builder(0), &ca);
    wait_ready(cluster.member(1), anonymous.clone().token(token.trim())).await;
    let files = authority.peer().write(cluster.files(), "client");
    let tls = TlsOptions::default()
        .ca_file(&ca)
        .client_certificate(files.certificate, files.key);
    for (builder, expected) in [
        (cluster.client_builder(0).tls(tls), None),
        (anonymous, Some(Reason::Unauthenticated)),
    ] {
        let resolved = builder
            .build()
            .unwrap()
            .resolve(&service("web"), Filter::default())
            .await;
        assert_eq!(resolved.err().map(|error| error.reason().unwrap()), expected);
    }
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn client_follows_the_endpoints_the_authority_and_the_token_of_its_credentials() {
    let mut files = Vec::new();
    let mut clusters = [Cluster::empty(), Cluster::empty()];
    for cluster in &mut clusters {
        let secret = create_secret(cluster.files(), "quorate.secret").await;
        let member = cluster.add(&["--bootstrap".to_owned(), flag("secret-file", &secret)]);
        wait_ready(member, Client::builder().secret_file(&secret)).await;
        files.push(create_credentials(cluster, &secret, "web").await);
    }
    let client = Client::builder().credentials_file(&files[0]).build().unwrap();
    let first = client
        .resolve(&service("web"), Filter::default())
        .await
        .unwrap()
        .header
        .cluster_id;

    let mut foreign = CredentialsFile::read(&files[0]).unwrap();
    foreign.endpoints = MemberUrl::parse_list(&clusters[1].addresses(1).client.to_string()).unwrap();
    let foreign_file = clusters[0].files().join("foreign.json");
    fs::write(&foreign_file, foreign.to_json()).unwrap();
    run_as(&foreign_file, "services --timeout=1s")
        .await
        .assert_stderr_line(&["foreign.json", "another cluster"]);

    clusters[0].kill_all();
    fs::rename(&files[1], &files[0]).unwrap();
    eventually(READY_WITHIN, "the client uses the other cluster", async || {
        let resolved = client.resolve(&service("web"), Filter::default()).await;
        ensure(
            resolved.as_ref().is_ok_and(|it| it.header.cluster_id != first),
            format!("{resolved:?}"),
        )
    })
    .await;
}
