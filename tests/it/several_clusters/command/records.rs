//! A mirror at its source: a new token, a restore, and the other direction.

use std::fs;

use quorate_tests::{Cluster, SETTLED_WITHIN};

use super::{instances, pull, register, secured_pair, start, stop, wait_for_instances};
use crate::deployment::backup::restore;

#[tokio::test]
#[ignore = "long: mirrors"]
async fn mirror_follows_the_rules_of_a_replaced_token() {
    let (source, target) = secured_pair().await;
    for name in ["db", "api"] {
        source.create_token(name, &format!("read default/{name}")).await;
        register(&source.admin, &format!("{name}/1"), 80).await;
    }
    let line = format!(
        "mirror run east --from {} {}",
        source.remote("db"),
        target.local("writer")
    );
    let _mirror = start(&target.cluster, "mirror", &line, 1).await;
    fs::rename(source.file("api"), source.file("db")).unwrap();
    wait_for_instances(&target.admin, "api/east.1:80").await;
}

#[tokio::test]
#[ignore = "long: mirrors"]
async fn restored_source_waits_until_its_mirror_must_have_returned() {
    let (source, target) = tokio::join!(Cluster::start(1), Cluster::start(1));
    for instance in ["web/1", "web/2", "web/3"] {
        register(&source.client(), instance, 80).await;
    }
    let revision = source.member(1).wait_ready().await.header.revision;
    let first = start(&target, "first", &pull(&source, &target), 3).await;
    let member = source.member(1);
    member
        .wait_until("has recorded the mirror", SETTLED_WITHIN, |it| {
            it.header.revision > revision
        })
        .await;
    let (mut restored, file) = (Cluster::empty(), source.files().join("snapshot"));
    source.run_ok(&["snapshot", "save", file.to_str().unwrap()]).await;
    restore(&restored, &file).await;
    restored.add(&["--bootstrap".to_owned()]);
    restored.member(1).wait_ready().await;

    let drain = |timeout| ["drain", "web", "--id=1", "--wait", "--wait-timeout", timeout];
    restored.run(&drain("20s")).await.exited_with(4);
    stop(first).await;
    let _second = start(&target, "second", &pull(&restored, &target), 2).await;
    restored.run_ok(&drain("60s")).await;
    assert_eq!(instances(&target.client()).await, "web/east.2:80 web/east.3:80");
}

#[tokio::test]
#[ignore = "long: mirrors"]
async fn override_of_a_copy_does_not_wait_for_the_stopped_mirror_of_the_other_direction() {
    let (source, target) = tokio::join!(Cluster::start(1), Cluster::start(1));
    register(&source.client(), "web/1", 80).await;
    stop(start(&target, "forth", &pull(&source, &target), 1).await).await;
    stop(start(&source, "back", &pull(&target, &source), 0).await).await;
    let disable = |id, timeout| {
        [
            "override",
            "set",
            "web",
            id,
            "--disable",
            "--reason=test",
            "--wait",
            timeout,
        ]
    };
    target.run_ok(&disable("--id=east.1", "--wait-timeout=25s")).await;
    source.run(&disable("--id=1", "--wait-timeout=1s")).await.exited_with(4);
}
