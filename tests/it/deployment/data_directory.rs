//! A data directory that is in use, damaged or foreign is rejected and left as it is.

use std::{
    fs,
    path::{Path, PathBuf},
};

use quorate_model::Consistency;
use quorate_tests::{Cluster, READY_WITHIN, ensure, eventually, id, parts, registration, run, service};
use rustix::process::Signal;

use crate::deployment::single_server::SingleServer;

#[tokio::test]
async fn data_directory_in_use_is_rejected_and_its_server_keeps_running() {
    let server = SingleServer::new();
    let _running = server.start().await;
    let other = SingleServer::new();
    let mut arguments = vec!["server".to_owned(), format!("--data-dir={}", server.data().display())];
    arguments.extend(other.addresses().flags());
    let finished = run(arguments).await.exited_with(1);
    finished.assert_stderr_line(&[server.data().to_str().unwrap(), "in use by another process"]);
    let endpoints = format!("--endpoints={}", server.addresses().client);
    let register = ["register", "s", "--id=i", "--address=10.0.0.1", "--port=80", &endpoints];
    run(register).await.exited_with(0);
}

#[tokio::test]
async fn directory_with_other_files_is_rejected_and_unchanged() {
    let server = SingleServer::new();
    fs::create_dir(server.data()).unwrap();
    fs::write(server.data().join("thesis.txt"), "years of work").unwrap();
    let finished = run(server.server_arguments(&["--bootstrap"])).await.exited_with(1);
    finished.assert_stderr_line(&[server.data().to_str().unwrap(), "not a data directory"]);
    let left: Vec<_> = fs::read_dir(server.data())
        .unwrap()
        .map(|entry| entry.unwrap().file_name())
        .collect();
    assert_eq!(left, ["thesis.txt"]);
    assert_eq!(
        fs::read_to_string(server.data().join("thesis.txt")).unwrap(),
        "years of work"
    );

    let file = SingleServer::new();
    fs::write(file.data(), "a file").unwrap();
    run(file.server_arguments(&["--bootstrap"]))
        .await
        .exited_with(1)
        .assert_stderr_line(&[file.data().to_str().unwrap()]);
}

#[tokio::test]
#[ignore = "long: power"]
async fn damaged_data_directory_is_rejected_until_it_is_repaired() {
    let server = SingleServer::new();
    let mut process = server.start().await;
    let endpoints = format!("--endpoints={}", server.addresses().client);
    for number in 0..20 {
        let register = format!("--id=i{number}");
        let words = [
            "register",
            "s",
            &register,
            "--address=10.0.0.1",
            "--port=80",
            &endpoints,
        ];
        run(words).await.exited_with(0);
    }
    // A clean shutdown, so that the whole log is known to be durable.
    process.signal(Signal::TERM);
    assert_eq!(process.wait_for_exit(READY_WITHIN).await.code(), Some(0));

    // Damage the log: one bit of a stored command.
    let log = file_with(&server.data(), b"i10");
    let whole = fs::read(&log).unwrap();
    let needle = position(&whole, b"i10").expect("the log contains the command");
    let mut damaged = whole.clone();
    damaged[needle] ^= 1;
    fs::write(&log, &damaged).unwrap();
    let finished = run(server.server_arguments(&[])).await.exited_with(1);
    finished.assert_stderr_line(&[server.data().to_str().unwrap(), "damaged", "join again"]);

    // Damage the file with the member's identity.
    fs::write(&log, &whole).unwrap();
    let format = server.data().join("FORMAT");
    let intact = fs::read(&format).unwrap();
    let mut damaged = intact.clone();
    *damaged.last_mut().unwrap() ^= 1;
    fs::write(&format, &damaged).unwrap();
    run(server.server_arguments(&[]))
        .await
        .exited_with(1)
        .assert_stderr_line(&[server.data().to_str().unwrap(), "damaged", "FORMAT"]);

    // After the repair, all data is served.
    fs::write(&format, &intact).unwrap();
    let _process = server.start().await;
    let listed = run(["instances", "s", &endpoints, "-o", "json"]).await.exited_with(0);
    let listed: serde_json::Value = serde_json::from_str(&listed.stdout).unwrap();
    assert_eq!(listed["instances"].as_array().unwrap().len(), 20);
}

