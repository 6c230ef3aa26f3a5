//! The names of xDS streams, the queue of the audit file, and the records of callers.

use std::{cell::Cell, fs, time::Duration};

use futures::future::join_all;
use quorate_tests::{SETTLED_WITHIN, ensure, eventually};
use rustix::fs::{CWD, Mode, mkfifoat};
use serde_json::json;
use tokio::{net::unix::pipe, time::sleep};

use super::{Connection, Neighbour, Site, endpoints, member::occupy, neighbour::WRITES_PER_ROUND, stored::batch};
use crate::{
    grpc_api::wire,
    xds::client::{Ads, CLUSTERS, ENDPOINTS, node},
};

const AUDIT_EVENTS_MAX: u64 = 16_384;

pub(super) async fn xds_names(site: &Site, neighbour: &Neighbour) {
    let open = async |token: &str| {
        Ads::new(
            wire::channel(site.cluster.member(1)).await,
            true,
            node("proxy", &[]),
            Some(token),
        )
    };
    // About 150 streams with these names fill the share.
    let names: Vec<String> = (0..2_500)
        .map(|tag| format!("a-web.service.{tag:0290}.tag.quorate"))
        .collect();
    let line = "PUT /v1/services/a-web/instances/0".to_owned();
    site.native()
        .await
        .call((line, json!({"endpoints": endpoints()})))
        .await;
    let _streams = occupy(site, "xds_names", async || {
        let mut stream = open(&site.token).await;
        stream.subscribe(CLUSTERS, &names);
        let mut received = 0;
        while received < names.len()
            && let Ok(update) = stream.try_next().await
        {
            stream.reply(&update, None);
            received += update.resources.len() + update.removed.len();
        }
        stream
    })
    .await;
    let mut stream = open(&neighbour.token).await;
    stream.subscribe(ENDPOINTS, &["b-steady"]);
    assert_eq!(stream.accept().await.ports(), ["b-steady 80"]);
}

/// Sends refused requests faster than the audit file, which is a pipe, takes their records.
pub(super) async fn audit_queue(site: &Site) {
    let path = site.files.path().join("pipe");
    mkfifoat(CWD, &path, Mode::RUSR | Mode::WUSR).unwrap();
    let file = pipe::OpenOptions::new().open_receiver(&path).unwrap();
    let rounds = || *site.rounds.as_ref().unwrap().borrow();
    site.full_round().await;
    fs::rename(path, site.files.path().join("audit_file")).unwrap();
    let (first_round, written) = (rounds() + 1, site.metric("quorate_audit_records_total").await);

    let (api, refused) = (site.native().await, Cell::new(0_u64));
    let flood = join_all((0..32).map(|_| async {
        while api.send("DELETE /v1/keys/c", String::new()).await.0 == 403 {
            refused.set(refused.get() + 1);
        }
    }));
    // The file takes records only while the flood stalls, so the queue fills at any speed of the machine.
    let slow_file = async {
        let mut buffer = vec![0; 64 << 10];
        loop {
            let before = refused.get();
            sleep(Duration::from_millis(100)).await;
            if refused.get() == before {
                let _read = file.try_read(&mut buffer);
            }
        }
    };
    let observation = async {
        eventually(3 * SETTLED_WITHIN, "the audit queue is full", async || {
            let events = refused.get() + rounds().saturating_sub(first_round) * WRITES_PER_ROUND;
            let queued = (written + events).saturating_sub(site.metric("quorate_audit_records_total").await);
            ensure(queued >= AUDIT_EVENTS_MAX, queued)
        })
        .await;
        site.exhausted("audit queue").await;
    };
    tokio::select! {
        _ = flood => panic!("the flood has got another status than 403"),
        () = slow_file => {}
        () = observation => {}
    }
}

/// Overfills the records for missing services, and then those for existing ones.
pub(super) async fn caller_records(site: &Site, neighbour: &Neighbour) {
    let assert_kept = async |service: &str| {
        let page = site.admin.get(&format!("/v1/callers?service={service}")).await.ok();
        assert_eq!(page["members"][0]["dropped"], true, "{page}");
        assert_eq!(page["callers"][0]["lookups"], 1, "{page}");
        site.exhausted(&format!("records of callers beside {service}")).await;
    };
    for service in ["b-missing", "b-checked"] {
        neighbour
            .native
            .get(&format!("/v1/services/{service}/instances"))
            .await
            .ok();
    }
    let api = site.native().await;
    let lookup = |number: usize| (format!("GET /v1/services/a-{number}/instances"), json!({}));
    api.call_all(1_000..6_100, lookup).await;
    assert_kept("b-missing").await;

    let item =
        |number: usize| json!({"register": {"service": format!("a-{number}"), "id": "0", "endpoints": endpoints()}});
    batch(&api, (0..500).map(item).collect()).await;
    for host in 100..192 {
        let connection = Connection::open_from(host, site.client_port(), &site.token).await;
        connection.call_all(0..500, lookup).await;
    }
    assert_kept("b-checked").await;
}
