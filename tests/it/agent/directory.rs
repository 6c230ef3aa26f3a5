//! `quorate agent`.

use std::{collections::BTreeSet, fs, path::Path};

use quorate_client::{WatchChange, WatchEvent, Watcher};
use quorate_model::{Filter, Health, Liveness};
use quorate_tests::{Cluster, Process, SETTLED_WITHIN, ensure, eventually, id, parts, registration, service};
use rustix::process::Signal;

use super::{instances, new_directory, set_mode, start, states, wait_for_log, wait_for_states, write};
use crate::security::access::setup::{create_token, enforce, set_role};

pub(super) fn agent(cluster: &Cluster, name: &str, directory: &Path, flags: &str) -> Process {
    start(cluster, name, &format!("agent {flags}"), &[directory.to_str().unwrap()])
}

/// A service with a script check, in the format with this number.
pub(super) fn write_service(directory: &Path, name: &str, format: usize, script: &str, timing: (&str, &str)) {
    let (args, (interval, timeout)) = (serde_json::json!(["sh", "-c", script, name]), timing);
    let (ending, text) = match format % 3 {
        0 => (
            "toml",
            "[service]\nname = NAME\nport = 80\n[service.check]\nargs = ARGS\ninterval = EVERY\ntimeout = LIMIT",
        ),
        1 => (
            "hcl",
            "service { name = NAME, port = 80\n check { args = ARGS, interval = EVERY, timeout = LIMIT } }",
        ),
        _ => (
            "json",
            r#"{"service": {"name": NAME, "port": 80, "checks": [{"args": ARGS, "interval": EVERY, "timeout": LIMIT}]}}"#,
        ),
    };
    let texts = [("NAME", name), ("EVERY", interval), ("LIMIT", timeout)].into_iter();
    let text = texts.fold(text.to_owned(), |text, (mark, value)| {
        text.replace(mark, &format!("{value:?}"))
    });
    write(
        directory,
        &format!("{name}.{ending}"),
        &text.replace("ARGS", &args.to_string()),
    );
}

/// A script that counts its runs, and fails while the file `NAME.down` exists. Its output differs in each run.
pub(super) fn counting(cluster: &Cluster) -> String {
    format!(
        "cd '{}'; echo >>$0.runs; echo $$; [ ! -e $0.down ] || exit 2",
        cluster.files().display()
    )
}

async fn wait_for_runs(cluster: &Cluster, name: &str, more: usize) {
    let runs = || fs::read(cluster.files().join(format!("{name}.runs"))).map_or(0, |it| it.len());
    let before = runs();
    eventually(SETTLED_WITHIN, "the check runs", async || {
        ensure(runs() >= before + more, runs())
    })
    .await;
}

pub(super) async fn stop(mut agent: Process) {
    agent.signal(Signal::TERM);
    assert_eq!(agent.wait_for_exit(SETTLED_WITHIN).await.code(), Some(0));
}

async fn watch_all(cluster: &Cluster) -> Watcher {
    let mut watcher = cluster.client().watch_namespace(Filter::default()).open();
    watcher.next().await.unwrap();
    watcher
}

