//! More TCP connections than a member keeps open.

use quorate_tests::ProcessEnvironment;

use super::*;

/// A member that keeps 160 connections open.
async fn start_with_few_files() -> (Cluster, DnsClient) {
    let mut cluster = Cluster::empty();
    let dns = DnsClient::of(&cluster, 1);
    let environment = ProcessEnvironment {
        wrapper: ["prlimit", "--nofile=4096"].map(str::to_owned).into(),
        ..ProcessEnvironment::default()
    };
    let flags = ["--bootstrap".to_owned(), format!("--listen-dns={}", dns.0)];
    cluster
        .add_with(environment, cluster.addresses(1), &flags)
        .wait_ready()
        .await;
    register(&cluster, "web", "a", "10.0.0.1", 80, &[]).await;
    (cluster, dns)
}

#[tokio::test]
#[ignore = "long: dns"]
async fn unused_connections_of_an_address_leave_room_for_its_queries() {
    let (_cluster, dns) = start_with_few_files().await;
    let question = query("web.service.quorate.", RecordType::A);
    let (mut used, mut unused) = (TcpStream::connect(dns.0).await.unwrap(), Vec::new());
    for _ in 0..6 {
        for _ in 0..100 {
            unused.push(TcpStream::connect(dns.0).await.unwrap());
        }
        assert_eq!(answers(&dns.send_over_tcp(&question).await), ["10.0.0.1"]);
        assert_eq!(answers(&exchange(&mut used, &question).await), ["10.0.0.1"]);
    }
}
