//! Clients with TLS and tokens.

use std::fs;

use quorate_client::Client;
use quorate_tests::{
    Cluster, READY_WITHIN,
    certificates::Authority,
    ensure, eventually,
    secure::{Certificates, secure, wait_ready},
};
use serde_json::Value;

use super::{
    host::{Host, is_installed},
    list, register,
};

/// Starts a member that requires TLS and tokens. Returns the hosts of an administrator and of a caller without a token.
async fn start() -> (Cluster, Host, Host) {
    let mut cluster = Cluster::empty();
    let addresses = cluster.addresses(1);
    let ips = [addresses.client.ip().to_string()];
    let certificates = Certificates::create(&cluster.files().join("tls"), &ips, &Authority::new("test"));
    let member = cluster.add_with(
        certificates.environment("required"),
        addresses,
        &["--bootstrap".to_owned()],
    );
    wait_ready(member, secure(Client::builder(), &certificates.authorities())).await;
    let [mut admin, mut host] = [Host::of(&cluster), Host::of(&cluster)];
    let tls = format!("--tls-ca-file={}", certificates.authorities().display());
    admin.options.push(tls.clone());
    host.options.push(tls);
    let (_, flag) = create_token(&cluster, &admin, "admin").await;
    admin.options.push(flag);
    admin.run_ok(&["access", "enforce"]).await;
    (cluster, admin, host)
}

/// Returns a new token, and the flag that passes it.
async fn create_token(cluster: &Cluster, admin: &Host, role: &str) -> (String, String) {
    let file = cluster.files().join(format!("{role}.token"));
    (admin.run_ok(&["token", "create", "--role", role, "--out", file.to_str().unwrap()])).await;
    let token = fs::read_to_string(&file).unwrap().trim().to_owned();
    (token, format!("--token-file={}", file.display()))
}

async fn clients(admin: &Host) -> Vec<Value> {
    let output = admin.run_ok(&["xds", "clients", "-o=json"]).await;
    assert!(!output.contains("qrt_"), "{output}");
    list(&serde_json::from_str::<Value>(&output).unwrap()["clients"]).to_vec()
}

#[tokio::test]
#[ignore = "long: clients"]
async fn token_sees_only_its_services_until_it_is_revoked() {
    if !is_installed() {
        return;
    }
    let (cluster, admin, host) = start().await;
    let _backend = host.backend(9_000..=9_002).await;
    register(&admin, "web", 9_000, &[]).await;
    register(&admin, "secret", 9_001, &[]).await;
    admin.run_ok(&["role", "set", "reader", "read default/web"]).await;
    let (token, flag) = create_token(&cluster, &admin, "reader").await;
    let envoy = host.envoy("envoy", &[&flag]).await;
    let callers = [host.through(&envoy, "http").await, host.grpc("grpc", &[&flag]).await];

    assert!(envoy.clusters().await.keys().eq(["web"]));
    for (caller, error) in callers.iter().zip(["no healthy", "UNAVAILABLE"]) {
        caller.wait_for_backends("web", [9_000]).await;
        caller.send("secret", 8).await.assert_all_failed(error);
    }
    let streams = clients(&admin).await;
    let forbidden = streams.iter().flat_map(|stream| list(&stream["forbiddenServices"]));
    assert_eq!(forbidden.collect::<Vec<_>>(), ["default/secret"; 2], "{streams:?}");

    // Open streams follow the role.
    admin.run_ok(&["role", "set", "reader", "read default/*"]).await;
    for caller in &callers {
        caller.wait_for_backends("secret", [9_001]).await;
    }

    admin
        .run_ok(&["token", "revoke", token.split('_').nth(1).unwrap(), "--wait"])
        .await;
    register(&admin, "web", 9_002, &[]).await;
    eventually(READY_WITHIN, "all streams end", async || {
        let streams = clients(&admin).await;
        ensure(streams.is_empty(), format!("{streams:?}"))
    })
    .await;
    for caller in &callers {
        let counts = caller.send("web", 200).await;
        assert_eq!(counts.served, [(9_000, 200)].into(), "{}: {counts:?}", caller.name());
    }
}

#[tokio::test]
#[ignore = "long: clients"]
async fn grpc_client_is_refused_with_a_writing_token_or_without_one() {
    if !is_installed() {
        return;
    }
    let (cluster, admin, host) = start().await;
    let _backend = host.backend([9_000]).await;
    register(&admin, "web", 9_000, &[]).await;
    admin.run_ok(&["role", "set", "reader", "read default/web"]).await;
    (admin.run_ok(&["role", "set", "writer", "read default/web", "register default/web"])).await;
    let (reading, flag) = create_token(&cluster, &admin, "reader").await;
    let (writing, _) = create_token(&cluster, &admin, "writer").await;

    let file = host.bootstrap("grpc", "writer", &[&flag]).await;
    fs::write(&file, fs::read_to_string(&file).unwrap().replace(&reading, &writing)).unwrap();
    let counts = host.grpc_with("writer", &file).await.send("web", 8).await;
    counts.assert_all_failed("allows more than reading");
    host.grpc("anonymous", &[])
        .await
        .send("web", 8)
        .await
        .assert_all_failed("token");
    assert!(!cluster.member(1).log().contains(&writing));
}
