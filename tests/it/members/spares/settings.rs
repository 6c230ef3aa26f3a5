//! Invalid settings, clusters below feature level 4, and the clients of releases.

use quorate_tests::{Cluster, ProcessEnvironment, Release, run_program};
use serde_json::Value;

use super::{join, join_flags, wait_for_spares};
use crate::upgrades::rolling;

/// Starts a node that has to exit with `code`, and to log a line with all `parts`.
async fn assert_refused(cluster: &mut Cluster, flags: &[&str], code: i32, parts: &[&str]) {
    let flags = join_flags(cluster, flags);
    let node = cluster.add(&flags);
    assert_eq!(node.wait_for_exit().await, Some(code), "{flags:?}");
    let log = node.log();
    let is_logged = log.lines().any(|line| parts.iter().all(|part| line.contains(part)));
    assert!(is_logged, "{flags:?}: no line with {parts:?} in {log}");
}

#[tokio::test]
#[ignore = "long: spares"]
async fn invalid_settings_are_refused_with_the_flag_and_the_reason() {
    let mut cluster = Cluster::empty();
    let cases: [(&[&str], &[&str]); 5] = [
        (&["--spare", "--learner"], &["--spare", "a learner never votes"]),
        (&["--spare", "--replace=2"], &["--spare", "role of the replaced member"]),
        (&["--replace-after=1s"], &["--replace-after", "too short", "2000 ms"]),
        (&["--replace-after=300"], &["--replace-after", "with a unit"]),
        (&["--zone=a b"], &["--zone"]),
    ];
    // The nodes join through this member.
    cluster.bootstrap();
    for (flags, parts) in cases {
        assert_refused(&mut cluster, flags, 2, parts).await;
    }
}

#[tokio::test]
#[ignore = "long: spares"]
async fn spare_and_zone_are_refused_below_level_4_by_old_and_new_leaders() {
    let Some(release) = Release::two() else { return };
    let mut cluster = Cluster::empty();
    let addresses = cluster.addresses(1);
    cluster.add_with(release.environment(), addresses, &["--bootstrap".to_owned()]);
    cluster.member(1).wait_ready().await;
    for is_upgraded in [false, true] {
        if is_upgraded {
            rolling::restart(cluster.member(1), ProcessEnvironment::default()).await;
        }
        for (flag, reason) in [
            ("--spare", "a spare needs feature level 4"),
            ("--zone=a", "a zone needs feature level 4"),
        ] {
            assert_refused(&mut cluster, &[flag], 1, &[reason, "quorate upgrade finish"]).await;
        }
    }
    // The refusals have used no id.
    cluster.member(1).client().finish_upgrade().await.unwrap();
    join(&mut cluster, &["--spare", "--zone=a"]).await;
    wait_for_spares(&cluster, &[2]).await;
}

#[tokio::test]
#[ignore = "long: spares"]
async fn clients_of_all_releases_show_a_spare_as_a_learner() {
    let mut cluster = Cluster::start(1).await;
    join(&mut cluster, &["--spare", "--zone=a"]).await;
    wait_for_spares(&cluster, &[2]).await;
    let endpoints = format!("--endpoints={}", cluster.addresses(2).client);
    for release in Release::all() {
        let binary = release.binary.to_str().unwrap();
        let listed = run_program(binary, &["member", "list", "--output=json", &endpoints]).await;
        let list: Value = serde_json::from_str(&listed.exited_with(0).stdout).unwrap();
        assert_eq!(list["members"][1]["voter"], false, "{}: {list}", release.version);
        assert_eq!(list["members"][1]["calling"], "learner", "{}: {list}", release.version);
        let status = run_program(binary, &["status", &endpoints]).await.exited_with(0);
        assert!(status.stdout.contains("learner"), "{}: {status:?}", release.version);
    }
}
