//! Clients leave a leader that hangs as soon as the other members have elected a new one.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use quorate_client::{Client, Connecting, Connector, RegisterChange, SessionOptions, TcpConnector};
use quorate_model::MemberAddress;
use quorate_tests::{Cluster, Member, READY_WITHIN, id, parts, registration, service, skip};
use tokio::{process::Command, time::timeout};

use quorate_tests::tree;

/// Many times as long as an election, but shorter than the 4 s after which the client closes a silent connection.
const DEADLINE: Duration = Duration::from_millis(3_500);

/// Suspends the leader, and writes with both interfaces. The timeouts are too long to help.
const PYTHON_PROGRAM: &str = r#"
import asyncio, os, signal, sys
from quorate import AsyncQuorate, Quorate

leader, process = sys.argv[1], int(sys.argv[2])
blocking, other = Quorate(leader, timeout=3600), AsyncQuorate(leader, timeout=3600)

async def main():
    lease = await other.request("POST", "/v1/leases", {"owner": "test", "incarnation": 1, "ttlMs": 60000})
    registration = blocking.register("web", "10.0.0.2", 80, id="b")
    os.kill(process, signal.SIGSTOP)
    item = {"register": {"service": "web", "id": "a", "endpoints": [{"address": "10.0.0.1", "port": 80}]}}
    batch = {"items": [item], "key": {"leaseId": lease["leaseId"], "sequence": 1}}
    write = asyncio.create_task(other.request("POST", "/v1/batch", batch))
    with registration:
        await asyncio.to_thread(registration.update, weight=5)
        await write
        print(*sorted(instance.id for instance in blocking.resolve("web", linearizable=True)))

asyncio.run(main())
"#;

/// Connects to the members in turn, whichever address is requested.
#[derive(Debug)]
struct LoadBalancer {
    members: Vec<MemberAddress>,
    turn: AtomicUsize,
}

impl Connector for LoadBalancer {
    fn connect(&self, _address: &MemberAddress) -> Connecting {
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        TcpConnector.connect(&self.members[turn % self.members.len()])
    }
}

fn address(member: &Member) -> MemberAddress {
    let text = member.addresses().client.to_string();
    text.parse().expect("a valid address")
}

#[tokio::test]
#[ignore = "long: processes"]
async fn writes_of_rust_sessions_leave_a_hanging_leader_and_take_effect_once() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let followers = cluster.followers().await;
    let balancer = LoadBalancer {
        members: vec![address(leader), address(followers[0]), address(followers[1])],
        turn: AtomicUsize::new(0),
    };
    let direct = Client::builder().endpoints([address(leader)]).deadline(READY_WITHIN);
    // With a single endpoint, the first attempt has the whole deadline. So no timeout can lead to a second one.
    let proxied = Client::builder()
        .endpoints(["balancer.example:7300".parse().expect("a valid address")])
        .connector(Arc::new(balancer))
        .discover(false)
        .deadline(DEADLINE);
    let mut sessions = Vec::new();
    for builder in [direct, proxied] {
        let client = builder.build().expect("a client with an endpoint");
        let session = client.open_session(SessionOptions::default()).await;
        sessions.push(session.expect("the cluster has a leader"));
    }

    leader.pause_and_wait().await;
    let register = async |index: usize| {
        let (web, instance) = (service("web"), id(&format!("web-{index}")));
        let response = sessions[index].register(&web, &instance, registration(parts(80))).await;
        response.expect("the write reaches the new leader").value.change
    };
    let changes = tokio::join!(register(0), register(1));
    assert_eq!(changes, (RegisterChange::Created, RegisterChange::Created));

    // The former leader now reads the first attempts, which must not register the instances again.
    for (index, session) in sessions.iter().enumerate() {
        let (web, instance) = (service("web"), id(&format!("web-{index}")));
        let removed = session.deregister(&web, &instance, None).await;
        removed.expect("the client stays with a member that responds");
    }
    leader.resume();
    cluster.converge(READY_WITHIN).await;
    assert_eq!(leader.wait_ready().await.value.instances, 0);
}

#[tokio::test]
#[ignore = "long: clients"]
async fn writes_of_the_python_client_leave_a_hanging_leader() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let mut python = Command::new("python3");
    python
        .args(["-c", PYTHON_PROGRAM])
        .args([address(leader).to_string(), leader.process_id().to_string()])
        .current_dir(tree::root().join("clients/python"))
        .kill_on_drop(true);
    let finished = timeout(READY_WITHIN, python.output()).await;
    leader.resume();
    let Ok(finished) = finished.expect("the writes reach the new leader") else {
        skip("python3 is not installed");
        return;
    };
    let (output, errors) = (
        String::from_utf8_lossy(&finished.stdout),
        String::from_utf8_lossy(&finished.stderr),
    );
    assert!(finished.status.success(), "{errors}");
    assert_eq!(output, "a b\n", "{errors}");
}
