//! Instances whose address is a host name, on a member without a DNS listener.

use std::fs;

use quorate_tests::{Cluster, ProcessEnvironment, run_program, skip};
use serde_json::json;

use super::{ENDPOINTS, node, open, register};
use crate::http::client::HttpApi;

/// Runs a command with its first argument as the hosts file.
const WITH_HOSTS: &str = r#"mount --bind "$0" /etc/hosts && exec "$@""#;

async fn register_at(api: &HttpApi, service: &str, address: &str, port: u16) {
    let instance = json!({"endpoints": [{"address": address, "port": port}]});
    register(api, service, port, instance).await;
}

#[tokio::test]
#[ignore = "long: processes"]
async fn name_of_another_service_follows_its_instances_and_keeps_one_share() {
    let cluster = Cluster::start(1).await;
    let api = HttpApi::of(cluster.member(1));
    register_at(&api, "db", "127.0.0.2", 1).await;
    register_at(&api, "web", "db.service.quorate", 80).await;
    register_at(&api, "web", "127.0.0.1", 81).await;
    let mut ads = open(cluster.member(1), true, node("a", &[])).await;
    ads.subscribe(ENDPOINTS, &["web"]);
    assert_eq!(ads.accept().await.weights(), [(80, 100), (81, 100)]);
    register_at(&api, "db", "127.0.0.3", 2).await;
    assert_eq!(ads.accept().await.weights(), [(80, 100), (80, 100), (81, 200)]);
}

#[tokio::test]
#[ignore = "long: clients"]
async fn first_list_has_the_addresses_which_follow_the_resolver_and_outlast_its_failure() {
    if run_program("unshare", &["--mount", "true"]).await.code() != Some(0) {
        return skip("a hosts file of its own for the member needs root");
    }
    let mut cluster = Cluster::empty();
    let (hosts, addresses) = (cluster.files().join("hosts"), cluster.addresses(1));
    fs::write(&hosts, "127.0.0.2 a.test b.test\n::1 a.test\n").unwrap();
    let wrapper = ["unshare", "--mount", "sh", "-c", WITH_HOSTS, hosts.to_str().unwrap()];
    // All lines of a name count, and no lookup leaves this machine.
    let variables = [("RESOLV_MULTI", "on"), ("RES_OPTIONS", "attempts:0")];
    let environment = ProcessEnvironment {
        wrapper: wrapper.map(str::to_owned).into(),
        variables: variables.map(|(name, value)| (name.to_owned(), value.into())).into(),
        ..ProcessEnvironment::default()
    };
    let member = cluster.add_with(environment, addresses, &["--bootstrap".to_owned()]);
    member.wait_ready().await;
    for (name, port) in [("a.test", 80), ("b.test", 81), ("missing.test", 82)] {
        register_at(&HttpApi::of(member), "web", name, port).await;
    }
    let mut ads = open(member, false, node("a", &[])).await;
    ads.subscribe(ENDPOINTS, &["web"]);
    assert_eq!(ads.accept().await.weights(), [(80, 100), (81, 100)]);
    fs::write(&hosts, "127.0.0.3 b.test\n127.0.0.4 b.test\n").unwrap();
    assert_eq!(ads.accept().await.weights(), [(80, 200), (81, 100), (81, 100)]);
}
