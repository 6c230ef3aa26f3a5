//! An operator's decision outlasts a pause of the registering process, in which its instance expires.

use std::time::Duration;

use quorate_client::LeaseOptions;
use quorate_model::{LeaseTtl, Liveness};
use quorate_tests::{Cluster, Loopback};
use rustix::process::Signal;

use super::{
    directory::{agent, stop},
    instances, line, new_directory, start, wait_for_liveness, wait_for_states, write,
};

#[tokio::test]
#[ignore = "long: processes"]
async fn drain_and_disable_outlast_a_pause_of_the_wrapper_and_of_the_rust_client() {
    pause(false).await;
}

#[tokio::test]
#[ignore = "long: clients"]
async fn drain_and_disable_outlast_a_pause_in_which_another_caller_takes_the_incarnations() {
    pause(true).await;
}

async fn pause(takes_incarnations: bool) {
    let (cluster, host) = (Cluster::start(1).await, Loopback::claim());
    let flags = format!("--id=a --port=8081 --address={} --ttl=2s", host.port(8_081).ip());
    let wrapper = format!("run --service=web {flags}");
    let mut processes = [
        start(&cluster, "db", &format!("register db --keep-alive {flags}"), &[]),
        start(&cluster, "web", &wrapper, &["--", "sh", "-c", "echo; exec sleep 600"]),
    ];
    line(&processes[1], 0).await;
    let _listener = std::net::TcpListener::bind(host.port(8_081)).unwrap();
    wait_for_states(&cluster, &["db passing enabled", "web passing enabled"]).await;
    let registered = instances(&cluster).await.unwrap();
    for process in &mut processes {
        process.signal(Signal::STOP);
    }
    cluster.run_ok(&["drain", "db", "--id=a"]).await;
    cluster.run_ok(&["disable", "web", "--id=a"]).await;
    wait_for_states(&cluster, &[]).await;
    for holder in registered
        .iter()
        .map(|it| it.spec().holder())
        .filter(|_| takes_incarnations)
    {
        let options = LeaseOptions {
            owner: holder.owner.clone(),
            ttl: LeaseTtl::default(),
            remove_after: None,
        };
        let client = cluster.client();
        client
            .grant_unguarded_lease(options, holder.incarnation.unwrap())
            .await
            .unwrap();
    }
    for process in &mut processes {
        process.signal(Signal::CONT);
    }
    wait_for_states(&cluster, &["db passing draining", "web passing disabled"]).await;
}

#[tokio::test]
#[ignore = "long: clients"]
async fn agent_does_not_use_a_foreign_lease_with_its_incarnation_and_another_ttl() {
    let cluster = Cluster::start(1).await;
    let directory = new_directory(&cluster, "services");
    write(&directory, "web.hcl", r#"service { name = "web", port = 1 }"#);
    let first = agent(&cluster, "first", &directory, "--ttl=3s --deregister-on-stop");
    wait_for_liveness(&cluster, &[Liveness::Live]).await;
    let holder = instances(&cluster).await.unwrap()[0].spec().holder().clone();
    stop(first).await;
    let options = LeaseOptions {
        owner: holder.owner,
        ttl: Duration::from_hours(24).try_into().unwrap(),
        remove_after: None,
    };
    let client = cluster.client();
    let granted = client.grant_lease_with_secret(options, holder.incarnation.unwrap(), None);
    granted.await.unwrap();
    let mut second = agent(&cluster, "second", &directory, "--ttl=3s");
    wait_for_liveness(&cluster, &[Liveness::Live]).await;
    second.kill();
    wait_for_liveness(&cluster, &[Liveness::Lapsed]).await;
}
