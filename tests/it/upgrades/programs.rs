//! Commands and long-running programs while the members have another version.

use std::{
    fs,
    path::{Path, PathBuf},
};

use quorate_model::{FeatureLevel, Filter};
use quorate_tests::{Cluster, Process, ProcessEnvironment, READY_WITHIN, Release, ensure, eventually, run, service};
use serde_json::Value;

use super::rolling::{restart, start};

#[tokio::test]
#[ignore = "long: clusters"]
async fn finish_fails_at_each_member_and_names_the_older_ones() {
    let Some(release) = Release::last() else { return };
    let cluster = start(&release).await;
    restart(cluster.member(2), ProcessEnvironment::default()).await;
    for asked in cluster.members() {
        let endpoints = format!("--endpoints={}", asked.addresses().client);
        let refused = run(["upgrade", "finish", "--output=json", &endpoints])
            .await
            .exited_with(1);
        assert_eq!(refused.stdout, "");
        for member in cluster.members() {
            let named = format!("{} still runs version {}", member.addresses().peer, release.version);
            assert_eq!(refused.stderr.contains(&named), member.number() != 2, "{refused:?}");
        }
        let status = run(["upgrade", "status", "--output=json", &endpoints])
            .await
            .exited_with(0);
        let status: Value = serde_json::from_str(&status.stdout).unwrap();
        assert_eq!(status["featureLevel"], release.level.get());
        assert_eq!(status["targetFeatureLevel"], FeatureLevel::NEWEST.get());
    }
}

fn endpoints(cluster: &Cluster) -> String {
    let members = cluster.members().iter();
    let addresses: Vec<_> = members.map(|member| member.addresses().client.to_string()).collect();
    addresses.join(",")
}

/// The snapshots in a directory, oldest first.
fn snapshots(directory: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<_> = fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "snapshot"));
    paths.sort();
    paths
}

/// Adds the service `name` to the directory of an agent, and waits for its copy in `target`.
async fn publish(directory: &Path, name: &str, target: &Cluster) {
    let definition = format!("[service]\nname = '{name}'\naddress = '127.0.0.1'\nport = 80\n");
    fs::write(directory.join(format!("{name}.toml")), definition).unwrap();
    eventually(READY_WITHIN, &format!("{name} is copied"), async || {
        let found = target
            .member(1)
            .client()
            .resolve(&service(name), Filter::default())
            .await;
        let found = found.map_err(|error| error.to_string())?;
        ensure(found.value.instances.len() == 1, format!("{found:?}"))
    })
    .await;
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn schedule_agent_and_mirror_of_a_release_run_through_an_upgrade() {
    let Some(release) = Release::last() else { return };
    upgrade_with_programs(&release).await;
}

async fn upgrade_with_programs(release: &Release) {
    let (cluster, target) = tokio::join!(start(release), Cluster::start(1));
    let [backups, services] = ["backups", "services"].map(|name| cluster.files().join(name));
    fs::create_dir(&backups).unwrap();
    fs::create_dir(&services).unwrap();
    let (members, to) = (format!("--endpoints={}", endpoints(&cluster)), endpoints(&target));
    let old = |arguments: &[&str]| Process::start_in(&release.environment(), cluster.files(), arguments[0], arguments);
    let save = [
        "snapshot",
        "save",
        "--every=1s",
        "--keep=2",
        &members,
        backups.to_str().unwrap(),
    ];
    let schedule = old(&save);
    let _agent = old(&["agent", &members, services.to_str().unwrap()]);
    let _mirror = old(&["mirror", "run", "east", &members, "--to", &to]);
    publish(&services, "before", &target).await;

    for member in cluster.members() {
        restart(member, ProcessEnvironment::default()).await;
        let count = || schedule.log().matches(": revision ").count();
        let before = count();
        publish(&services, &format!("after-{}", member.number()), &target).await;
        eventually(READY_WITHIN, "a snapshot is saved", async || {
            ensure(count() > before, schedule.log())
        })
        .await;
    }
    cluster.run_ok(&["upgrade", "finish"]).await;
    publish(&services, "finished", &target).await;

    let last = snapshots(&backups).pop().unwrap();
    eventually(
        READY_WITHIN,
        "only two snapshots of the new level are left",
        async || {
            let left = snapshots(&backups);
            ensure(left.len() == 2 && !left.contains(&last), schedule.log())
        },
    )
    .await;
}
