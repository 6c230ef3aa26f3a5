//! The rules that resolvers and clients of Consul rely on.

use hickory_proto::{
    op::ResponseCode::{FormErr, NXDomain, NoError},
    rr::RecordType::{A, CNAME, SRV},
};
use serde_json::json;

use super::*;
use crate::consul::{self, put_ok};

#[tokio::test]
async fn names_above_existing_ones_are_empty() {
    let cluster = start(1, "").await;
    let dns = DnsClient::of(&cluster, 1);
    register(&cluster, "api.eu", "a1", "10.0.0.1", 80, &[]).await;
    let above = "service.quorate addr.quorate _tcp.service.quorate tag.quorate service.blue.tag.quorate \
                 4.0.version.quorate eu.service.quorate EU.service.consul service.consul dc1.consul node.dc1.consul \
                 0.1.node.consul";
    for name in above.split(' ') {
        assert_eq!(dns.ask(name, A).await, (NoError, vec![]), "{name}");
    }
    for name in [
        "api.service.quorate",
        "_api._tcp.service.quorate",
        "dc2.consul",
        "db.node.consul",
    ] {
        assert_eq!(dns.ask(name, A).await, (NXDomain, vec![]), "{name}");
    }
}

#[tokio::test]
async fn host_names_are_returned_as_addresses_or_as_an_alias_that_is_not_cached() {
    let cluster = start(1, "").await;
    let dns = DnsClient::of(&cluster, 1);
    // The hosts file has this name, so that no resolver is asked.
    register(&cluster, "db", "d1", "localhost", 5_432, &[]).await;
    register(&cluster, "www", "w1", "db.service.consul", 80, &[]).await;
    register(&cluster, "cycle", "c1", "cycle.service.quorate", 80, &[]).await;
    dns.wait_for("www.service.quorate.", &["127.0.0.1"]).await;
    register(&cluster, "db", "d2", "10.0.0.2", 5_432, &[]).await;
    dns.wait_for("www.service.quorate.", &["10.0.0.2", "127.0.0.1"]).await;
    let services = dns.send(&query("www.service.quorate.", SRV)).await;
    assert_eq!(answers(&services), ["1 25600 80 db.service.consul."]);
    assert_eq!(services.additionals[0].name.to_ascii(), "db.service.consul.");
    let probe = dns.ask("cycle.service.quorate.", A).await;
    assert_eq!(
        probe,
        (NoError, vec![]),
        "an alias would hide the SRV records from unbound"
    );
    let mut recursive = query("cycle.service.quorate.", A);
    recursive.metadata.recursion_desired = true;
    let alias = &dns.send(&recursive).await.answers[0];
    assert_eq!((alias.record_type(), alias.ttl), (CNAME, 0));
}

#[tokio::test]
async fn consul_names_have_the_services_nodes_health_and_weights_of_the_consul_api() {
    let mut cluster = Cluster::empty_with("datacenter = 'West'");
    let dns = DnsClient::of(&cluster, 1);
    let flags = [
        "--bootstrap".to_owned(),
        format!("--listen-dns={}", dns.0),
        format!("--listen-consul={}", consul::address(&cluster, 1)),
    ];
    cluster.add(&flags).wait_ready().await;
    let api = consul::api(&cluster, 1);
    let put = async |node: &str, address: &str, status: &str| {
        let weights = json!({"Passing": 2, "Warning": 1});
        let service = json!({"Service": "db", "Port": 5432, "Tags": ["v1.2"], "Weights": weights});
        let check = json!({"CheckID": "disk", "Name": "disk", "Status": status});
        let body = json!({"Node": node, "Address": address, "Service": service, "Check": check});
        put_ok(&api, "/v1/catalog/register", body).await;
    };
    put("DB1.rack", "10.0.0.1", "passing").await;
    put("db2", "10.0.0.2", "warning").await;
    let member = dns.0.ip().to_string();
    for (name, kind, expected) in [
        ("consul.service.consul.", A, &*member),
        ("db1.rack.node.west.consul.", A, "10.0.0.1"),
        ("rack.node.consul.", A, ""),
        ("v1.2.db.service.west.consul.", A, "10.0.0.1, 10.0.0.2"),
        ("v2.db.service.consul.", A, ""),
        (
            "_db._tcp.consul.",
            SRV,
            "1 25600 5432 0a000002.addr.consul., 1 51200 5432 0a000001.addr.consul.",
        ),
    ] {
        let (code, found) = dns.ask(name, kind).await;
        assert_eq!((code, &*found.join(", ")), (NoError, expected), "{name}");
    }
    assert_eq!(dns.ask("db.service.dc1.consul.", A).await.0, NXDomain);
    let check = json!({"CheckID": "disk", "Name": "disk", "Status": "critical"});
    let failed = json!({"Node": "db2", "Address": "10.0.0.2", "Check": check});
    put_ok(&api, "/v1/catalog/register", failed).await;
    dns.wait_for("v1.2.db.service.west.consul.", &["10.0.0.1"]).await;
}

