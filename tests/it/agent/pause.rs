//! An operator's decision outlasts a pause of the registering process, in which its instance expires.

use quorate_tests::{Cluster, Loopback};
use rustix::process::Signal;

use super::{start, wait_for_states};

#[tokio::test]
async fn drain_and_disable_outlast_a_pause_of_the_wrapper_and_of_the_rust_client() {
    let (cluster, host) = (Cluster::start(1).await, Loopback::claim());
    let flags = format!("--id=a --port=8081 --address={} --ttl=2s", host.port(8_081).ip());
    let wrapper = format!("run --service=web {flags}");
    let mut processes = [
        start(&cluster, "db", &format!("register db --keep-alive {flags}"), &[]),
        start(&cluster, "web", &wrapper, &["--", "sh", "-c", "echo; exec sleep 600"]),
    ];
    super::line(&processes[1], 0).await;
    let _listener = std::net::TcpListener::bind(host.port(8_081)).unwrap();
    wait_for_states(&cluster, &["db passing enabled", "web passing enabled"]).await;
    for process in &mut processes {
        process.signal(Signal::STOP);
    }
    cluster.run_ok(&["drain", "db", "--id=a"]).await;
    cluster.run_ok(&["disable", "web", "--id=a"]).await;
    wait_for_states(&cluster, &[]).await;
    for process in &mut processes {
        process.signal(Signal::CONT);
    }
    wait_for_states(&cluster, &["db passing draining", "web passing disabled"]).await;
}
