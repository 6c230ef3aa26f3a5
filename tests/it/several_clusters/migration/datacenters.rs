//! Moves two datacenters with ACLs by the commands of the page, while clients use their old tokens.

use std::{cell::Cell, path::Path, time::Duration};

use quorate_tests::{Process, SETTLED_WITHIN, ensure, eventually, report_figure, run_program, skip};
use rustix::process::Signal;
use serde_json::json;
use tokio::time::sleep;

use super::{
    CONSUL, QUORATE, documented_commands,
    site::{SECRET, Site, names},
};
use crate::{
    consul::{find_consul, put, put_ok},
    http::client::HttpApi,
};

const KEYS: [&str; 5] = ["shop/pool", "shop/private/card", "shopping", "shop", "other"];
const SERVICES: [&str; 4] = ["web", "web-admin", "db", "ledger"];
const QUERY: &str = "/v1/query/nearest-db/execute";

/// The policies of each token. The first token is that of the programs, and the last cannot be expressed.
const POLICIES: [&[&str]; 4] = [
    &[
        r#"service "web" { policy = "write" } service "db" { policy = "write" } node_prefix "" { policy = "read" }"#,
        r#"key_prefix "shop/" { policy = "write" }"#,
    ],
    &[r#"key "shop" { policy = "read" } service_prefix "web-" { policy = "read" } node_prefix "" { policy = "read" }"#],
    &[
        r#"key "other" { policy = "write" } key "shop" { policy = "read" }"#,
        r#"key "other" { policy = "deny" }"#,
    ],
    &[
        r#"key_prefix "shop/" { policy = "read" }"#,
        r#"key_prefix "shop/private/" { policy = "deny" }"#,
    ],
];

/// The addresses of the old and the new instance of each service.
const HOSTS: [&str; 2] = ["127.9.9.1", "127.9.9.2"];

/// The programs of both datacenters.
struct Programs<'a> {
    sites: &'a [Site; 2],
    token: &'a str,
    /// Whether some of them use Consul, and Quorate.
    uses: Cell<[bool; 2]>,
    rounds: Cell<usize>,
}

#[tokio::test]
#[ignore = "long: mirrors"]
async fn two_datacenters_move_with_their_tokens_and_no_lookup_fails() {
    let Some(binary) = find_consul() else {
        return skip("QUORATE_TEST_CONSUL is not the path of Consul 1.8.7");
    };
    let first = Site::start(&binary, None).await;
    let second = Site::start(&binary, Some(&first)).await;
    let mut sites = [first, second];
    let tokens = fill(&sites).await;
    let token = tokens[0].1.as_str();
    let programs = Programs {
        sites: &sites,
        token,
        uses: Cell::new([true, false]),
        rounds: Cell::new(0),
    };
    let _mirror = tokio::select! {
        () = Box::pin(programs.run()) => unreachable!("the programs never end"),
        mirror = Box::pin(follow_the_page(&programs, &tokens)) => mirror,
    };
    report_figure(format_args!("{} rounds of lookups, none failed", programs.rounds.get()));
    for site in &mut sites {
        site.server.kill().await.unwrap();
        read_with_the_command_of_consul(&binary, site, token).await;
    }
    look_up(&sites, QUORATE, token).await;
}

/// Creates the content of Consul, and returns the accessors and secrets of the tokens.
async fn fill(sites: &[Site; 2]) -> Vec<(String, String)> {
    let mut tokens = Vec::new();
    for (number, rules) in POLICIES.into_iter().enumerate() {
        tokens.push(sites[0].create_token(number, rules).await);
    }
    sites[1].wait_for(CONSUL, "/v1/acl/tokens", "policy-3-1").await;
    for (site, services) in sites.iter().zip(SERVICES.chunks(2)) {
        for key in KEYS {
            put_ok(&site.consul(), &format!("/v1/kv/{key}"), SECRET).await;
        }
        for service in services {
            register(&site.consul(), service, HOSTS[CONSUL]).await;
            site.wait_for(CONSUL, &health(service), HOSTS[CONSUL]).await;
        }
    }
    let query = json!({"Name": "nearest-db", "Service": {"Service": "db", "Failover": {"Datacenters": ["dc2"]}}});
    sites[0]
        .consul()
        .send("POST", "/v1/query", query.to_string())
        .await
        .ok();
    sites[0].wait_for(CONSUL, QUERY, HOSTS[CONSUL]).await;
    tokens
}

