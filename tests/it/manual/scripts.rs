//! The `sh` blocks of each page work as one script, in an empty directory, at the default ports.

use std::{env, fs, process::Stdio, time::Duration};

use quorate_tests::{binary_under_test, missing, skip, tree};
use tokio::{process::Command, time::timeout};

use crate::consul::find_consul;

/// Several times as long as the slowest page takes on a busy machine.
const FINISHED_WITHIN: Duration = Duration::from_secs(300);

/// Precedes the script of a page that starts no cluster itself.
const START_CLUSTER: &str = "quorate dev >dev.log 2>&1 &\nuntil grep -qx ready dev.log; do sleep 0.1; done\n";

/// The pages with a test of their own.
const GUIDES: [&str; 7] = [
    "deploy",
    "teams",
    "configure",
    "zones",
    "incident",
    "from-consul",
    "from-eureka",
];

#[tokio::test]
async fn deployment_fails_no_call() {
    let Some(output) = follow_guide("deploy").await else {
        return;
    };
    let counts = output.lines().filter(|line| line.starts_with(' '));
    let statuses: Vec<_> = counts.filter_map(|line| line.split_whitespace().nth(1)).collect();
    assert_eq!(statuses, ["200"], "{output}");
}

#[tokio::test]
async fn team_works_only_within_its_rules() {
    let expected = ["lacks the permission `register shop/orders`", "1 of 500", "revoked"];
    assert_guide_prints("teams", &expected).await;
}

#[tokio::test]
async fn configuration_is_restored_after_a_change_and_a_deletion() {
    let expected = ["for the sale", "+500", "deleted 2 keys", "db-1.internal\n", " 20\n"];
    assert_guide_prints("configure", &expected).await;
}

#[tokio::test]
async fn cluster_survives_a_zone() {
    let expected = ["healthy", "1 instance;", "degraded", "healthy"];
    assert_guide_prints("zones", &expected).await;
}

#[tokio::test]
async fn incident_is_explained() {
    let expected = ["it is draining", "fail faster", "+3s", "1 instance at", "checkout"];
    assert_guide_prints("incident", &expected).await;
}

#[tokio::test]
async fn service_and_key_move_from_consul() {
    if find_consul().is_none() {
        return skip("QUORATE_TEST_CONSUL is not the path of Consul 1.8.7");
    }
    assert_guide_prints("from-consul", &["copied", "10.0.0.6:8080", "1 instance;"]).await;
}

#[tokio::test]
async fn application_for_eureka_registers_with_its_token() {
    assert_guide_prints("from-eureka", &["shop-1  10.0.0.5:8080"]).await;
}

#[tokio::test]
async fn scripts_of_the_other_pages_succeed() {
    let is_tested = |path: &str| GUIDES.iter().any(|name| path == format!("docs/guides/{name}.md"));
    let mut pages = tree::files("md");
    pages.retain(|page| page.path.starts_with("docs/") && !is_tested(&page.path) && !script(&page.text).is_empty());
    assert!(pages.len() >= 10, "the manual has more pages with scripts");
    for page in pages {
        follow(&page.path).await;
    }
}

/// Asserts that the output of a guide has these texts, in their order.
async fn assert_guide_prints(name: &str, expected: &[&str]) {
    let Some(output) = follow_guide(name).await else { return };
    let mut rest = output.as_str();
    for text in expected {
        let found = rest.split_once(text);
        (_, rest) = found.unwrap_or_else(|| panic!("{text:?} is missing in its place:\n{output}"));
    }
}

async fn follow_guide(name: &str) -> Option<String> {
    follow(&format!("docs/guides/{name}.md")).await
}

/// Runs the script of a page, and returns its output. Its namespaces end all processes that it leaves behind.
async fn follow(path: &str) -> Option<String> {
    if let Some(problem) = missing(&["unshare", "ip", "curl", "dig", "jq", "python3"]) {
        skip(&problem);
        return None;
    }
    let mut script = script(&tree::file(path).text);
    if !script.contains("quorate dev") && !script.contains("quorate server") {
        script.insert_str(0, START_CLUSTER);
    }
    let directory = tempfile::tempdir().unwrap();
    let programs = [binary_under_test().to_owned()].into_iter().chain(find_consul());
    let programs = programs.map(|program| program.parent().unwrap().to_owned());
    let inherited = env::var_os("PATH").unwrap();
    let search = env::join_paths(programs.chain(env::split_paths(&inherited))).unwrap();
    let mut command = Command::new("unshare");
    command.args(["--net", "--pid", "--kill-child", "--mount-proc", "bash", "-euc"]);
    command.arg(format!("exec >output 2>&1\nip link set lo up\n{script}"));
    command.env_clear().env("PATH", search).current_dir(&directory);
    command.env("HOME", directory.path()).env("TMPDIR", directory.path());
    let status = timeout(
        FINISHED_WITHIN,
        command.stdin(Stdio::null()).kill_on_drop(true).status(),
    )
    .await;
    let output = fs::read_to_string(directory.path().join("output")).unwrap();
    let has_succeeded = matches!(status, Ok(Ok(status)) if status.success());
    assert!(has_succeeded, "{path}: {status:?}\n{output}");
    Some(output)
}

/// The lines of the `sh` blocks.
fn script(page: &str) -> String {
    let blocks = page.split("```").skip(1).step_by(2);
    blocks.filter_map(|block| block.strip_prefix("sh\n")).collect()
}
