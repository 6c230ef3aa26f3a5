//! The processor time that a change costs while clients watch filtered lists, in Quorate and in Consul.

use std::{env, fs, net::SocketAddr, process::Stdio, time::Duration};

use futures::{StreamExt as _, future::join_all, stream};
use quorate_tests::{Cluster, READY_WITHIN, ensure, eventually, report_figure, skip};
use serde_json::json;
use tempfile::TempDir;
use tokio::{process::Command, time::sleep};

use crate::{http_client::HttpApi, number};

const WATCHERS: usize = 20;
const CHANGES: u32 = 10;
const NODES: usize = 100;
const INSTANCES_OF_SERVICE: usize = 10;

/// The unit of processor time in `/proc`.
const TICK: Duration = Duration::from_millis(10);

/// A server is idle if it uses at most one tick in this time.
const IDLE_FOR: Duration = Duration::from_millis(300);

/// Measures Quorate, and Consul if `QUORATE_TEST_CONSUL` is its path.
pub(crate) async fn lists() {
    let instances = number("INSTANCES", 10_000);
    let mut cluster = Cluster::empty_with("");
    let host = cluster.addresses(1).client.ip();
    let address = SocketAddr::from((host, 8_501));
    let flags = ["--bootstrap".to_owned(), format!("--listen-consul={address}")];
    cluster.add(&flags).wait_ready().await;
    let ours = time_of_change(&HttpApi::at(address), cluster.member(1).process_id(), instances).await;
    report_figure(format!(
        "{instances} instances, {WATCHERS} filtered watchers: Quorate uses {ours:?} for each change"
    ));
    cluster.member(1).kill();

    let Some(binary) = env::var_os("QUORATE_TEST_CONSUL") else {
        return skip("QUORATE_TEST_CONSUL is not the path of Consul");
    };
    let directory = TempDir::with_prefix("quorate-test-").unwrap();
    let consul = Command::new(binary)
        .args(["agent", "-dev", "-dns-port=-1", "-grpc-port=-1", "-serf-wan-port=-1"])
        .args(["bind", "client", "node"].map(|flag| format!("-{flag}={host}")))
        .args(["-log-level=err", "-hcl", "disable_update_check = true"])
        .current_dir(&directory)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let api = HttpApi::at((host, 8_500).into());
    api.wait_listening(READY_WITHIN).await;
    eventually(READY_WITHIN, "Consul has a leader", async || {
        ensure(api.get("/v1/catalog/nodes").await.status.is_success(), "it has none")
    })
    .await;
    let theirs = time_of_change(&api, consul.id().unwrap(), instances).await;
    let ratio = ours.div_duration_f64(theirs);
    report_figure(format!(
        "Consul uses {theirs:?} for each change; the ratio is {ratio:.3} (goal: at most 0.2)"
    ));
}

/// The mean processor time for a change of a check, the responses to all watchers, and their next queries.
async fn time_of_change(api: &HttpApi, process: u32, instances: usize) -> Duration {
    let registrations = stream::iter(0..instances);
    (registrations.for_each_concurrent(32, |instance| register(api, instance, "passing"))).await;
    // Each first query renders the whole list, so concurrent ones can time out.
    let first = stream::iter(0..WATCHERS).then(|service| watch(api, service, 0));
    let mut indexes: Vec<u64> = first.collect().await;
    let before = time_when_idle(process).await;
    for round in 0..CHANGES as usize {
        let queries = (indexes.iter().enumerate()).map(|(service, index)| watch(api, service, *index));
        let change = async {
            time_when_idle(process).await;
            // Each change affects the list of one watcher.
            register(api, round * INSTANCES_OF_SERVICE, "warning").await;
        };
        indexes = tokio::join!(join_all(queries), change).0;
    }
    time_when_idle(process).await.saturating_sub(before) / CHANGES
}

async fn register(api: &HttpApi, instance: usize, status: &str) {
    let (id, node) = (format!("i{instance}"), instance % NODES);
    let registration = json!({
        "Node": format!("n{node}"),
        "Address": format!("127.0.1.{}", node + 1),
        "Service": { "ID": id, "Service": format!("s{}", instance / INSTANCES_OF_SERVICE), "Port": 80 },
        "Check": { "CheckID": format!("c{instance}"), "ServiceID": id, "Status": status },
    });
    (api.send("PUT", "/v1/catalog/register", registration.to_string()).await).ok();
}

/// Waits for a change after `index`, and returns the new index.
async fn watch(api: &HttpApi, service: usize, index: u64) -> u64 {
    let path = format!("/v1/health/state/any?filter=ServiceName%3D%3Ds{service}&index={index}");
    let reply = api.get(&path).await;
    assert_eq!(reply.status, 200, "{:?}", reply.body);
    let index = reply.headers["x-consul-index"].to_str().unwrap().parse().unwrap();
    assert_eq!(reply.ok().as_array().unwrap().len(), INSTANCES_OF_SERVICE);
    index
}

/// Waits until a process is idle, and returns its processor time.
pub(crate) async fn time_when_idle(process: u32) -> Duration {
    loop {
        let before = processor_time(process);
        sleep(IDLE_FOR).await;
        let after = processor_time(process);
        if after <= before + TICK {
            return after;
        }
    }
}

pub(crate) fn processor_time(process: u32) -> Duration {
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).unwrap();
    let fields = stat.rsplit_once(')').unwrap().1.split_whitespace();
    // The time in user mode and in the kernel.
    let ticks = fields.skip(11).take(2).map(|ticks| ticks.parse::<u32>().unwrap());
    TICK * ticks.sum::<u32>()
}