/// Returns the mirror between the clusters, which stays.
async fn follow_the_page(programs: &Programs<'_>, tokens: &[(String, String)]) -> Process {
    let (sites, mut mirrors) = (programs.sites, Vec::new());
    programs.switch([true, false]).await;
    for (site, other) in sites.iter().zip(["dc2", "dc1"]) {
        for line in commands("1. Check and copy", site) {
            if line.contains("--prefix") {
                let report = site.json(&line, 0).await;
                assert_eq!(names(&report, "present", "keys"), KEYS[..2]);
                continue;
            }
            let report = site.json(&line, 1).await;
            if other == "dc1" && line.contains("check") {
                assert_eq!(names(&report, "step", "queries"), ["nearest-db"], "{report:#}");
            }
            assert_eq!(names(&report, "blocks", "tokens"), [tokens[3].0.as_str()], "{report:#}");
            assert_eq!(names(&report, "step", "datacenters"), [other]);
        }
        for line in commands("2. Start both mirrors", site) {
            mirrors.push(start_mirror(site, &line).await);
        }
        assert_same_access(site, tokens).await;
    }
    let remote = commands("Several datacenters", &sites[0]);
    let line = remote[0].replace("10.1.0.2:8500", &sites[1].addresses[CONSUL].to_string());
    let mut from_consul = start_mirror(&sites[0], &line).await;
    programs.switch([true, true]).await;

    for (site, service) in sites.iter().zip(["web", "db"]) {
        register(&site.api(QUORATE, programs.token), service, HOSTS[QUORATE]).await;
        site.wait_for(CONSUL, &health(service), HOSTS[QUORATE]).await;
    }
    sites[0].wait_for(QUORATE, QUERY, HOSTS[QUORATE]).await;
    for (site, service) in sites.iter().zip(["web", "db"]) {
        put_ok(&site.consul(), &format!("/v1/agent/service/deregister/{service}"), "").await;
    }
    eventually(SETTLED_WITHIN, "the failover has only the new instance", async || {
        let found = sites[0].api(QUORATE, programs.token).get(QUERY).await.ok().to_string();
        ensure(!found.contains(HOSTS[CONSUL]), found)
    })
    .await;
    stop_mirror(&mut from_consul).await;
    eventually(SETTLED_WITHIN, "the copies of dc2 are suspect", async || {
        let list = sites[0].json("mirror list", 0).await;
        let origin = &list["origins"][0];
        ensure(origin["name"] == "dc2" && origin["suspect"] == 2, list.to_string())
    })
    .await;
    let line = remote[1].replace("10.1.0.7:7300", &sites[1].cluster.addresses(1).client.to_string());
    let line = format!("{line} --remote-token-file {}", sites[1].admin_file().display());
    let from_cluster = start_mirror(&sites[0], &line).await;
    programs.switch([true, true]).await;

    programs.switch([false, true]).await;
    for mirror in &mut mirrors {
        stop_mirror(mirror).await;
    }
    for site in sites {
        for line in commands("5. Remove the copies", site) {
            site.run(&line, 0).await;
        }
    }
    programs.switch([false, true]).await;
    from_cluster
}

/// Each copied token reads and writes exactly what it did in Consul, and the skipped token nothing.
async fn assert_same_access(site: &Site, tokens: &[(String, String)]) {
    for (number, (_, secret)) in tokens.iter().enumerate() {
        let before = rights(&site.api(CONSUL, secret)).await;
        assert!(!before.is_empty(), "token {number}");
        let expected = if number == 3 { Vec::new() } else { before };
        assert_eq!(rights(&site.api(QUORATE, secret)).await, expected, "token {number}");
    }
    assert_eq!(rights(&HttpApi::at(site.addresses[QUORATE])).await, [""; 0]);
}

