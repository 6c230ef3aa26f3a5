//! The clients while the leader is killed, and while they are disconnected.

use std::{net::SocketAddr, time::Duration};

use quorate_tests::{
    Cluster, Cut, Direction, Proxy, READY_WITHIN, SETTLED_WITHIN, TrafficMode, certificates::Authority, ensure,
    eventually, secure::Certificates,
};
use rustix::process::Signal;
use serde_json::json;
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    time::sleep,
};

use super::clients::{Clients, DURATION_S, SAMPLE_INTERVAL, Settings, is_installed};
use crate::{
    consul,
    consul::put_ok,
    eureka,
    eureka::{Eureka, lines, register_natively},
    http::client::HttpApi,
    security::access::setup::{create_token, enforce, set_role},
};

/// Longer than deltas contain a change.
const FORGOTTEN_WITHIN: Duration = Duration::from_secs(240);

/// Starts three members that accept TLS and enforce access. Returns the tokens of an administrator and of the clients.
async fn start_secure() -> (Cluster, Certificates, [String; 2]) {
    let cluster = Cluster::empty();
    let ips = [cluster.addresses(1).client.ip().to_string()];
    let certificates = Certificates::create(&cluster.files().join("tls"), &ips, &Authority::new("test"));
    let cluster = eureka::start_in(cluster, 3, &certificates.environment("optional")).await;
    let admin = enforce(&cluster).await;
    let rules = ["read default/*", "register default/orders", "register default/web"];
    set_role(&admin, "client", &rules).await;
    let admin_token = create_token(&admin, &["admin"], 0).await.secret;
    let token = create_token(&admin, &["client"], 0).await.secret;
    (cluster, certificates, [admin_token, token])
}

/// Asserts that instances stay listed until an instance without heartbeats has lapsed, whose duration is twice theirs.
async fn assert_outlive_their_duration(eureka: &Eureka, paths: &[String]) {
    let changes = json!({"status": "DOWN", "leaseInfo": {"durationInSecs": DURATION_S}});
    eureka.register("silent", changes).await;
    eventually(SETTLED_WITHIN, "the silent instance lapses", async || {
        sleep(SAMPLE_INTERVAL).await;
        for path in paths {
            assert_eq!(eureka.get(path).await["instance"]["status"], "UP", "{path}");
        }
        ensure(eureka.status("GET", "apps/SHOP/silent").await == 404, "it is listed")
    })
    .await;
}

/// Starts a proxy that closes every second connection. Each response to the Python client then follows a failed request.
#[expect(clippy::disallowed_methods, reason = "the proxy ends with the runtime of its test")]
async fn start_unreliable_proxy(server: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind((server.ip(), 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        loop {
            let (mut client, _) = listener.accept().await.unwrap();
            tokio::spawn(async move { copy_bidirectional(&mut client, &mut TcpStream::connect(server).await?).await });
            drop(listener.accept().await.unwrap());
        }
    });
    address
}

#[tokio::test]
#[ignore = "long: clients"]
async fn clients_with_tls_and_tokens_register_and_find_services_while_the_leader_is_killed() {
    if !is_installed() {
        return;
    }
    let (cluster, certificates, [admin_token, token]) = start_secure().await;
    let (leader, followers) = (cluster.leader().await, cluster.followers().await);
    let (ip, survivor) = (leader.addresses().client.ip(), followers[0]);
    let native = HttpApi::of(survivor).with_token(&admin_token);
    let eureka = Eureka::of(&cluster, survivor.number()).with_password(&admin_token);
    register_natively(&native, "db", "old", (ip, 9_003).into(), json!({})).await;
    let consul = consul::api(&cluster, survivor.number()).with_token(&admin_token);
    let service = json!({"Name": "cache", "ID": "c", "Address": ip, "Port": 9_004});
    // The id begins with the node, which is the address of the member for a client at 127.0.0.1.
    put_ok(&consul, "/v1/agent/service/register", service).await;

    // The clients use their first URL until it fails.
    let members = [leader, survivor, followers[1]].map(|member| eureka::address(&cluster, member.number()));
    let settings = Settings {
        members: members.to_vec(),
        python_proxy: None,
        token: Some(&token),
        authority: Some(&certificates.authorities()),
        registers: true,
    };
    let mut clients = Clients::start(&cluster, &settings).await;
    let (python_id, node_id) = (format!("{ip}:orders:9001"), ip.to_string());
    let mut expected = vec![
        format!("CACHE {ip}:c {ip} 9004"),
        format!("WEB {node_id} {ip} 9002"),
        format!("ORDERS {python_id} {ip} 9001"),
        format!("DB old {ip} 9003"),
    ];
    clients.wait_for_all(&expected).await;

    assert_eq!(cluster.leader().await.number(), leader.number());
    leader.kill();
    cluster.leader().await;
    register_natively(&native, "db", "new", (ip, 9_005).into(), json!({})).await;
    expected.insert(0, format!("DB new {ip} 9005"));
    let paths = [format!("apps/ORDERS/{python_id}"), format!("apps/WEB/{node_id}")];
    tokio::join!(
        clients.wait_for_all(&expected),
        assert_outlive_their_duration(&eureka, &paths)
    );

    // Prometheus keeps the last targets of the dead member until it is back.
    native.send("DELETE", "/v1/services/db/instances/old", "").await.ok();
    expected.pop();
    clients.wait_for(&["python", "node"], &expected).await;
    leader.start();
    clients.wait_for_all(&expected).await;

    for path in &paths {
        assert_eq!(eureka.status("DELETE", path).await, 200);
        eventually(READY_WITHIN, &format!("{path} registers again"), async || {
            ensure(eureka.status("GET", path).await == 200, "it is missing")
        })
        .await;
    }
    for (program, service) in [(&mut clients.python, "orders"), (&mut clients.node, "web")] {
        let path = format!("/v1/services/{service}/instances?consistency=linearizable");
        let instances = async || native.get(&path).await.ok()["instances"].as_array().unwrap().len();
        assert_eq!(instances().await, 1, "{service}");
        program.process.signal(Signal::TERM);
        assert!(program.process.wait_for_exit(READY_WITHIN).await.success());
        assert_eq!(instances().await, 0, "{service}");
    }
    clients.wait_for(&["prometheus"], &expected[..2]).await;
}

