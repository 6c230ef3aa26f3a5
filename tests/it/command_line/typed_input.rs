//! Input as people type it, and the headers that standards require, with real processes.

use quorate_tests::{Cluster, run_with};

use crate::{consul, http::client::HttpApi};

#[tokio::test]
#[ignore = "long: processes"]
async fn tilde_in_flags_is_the_home_directory() {
    let home = tempfile::tempdir().expect("a directory can be created");
    let environment = [("HOME", home.path().to_str().expect("the path is text"))];
    for arguments in [&["tls", "ca", "--dir=~/tls"][..], &["tls", "show", "~/tls/ca.pem"]] {
        let finished = run_with(arguments, &environment).await;
        assert_eq!(finished.code(), Some(0), "{finished:?}");
    }
    assert!(home.path().join("tls/ca.pem").exists());
}

#[tokio::test]
#[ignore = "long: processes"]
async fn protocol_is_found_in_any_case_through_endpoints_with_a_trailing_comma() {
    let cluster = Cluster::start(1).await;
    let register = "register web --id a --address 10.0.0.1 --port 80 --protocol HTTP";
    cluster.run_ok(&register.split(' ').collect::<Vec<_>>()).await;
    let endpoints = format!(" {}, ", cluster.member(1).addresses().client);
    let resolved = run_with(
        ["resolve", "web", "--protocol=http"],
        &[("QUORATE_ENDPOINTS", &endpoints)],
    )
    .await;
    assert!(resolved.stdout.contains("10.0.0.1"), "{resolved:?}");
    let http = HttpApi::of(cluster.member(1));
    let targets = http.get("/v1/sd/prometheus?protocol=Http").await.ok();
    assert_eq!(targets[0]["targets"][0], "10.0.0.1:80");
}

#[tokio::test]
#[ignore = "long: processes"]
async fn status_401_of_the_consul_api_has_a_challenge() {
    let cluster = consul::start(1, "").await;
    let reply = consul::api(&cluster, 1).get("/v1/acl/tokens").await;
    assert_eq!(reply.status, 401);
    assert_eq!(reply.headers["www-authenticate"], "Bearer");
}
