//! `quorate key` against a real cluster.

use std::{fs, path::Path};

use quorate_tests::{
    Cluster, Finished, Process, READY_WITHIN, SETTLED_WITHIN, binary_under_test, ensure, eventually, run_program,
    run_with,
};
use serde_json::{Value, json};

use crate::security::access::setup::{create_token, enforce, set_role};

/// Runs a command line whose words are separated by spaces.
async fn quorate(cluster: &Cluster, line: &str) -> Finished {
    cluster.run(&line.split(' ').collect::<Vec<_>>()).await
}

async fn ok(cluster: &Cluster, line: &str) -> String {
    quorate(cluster, line).await.exited_with(0).stdout
}

async fn json(cluster: &Cluster, line: &str) -> Value {
    serde_json::from_str(&ok(cluster, &format!("{line} -ojson")).await).expect("the output is JSON")
}

/// Runs a write, and returns its revision.
async fn write(cluster: &Cluster, line: &str) -> u64 {
    let revision = json(cluster, line).await["revision"].as_u64();
    revision.expect("a write has a revision")
}

fn endpoint(cluster: &Cluster) -> String {
    cluster.member(1).addresses().client.to_string()
}

/// A shell command that runs the binary against the cluster.
fn in_shell(cluster: &Cluster) -> String {
    let (binary, endpoint) = (binary_under_test().display(), endpoint(cluster));
    format!("'{binary}' --endpoints={endpoint}")
}

/// Writes a file of the test, and returns its path.
fn file(cluster: &Cluster, name: &str, bytes: impl AsRef<[u8]>) -> String {
    let path = cluster.files().join(name);
    fs::write(&path, bytes).expect("the directory is writable");
    path.display().to_string()
}

