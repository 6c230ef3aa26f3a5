//! Metrics of real members, scraped by HTTP/1.1.

use quorate_tests::{Cluster, Member, READY_WITHIN, eventually};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

/// Sends `request` to a member, and returns everything that it sends until it closes the connection.
async fn send(member: &Member, request: &str) -> String {
    let mut stream = TcpStream::connect(member.addresses().client.to_string()).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

pub(crate) async fn scrape(member: &Member) -> String {
    let response = send(
        member,
        "GET /metrics HTTP/1.1\r\nhost: quorate\r\nconnection: close\r\n\r\n",
    )
    .await;
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    assert!(head.starts_with("HTTP/1.1 200 "), "{response}");
    assert!(head.contains("content-type: text/plain; version=0.0.4"), "{response}");
    body.to_owned()
}

#[tokio::test]
async fn metrics_contain_leases_and_guards() {
    let cluster = Cluster::start(3).await;
    let register = [
        "register",
        "web",
        "--id=a",
        "--address=10.0.0.1",
        "--port=80",
        "--ttl=1h",
    ];
    cluster.run(&register).await.exited_with(0);
    cluster.run(&["guard", "raise", "--service=web"]).await.exited_with(0);
    let wanted = [
        "quorate_ready 1",
        "quorate_leases 1",
        // The instance and the guard.
        "quorate_watch_changes_total 2",
        "quorate_watch_encodes_total 0",
        "quorate_watch_wakes_total 0",
        "quorate_watch_resets_total 0",
        "quorate_leases_lapsed 0",
        "quorate_lease_resets_total 0",
        "quorate_guards_raised 1",
        "quorate_guard_leased_instances{scope=\"service\",target=\"default/web\",cause=\"operator\"} 1",
        "quorate_guard_suspect_instances{scope=\"service\",target=\"default/web\",cause=\"operator\"} 0",
    ];
    for member in cluster.members() {
        // A follower may not have applied everything yet.
        eventually(READY_WITHIN, "the metrics contain the guard", async || {
            let metrics = scrape(member).await;
            let lines: Vec<&str> = metrics.lines().collect();
            wanted
                .iter()
                .all(|line| lines.contains(line))
                .then_some(())
                .ok_or(metrics)
        })
        .await;
    }
    let mut leaders = 0;
    for member in cluster.members() {
        leaders += usize::from(scrape(member).await.lines().any(|line| line == "quorate_leader 1"));
    }
    assert_eq!(leaders, 1);

    let member = cluster.member(1);
    member.client().renew(vec!["1000".parse().unwrap()]).await.unwrap();
    let metrics = scrape(member).await;
    let renewals = metrics
        .lines()
        .find_map(|line| line.strip_prefix("quorate_renewals_total "));
    assert!(renewals.is_some_and(|count| count != "0"), "{metrics}");
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn grpc_calls_by_http_1_are_rejected_with_a_hint() {
    let cluster = Cluster::start(1).await;
    let member = &cluster.members()[0];
    let call = "POST /quorate.cluster.v1.Cluster/Status HTTP/1.1\r\nhost: quorate\r\nconnection: close\r\n\
                content-type: application/grpc\r\ncontent-length: 5\r\n\r\n\0\0\0\0\0";
    let response = send(member, call).await;
    assert!(response.starts_with("HTTP/1.1 505 "), "{response}");
    assert!(response.ends_with("gRPC requires HTTP/2\n"), "{response}");
    // The listener continues to serve scrapers.
    scrape(member).await;
}
