//! An agent continues with another address, TTL, token or version.

use std::fs;

use quorate_model::Liveness;
use quorate_tests::{Cluster, ProcessEnvironment, SETTLED_WITHIN, ensure, eventually};
use rustix::process::Signal;

use super::Guarded;
use crate::{
    agent::{
        directory::{agent, stop, write_service},
        instances, new_directory, wait_for_log, wait_for_states, write,
    },
    security::access::setup::{revoke, set_role},
};

#[tokio::test]
#[ignore = "long: clients"]
async fn guard_keeps_no_denied_or_deleted_service_after_a_restart_at_another_address() {
    for is_denied in [true, false] {
        let (guarded, environment) = (Guarded::start().await, ProcessEnvironment::default());
        let token = guarded.issue("wide", 0).await;
        let first = guarded.agent_in(&environment, "first", &["--ttl=3s", "--address=2001:db8::1"]);
        guarded.wait_for_returned(&[Liveness::Live]).await;
        stop(first).await;
        guarded.wait_for_returned(&[Liveness::Suspect]).await;
        if is_denied {
            revoke(&guarded.admin, &token).await;
        } else {
            fs::remove_file(guarded.cluster.files().join("services/web.toml")).unwrap();
        }
        let _second = guarded.agent_in(&environment, "second", &["--ttl=3s", "--address=192.0.2.2"]);
        guarded.wait_for_denial().await;
    }
}

#[tokio::test]
#[ignore = "long: clients"]
async fn agent_that_returns_to_an_earlier_ttl_with_a_narrower_token_has_a_lease_with_that_ttl() {
    let guarded = Guarded::start().await;
    write_service(&guarded.cluster.files().join("services"), "a", 0, "true", ("1s", "30s"));
    guarded.issue("wide", 0).await;
    let first = guarded.agent("first");
    wait_for_log(&first, "registered default/a/").await;
    wait_for_log(&first, "registered default/web/").await;
    stop(first).await;
    set_role(&guarded.admin, "web", &["register default/web", "read default/*"]).await;
    guarded.issue("web", 0).await;
    for ttl in ["1h", "3s"] {
        let running = guarded.agent_with_ttl(ttl, ttl);
        wait_for_log(&running, "registered default/web/").await;
        stop(running).await;
    }
    guarded.wait_for_returned(&[Liveness::Suspect]).await;
}

#[tokio::test]
#[ignore = "long: clients"]
async fn deleted_service_does_not_stay_for_the_ttl_of_the_predecessor() {
    let guarded = Guarded::start().await;
    guarded.issue("wide", 0).await;
    let first = guarded.agent_with_ttl("first", "1h");
    guarded.wait_for_returned(&[Liveness::Live]).await;
    stop(first).await;
    fs::remove_file(guarded.cluster.files().join("services/web.toml")).unwrap();
    let _second = guarded.agent_with_ttl("second", "1m");
    guarded.wait_for_returned(&[]).await;
}

#[tokio::test]
#[ignore = "long: clients"]
async fn failed_ttl_check_stays_critical_after_a_lapse_and_a_restart_with_another_ttl() {
    let cluster = Cluster::start(1).await;
    let directory = new_directory(&cluster, "services");
    write(
        &directory,
        "web.toml",
        "[service]\nname = 'web'\nport = 80\n[service.check]\nttl = '1h'\nstatus = 'passing'",
    );
    let first = agent(&cluster, "first", &directory, "--ttl=3s");
    wait_for_states(&cluster, &["web passing enabled"]).await;
    let id = format!("--id={}", instances(&cluster).await.unwrap()[0].key().id);
    cluster.run_ok(&["report", "web", &id, "--check=ttl", "critical"]).await;
    stop(first).await;
    eventually(SETTLED_WITHIN, "the lease lapses", async || {
        ensure(
            instances(&cluster).await?[0].liveness() != Liveness::Live,
            "it is live".to_owned(),
        )
    })
    .await;
    let second = agent(&cluster, "second", &directory, "--ttl=1h");
    wait_for_log(&second, "registered default/web/").await;
    wait_for_states(&cluster, &["web critical enabled"]).await;
}

#[tokio::test]
#[ignore = "long: clients"]
async fn deregistration_at_a_stop_fails_if_the_token_has_lost_a_service() {
    let guarded = Guarded::start().await;
    guarded.issue("wide", 0).await;
    let first = guarded.agent_with_ttl("first", "1h");
    guarded.wait_for_returned(&[Liveness::Live]).await;
    stop(first).await;
    set_role(&guarded.admin, "wide", &["register default/other"]).await;
    let mut second = guarded.agent_in(&ProcessEnvironment::default(), "second", &["--deregister-on-stop"]);
    wait_for_log(&second, "cannot write default/web/").await;
    second.signal(Signal::TERM);
    assert_eq!(second.wait_for_exit(SETTLED_WITHIN).await.code(), Some(1));
    wait_for_log(&second, "the token may not write default/web/").await;
}
