//! Missing and hanging files of the timeline stop no member and block no write.

use std::{fs, path::PathBuf, process::Stdio};

use quorate_tests::{Cluster, Member, READY_WITHIN, ensure, eventually};
use tokio::{
    io::AsyncReadExt as _,
    process::{Child, Command},
    time::timeout,
};

use super::{SHORT_LOG, complete_timeline, files_in, having, json_at, lines, list, pass_snapshot, register, run_at};
use crate::http::client::HttpApi;

/// Takes a lease (`F_SETLEASE` with `F_WRLCK`) on each file, so that Linux blocks each `open` of another process, for
/// up to 45 s. In perl, because the call needs `unsafe` in Rust.
const BLOCK_FILES: &str = r#"$SIG{IO} = "IGNORE";
for (@ARGV) {
    open(my $file, "<", $_) or next;
    until (fcntl($file, 1024, 1)) { $!{EAGAIN} or die "fcntl: $!" }
    push @files, $file;
}
syswrite(STDOUT, "\n");
<STDIN>;"#;

fn directory(member: &Member) -> PathBuf {
    member.data().join("snapshots/timeline")
}

/// Waits until the member has files, and returns them.
async fn files(member: &Member) -> Vec<PathBuf> {
    eventually(READY_WITHIN, "the timeline has files", async || {
        let paths = files_in(&directory(member), "timeline");
        ensure(!paths.is_empty(), "it has none").map(|()| paths)
    })
    .await
}

/// Blocks all accesses to the existing files until the result is dropped.
async fn block_files(member: &Member) -> Child {
    let paths = files(member).await;
    let mut command = Command::new("perl");
    command
        .args(["-e", BLOCK_FILES])
        .args(paths)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    let mut child = command.kill_on_drop(true).spawn().unwrap();
    let ready = timeout(READY_WITHIN, child.stdout.as_mut().unwrap().read_u8()).await;
    ready.unwrap().expect("the file system supports leases");
    child
}

async fn wait_for_failing(member: &Member, is_failing: bool) {
    let expected = format!("quorate_timeline_failing {}", u8::from(is_failing));
    eventually(READY_WITHIN, &expected, async || {
        let body = HttpApi::of(member).get("/metrics").await.body;
        let metrics = String::from_utf8_lossy(&body).into_owned();
        ensure(
            metrics.lines().any(|line| line == expected),
            "the metric is missing or has another value",
        )
    })
    .await;
}

async fn start(member: &Member) {
    member.start();
    member.wait_ready().await;
}

/// Asserts that a write succeeds within the default deadline, and that the member lists its event.
async fn assert_records(member: &Member, number: u16) {
    let revision = register(member.client(), number).await.unwrap();
    let page = json_at(member, &format!("events web --revision={revision} --timeout=20s")).await;
    assert_eq!(lines(&page["events"], "action id"), [format!("entered {number}")]);
}

/// Asserts that each member has the registrations of `web` up to this number.
async fn assert_complete(cluster: &Cluster, last: u16) {
    let events = having(&complete_timeline(cluster, "").await, "service", "web");
    let expected: Vec<String> = (1..=last).map(|number| format!("entered {number}")).collect();
    assert_eq!(lines(&events, "action id"), expected);
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn file_that_no_member_has_is_a_gap_and_earlier_responses_are_refused() {
    let cluster = Cluster::start_with(1, SHORT_LOG).await;
    let member = cluster.member(1);
    // Each run of the process begins a new file.
    let (mut revisions, mut paths) = (Vec::new(), Vec::new());
    for number in 1..=3 {
        revisions.push(register(member.client(), number).await.unwrap());
        pass_snapshot(&cluster, member.client()).await;
        member.terminate().await;
        paths.push(files(member).await);
        if let [first, second, _] = &paths[..] {
            for path in second.iter().filter(|path| !first.contains(path)) {
                fs::remove_file(path).unwrap();
            }
        }
        start(member).await;
    }
    assert_records(member, 4).await;

    let page = json_at(member, "events --address=10.0.0.1:80").await;
    assert_eq!(lines(&having(&page["events"], "service", "web"), "id"), ["1", "3", "4"]);
    let [gap] = list(&page["gaps"]) else {
        panic!("not one gap: {page:#}")
    };
    let [first, last] = ["firstRevision", "lastRevision"].map(|field| gap[field].as_u64().unwrap());
    assert!(
        [revisions[0], first, revisions[1], last, revisions[2]].is_sorted(),
        "{revisions:?}: {gap}"
    );
    let refused = run_at(member, &format!("resolve web --at-revision={}", revisions[0])).await;
    refused
        .exited_with(1)
        .assert_stderr_line(&["the earliest time is", &format!("(revision {last})")]);
    let earliest = json_at(member, &format!("resolve web --at-revision={last}")).await;
    assert_eq!(lines(&earliest["instances"], "id"), ["1", "2"]);
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn member_with_hanging_files_writes_takes_snapshots_stops_and_starts() {
    let cluster = Cluster::start_with(1, SHORT_LOG).await;
    let member = cluster.member(1);
    let first = register(member.client(), 1).await.unwrap();
    register(member.client(), 2).await.unwrap();
    // The stop writes these events, and the next event begins the file that is appended to.
    member.terminate().await;
    let known = files(member).await.len();
    start(member).await;
    eventually(READY_WITHIN, "the member begins a file", async || {
        ensure(files(member).await.len() > known, "it has no new file")
    })
    .await;

    let blocked = block_files(member).await;
    assert_records(member, 3).await;
    pass_snapshot(&cluster, member.client()).await;
    let at_first = format!("resolve web --at-revision={first} --timeout=20s");
    run_at(member, &at_first)
        .await
        .exited_with(1)
        .assert_stderr_line(&["the earliest time is"]);
    wait_for_failing(member, true).await;
    drop(blocked);
    wait_for_failing(member, false).await;
    assert_complete(&cluster, 3).await;
    assert_eq!(lines(&json_at(member, &at_first).await["instances"], "id"), ["1"]);

    // Only the log will have the next event, so no snapshot may be due.
    pass_snapshot(&cluster, member.client()).await;
    let blocked = block_files(member).await;
    assert_records(member, 4).await;
    member.terminate().await;
    start(member).await;
    assert_records(member, 5).await;
    wait_for_failing(member, true).await;
    drop(blocked);
    assert_complete(&cluster, 5).await;
}