#[tokio::test]
async fn used_directory_without_format_and_watermark_is_rejected() {
    for engine in ["sled", "segments"] {
        let cluster = Cluster::start_with(1, &format!("storage_engine = \"{engine}\"\n")).await;
        let client = cluster.client();
        client
            .register(&service("s"), &id("kept"), registration(parts(80)))
            .await
            .unwrap();
        let member = cluster.member(1);
        member.terminate().await;
        let aside = cluster.files().join("aside");
        fs::create_dir(&aside).unwrap();
        for name in ["FORMAT", "watermark"] {
            fs::rename(member.data().join(name), aside.join(name)).unwrap();
        }
        member.start();
        assert_eq!(member.wait_for_exit().await, Some(1));
        let log = member.log();
        let last = log.lines().next_back().unwrap_or_default();
        assert!(last.contains("FORMAT is missing") && last.contains(engine), "{last}");

        // With both files restored, all data is served.
        for name in ["FORMAT", "watermark"] {
            fs::rename(aside.join(name), member.data().join(name)).unwrap();
        }
        member.start();
        member.wait_ready().await;
        let listed = member.client().list_instances(&service("s")).await.unwrap();
        assert_eq!(listed.value.instances.len(), 1);
    }
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn data_of_another_cluster_is_rejected() {
    let ours = Cluster::start(3).await;
    let theirs = Cluster::start(3).await;
    let written = ours
        .client()
        .register(&service("s"), &id("ours"), registration(parts(80)))
        .await
        .unwrap();
    theirs
        .client()
        .register(&service("s"), &id("theirs"), registration(parts(80)))
        .await
        .unwrap();

    let (victim, other) = (ours.member(3), theirs.member(3));
    victim.kill();
    other.kill();
    let kept = ours.files().join("kept");
    fs::rename(victim.data(), &kept).unwrap();
    fs::rename(other.data(), victim.data()).unwrap();
    victim.start();
    // The other members still call their third member. The node at its address logs why it ignores them.
    let cluster_id = written.header.cluster_id.to_string();
    eventually(READY_WITHIN, "the node logs the foreign cluster", async || {
        let log = victim.log();
        let is_logged = log
            .lines()
            .any(|line| line.contains("belongs to cluster") && line.contains(&cluster_id));
        ensure(is_logged, log)
    })
    .await;
    let status = ours.client_builder(0).build().unwrap().status().await.unwrap();
    assert_eq!(status.header.cluster_id, written.header.cluster_id);
    let client = ours
        .client_builder(2)
        .cluster_id(written.header.cluster_id)
        .build()
        .unwrap();
    let response = client
        .with_consistency(Consistency::Stale)
        .list_instances(&service("s"))
        .await;
    assert!(
        !matches!(&response, Ok(response) if response.value.instances.iter().any(|it| it.key().id.as_str() == "theirs")),
        "{response:?}"
    );

    // With its own data, the member rejoins.
    victim.kill();
    fs::remove_dir_all(victim.data()).unwrap();
    fs::rename(&kept, victim.data()).unwrap();
    victim.start();
    victim.wait_ready().await;
    ours.converge(READY_WITHIN).await;
    let listed = victim
        .client()
        .with_consistency(Consistency::Linearizable)
        .list_instances(&service("s"))
        .await
        .unwrap();
    assert_eq!(listed.value.instances.len(), 1);
}

/// The file below `directory` that contains `needle`, apart from those of the timeline.
fn file_with(directory: &Path, needle: &[u8]) -> PathBuf {
    let mut pending = vec![directory.to_owned()];
    while let Some(directory) = pending.pop() {
        for entry in fs::read_dir(directory).expect("readable").flatten() {
            let path = entry.path();
            if path.is_dir() {
                if !path.ends_with("timeline") {
                    pending.push(path);
                }
            } else if position(&fs::read(&path).expect("readable"), needle).is_some() {
                return path;
            }
        }
    }
    panic!("no file contains the bytes");
}

/// The last position of `needle`.
fn position(bytes: &[u8], needle: &[u8]) -> Option<usize> {
    bytes.windows(needle.len()).rposition(|window| window == needle)
}
