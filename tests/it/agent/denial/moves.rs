//! An agent tells its predecessor at another address from a clone, and from a new host with the same name.

use std::{fs, time::Duration};

use quorate_client::LeaseOptions;
use quorate_model::Liveness;
use quorate_tests::{Cluster, Process, ProcessEnvironment, SETTLED_WITHIN, ensure, eventually};

use super::Guarded;
use crate::{
    agent::{
        directory::{agent, stop, write_service},
        instances, new_directory, wait_for_liveness, wait_for_log, wait_for_states, write,
    },
    security::access::setup::revoke,
};

impl Guarded {
    fn agent_at(&self, name: &str, host: u8) -> Process {
        self.agent_in(
            &ProcessEnvironment::default(),
            name,
            &["--ttl=6s", &format!("--address=192.0.2.{host}")],
        )
    }
}

#[tokio::test]
#[ignore = "long: clients"]
async fn drain_outlasts_a_removal_and_a_move_but_not_a_new_installation() {
    for (flags, is_new, expected) in [
        ("--ttl=3s --address=192.0.2.2", false, "web passing draining"),
        ("--ttl=4s --address=192.0.2.1", false, "web passing draining"),
        ("--ttl=3s --address=192.0.2.2", true, "web passing enabled"),
    ] {
        let cluster = Cluster::start(1).await;
        let (client, directory) = (cluster.client(), new_directory(&cluster, "services"));
        write(&directory, "web.hcl", r#"service { name = "web", port = 1 }"#);
        let first = agent(&cluster, "first", &directory, "--ttl=3s --address=192.0.2.1");
        wait_for_states(&cluster, &["web passing enabled"]).await;
        stop(first).await;

        // The next agent continues a lease that is removed after seconds instead of an hour.
        let id = instances(&cluster).await.unwrap()[0].lease().unwrap();
        let lease = client.get_lease(id).await.unwrap().value.lease;
        client.revoke_lease(id).await.unwrap();
        let options = LeaseOptions {
            owner: lease.owner,
            ttl: lease.ttl,
            remove_after: Some(Duration::from_secs(5).try_into().unwrap()),
        };
        client
            .grant_lease_with_secret(options, lease.incarnation, None)
            .await
            .unwrap();
        let second = agent(&cluster, "second", &directory, "--ttl=3s --address=192.0.2.1");
        wait_for_states(&cluster, &["web passing enabled"]).await;
        cluster.run_ok(&["drain", "--address=192.0.2.1"]).await;
        stop(second).await;
        wait_for_states(&cluster, &[]).await;

        if is_new {
            fs::remove_dir_all(cluster.files().join("agent-state")).unwrap();
        }
        let _third = agent(&cluster, "third", &directory, flags);
        wait_for_states(&cluster, &[expected]).await;
    }
}

#[tokio::test]
#[ignore = "long: clients"]
async fn guard_keeps_no_deleted_service_after_a_move_without_the_secret() {
    let guarded = Guarded::start().await;
    let files = guarded.cluster.files();
    write_service(&files.join("services"), "kept", 0, "true", ("1s", "30s"));
    guarded.issue("wide", 0).await;
    let first = guarded.agent_at("first", 1);
    wait_for_log(&first, "registered default/kept/").await;
    guarded.wait_for_returned(&[Liveness::Live]).await;
    stop(first).await;
    fs::remove_file(files.join("services/web.toml")).unwrap();
    fs::remove_dir_all(files.join("agent-state")).unwrap();
    let second = guarded.agent_at("second", 2);
    guarded.wait_for_returned(&[]).await;
    assert!(!second.log().contains("quorate deregister"), "{}", second.log());
}

#[tokio::test]
#[ignore = "long: clients"]
async fn exact_clone_leaves_a_renewed_lease_to_its_guard() {
    let guarded = Guarded::start().await;
    let token = guarded.issue("wide", 0).await;
    let first = guarded.agent_at("original", 1);
    let lease = guarded.wait_for_lease().await;
    stop(first).await;

    // A host runs only one agent for a directory, so the test renews in the place of the original.
    let client = guarded.client(&guarded.reader);
    let clone = guarded.agent_at("clone", 2);
    eventually(SETTLED_WITHIN * 2, "the clone reports the conflict", async || {
        client.renew(vec![lease]).await.unwrap();
        // While the other agent may still be a predecessor, the line has a further remark.
        ensure(clone.log().contains("(ALREADY_EXISTS)\n"), clone.log())
    })
    .await;
    stop(clone).await;
    guarded.wait_for_returned(&[Liveness::Suspect]).await;

    revoke(&guarded.admin, &token).await;
    let denied = guarded.agent_at("denied", 2);
    wait_for_log(&denied, "cannot update the registry").await;
    stop(denied).await;
    guarded.wait_for_returned(&[Liveness::Suspect]).await;
}

#[tokio::test]
#[ignore = "long: clients"]
async fn agent_of_another_directory_is_no_predecessor() {
    let cluster = Cluster::start(1).await;
    cluster.run_ok(&["guard", "raise", "--service=web"]).await;
    let [one, other] = ["one", "other"].map(|name| new_directory(&cluster, name));
    write(&one, "web.hcl", r#"service { name = "web", port = 1 }"#);
    for directory in [&one, &other] {
        write(directory, "db.hcl", r#"service { name = "db", port = 2 }"#);
    }
    let first = agent(&cluster, "first", &one, "--ttl=3s");
    wait_for_log(&first, "registered default/web/").await;
    stop(first).await;
    let second = agent(&cluster, "second", &other, "--ttl=3s");
    wait_for_log(&second, "registered default/db/").await;
    fs::remove_file(other.join("db.hcl")).unwrap();
    wait_for_log(&second, "deregistered default/db/").await;
    wait_for_liveness(&cluster, &[Liveness::Suspect]).await;
}