/// The services of the instances that have left default responses so far.
async fn removed(cluster: &Cluster, mut watcher: Watcher) -> BTreeSet<String> {
    let (client, options) = (cluster.client(), registration(parts(1)));
    client.register(&service("end"), &id("end"), options).await.unwrap();
    client.deregister(&service("end"), &id("end"), None).await.unwrap();
    let mut removed = BTreeSet::new();
    while !removed.remove("end") {
        let event = watcher.next().await.unwrap();
        assert!(!matches!(event, WatchEvent::Reset { .. }), "changes were skipped");
        if let WatchEvent::Batch { changes, .. } = event {
            for change in changes {
                if let WatchChange::Deleted(key) = change {
                    removed.insert(key.service.to_string());
                }
            }
        }
    }
    removed
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn script_in_a_file_that_others_can_write_is_refused_with_the_reason() {
    let cluster = Cluster::start(1).await;
    let directory = new_directory(&cluster, "services");
    let secret = "[ -z \"$QUORATE_NAMESPACE\" ] || exit 2";
    write_service(&directory, "safe", 0, secret, ("1s", "30s"));
    write_service(&directory, "open", 1, &counting(&cluster), ("1s", "30s"));
    set_mode(&directory.join("open.hcl"), 0o666);
    let path = directory.to_str().unwrap();
    let reason = ["open.hcl:2: error: the script is refused", "all users can write"];
    let checked = cluster.run(&["agent", "--check", "--allow-scripts", path]).await;
    checked.assert_stderr_line(&reason);
    checked.exited_with(1);
    assert!(states(&cluster).await.unwrap().is_empty(), "--check registers nothing");

    let refused = cluster.run(&["agent", "--allow-scripts", path]).await;
    refused.exited_with(2).assert_stderr_line(&reason);
    assert!(!cluster.files().join("open.runs").exists());

    set_mode(&directory.join("open.hcl"), 0o644);
    let endpoints = format!("--endpoints={}", cluster.addresses(1).client);
    let variables = [("QUORATE_NAMESPACE", "shop".as_ref())];
    let _agent = Process::start_with(
        cluster.files(),
        "agent",
        ["agent", "--allow-scripts", path, &endpoints],
        &variables,
    );
    wait_for_states(&cluster, &["open passing enabled", "safe passing enabled"]).await;
}

#[tokio::test]
async fn restart_keeps_drains_and_removes_deleted_services() {
    let cluster = Cluster::start(1).await;
    let directory = new_directory(&cluster, "services");
    for name in ["deleted", "drained", "same"] {
        write_service(&directory, name, 1, &counting(&cluster), ("1s", "30s"));
    }
    let first = agent(&cluster, "first", &directory, "--allow-scripts --ttl=1h");
    let expected = [
        "deleted passing enabled",
        "drained passing enabled",
        "same passing enabled",
    ];
    wait_for_states(&cluster, &expected).await;
    let drained = instances(&cluster).await.unwrap()[1].key().id.to_string();
    cluster.run_ok(&["drain", "drained", "--id", &drained]).await;
    let watcher = watch_all(&cluster).await;
    stop(first).await;
    fs::remove_file(directory.join("deleted.hcl")).unwrap();
    write(
        &directory,
        "node.json",
        r#"{"check": {"id": "new", "args": ["true"], "interval": "1s"}}"#,
    );

    let second = agent(&cluster, "second", &directory, "--allow-scripts --ttl=1h");
    wait_for_log(&second, "registered default/same/").await;
    wait_for_states(&cluster, &["drained passing draining", "same passing enabled"]).await;
    assert_eq!(removed(&cluster, watcher).await, ["deleted".to_owned()].into());
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clients"]
async fn results_are_written_only_when_they_change_and_lost_instances_return() {
    let cluster = Cluster::start(1).await;
    let directory = new_directory(&cluster, "services");
    write_service(&directory, "web", 2, &counting(&cluster), ("1s", "30s"));
    let _agent = agent(&cluster, "agent", &directory, "--allow-scripts --ttl=5s");
    wait_for_states(&cluster, &["web passing enabled"]).await;
    wait_for_runs(&cluster, "web", 2).await;
    let before = instances(&cluster).await.unwrap().remove(0);
    wait_for_runs(&cluster, "web", 3).await;
    assert_eq!(
        instances(&cluster).await.unwrap()[0].modify_revision(),
        before.modify_revision()
    );
    write(cluster.files(), "web.down", "");
    wait_for_states(&cluster, &["web critical enabled"]).await;

    cluster.client().revoke_lease(before.lease().unwrap()).await.unwrap();
    wait_for_states(&cluster, &["web critical enabled"]).await;
    cluster
        .run_ok(&["deregister", "web", "--id", before.key().id.as_str()])
        .await;
    wait_for_states(&cluster, &["web critical enabled"]).await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clients"]
async fn lapsed_instance_does_not_return_with_its_old_result() {
    let cluster = Cluster::start(1).await;
    let directory = new_directory(&cluster, "services");
    let script = format!("while [ -e '{}/hold' ]; do sleep 0.05; done", cluster.files().display());
    write_service(&directory, "web", 0, &script, ("1s", "10m"));
    let first = agent(&cluster, "first", &directory, "--allow-scripts --ttl=3s");
    wait_for_states(&cluster, &["web passing enabled"]).await;
    stop(first).await;
    let wait_for = async |liveness| {
        eventually(SETTLED_WITHIN, "the liveness changes", async || {
            let instance = instances(&cluster).await?.remove(0);
            ensure(instance.liveness() == liveness, format!("{instance:?}")).map(|()| instance.health())
        })
        .await
    };
    wait_for(Liveness::Lapsed).await;
    write(cluster.files(), "hold", "");
    let _second = agent(&cluster, "second", &directory, "--allow-scripts --ttl=3s");
    assert_eq!(wait_for(Liveness::Live).await, Health::Critical);
    fs::remove_file(cluster.files().join("hold")).unwrap();
    wait_for_states(&cluster, &["web passing enabled"]).await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clients"]
async fn five_hundred_services_are_checked_beside_bad_scripts_and_survive_a_restart() {
    let cluster = Cluster::start(3).await;
    let directory = new_directory(&cluster, "services");
    for number in 0..499 {
        let (script, timing) = match number % 25 {
            0 => ("sleep 600", ("1s", "5s")),
            1 => ("yes", ("1s", "5s")),
            2 => ("sleep 600 & echo", ("10s", "30s")),
            _ => ("echo $$", ("30s", "30s")),
        };
        write_service(&directory, &format!("s{number}"), number, script, timing);
    }
    write_service(&directory, "timely", 0, &counting(&cluster), ("1s", "30s"));
    let wait_for_critical = async |expected: usize| {
        eventually(SETTLED_WITHIN * 2, "all services have their health", async || {
            let states = states(&cluster).await?;
            let count = |health| states.iter().filter(|it| it.contains(health)).count();
            let counts = (count("passing"), count("critical"));
            ensure(counts == (500 - expected, expected), format!("{counts:?}"))
        })
        .await;
    };
    let first = agent(&cluster, "first", &directory, "--allow-scripts");
    wait_for_critical(40).await;
    let watcher = watch_all(&cluster).await;
    stop(first).await;

    // These scripts now hang for longer than the test runs. If they delayed other checks, those would never run.
    for number in (0..499).filter(|number| number % 25 < 2) {
        write_service(
            &directory,
            &format!("s{number}"),
            number,
            ["sleep 600", "yes"][number % 25],
            ("1s", "1h"),
        );
    }
    let second = agent(&cluster, "second", &directory, "--allow-scripts");
    wait_for_runs(&cluster, "timely", 10).await;
    write(cluster.files(), "timely.down", "");
    wait_for_critical(41).await;
    assert_eq!(removed(&cluster, watcher).await, ["timely".to_owned()].into());
    stop(second).await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clients"]
async fn restored_cluster_gets_the_current_services_and_results() {
    let old = Cluster::start(1).await;
    let directory = new_directory(&old, "services");
    for name in ["deleted", "web"] {
        write_service(&directory, name, 0, &counting(&old), ("1s", "30s"));
    }
    let _agent = agent(&old, "agent", &directory, "--allow-scripts --ttl=9s");
    wait_for_states(&old, &["deleted passing enabled", "web passing enabled"]).await;
    let file = format!("{}/saved", old.files().display());
    old.run_ok(&["snapshot", "save", &file]).await;
    write(old.files(), "web.down", "");
    fs::remove_file(directory.join("deleted.toml")).unwrap();
    write_service(&directory, "new", 0, "true", ("1s", "30s"));
    let expected = ["new passing enabled", "web critical enabled"];
    wait_for_states(&old, &expected).await;
    old.kill_all();

    let (mut new, addresses) = (Cluster::empty(), old.addresses(1));
    let restore = format!(
        "snapshot restore {file} --data-dir={}/member-1 --advertise-client={} --advertise-peer={}",
        new.files().display(),
        addresses.client,
        addresses.peer,
    );
    quorate_tests::run(restore.split(' ')).await.exited_with(0);
    new.add_at(addresses, &[]).wait_ready().await;
    wait_for_states(&new, &expected).await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clients"]
async fn service_that_the_role_has_lost_is_critical_without_the_others_under_a_guard() {
    let cluster = Cluster::start(1).await;
    let admin = enforce(&cluster).await;
    set_role(&admin, "host", &["register default/*"]).await;
    write(
        cluster.files(),
        "token",
        &create_token(&admin, &["host"], 0).await.secret,
    );
    let directory = new_directory(&cluster, "services");
    for name in ["other", "web"] {
        write_service(&directory, name, 0, &counting(&cluster), ("1s", "30s"));
    }
    let flags = format!(
        "--allow-scripts --ttl=3s --token-file={}/token",
        cluster.files().display()
    );
    let first = agent(&cluster, "first", &directory, &flags);
    wait_for_log(&first, "registered default/other/").await;
    wait_for_log(&first, "registered default/web/").await;
    write(
        cluster.files(),
        "reader",
        &create_token(&admin, &["admin"], 0).await.secret,
    );
    let reader = format!("--token-file={}/reader", cluster.files().display());
    let wait_for_returned = async |name: &str, expected: bool| {
        eventually(SETTLED_WITHIN, "the response changes", async || {
            let output = cluster.run(&["resolve", name, &reader]).await.stdout;
            ensure(output.contains(":80") == expected, output)
        })
        .await;
    };
    cluster.run_ok(&["guard", "raise", "--service=other", &reader]).await;
    set_role(&admin, "host", &["register default/web"]).await;
    wait_for_returned("other", false).await;
    let listed = cluster.run_ok(&["instances", "other", "-o", "json", &reader]).await;
    assert!(listed.contains("may no longer report"), "{listed}");
    wait_for_returned("web", true).await;
    stop(first).await;
    write(cluster.files(), "web.down", "");
    let second = agent(&cluster, "second", &directory, &flags);
    wait_for_log(&second, " is critical").await;
    set_role(&admin, "host", &["register default/*"]).await;
    wait_for_returned("other", true).await;

    // The first lease is now empty.
    stop(second).await;
    fs::remove_file(directory.join("other.toml")).unwrap();
    fs::remove_file(directory.join("web.toml")).unwrap();
    let _third = agent(&cluster, "third", &directory, &flags);
    eventually(SETTLED_WITHIN, "the instance is deregistered", async || {
        let output = cluster.run(&["instances", "web", &reader]).await.stdout;
        ensure(!output.contains(":80"), output)
    })
    .await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clients"]
async fn deleted_service_on_a_later_lease_does_not_return() {
    let cluster = Cluster::start(1).await;
    let directory = new_directory(&cluster, "services");
    let many: Vec<_> = (0..257)
        .map(|number| format!(r#"service {{ name = "a{number}" }}"#))
        .collect();
    let wait_for_count = async |count: usize| {
        eventually(SETTLED_WITHIN, "the number of instances", async || {
            let found = instances(&cluster).await?.len();
            ensure(found == count, found.to_string())
        })
        .await;
    };
    write(&directory, "many.hcl", &many.join("\n"));
    write(&directory, "z.hcl", r#"service { name = "z" }"#);
    let first = agent(&cluster, "first", &directory, "--ttl=1h");
    wait_for_count(258).await;
    fs::remove_file(directory.join("many.hcl")).unwrap();
    wait_for_count(1).await;
    stop(first).await;
    fs::remove_file(directory.join("z.hcl")).unwrap();
    write(&directory, "many.hcl", &many.join("\n"));
    let second = agent(&cluster, "second", &directory, "--ttl=1h");
    wait_for_log(&second, "deregistered default/z/").await;
    wait_for_count(257).await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn broken_file_keeps_the_last_valid_version_and_admits_no_service_without_its_check() {
    let cluster = Cluster::start(1).await;
    let directory = new_directory(&cluster, "services");
    write(&directory, "a.hcl", r#"service { name = "a" }"#);
    let agent = agent(&cluster, "agent", &directory, "--allow-scripts");
    wait_for_states(&cluster, &["a passing enabled"]).await;
    let write_check = |field: &str| {
        let text = format!(r#"check {{ service_id = "b", args = ["false"], interval = "1s", {field} }}"#);
        write(&directory, "check.hcl", &text);
    };
    write_check("warning_is_critcal = true");
    write(&directory, "b.hcl", r#"service { name = "b" }"#);
    wait_for_log(&agent, "check.hcl:1: error: \"warning_is_critcal\"").await;
    wait_for_log(&agent, "b.hcl:1: note").await;
    assert_eq!(states(&cluster).await.unwrap(), ["a passing enabled"]);
    write_check("warning_is_critical = true");
    wait_for_states(&cluster, &["a passing enabled", "b critical enabled"]).await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn instance_is_unchanged_by_a_second_agent_and_a_restart_and_leaves_at_a_stop() {
    let cluster = Cluster::start(1).await;
    let directory = new_directory(&cluster, "services");
    write(&directory, "web.hcl", r#"service { name = "web", port = 1 }"#);
    let flags = "--deregister-on-stop --ttl=1h";
    let mut first = agent(&cluster, "first", &directory, flags);
    wait_for_states(&cluster, &["web passing enabled"]).await;
    let before = instances(&cluster).await.unwrap()[0].modify_revision();
    let mut refused = agent(&cluster, "refused", &directory, flags);
    cluster.run_ok(&["agent", "--check", directory.to_str().unwrap()]).await;
    assert_eq!(refused.wait_for_exit(SETTLED_WITHIN).await.code(), Some(1));
    wait_for_log(&refused, "another agent on this host").await;
    first.signal(Signal::QUIT);
    assert_eq!(first.wait_for_exit(SETTLED_WITHIN).await.code(), Some(0));

    write(&directory, "a.hcl", r#"service { name = "z" }"#);
    let second = agent(&cluster, "second", &directory, flags);
    wait_for_states(&cluster, &["web passing enabled", "z passing enabled"]).await;
    assert_eq!(instances(&cluster).await.unwrap()[0].modify_revision(), before);
    stop(second).await;
    assert_eq!(states(&cluster).await.unwrap(), [""; 0]);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn stop_fails_while_an_instance_of_an_earlier_address_stays() {
    let cluster = Cluster::start(1).await;
    let directory = new_directory(&cluster, "services");
    write(&directory, "web.hcl", r#"service { name = "web", port = 1 }"#);
    let first = agent(&cluster, "first", &directory, "--ttl=1h --address=127.0.0.2");
    wait_for_states(&cluster, &["web passing enabled"]).await;
    stop(first).await;
    let mut second = agent(
        &cluster,
        "second",
        &directory,
        "--ttl=1h --address=127.0.0.3 --deregister-on-stop",
    );
    wait_for_log(&second, "cannot write default/web/").await;
    second.signal(Signal::TERM);
    assert_eq!(second.wait_for_exit(SETTLED_WITHIN).await.code(), Some(1));
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn refused_endpoint_is_critical_after_a_restart_until_the_definition_is_reverted() {
    let cluster = Cluster::start(1).await;
    let directory = new_directory(&cluster, "services");
    let define = |name: &str, fields: &str| {
        let text = format!("service {{ name = {name:?}, {fields} }}");
        write(&directory, &format!("{name}.hcl"), &text);
    };
    define("a", "port = 1");
    define("b", "port = 1");
    let first = agent(&cluster, "first", &directory, "--ttl=1h");
    wait_for_states(&cluster, &["a passing enabled", "b passing enabled"]).await;
    stop(first).await;
    cluster.run(&["quota", "set", "*/*", "--bytes=1"]).await.exited_with(0);
    define("a", r#"port = 2, tags = ["new"]"#);
    define("b", r#"port = 1, tags = ["new"]"#);
    let second = agent(&cluster, "second", &directory, "--ttl=1h");
    wait_for_log(&second, "agent-definition is critical: the definition is refused").await;
    wait_for_states(&cluster, &["a critical enabled", "b passing enabled"]).await;
    define("a", "port = 1");
    wait_for_states(&cluster, &["a passing enabled", "b passing enabled"]).await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clients"]
async fn refused_check_decides_the_health_if_it_is_renamed_or_new() {
    let cluster = Cluster::start(1).await;
    let directory = new_directory(&cluster, "services");
    let check = r#"check { id = "old", args = ["true"], interval = "1s" }"#;
    for (name, check) in [("a", check), ("b", "")] {
        let text = format!("service {{ name = {name:?}, port = 80\n {check} }}");
        write(&directory, &format!("{name}.hcl"), &text);
    }
    let running = agent(&cluster, "agent", &directory, "--allow-scripts --ttl=6s");
    wait_for_states(&cluster, &["a passing enabled", "b passing enabled"]).await;
    cluster.run_ok(&["quota", "set", "*/*", "--bytes=1"]).await;
    for name in ["a", "b"] {
        let args = serde_json::json!(["sh", "-c", counting(&cluster), name]);
        let check = format!(r#"check {{ id = "new", args = {args}, interval = "1s" }}"#);
        let text = format!(r#"service {{ name = {name:?}, port = 80, tags = ["new"], {check} }}"#);
        write(&directory, &format!("{name}.hcl"), &text);
        wait_for_log(&running, &format!("cannot write default/{name}/")).await;
        // Only now: a quota admits a registration whose check fails.
        write(cluster.files(), &format!("{name}.down"), "");
    }
    wait_for_states(&cluster, &["a critical enabled", "b critical enabled"]).await;
    for name in ["a.down", "b.down"] {
        fs::remove_file(cluster.files().join(name)).unwrap();
    }
    wait_for_states(&cluster, &["a passing enabled", "b passing enabled"]).await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clients"]
async fn agent_works_while_nobody_reads_its_messages() {
    let cluster = Cluster::start(1).await;
    let directory = new_directory(&cluster, "services");
    // Their notes fill the pipe.
    for number in 0..500 {
        write(&directory, &format!("{number:0200}.yaml"), "{");
    }
    write(&directory, "web.hcl", r#"service { name = "web", port = 1 }"#);
    let mut command = tokio::process::Command::new(quorate_tests::binary_under_test());
    command
        .args(["agent", &format!("--endpoints={}", cluster.addresses(1).client)])
        .arg(&directory);
    command
        .env("STATE_DIRECTORY", cluster.files())
        .stderr(std::process::Stdio::piped());
    let _agent = command.kill_on_drop(true).spawn().unwrap();
    wait_for_states(&cluster, &["web passing enabled"]).await;
}