async fn rights(api: &HttpApi) -> Vec<String> {
    let mut rights = Vec::new();
    for key in KEYS {
        let path = format!("/v1/kv/{key}");
        rights.extend((api.get(&path).await.status == 200).then(|| format!("read {key}")));
        rights.extend((put(api, &path, SECRET).await.0 == 200).then(|| format!("write {key}")));
    }
    for service in SERVICES {
        let reply = api.get(&health(service)).await;
        rights.extend((reply.status == 200 && reply.json() != json!([])).then(|| format!("find {service}")));
        // It is critical, so that no lookup returns it.
        let probe = json!({"ID": "probe", "Name": service, "Check": {"TTL": "1h"}});
        if put(api, "/v1/agent/service/register", probe).await.0 == 200 {
            rights.push(format!("register {service}"));
            put_ok(api, "/v1/agent/service/deregister/probe", "").await;
        }
    }
    rights
}

async fn look_up(sites: &[Site; 2], registry: usize, token: &str) {
    for (site, service) in sites.iter().zip(["web", "db"]) {
        let api = site.api(registry, token);
        let found = api.get(&health(service)).await.ok();
        assert_eq!(found[0]["Service"]["Service"], service, "in registry {registry}");
        assert_eq!(api.get("/v1/kv/shop/pool?raw").await.body, SECRET);
    }
    let found = sites[0].api(registry, token).get(QUERY).await.ok();
    assert_eq!(found["Datacenter"], "dc2", "in registry {registry}: {found}");
    assert_eq!(found["Nodes"][0]["Service"]["Service"], "db", "in registry {registry}");
}

async fn read_with_the_command_of_consul(binary: &Path, site: &Site, token: &str) {
    let address = site.addresses[QUORATE].to_string();
    let words = ["kv", "get", "-http-addr", &address, "-token", token, "shop/pool"];
    let finished = run_program(binary.to_str().unwrap(), &words).await;
    assert_eq!(finished.exited_with(0).stdout.trim(), SECRET);
}

fn commands(heading: &str, site: &Site) -> Vec<String> {
    let commands = documented_commands(heading, site.addresses[CONSUL]);
    commands.iter().map(|words| words.join(" ")).collect()
}

fn health(service: &str) -> String {
    format!("/v1/health/service/{service}?passing")
}

async fn register(api: &HttpApi, service: &str, host: &str) {
    put_ok(
        api,
        "/v1/agent/service/register",
        json!({"Name": service, "Address": host, "Port": 80}),
    )
    .await;
}

async fn start_mirror(site: &Site, line: &str) -> Process {
    let mirror = site.spawn(line, &[]);
    eventually(SETTLED_WITHIN, line, async || {
        ensure(mirror.output().contains(" current"), mirror.log())
    })
    .await;
    mirror
}

async fn stop_mirror(mirror: &mut Process) {
    mirror.signal(Signal::TERM);
    assert!(mirror.wait_for_exit(SETTLED_WITHIN).await.success());
}

impl Programs<'_> {
    /// Panics at the first lookup that fails.
    async fn run(&self) {
        for round in 1..usize::MAX {
            for registry in [CONSUL, QUORATE] {
                if self.uses.get()[registry] {
                    look_up(self.sites, registry, self.token).await;
                }
            }
            self.rounds.set(round);
            sleep(Duration::from_millis(20)).await;
        }
    }

    /// Sets the registries in use, and waits for several rounds of lookups.
    async fn switch(&self, uses: [bool; 2]) {
        self.uses.set(uses);
        let wanted = self.rounds.get() + 10;
        eventually(SETTLED_WITHIN, "the programs look up", async || {
            ensure(self.rounds.get() >= wanted, "too few rounds")
        })
        .await;
    }
}
