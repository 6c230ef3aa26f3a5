//! Queries that arrive while the process of a member is stopped.

use std::{fs, time::Duration};

use rustix::net::sockopt::set_socket_recv_buffer_size;
use tokio::time::sleep;

use super::*;

const WEB: &str = "web.service.quorate.";

/// Resumes the member when the query is in its socket.
async fn ask_and_resume(cluster: &Cluster, member: u64) -> Vec<String> {
    let resuming = async {
        sleep(Duration::from_millis(100)).await;
        cluster.member(member).resume();
    };
    let dns = DnsClient::of(cluster, member);
    let ((_, found), ()) = tokio::join!(dns.ask(WEB, RecordType::A), resuming);
    found
}

#[tokio::test]
#[ignore = "long: dns"]
async fn query_during_a_pause_of_a_member_omits_a_removed_instance() {
    let cluster = start(3, "").await;
    register(&cluster, "web", "b", "10.0.0.2", 80, &[]).await;
    // One of the first three members leads when its pause begins.
    for (member, pause_ms) in [(3, 200), (2, 200), (1, 200), (3, 2_000), (3, 10_000)] {
        register(&cluster, "web", "a", "10.0.0.1", 80, &[]).await;
        DnsClient::of(&cluster, member)
            .wait_for(WEB, &["10.0.0.1", "10.0.0.2"])
            .await;
        cluster.member(member).pause_and_wait().await;
        sleep(Duration::from_millis(pause_ms)).await;
        let api = HttpApi::of(cluster.member(member % 3 + 1));
        let remove = async || {
            let status = api.send("DELETE", "/v1/services/web/instances/a", "").await.status;
            (status == 200).then_some(()).ok_or(status.to_string())
        };
        eventually(READY_WITHIN, "the instance is removed", remove).await;
        let found = ask_and_resume(&cluster, member).await;
        assert_eq!(found, ["10.0.0.2"], "member {member} after {pause_ms} ms");
    }
}

#[tokio::test]
#[ignore = "long: dns"]
async fn member_that_cannot_catch_up_answers_all_queries_of_a_short_pause() {
    let cluster = start(3, "").await;
    register(&cluster, "web", "a", "10.0.0.1", 80, &[]).await;
    let dns = DnsClient::of(&cluster, 3);
    dns.wait_for(WEB, &["10.0.0.1"]).await;
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    set_socket_recv_buffer_size(&socket, 4 << 20).unwrap();
    // More queries than the share of one address, if the buffers of the kernel allow that.
    let buffer_len = fs::read_to_string("/proc/sys/net/core/rmem_max").unwrap();
    let count = (buffer_len.trim().parse::<usize>().unwrap() / 1_024).min(1_800);
    for member in 1..=3 {
        cluster.member(member).pause_and_wait().await;
    }
    let message = query(WEB, RecordType::A).to_vec().unwrap();
    for _ in 0..count {
        socket.send_to(&message, dns.0).await.unwrap();
    }
    sleep(Duration::from_millis(300)).await;
    cluster.member(3).resume();
    let mut buffer = [0; 512];
    for received in 0..count {
        let len = timeout(READY_WITHIN, socket.recv(&mut buffer)).await;
        let len = len
            .unwrap_or_else(|_| panic!("{received} of {count} responses"))
            .unwrap();
        assert_eq!(answers(&Message::from_vec(&buffer[..len]).unwrap()), ["10.0.0.1"]);
    }
}
