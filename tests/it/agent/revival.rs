//! An agent returns nothing outdated after the lapse of its leases, or while new checks have no results.

use std::path::PathBuf;

use quorate_model::Liveness;
use quorate_tests::{Cluster, Process};

use super::{
    directory::{agent, stop},
    instances, new_directory, next_live_endpoint, states, wait_for_liveness, wait_for_log, wait_for_states, write,
};

const QUICK: &str = r#"check { name = "quick", args = ["true"], interval = "1s" }"#;
const SLOW: &str = r#"check { name = "slow", args = ["sleep", "2"], interval = "1s" }"#;
const HANGING: &str = r#"check { name = "hanging", args = ["sleep", "600"], interval = "1s", timeout = "10m" }"#;

struct Host {
    cluster: Cluster,
    directory: PathBuf,
}

impl Host {
    /// Registers the service `web` with these checks.
    async fn start(checks: &str) -> (Self, Process) {
        let cluster = Cluster::start(1).await;
        let host = Self {
            directory: new_directory(&cluster, "services"),
            cluster,
        };
        host.define("web", 1, checks);
        let first = host.agent("first");
        wait_for_liveness(&host.cluster, &[Liveness::Live]).await;
        (host, first)
    }

    fn define(&self, name: &str, port: u16, checks: &str) {
        let text = format!("service {{ name = {name:?}, port = {port}\n{checks} }}");
        write(&self.directory, &format!("{name}.hcl"), &text);
    }

    fn agent(&self, name: &str) -> Process {
        agent(
            &self.cluster,
            name,
            &self.directory,
            "--allow-scripts --ttl=3s --address=192.0.2.1",
        )
    }

    async fn let_lapse(&self, running: Process) {
        stop(running).await;
        wait_for_liveness(&self.cluster, &[Liveness::Lapsed]).await;
    }

    /// The states once a new agent has adopted the leases.
    async fn states_after_start(&self) -> Vec<String> {
        self.define("db", 3, "");
        let second = self.agent("second");
        wait_for_log(&second, "registered default/db/").await;
        stop(second).await;
        states(&self.cluster).await.unwrap().split_off(1)
    }
}

#[tokio::test]
#[ignore = "long: clients"]
async fn former_port_does_not_return() {
    for (before, after) in [("", ""), (QUICK, &format!("{QUICK}\n{SLOW}"))] {
        let (host, first) = Host::start(before).await;
        host.let_lapse(first).await;
        host.define("web", 2, after);
        let endpoint = next_live_endpoint(&host.cluster.client(), "web", || host.agent("second")).await;
        assert_eq!(endpoint, "192.0.2.1:2");
    }
}

#[tokio::test]
#[ignore = "long: clients"]
async fn instance_does_not_return_before_its_first_check_has_run() {
    let (host, first) = Host::start("").await;
    host.let_lapse(first).await;
    host.define("web", 1, HANGING);
    assert_eq!(host.states_after_start().await, [""; 0]);
}

#[tokio::test]
#[ignore = "long: clients"]
async fn ttl_check_needs_a_new_report() {
    let (host, first) = Host::start(r#"check { ttl = "1h" }"#).await;
    let id = format!("--id={}", instances(&host.cluster).await.unwrap()[0].key().id);
    host.cluster
        .run_ok(&["report", "web", &id, "--check=ttl", "passing"])
        .await;
    host.let_lapse(first).await;
    assert_eq!(host.states_after_start().await, ["web critical enabled"]);
}

#[tokio::test]
#[ignore = "long: clients"]
async fn former_port_is_critical_while_the_new_check_has_no_result() {
    for restarts in [false, true] {
        let (host, mut running) = Host::start(QUICK).await;
        if restarts {
            running.kill();
        }
        host.define("web", 2, &format!("{QUICK}\n{HANGING}"));
        let _second = restarts.then(|| host.agent("second"));
        wait_for_states(&host.cluster, &["web critical enabled"]).await;
        host.define("web", 2, QUICK);
        wait_for_states(&host.cluster, &["web passing enabled"]).await;
    }
}

#[tokio::test]
#[ignore = "long: clients"]
async fn failed_check_does_not_wait_for_the_first_result_of_another_one() {
    let (host, _running) = Host::start(QUICK).await;
    host.define(
        "web",
        1,
        &format!("{}\n{HANGING}", QUICK.replace(r#""true""#, r#""sh", "-c", "exit 2""#)),
    );
    wait_for_states(&host.cluster, &["web critical enabled"]).await;
}

#[tokio::test]
#[ignore = "long: clients"]
async fn new_port_does_not_inherit_the_result_of_an_undecided_check() {
    let undecided = HANGING.replace("hanging", "slow");
    let (host, running) = Host::start(&format!("{QUICK}\n{SLOW}")).await;
    let failing = QUICK.replace(r#""true""#, r#""sh", "-c", "exit 2""#);
    host.define("web", 2, &format!("{failing}\n{undecided}"));
    wait_for_log(&running, "have no results yet").await;
    let found = instances(&host.cluster).await.unwrap();
    assert_eq!(found[0].spec().endpoints().as_slice()[0].to_string(), "192.0.2.1:1");
}