#[tokio::test]
#[ignore = "long: clients"]
async fn instance_that_is_replaced_during_a_disconnection_leaves_the_caches() {
    if !is_installed() {
        return;
    }
    let cluster = eureka::start(1).await;
    let (native, eureka) = (HttpApi::of(cluster.member(1)), Eureka::of(&cluster, 1));
    let (ip, proxy) = (
        cluster.addresses(1).client.ip(),
        Proxy::start(eureka::address(&cluster, 1)),
    );
    let register = async |port: u16| {
        register_natively(&native, "db", &port.to_string(), (ip, port).into(), json!({})).await;
    };
    let cache = |port: u16| [format!("DB {port} {ip} {port}")];
    register(9_001).await;
    let settings = Settings {
        members: vec![proxy.address()],
        python_proxy: Some(start_unreliable_proxy(proxy.address()).await),
        ..Settings::default()
    };
    let clients = Clients::start(&cluster, &settings).await;
    clients.wait_for_all(&cache(9_001)).await;

    for (old, new, outlasts_deltas) in [(9_001, 9_002, false), (9_002, 9_003, true)] {
        proxy.set(Direction::ToServer, TrafficMode::ResetAfter { bytes: 0 });
        proxy.cut(Cut::Reset);
        register(new).await;
        let path = format!("/v1/services/db/instances/{old}");
        native.send("DELETE", &path, "").await.ok();
        eureka.wait_for_catalog(&[&format!("DB {new} UP")]).await;
        if outlasts_deltas {
            // Then neither the changes of a delta nor its true hash reveal the replacement.
            eventually(FORGOTTEN_WITHIN, "deltas are empty", async || {
                sleep(SAMPLE_INTERVAL).await;
                let changes = lines(&eureka.get("apps/delta").await, &["/instanceId"]);
                ensure(changes.is_empty(), format!("{changes:?}"))
            })
            .await;
        }
        clients.wait_for_all(&cache(old)).await;
        proxy.heal();
        clients.wait_for_all(&cache(new)).await;
    }
}

/// The Python client ignores the new application in a delta, so that its hash matches with the removed instance.
#[tokio::test]
#[ignore = "long: clients"]
async fn application_that_is_replaced_before_a_restart_leaves_the_caches() {
    if !is_installed() {
        return;
    }
    let cluster = eureka::start(1).await;
    let (member, proxy) = (cluster.member(1), Proxy::start(eureka::address(&cluster, 1)));
    let (native, ip) = (HttpApi::of(member), member.addresses().client.ip());
    register_natively(&native, "old", "1", (ip, 9_001).into(), json!({})).await;
    let settings = Settings {
        members: vec![proxy.address()],
        ..Settings::default()
    };
    let clients = Clients::start(&cluster, &settings).await;
    clients.wait_for_all(&[format!("OLD 1 {ip} 9001")]).await;

    proxy.set(Direction::ToServer, TrafficMode::ResetAfter { bytes: 0 });
    proxy.cut(Cut::Reset);
    register_natively(&native, "new", "1", (ip, 9_002).into(), json!({})).await;
    native.send("DELETE", "/v1/services/old/instances/1", "").await.ok();
    member.terminate().await;
    member.start();
    cluster.leader().await;
    proxy.heal();
    clients.wait_for_all(&[format!("NEW 1 {ip} 9002")]).await;
}
