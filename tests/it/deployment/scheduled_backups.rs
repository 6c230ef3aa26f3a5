//! Scheduled snapshots, and the restore drill of the manual with one of them.

use std::{ffi::OsStr, fs, path::Path, process::Command, time::Duration};

use quorate_model::envelope::{self, Kind};
use quorate_storage::{SnapshotFramer, SnapshotName};
use quorate_tests::{
    Cluster, Loopback, Process, READY_WITHIN, binary_under_test, ensure, eventually, id, parts, registration, run,
    service,
};
use rustix::process::Signal;

use quorate_tests::tree;

/// The directory of the snapshots in the manual.
const DOCUMENTED_DIRECTORY: &str = "/var/lib/quorate-backup";

/// Includes the retry after a name that exists already.
const SAVED_WITHIN: Duration = Duration::from_secs(90);

/// The names of the snapshots in a directory, oldest first.
fn snapshots(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).unwrap();
    let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut names: Vec<String> = names.filter(|name| name.ends_with(".snapshot")).collect();
    names.sort();
    names
}

/// Starts a schedule with an interval of one second that keeps two snapshots.
fn schedule(cluster: &Cluster, directory: &Path, variables: &[(&str, &OsStr)]) -> Process {
    let endpoints = format!("--endpoints={}", cluster.addresses(1).client);
    let directory = directory.display().to_string();
    let arguments = ["snapshot", "save", "--every=1s", "--keep=2", &endpoints, &directory];
    Process::start_with(cluster.files(), "schedule", arguments, variables)
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clusters"]
async fn newest_scheduled_snapshots_are_kept_and_pass_the_restore_drill() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    client
        .register(&service("web"), &id("1"), registration(parts(80)))
        .await
        .unwrap();
    let directory = cluster.files().join("backups");
    fs::create_dir(&directory).unwrap();
    fs::write(directory.join("other.snapshot"), "kept").unwrap();

    let mut process = schedule(&cluster, &directory, &[]);
    eventually(READY_WITHIN, "five snapshots were saved", async || {
        let saved = process.log().matches("saved ").count();
        ensure(saved >= 5, process.log())
    })
    .await;
    // Without the cluster, nothing is saved and nothing is deleted.
    cluster.member(1).kill();
    eventually(READY_WITHIN, "a failure is reported", async || {
        ensure(process.log().contains("retrying in 1s"), process.log())
    })
    .await;
    process.signal(Signal::TERM);
    assert!(process.wait_for_exit(READY_WITHIN).await.success());
    let kept = snapshots(&directory);
    assert_eq!(kept.len(), 3, "{kept:?}");
    assert_eq!(kept[0], "other.snapshot");
    let restored = cluster.files().join("restored");
    let [from, to] = [&directory, &restored].map(|path| path.to_str().unwrap());
    let restoring = run(["snapshot", "restore", from, "--data-dir", to])
        .await
        .exited_with(0);
    restoring.assert_stderr_line(&["restoring", &kept[2]]);
    fs::remove_file(directory.join("other.snapshot")).unwrap();
    restore_drill(&directory);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn new_cluster_displaces_no_last_backup_of_another_and_is_not_restored_by_default() {
    let (lost, empty) = tokio::join!(Cluster::start(1), Cluster::start(1));
    lost.run_ok(&["key", "put", "shop/db/host", "db-1"]).await;
    assert!(lost.run_ok(&["status"]).await.contains("no backup recorded"));
    let directory = empty.files().join("backups");
    fs::create_dir(&directory).unwrap();
    let old = [1, 2].map(|day| format!("quorate-2020010{day}T000000Z.snapshot"));
    for name in &old {
        lost.run_ok(&["snapshot", "save", directory.join(name).to_str().unwrap()])
            .await;
    }
    assert!(lost.run_ok(&["status"]).await.contains("last backup "));

    let mut process = schedule(&empty, &directory, &[]);
    eventually(READY_WITHIN, "three snapshots were saved", async || {
        ensure(process.log().matches(": revision ").count() >= 3, process.log())
    })
    .await;
    process.signal(Signal::TERM);
    assert!(process.wait_for_exit(READY_WITHIN).await.success());
    assert_eq!(snapshots(&directory)[0], old[1]);

    let restored = empty.files().join("restored");
    let [from, to] = [&directory, &restored].map(|path| path.to_str().unwrap());
    let refused = run(["snapshot", "restore", from, "--data-dir", to])
        .await
        .exited_with(1);
    refused.assert_stderr_line(&[&old[1], "1 key"]);
    refused.assert_stderr_line(&[".snapshot", "0 keys"]);
    assert!(!restored.exists());

    // The recent snapshots of the other cluster delay none of this one.
    let endpoints = format!("--endpoints={}", lost.addresses(1).client);
    let arguments = ["snapshot", "save", "--every=6h", "--keep=2", &endpoints, from];
    let process = Process::start_with(lost.files(), "schedule", arguments, &[]);
    eventually(SAVED_WITHIN, "a snapshot is saved", async || {
        ensure(process.log().contains(": revision "), process.log())
    })
    .await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn schedule_leaves_space_for_its_member() {
    let place = Cluster::empty();
    let config = place.files().join("member.toml");
    fs::write(&config, "data_dir = 'data'\nmin_free_disk_bytes = '1000TB'").unwrap();
    let [config, directory] = [&config, place.files()].map(|path| path.to_str().unwrap());
    let endpoints = format!("--endpoints={}", place.addresses(1).client);
    let arguments = [
        "snapshot",
        "save",
        "--every=1h",
        "--keep=2",
        &endpoints,
        "--config",
        config,
        directory,
    ];
    let process = Process::start_with(place.files(), "schedule", arguments, &[]);
    eventually(READY_WITHIN, "the snapshot is refused", async || {
        ensure(process.log().contains("free for the member"), process.log())
    })
    .await;
}

/// The restore drill of the manual.
pub(crate) fn drill_script() -> String {
    let page = tree::file("docs/operate/backups.md").text;
    let (_, script) = page.split_once("```bash\n").expect("the page has a script");
    script.split_once("```").expect("the script ends").0.to_owned()
}

/// Runs the script of the manual, with other addresses and the snapshots in `directory`.
fn restore_drill(directory: &Path) {
    let address = Loopback::claim().port(7_390).ip().to_string();
    let script = drill_script()
        .replace(DOCUMENTED_DIRECTORY, &directory.display().to_string())
        .replace("127.0.0.1", &address);
    let path = format!(
        "{}:{}",
        binary_under_test().parent().unwrap().display(),
        std::env::var("PATH").unwrap()
    );
    let drill = Command::new("timeout")
        .args(["60", "bash", "-euc", &script])
        .env("PATH", path)
        // The settings of an operator for the real cluster.
        .envs([("QUORATE_TLS", "true"), ("QUORATE_TOKEN", "other")])
        .output()
        .unwrap();
    let output = String::from_utf8_lossy(&drill.stdout);
    assert!(drill.status.success() && output.contains("web"), "{drill:?}");
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn schedule_continues_after_its_token_file_was_missing() {
    let cluster = Cluster::start(1).await;
    let file = cluster.files().join("backup.token");
    let token = cluster.run_ok(&["token", "create", "--role=admin"]).await;
    fs::write(&file, &token).unwrap();
    let process = schedule(&cluster, cluster.files(), &[("QUORATE_TOKEN_FILE", file.as_os_str())]);
    let wait_for_last_line = async |text: &str| {
        eventually(READY_WITHIN, text, async || {
            let log = process.log();
            ensure(log.lines().last().is_some_and(|line| line.contains(text)), log)
        })
        .await;
    };
    wait_for_last_line(": revision ").await;
    fs::remove_file(&file).unwrap();
    wait_for_last_line("token file").await;
    fs::write(&file, &token).unwrap();
    wait_for_last_line(": revision ").await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn schedule_with_an_unusable_directory_or_option_is_refused_at_once() {
    let cases: [(&[&str], &str); 5] = [
        (
            &["--every=6h", "--keep=28", "/no/such/directory"],
            "create this directory first",
        ),
        (&["--every=6h", "--keep=28", "/etc/hostname"], "needs a directory"),
        (&["--every=6h", "/tmp"], "--keep"),
        (
            &["--every=6h", "--keep=28", "--token-file=/no/token", "/tmp"],
            "token file",
        ),
        (&["--every=0s", "--keep=28", "/tmp"], "6h"),
    ];
    for (arguments, problem) in cases {
        let run = run(["snapshot", "save"].iter().chain(arguments));
        let finished = tokio::time::timeout(Duration::from_secs(30), run).await.unwrap();
        assert_eq!(finished.code(), Some(2), "{finished:?}");
        assert!(finished.stderr.contains(problem), "{finished:?}");
    }
}

/// A snapshot file with valid checksums and a schema that no version has yet.
fn newer_snapshot() -> Vec<u8> {
    let chunk = envelope::seal(Kind::SnapshotHeader, u8::MAX, &0_u64).unwrap();
    let (mut framer, header) = SnapshotFramer::begin(SnapshotName { index: 1, term: 1 });
    let chunk_head = framer.before_chunk(&chunk);
    [header.to_vec(), chunk_head.to_vec(), chunk, framer.end().to_vec()].concat()
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn schedule_without_a_cluster_prunes_newer_snapshots_and_counts_no_damaged_one() {
    let place = Cluster::empty();
    let name = |day: u8| format!("quorate-2020010{day}T000000Z.snapshot");
    let path = |day: u8| place.files().join(name(day));
    let newer = newer_snapshot();
    for day in 1..=4 {
        fs::write(path(day), &newer).unwrap();
    }
    fs::write(path(5), &newer[..newer.len() - 1]).unwrap();
    assert_eq!(quorate_server::verify_snapshot(&path(4)).unwrap(), None);
    for (day, verdict) in [(4, "has valid checksums"), (5, "is damaged")] {
        let file = path(day);
        let inspected = run(["snapshot", "inspect", file.to_str().unwrap()]).await;
        inspected.exited_with(1).assert_stderr_line(&[verdict]);
    }

    let _process = schedule(&place, place.files(), &[]);
    eventually(READY_WITHIN, "two intact snapshots are left", async || {
        let left = snapshots(place.files());
        ensure(left == [3, 4, 5].map(name), format!("{left:?}"))
    })
    .await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clusters"]
async fn snapshots_with_a_future_date_neither_delay_nor_displace_others() {
    let cluster = Cluster::start(1).await;
    let future = [1, 2].map(|day| format!("quorate-2999010{day}T000000Z.snapshot"));
    for name in &future {
        fs::write(cluster.files().join(name), newer_snapshot()).unwrap();
    }
    let process = schedule(&cluster, cluster.files(), &[]);
    eventually(READY_WITHIN, "two of three new snapshots are kept", async || {
        let (left, log) = (snapshots(cluster.files()), process.log());
        let saved = log.matches(": revision ").count();
        ensure(saved >= 3 && left.len() == 4 && left.ends_with(&future), log)
    })
    .await;
    let restored = cluster.files().join("restored");
    let (from, to) = (cluster.files().to_str().unwrap(), restored.to_str().unwrap());
    let refused = run(["snapshot", "restore", from, "--data-dir", to]).await;
    refused.exited_with(1).assert_stderr_line(&[future[1].as_str()]);
}
