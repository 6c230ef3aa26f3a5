//! All APIs change to standby copies when the local instances die, and back.

use std::{collections::BTreeSet, ops::Range};

use hickory_proto::rr::RecordType;
use quorate_tests::{Program, SETTLED_WITHIN, Site, Wan, ensure, eventually};

use super::sites::{Ids, View, copy_id, ids, resolve, wait_for_response};
use crate::{
    dns::{DnsClient, query},
    http::client::HttpApi,
    xds::programs::host::{Caller, Host, is_installed},
};

/// The ports of the instances, which are also their ids.
const LOCAL: Range<u16> = 9_000..9_020;
const REMOTE: Range<u16> = 9_100..9_105;

/// Starts a process for each port that keeps an instance registered.
fn start_holders(site: &Site, ports: Range<u16>) -> Vec<Program> {
    let address = format!("--address={}", site.dns().ip());
    let start = |port: u16| {
        let (id, port_flag) = (format!("--id={port}"), format!("--port={port}"));
        let command = ["register", "web", &id, &address, &port_flag, "--ttl=6s", "--keep-alive"];
        site.spawn(&format!("holder-{port}"), &command)
    };
    ports.map(start).collect()
}

async fn ports_in_dns(site: &Site) -> BTreeSet<u16> {
    let question = query("web.service.quorate.", RecordType::SRV);
    let response = DnsClient(site.dns()).send_over_tcp(&question).await;
    // The data of a record is `PRIORITY WEIGHT PORT TARGET`.
    let records = response.answers.iter().map(|record| record.data.to_string());
    (records.map(|data| data.split(' ').nth(2).unwrap().parse().unwrap())).collect()
}

async fn ports_in_consul_api(site: &Site) -> BTreeSet<u16> {
    let api = HttpApi::at(site.consul());
    let entries = api.get("/v1/health/service/web?passing").await.ok();
    let ports = entries
        .as_array()
        .unwrap()
        .iter()
        .map(|entry| &entry["Service"]["Port"]);
    (ports.map(|port| port.as_u64().unwrap().try_into().unwrap())).collect()
}

/// Waits until each API has exactly these instances, and Envoy sends requests to them.
async fn wait_for_all_apis(site: &Site, view: &mut View, envoy: &Caller, expected: &Ids, ports: Range<u16>) {
    view.wait_for(expected).await;
    assert_eq!(resolve(site, "web").await, *expected);
    let ports: BTreeSet<_> = ports.collect();
    eventually(SETTLED_WITHIN, "DNS and the Consul API follow", async || {
        let found = [ports_in_dns(site).await, ports_in_consul_api(site).await];
        ensure(found.iter().all(|found| *found == ports), format!("{found:?}"))
    })
    .await;
    envoy.wait_for_backends("web", ports).await;
}

#[tokio::test]
#[ignore = "long: mirrors"]
async fn all_apis_fail_over_when_all_local_instances_are_killed_and_back() {
    let Some(wan) = Wan::make(2).filter(|_| is_installed()) else {
        return;
    };
    let (west, east) = (wan.site("west", 1).await, wan.site("east", 1).await);
    let (west_host, east_host) = (Host::of(&west.cluster), Host::of(&east.cluster));
    let _remote = (east_host.backend(REMOTE).await, start_holders(&east, REMOTE));
    let local = (west_host.backend(LOCAL).await, start_holders(&west, LOCAL));
    wait_for_response(&east, "web", &ids(REMOTE)).await;
    wait_for_response(&west, "web", &ids(LOCAL)).await;
    let _mirror = west.mirror_from(&east, &["--standby"]).await;
    let envoy = west_host.envoy("envoy", &[]).await;
    let (caller, mut view) = (west_host.through(&envoy, "http").await, View::open(&west));
    wait_for_all_apis(&west, &mut view, &caller, &ids(LOCAL), LOCAL).await;

    // Dropping a program sends SIGKILL, so no holder deregisters its instance.
    drop(local);
    let copies = ids(REMOTE.map(|port| copy_id(&east, &port.to_string())));
    wait_for_all_apis(&west, &mut view, &caller, &copies, REMOTE).await;
    let guards = west.cluster.client().list_guards().await.unwrap().value;
    assert!(!guards.is_empty(), "the failover has not happened under a guard");

    let _local = (west_host.backend(LOCAL).await, start_holders(&west, LOCAL));
    wait_for_all_apis(&west, &mut view, &caller, &ids(LOCAL), LOCAL).await;
}
