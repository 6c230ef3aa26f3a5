//! Barriers after an outage of the members or the network, while xDS clients may be backing off.

use quorate_tests::{Proxy, TrafficMode};
use tonic::transport::Channel;

use super::*;

const LISTENERS: &str = "type.googleapis.com/envoy.config.listener.v3.Listener";

const DRAIN: [&str; 4] = ["drain", "web", "--id=80", "--wait"];

async fn client_of(address: impl std::fmt::Display, name: &str, user_agent: &str) -> Ads {
    let mut node = node(name, &[]);
    user_agent.clone_into(&mut node.user_agent_name);
    let channel = Channel::from_shared(format!("http://{address}")).unwrap();
    let mut ads = Ads::new(channel.connect().await.unwrap(), false, node, None);
    ads.subscribe(ENDPOINTS, &["web"]);
    ads
}

#[tokio::test]
#[ignore = "long: clients"]
async fn silent_envoy_is_waited_for_until_its_bound_and_silent_grpc_client_until_it_returns() {
    let cluster = Cluster::start(2).await;
    register(&HttpApi::of(cluster.member(1)), "web", 80, json!({})).await;
    let network = Proxy::start(cluster.member(1).addresses().client);
    let mut envoy = client_of(network.address(), "edge", "envoy").await;
    let mut grpc = client_of(network.address(), "shop", "gRPC Java").await;
    envoy.accept().await;
    let version = grpc.accept().await.version;
    network.set_both(TrafficMode::BlackHole);

    let output = cluster.run(&[&DRAIN[..], &["--wait-timeout=45s"]].concat()).await;
    let output = output.exited_with(4).stdout;
    assert!(
        output.contains("1 laggard,") && output.contains("client shop"),
        "{output}"
    );
    let mut returned = open(cluster.member(2), false, node("shop", &[])).await;
    returned.resume(ENDPOINTS, &["web"], &["web"], &version);
    returned.accept().await;
    cluster.run_ok(&DRAIN).await;
}

#[tokio::test]
#[ignore = "long: processes"]
async fn barrier_names_a_go_client_that_has_a_listener_without_its_endpoints() {
    let cluster = Cluster::start(1).await;
    register(&HttpApi::of(cluster.member(1)), "web", 80, json!({})).await;
    let mut go = node("go-1", &[]);
    go.user_agent_name = "gRPC Go".to_owned();
    let mut ads = open(cluster.member(1), false, go).await;
    ads.subscribe(LISTENERS, &["web"]);
    ads.accept().await;
    let drain = |timeout| ["drain", "web", "--id=80", "--wait", "--wait-timeout", timeout];
    let output = cluster.run(&drain("1s")).await.exited_with(4).stdout;
    assert!(output.contains("client go-1"), "{output}");
    ads.unsubscribe(LISTENERS, "web");
    cluster.run_ok(&drain("30s")).await;
}

#[tokio::test]
#[ignore = "long: clients"]
async fn grpc_client_is_waited_for_briefly_after_an_orderly_restart_but_not_after_a_crash() {
    let cluster = Cluster::start(1).await;
    let member = cluster.member(1);
    register(&HttpApi::of(member), "web", 80, json!({})).await;
    let mut ads = client_of(member.addresses().client, "shop", "gRPC Java").await;
    ads.accept().await;
    // A write that follows the record of the client.
    register(&HttpApi::of(member), "web", 81, json!({})).await;
    let drain = [&DRAIN[..], &["--wait-timeout=40s"]].concat();
    // The last stop is orderly, but the clients from before the crash are still missing.
    for (is_orderly, code) in [(true, 0), (false, 4), (true, 4)] {
        if is_orderly {
            member.terminate().await;
        } else {
            member.kill();
        }
        member.start();
        member.wait_ready().await;
        cluster.run(&drain).await.exited_with(code);
    }
}