#[tokio::test]
async fn values_pass_unchanged_through_files_and_pipes() {
    let cluster = Cluster::start(1).await;
    let bytes: Vec<u8> = (0..=u8::MAX).cycle().take(512 << 10).collect();
    let path = file(&cluster, "value", &bytes);
    ok(&cluster, &format!("key put a --file {path} --flags {}", u64::MAX)).await;
    let command = in_shell(&cluster);
    let script =
        format!("{command} key get a | {command} -n other key put b - && {command} -n other key get b >{path}");
    run_program("sh", &["-c", &script]).await.exited_with(0);
    assert!(fs::read(&path).unwrap() == bytes, "the value has changed");
    quorate(&cluster, "key get b").await.exited_with(3);

    let listed = json(&cluster, "key list").await;
    let entry = &listed["entries"][0];
    let found = json!([entry["key"], entry["size"], entry["flags"], entry["value"]]);
    assert_eq!(found, json!(["a", 512 << 10, u64::MAX.to_string(), ""]));
    let endless = quorate(&cluster, "key put a --file /dev/zero").await;
    endless.exited_with(2).assert_stderr_line(&["/dev/zero", "524288"]);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn deletion_that_cannot_be_undone_needs_a_confirmation() {
    let cluster = Cluster::start(1).await;
    write(&cluster, "key put vault/keyring secret").await;
    for line in ["key delete vault/keyring", "key delete --recursive vault/"] {
        let refused = quorate(&cluster, line).await.exited_with(1);
        refused.assert_stderr_line(&["no rollback could undo", "--permanent", "LIMIT_EXCEEDED"]);
    }
    assert_eq!(
        json(&cluster, "key delete --recursive vault/ --permanent").await["changed"],
        1
    );
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn conditional_writes_change_nothing_if_the_key_has_changed() {
    let cluster = Cluster::start(1).await;
    let first = write(&cluster, "key put a 1 --if-revision 0").await;
    write(&cluster, &format!("key put a 2 --if-revision {first}")).await;
    for line in [
        "key put a 3 --if-revision 0".to_owned(),
        format!("key put a 3 --if-revision {first}"),
        format!("key delete a --if-revision {first}"),
        format!("key put a 3 --lock b --token {first}"),
    ] {
        let refused = quorate(&cluster, &line).await.exited_with(1);
        refused.assert_stderr_line(&["STALE_GENERATION"]);
    }
    assert_eq!(ok(&cluster, "key get a").await, "2");
    assert_eq!(ok(&cluster, &format!("key get a --revision {first}")).await, "1");
    ok(&cluster, "key delete a").await;
    quorate(&cluster, "key delete a").await.exited_with(3);
    let missing = quorate(&cluster, "key delete --recursive a/").await.exited_with(3);
    missing.assert_stderr_line(&["no key begins with \"a/\""]);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn rollback_has_a_dry_run_spares_neighbours_and_warns_of_unknown_keys() {
    let cluster = Cluster::start(1).await;
    let good = write(&cluster, "key put shop/pool 20").await;
    let rollback = format!("key rollback --prefix shop --to {good}");
    ok(&cluster, "key put shop/pool 50").await;
    assert_eq!(json(&cluster, &rollback).await["changed"], 1);

    ok(&cluster, "key put shopping/host db").await;
    let refused = quorate(&cluster, &rollback).await.exited_with(2);
    refused.assert_stderr_line(&["outside of \"shop/\"", "--any-prefix"]);
    let listed = ok(&cluster, &format!("{rollback} --dry-run")).await;
    let expected = "delete  shopping/host\ndry run: would roll back 1 key (1 deleted);";
    assert!(listed.starts_with(expected), "{listed}");
    assert_eq!(json(&cluster, &format!("{rollback} --any-prefix")).await["deleted"], 1);

    ok(&cluster, "key put vault/new secret").await;
    let skipping = quorate(&cluster, &format!("key rollback --prefix vault/ --to {good}")).await;
    skipping
        .exited_with(0)
        .assert_stderr_line(&["warning: skipped \"vault/new\""]);

    for (line, warns) in [
        ("key purge shop/pol", true),
        ("key purge --prefix shp/", true),
        ("key rollback shop/pol --to 1", true),
        ("key rollback shopping/host --to 1", false),
    ] {
        let stderr = quorate(&cluster, line).await.exited_with(0).stderr;
        assert_eq!(stderr.contains("warning: no key"), warns, "{line}: {stderr}");
    }
}

#[tokio::test]
async fn recursive_deletion_shows_in_history_and_diff_and_is_rolled_back() {
    let cluster = Cluster::start(1).await;
    ok(&cluster, "key put apple 1").await;
    let first = write(&cluster, "key put app/port 80\n").await;
    let created = format!("--- /dev/null\n+++ app/port\trevision {first}\n@@ -0,0 +1 @@\n+80\n");
    assert_eq!(ok(&cluster, "key diff app/port").await, created);
    let second = write(&cluster, "key put app/port 81\n --comment why").await;
    let changed = format!("--- app/port\trevision {first}\n+++ app/port\trevision {second}\n@@ -1 +1 @@\n-80\n+81\n");
    assert_eq!(ok(&cluster, "key diff app/port").await, changed);

    quorate(&cluster, "key delete --recursive app").await.exited_with(2);
    assert_eq!(json(&cluster, "key delete --recursive app/").await["changed"], 1);
    let versions = &json(&cluster, "key history app/port").await["versions"];
    assert_eq!(
        json!([versions[0]["deleted"], versions[1]["comment"]]),
        json!([true, "why"])
    );
    assert_eq!(ok(&cluster, &format!("key diff app/port --to {second}")).await, changed);
    let diff = format!("key diff --prefix app --from {second}");
    assert!(
        ok(&cluster, &diff)
            .await
            .ends_with("+++ /dev/null\n@@ -1 +0,0 @@\n-81\n")
    );

    for mistake in ["key purge app/", "key purge --prefix=", "key rollback --prefix= --to 1"] {
        quorate(&cluster, mistake).await.exited_with(2);
    }
    ok(&cluster, &format!("key rollback --prefix app/ --to {second}")).await;
    assert_eq!(ok(&cluster, &diff).await, "");
    assert_eq!(json(&cluster, "key purge app/port").await["changed"], 3);
    // A version that is gone must not look like a key that did not exist.
    quorate(&cluster, "key diff app/port").await.exited_with(3);
}

#[tokio::test]
async fn store_settings_are_changed_and_shown() {
    let cluster = Cluster::start(1).await;
    let store = json(&cluster, "key store --max-size 2MiB --history-depth 0 --prefix a/").await;
    assert_eq!(store["maxBytes"], 2 << 20);
    let depth = |prefix: &str| json!({"namespace": "default", "prefix": prefix, "depth": 0});
    assert_eq!(store["depths"], json!([depth("a/"), depth("vault/")]));
    let store = json(&cluster, "key store --history-depth default --prefix a/").await;
    assert_eq!(store["depths"], json!([depth("vault/")]));
}

#[tokio::test]
async fn watch_prints_and_acknowledges_changes() {
    let cluster = Cluster::start(1).await;
    let first = write(&cluster, "key put app/a 1").await;
    let endpoint = endpoint(&cluster);
    let arguments = ["key", "watch", "--prefix=app/", "--count=2", "--endpoints", &endpoint];
    let mut watch = Process::start(cluster.files(), "watch", arguments);
    eventually(READY_WITHIN, "the first state is printed", async || {
        ensure(watch.output().contains("= app/a: 1"), watch.log())
    })
    .await;
    ok(&cluster, "key put apple 1").await;
    let put = json(&cluster, "key put app/b 2 --wait").await;
    assert_eq!(
        put["propagation"]["acknowledgedCount"], 1,
        "after revision {first}: {put}"
    );
    let deleted = write(&cluster, "key delete app/a").await;
    assert!(watch.wait_for_exit(SETTLED_WITHIN).await.success(), "{}", watch.log());
    let changes: Vec<String> = watch.output().lines().skip(2).map(str::to_owned).collect();
    assert_eq!(
        changes,
        [format!("{} + app/b: 2", put["revision"]), format!("{deleted} - app/a")]
    );
}

#[tokio::test]
async fn edit_keeps_the_text_if_another_client_has_changed_the_key() {
    let cluster = Cluster::start(1).await;
    let (endpoint, temporary) = (endpoint(&cluster), cluster.files().display().to_string());
    let edit = async |editor: &str| {
        let variables = [
            ("VISUAL", editor),
            ("TMPDIR", &temporary),
            ("QUORATE_ENDPOINTS", &endpoint),
        ];
        run_with(["key", "edit", "port"], &variables).await
    };
    ok(&cluster, "key put port 80 --flags 7").await;
    edit("echo 81 >").await.exited_with(0);
    edit("true").await.exited_with(0).assert_stderr_line(&["unchanged"]);
    edit("false").await.exited_with(1).assert_stderr_line(&["editor"]);
    let deleted = edit("rm").await.exited_with(1);
    assert!(!deleted.stderr.contains("kept"), "{deleted:?}");
    let names: Vec<_> = fs::read_dir(&temporary)
        .unwrap()
        .map(|entry| entry.unwrap().file_name())
        .collect();
    assert!(!format!("{names:?}").contains("quorate-edit-"), "{names:?}");
    let entry = &json(&cluster, "key get port").await["entry"];
    assert_eq!(json!([entry["value"], entry["flags"]]), json!(["ODE=", 7]), "81");

    let racing = format!("{} key put port 82; echo 83 >", in_shell(&cluster));
    let refused = edit(&racing).await.exited_with(1);
    let kept = refused.stderr.lines().find_map(|line| line.split_once("is kept in "));
    assert_eq!(fs::read_to_string(kept.expect(&refused.stderr).1).unwrap(), "83\n");
    assert_eq!(ok(&cluster, "key get port").await, "82");
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn import_is_one_transaction_if_it_fits_and_export_returns_the_same_keys() {
    let cluster = Cluster::start(1).await;
    let element = |number| json!({"key": format!("k/{number:04}"), "flags": u64::MAX, "value": "AP8="});
    for (count, namespace, transactions) in [(1_000, "small", 1), (1_001, "large", 2)] {
        let elements: Value = (0..count).map(element).collect();
        let path = file(&cluster, "keys.json", elements.to_string());
        let imported = quorate(&cluster, &format!("key import {path} -n {namespace}")).await;
        let imported = imported.exited_with(0);
        assert_eq!(imported.stderr.contains("do not fit"), transactions > 1, "{imported:?}");
        assert!(
            imported.stdout.starts_with(&format!("wrote {count} keys")),
            "{imported:?}"
        );
        let listed = json(&cluster, &format!("key list -n {namespace}")).await;
        let entries = listed["entries"].as_array().unwrap();
        let revisions = entries.chunk_by(|a, b| a["revision"] == b["revision"]);
        assert_eq!((entries.len(), revisions.count()), (count, transactions));
        let undo = format!("before the first is {}\n", entries[0]["revision"].as_u64().unwrap() - 1);
        assert_eq!(imported.stderr.contains(&undo), transactions > 1, "{imported:?}");
        assert_eq!(json(&cluster, &format!("key export k/ -n {namespace}")).await, elements);
    }
    let path = file(
        &cluster,
        "keys.json",
        r#"[{"key": "a", "value": ""}, {"key": "", "value": ""}]"#,
    );
    quorate(&cluster, &format!("key import {path}")).await.exited_with(2);
    assert_eq!(json(&cluster, "key export").await, json!([]));
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn import_changes_nothing_unless_all_its_transactions_fit() {
    let cluster = Cluster::start(1).await;
    let element = |number| json!({"key": format!("k/{number:04}"), "value": "AP8="});
    let elements: Value = (0..1_500).map(element).collect();
    let import = format!("key import {}", file(&cluster, "keys.json", elements.to_string()));
    ok(&cluster, "quota set default/k* --keys 1499").await;
    let refused = quorate(&cluster, &import).await.exited_with(1);
    refused.assert_stderr_line(&["allows 1499 keys", "adds 1500"]);
    assert_eq!(json(&cluster, "key export").await, json!([]));
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn import_warns_of_a_repeated_key() {
    let cluster = Cluster::start(1).await;
    let elements = r#"[{"key": "a", "value": "MQ=="}, {"key": "b", "value": ""}, {"key": "a", "value": "Mg=="}]"#;
    let import = format!("key import {}", file(&cluster, "keys.json", elements));
    let imported = quorate(&cluster, &import).await.exited_with(0);
    imported.assert_stderr_line(&["1 key more than once", "\"a\""]);
    assert_eq!(ok(&cluster, "key get a").await, "2");
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn export_reports_keys_that_the_token_may_not_read() {
    let cluster = Cluster::start(1).await;
    ok(&cluster, "key put app/db/host 1").await;
    ok(&cluster, "key put secret/a 1").await;
    let admin = enforce(&cluster).await;
    set_role(&admin, "db", &["key-write default/app/db/*", "key-read other/*"]).await;
    let token = file(&cluster, "token", create_token(&admin, &["db"], 0).await.secret);
    let export = async |prefix| quorate(&cluster, &format!("key export {prefix} --token-file {token}")).await;
    let whole = export("app/db/").await.exited_with(0);
    assert!(
        whole.stdout.contains("app/db/host") && whole.stderr.is_empty(),
        "{whole:?}"
    );
    let part = export("app/").await.exited_with(0);
    part.assert_stderr_line(&["incomplete", "only default/app/db/*"]);
    assert_eq!(part.stdout, whole.stdout);
    let none = export("secret/").await.exited_with(1);
    none.assert_stderr_line(&["key-read default/secret/*"]);
    assert_eq!(none.stdout, "");
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clusters"]
async fn export_succeeds_while_a_follower_hangs() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await.number();
    cluster.member(if leader == 3 { 2 } else { 3 }).pause_and_wait().await;
    assert_eq!(ok(&cluster, "key export").await, "[]\n");
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn wait_after_a_restart_reports_its_limit_and_its_reason() {
    let cluster = Cluster::start(1).await;
    cluster.member(1).restart();
    cluster.member(1).wait_ready().await;
    let put = quorate(&cluster, "key put a 1 --wait --wait-timeout 2500ms")
        .await
        .exited_with(4);
    put.assert_stderr_line(&["waiting up to 2.5s"]);
    assert!(put.stdout.contains("it has restarted"), "{}", put.stdout);
}

#[tokio::test]
async fn export_to_a_directory_writes_all_keys_or_none() {
    let cluster = Cluster::start(1).await;
    let elements = r#"[{"key": "app/db/host", "value": "AP8="}, {"key": "app/dir/", "value": null},
        {"key": "../outside", "value": ""}]"#;
    ok(
        &cluster,
        &format!("key import {}", file(&cluster, "keys.json", elements)),
    )
    .await;
    let root = cluster.files().join("tree").display().to_string();
    let refused = quorate(&cluster, &format!("key export --directory {root}")).await;
    refused.exited_with(1).assert_stderr_line(&["\"../outside\""]);
    assert!(!Path::new(&root).exists() && !cluster.files().join("outside").exists());

    let export = format!("key export app/ --directory {root}");
    ok(&cluster, &export).await;
    assert_eq!(fs::read(format!("{root}/app/db/host")).unwrap(), b"\0\xFF");
    assert!(Path::new(&root).join("app/dir").is_dir());
    quorate(&cluster, &export)
        .await
        .exited_with(1)
        .assert_stderr_line(&["not empty"]);
    ok(&cluster, &format!("key import {root}/app --prefix copy/")).await;
    let expected = json!([{"key": "copy/db/host", "flags": 0, "value": "AP8="}]);
    assert_eq!(json(&cluster, "key export copy/").await, expected);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn role_set_removes_and_lists_the_rules_for_keys_that_it_omits() {
    let cluster = Cluster::start(1).await;
    let set = async |arguments: &[&str]| {
        cluster.run_ok(&[&["role", "set", "shop"], arguments].concat()).await;
        let role = &json(&cluster, "role list").await["roles"][1];
        json!([role["rules"], role["keyRules"]])
    };
    let rule = "key-write default/my shop/*";
    assert_eq!(set(&[rule]).await, json!([[], [rule]]));
    for (changed, removed) in [(true, json!([rule])), (false, json!([]))] {
        let replaced = json(&cluster, "role set shop cluster-read").await;
        assert_eq!(replaced["changed"], changed);
        assert_eq!(replaced["removedRules"], removed);
    }
    assert_eq!(set(&["cluster-read", rule]).await, json!([["cluster-read"], [rule]]));
    let token = file(&cluster, "token", ok(&cluster, "token create --role shop").await);
    let permissions = ok(&cluster, &format!("access check --token-file {token}")).await;
    assert!(permissions.contains(rule), "{permissions}");
    assert_eq!(set(&["cluster-read"]).await, json!([["cluster-read"], []]));
}
