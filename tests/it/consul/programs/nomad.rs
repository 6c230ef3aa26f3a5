//! consul-template, as the `template` block of a job of Nomad.

use std::fs;

use http::StatusCode;
use quorate_tests::{Program, SETTLED_WITHIN, ensure, eventually, report_figure};
use tokio::time::Instant;

use super::{file, host::Host, site::Site, wait_for_status};
use crate::consul::put_ok;

/// Nomad registers its own servers and clients.
const RULES: &[&str] = &["key-read default/shop/*", "register default/nomad*"];

const PORT: u16 = 4_646;

/// Starts an agent with the job of `job.hcl`.
async fn start_nomad(host: &Host) -> Program {
    let (bind, configuration) = (format!("-bind={}", host.ip), file("nomad.hcl"));
    let program = host.start("nomad", &["agent", "-dev", &bind, "-config", &configuration], &[]);
    wait_for_status(&host.api(PORT), "/v1/agent/health", StatusCode::OK).await;
    let address = format!("-address=http://{}:{PORT}", host.ip);
    let directory = format!("-var=directory={}", host.directory.display());
    let run = ["job", "run", "-detach", &address, &directory, &file("job.hcl")];
    host.run("nomad", &run).await;
    program
}

async fn put(site: &Site, key: &str, value: &str) {
    put_ok(&site.consul, &format!("/v1/kv/shop/{key}"), value).await;
}

async fn delete(site: &Site, key: &str) {
    let path = format!("/v1/kv/shop/{key}");
    assert_eq!(site.consul.send("DELETE", &path, "").await.ok(), true);
}

async fn wait_for_lines(site: &Site, expected: [&str; 3]) {
    for host in site.hosts() {
        let what = format!("{} renders {expected:?}", host.name);
        eventually(SETTLED_WITHIN, &what, async || {
            let text = fs::read_to_string(host.directory.join("rendered")).map_err(|error| error.to_string())?;
            ensure(text.lines().eq(expected), text.clone())
        })
        .await;
    }
}

#[tokio::test]
#[ignore = "long: clients"]
async fn templates_follow_keys_while_the_leader_is_killed() {
    let Some(site) = Site::start(&["nomad"], RULES).await else {
        return;
    };
    put(&site, "host", "db-1").await;
    put(&site, "flags/cart", "on").await;
    let _agents = [start_nomad(&site.balanced).await, start_nomad(&site.direct).await];
    wait_for_lines(&site, ["host=db-1 pool=10 sale=false", "ls: cart=on", "tree: cart=on"]).await;

    site.kill_leader_behind_balancer().await;
    let elected_at = Instant::now();
    for (key, value) in [("host", "db-2"), ("pool", "50"), ("sale", ""), ("flags/eu/tax", "19")] {
        put(&site, key, value).await;
    }
    let tree = "tree: cart=on eu/tax=19";
    wait_for_lines(&site, ["host=db-2 pool=50 sale=true", "ls: cart=on", tree]).await;
    report_figure(format_args!(
        "both templates had the changes {:.1?} after the election",
        elected_at.elapsed()
    ));

    // consul-template ignores a response whose index has not changed.
    for key in ["pool", "sale", "flags/cart"] {
        delete(&site, key).await;
    }
    wait_for_lines(&site, ["host=db-2 pool=10 sale=false", "ls:", "tree: eu/tax=19"]).await;
    delete(&site, "flags/?recurse").await;
    wait_for_lines(&site, ["host=db-2 pool=10 sale=false", "ls:", "tree:"]).await;
}
