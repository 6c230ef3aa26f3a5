//! Requests that race with a change of their service, while the index of the member can be newer than their view.

use std::cell::Cell;

use futures::future::join_all;
use serde_json::json;

use super::{api, register, sessions, start};
use crate::http::client::HttpApi;

/// The hosts that change their service at the same time, so that the member applies entries during other requests.
const HOSTS: u8 = 8;

const ROUNDS: usize = 150;

async fn on_each_host(race: impl AsyncFn(HttpApi, String)) {
    let cluster = start(1, "").await;
    let races = (70..70 + HOSTS).map(async |host| {
        let (api, id) = (api(&cluster, 1).with_source([127, 0, 0, host]), format!("web-{host}"));
        register(&api, json!({ "Name": "web", "ID": id })).await;
        race(api, id).await;
    });
    join_all(races).await;
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn service_stays_on_its_node_while_it_is_renamed() {
    on_each_host(async |api, id| {
        let is_done = Cell::new(false);
        let rename = async {
            for round in 0..ROUNDS {
                register(&api, json!({ "Name": format!("web-{round}"), "ID": id })).await;
            }
            is_done.set(true);
        };
        let read = async {
            while !is_done.get() {
                assert_eq!(api.get(&format!("/v1/agent/service/{id}")).await.ok()["ID"], id);
                assert_eq!(api.get("/v1/agent/services").await.ok()[&id]["ID"], id);
                let nodes = api.get("/v1/catalog/nodes").await.ok();
                let node = id.replace("web-", "127.0.0.");
                assert!(
                    nodes.as_array().unwrap().iter().any(|it| it["Node"] == node),
                    "{node}: {nodes}"
                );
            }
        };
        tokio::join!(rename, read);
    })
    .await;
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn session_finds_its_check_while_the_service_is_renamed() {
    on_each_host(async |api, id| {
        let check = json!({ "CheckID": id, "TTL": "1h", "Status": "passing" });
        let named = |round: usize| json!({ "Name": format!("web-{}", round % 2), "ID": id, "Check": check });
        register(&api, named(0)).await;
        for round in 1..ROUNDS {
            tokio::join!(
                register(&api, named(round)),
                sessions::create(&api, json!({ "Checks": [id] }))
            );
        }
    })
    .await;
}
