//! TCP connections: more than a member keeps open, and pipelined queries.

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
#[ignore = "long: clients"]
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

#[tokio::test]
#[ignore = "long: clients"]
async fn pipelined_queries_look_up_their_host_names_together() {
    if !resolvers::is_isolated("connections::pipelined_queries_look_up_their_host_names_together", &[]).await {
        return;
    }
    let silent_server = UdpSocket::bind("127.0.0.1:53").await.unwrap();
    let (cluster, mut queries) = (start(1, "").await, Vec::new());
    for number in 0..8 {
        register(
            &cluster,
            &format!("s{number}"),
            "a",
            &format!("h{number}.test"),
            80,
            &[],
        )
        .await;
        queries.extend(framed(&query(&format!("s{number}.service.quorate."), RecordType::A)));
    }
    let mut connection = TcpStream::connect(DnsClient::of(&cluster, 1).0).await.unwrap();
    connection.write_all(&queries).await.unwrap();
    receive(&mut connection).await;
    let (mut looked_up, mut buffer) = (BTreeSet::new(), [0; 512]);
    while let Ok(len) = silent_server.try_recv(&mut buffer) {
        looked_up.insert(Message::from_vec(&buffer[..len]).unwrap().queries[0].name().to_ascii());
    }
    assert!(looked_up.contains("h7.test."), "{looked_up:?}");
}

#[tokio::test]
#[ignore = "long: clients"]
async fn client_that_reads_late_gets_each_overtaken_response_once() {
    if !resolvers::is_isolated(
        "connections::client_that_reads_late_gets_each_overtaken_response_once",
        &[],
    )
    .await
    {
        return;
    }
    let _silent_server = UdpSocket::bind("127.0.0.1:53").await.unwrap();
    let (cluster, mut queries) = (start(1, "").await, Vec::new());
    register(&cluster, "slow", "a", "host.test", 80, &[]).await;
    register_all(&cluster, "large", (1..1_500).map(|port| ([10, 0, 0, 1], port).into())).await;
    for id in 0..200 {
        let service = if id < 5 { "slow" } else { "large" };
        let mut question = query(&format!("{service}.service.quorate."), RecordType::SRV);
        question.metadata.id = id;
        queries.extend(framed(&question));
    }
    let mut connection = TcpStream::connect(DnsClient::of(&cluster, 1).0).await.unwrap();
    connection.write_all(&queries).await.unwrap();
    connection.shutdown().await.unwrap();
    // The first queries end while the socket is full.
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    let mut ids = BTreeSet::new();
    for _ in 0..200 {
        ids.insert(receive(&mut connection).await.metadata.id);
    }
    assert_eq!(ids, (0..200).collect());
    assert_eq!(connection.read(&mut [0]).await.unwrap(), 0);
}