#[tokio::test]
async fn large_service_is_shortened_over_tcp_and_follows_changes() {
    let cluster = start(1, "").await;
    let dns = DnsClient::of(&cluster, 1);
    let instances = (1..=1_700).map(|port| SocketAddr::from(([10, 0, 0, 1], port)));
    register_all(&cluster, "web", instances).await;
    let response = dns.send_over_tcp(&query("web.service.quorate.", SRV)).await;
    assert!(!response.metadata.truncation && (1_500..1_700).contains(&response.answers.len()));
    dns.wait_for("web.service.quorate.", &["10.0.0.1"]).await;
    register(&cluster, "web", "other", "10.0.0.2", 80, &[]).await;
    dns.wait_for("web.service.quorate.", &["10.0.0.1", "10.0.0.2"]).await;
    cluster.run_ok(&["disable", "web", "--id", "other"]).await;
    dns.wait_for("web.service.quorate.", &["10.0.0.1"]).await;
}

#[tokio::test]
async fn malformed_queries_get_formerr() {
    let cluster = start(1, "").await;
    let dns = DnsClient::of(&cluster, 1);
    let mut message = query("quorate.", A).to_vec().unwrap();
    // One additional record: a TSIG record that ends before its data.
    message[11] = 1;
    message.extend([0, 0, 250, 0, 255, 0, 0, 0, 0, 0, 9, 0]);
    assert_eq!(dns.send_bytes(&message).await.metadata.response_code, FormErr);
    // Questions that do not fit into a response together.
    let mut long = query("quorate.", A);
    for letter in ["a", "b", "c", "d"] {
        let name = (letter.repeat(63) + ".").repeat(3);
        long.add_query(Query::query(Name::from_ascii(name).unwrap(), A));
    }
    assert_eq!(dns.send(&long).await.metadata.response_code, FormErr);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clients"]
async fn responses_come_from_the_address_that_was_asked() {
    // In namespaces, because the members listen on all addresses.
    if !resolvers::is_isolated("rules::responses_come_from_the_address_that_was_asked", &[]).await {
        return;
    }
    for (listen, port) in [("0.0.0.0", 8_600), ("[::]", 8_601)] {
        let mut cluster = Cluster::empty();
        let flags = [
            "--bootstrap".to_owned(),
            "--insecure".to_owned(),
            format!("--listen-dns={listen}:{port}"),
        ];
        cluster.add(&flags).wait_ready().await;
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        for asked in [2, 3].map(|host| SocketAddr::from(([127, 0, 0, host], port))) {
            socket
                .send_to(&query("quorate.", A).to_vec().unwrap(), asked)
                .await
                .unwrap();
            let received = timeout(READY_WITHIN, socket.recv_from(&mut [0; 512])).await;
            assert_eq!(received.unwrap().unwrap().1, asked, "{listen}");
        }
    }
}
