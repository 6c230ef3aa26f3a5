//! An agent continues with another address, TTL, token or version.

use std::fs;

use quorate_model::Liveness;
use quorate_tests::{Cluster, ProcessEnvironment, Release, SETTLED_WITHIN, ensure, eventually};
use rustix::process::Signal;

use super::Guarded;
use crate::{
    agent::{
        directory::{agent, stop, write_service},
        instances, new_directory, wait_for_log, wait_for_states, write,
    },
    security::access::setup::{create_token, enforce, revoke, set_role},
};

#[tokio::test]
#[ignore = "long: agent"]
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
#[ignore = "long: upgrades"]
async fn guard_keeps_no_service_that_was_deleted_during_an_upgrade_with_another_ttl() {
    let Some(release) = Release::two() else { return };
    let guarded = Guarded::start().await;
    let directory = guarded.cluster.files().join("services");
    write_service(&directory, "kept", 0, "true", ("1s", "30s"));
    guarded.issue("wide", 0).await;
    let old = guarded.agent_in(&release.environment(), "old", &["--ttl=3s"]);
    wait_for_log(&old, "registered default/kept/").await;
    guarded.wait_for_returned(&[Liveness::Live]).await;
    stop(old).await;
    guarded.wait_for_returned(&[Liveness::Suspect]).await;
    fs::remove_file(directory.join("web.toml")).unwrap();
    let _new = guarded.agent_with_ttl("new", "1h");
    guarded.wait_for_returned(&[]).await;
}

#[tokio::test]
#[ignore = "long: upgrades"]
async fn guard_keeps_no_deleted_service_of_a_released_agent_whose_token_is_widened() {
    let Some(release) = Release::two() else { return };
    for last in [release.environment(), ProcessEnvironment::default()] {
        let guarded = Guarded::start().await;
        let directory = guarded.cluster.files().join("services");
        write_service(&directory, "kept", 0, "true", ("1s", "30s"));
        set_role(&guarded.admin, "web", &["register default/web"]).await;
        for (role, names) in [("wide", &["web", "kept"][..]), ("web", &["web"])] {
            guarded.issue(role, 0).await;
            let running = guarded.agent_in(&release.environment(), role, &["--ttl=3s"]);
            for name in names {
                wait_for_log(&running, &format!("registered default/{name}/")).await;
            }
            stop(running).await;
        }
        guarded.wait_for_returned(&[Liveness::Suspect]).await;
        fs::remove_file(directory.join("web.toml")).unwrap();
        guarded.issue("wide", 0).await;
        let _third = guarded.agent_in(&last, "third", &["--ttl=3s"]);
        guarded.wait_for_returned(&[]).await;
    }
}

#[tokio::test]
#[ignore = "long: agent"]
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
#[ignore = "long: upgrades"]
async fn denied_service_does_not_block_the_others_at_a_member_without_atomic_batches() {
    let Some(release) = Release::one() else { return };
    let mut cluster = Cluster::empty();
    let addresses = cluster.addresses(1);
    let member = cluster.add_with(release.environment(), addresses, &["--bootstrap".to_owned()]);
    member.wait_ready().await;
    let directory = new_directory(&cluster, "services");
    // This release accepts no results of checks in a batch.
    for name in ["a", "web"] {
        write(
            &directory,
            &format!("{name}.toml"),
            &format!("[service]\nname = '{name}'\nport = 80"),
        );
    }
    let admin = enforce(&cluster).await;
    set_role(&admin, "wide", &["register default/*"]).await;
    let reader = create_token(&admin, &["admin"], 0).await.secret;
    let guarded = Guarded { cluster, admin, reader };
    guarded.issue("wide", 0).await;
    let running = guarded.agent("agent");
    wait_for_log(&running, "registered default/a/").await;
    let before = guarded.wait_for_lease().await;
    set_role(&guarded.admin, "wide", &["register default/web"]).await;
    eventually(SETTLED_WITHIN, "the instance is on another lease", async || {
        ensure(guarded.wait_for_lease().await != before, running.log())
    })
    .await;
}

#[tokio::test]
#[ignore = "long: agent"]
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
#[ignore = "long: agent"]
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
#[ignore = "long: agent"]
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
