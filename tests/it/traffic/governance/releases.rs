//! Released binaries as clients of a cluster with minimums and overrides of versions.

use quorate_tests::{Cluster, Finished, Process, READY_WITHIN, Release, ensure, eventually, run_program};
use serde_json::json;

use super::{register, resolve, run_ok, set_minimum};
use crate::http::client::HttpApi;

async fn run(release: &Release, cluster: &Cluster, line: &str) -> Finished {
    let line = format!("{line} --endpoints={}", cluster.addresses(1).client);
    run_program(release.binary.to_str().unwrap(), &line.split(' ').collect::<Vec<_>>()).await
}

/// The numbers of the instances whose addresses are in the output.
fn numbers(output: &str) -> Vec<u16> {
    (1..=4)
        .filter(|number| output.contains(&format!("10.0.0.{number}")))
        .collect()
}

async fn wait_for_output(watch: &Process, text: &str) {
    eventually(READY_WITHIN, &format!("the watch prints {text}"), async || {
        ensure(watch.output().contains(text), watch.output() + &watch.log())
    })
    .await;
}

#[tokio::test]
async fn released_binaries_resolve_watch_explain_and_list_overrides() {
    for release in Release::all() {
        let cluster = Cluster::start(1).await;
        let api = HttpApi::of(cluster.member(1));
        for (number, version) in [(1, "1.0"), (2, "2.0"), (3, "3.0")] {
            register(&api, "web", number, json!({"version": version})).await;
        }
        set_minimum(&api, "web", 2).await;
        for flags in [
            "--version=2.0 --disable --reason=leaks",
            "--version=3.0 --weight=33 --reason=canary",
            "--id=1 --weight=70 --reason=smaller",
        ] {
            run_ok(&cluster, &format!("override set web {flags}")).await;
        }
        let output = async |line| run(&release, &cluster, line).await.exited_with(0).stdout;

        assert_eq!(numbers(&output("resolve web").await), [1, 3], "{release:?}");
        let all = output("instances web").await;
        assert!(numbers(&all) == [1, 2, 3] && all.contains("disabled"), "{all}");
        let overrides = output("override list").await;
        assert!(overrides.contains("smaller"), "{overrides}");
        for line in ["pick web", "services", "service show web"] {
            assert!(!output(line).await.is_empty(), "{line}");
        }
        // The first release has no `--explain`.
        if release.version != "0.1.0" {
            let explained = output("resolve web --explain").await;
            assert!(explained.contains("leaks"), "{explained}");
        }

        // A released client reports the refusal, and does not remove the minimum with other settings.
        output("service set web --protect-minimum=1").await;
        let refused = run(&release, &cluster, "drain web --id=1").await;
        assert_ne!(refused.code(), Some(0), "{refused:#?}");
        refused.assert_stderr_line(&["default/web would have 1 and needs 2"]);
        assert_eq!(resolve(&api, "web").await, ["1", "3"]);

        let arguments = ["watch", "web", &format!("--endpoints={}", cluster.addresses(1).client)];
        let watch = Process::start_in(&release.environment(), cluster.files(), "watch", arguments);
        wait_for_output(&watch, "10.0.0.3").await;
        run_ok(&cluster, "override set web --version=3.0 --weight=5 --reason=canary").await;
        register(&api, "web", 4, json!({"version": "3.0"})).await;
        wait_for_output(&watch, "10.0.0.4").await;
        assert_eq!(numbers(&watch.output()), [1, 3, 4], "{release:?}");
        run_ok(&cluster, "override clear web --version=2.0 --disable").await;
        wait_for_output(&watch, "10.0.0.2").await;
    }
}
