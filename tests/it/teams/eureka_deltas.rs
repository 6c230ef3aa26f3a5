//! The deltas of a team beside mass changes of services that the team cannot read.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{ADMIN_TOKEN, Connection, ProcessEnvironment, Site, call, consul, create_token, endpoints, stored::batch};
use crate::{
    eureka::{Eureka, address, lines, text},
    http::client::HttpApi,
};

/// More than an entry lists, and than the history of a member retains.
const INSTANCES: usize = 17_000;

/// Longer than a member postpones the wrong hash for a host with a gap.
const POLLING_TIME: Duration = Duration::from_secs(45);

/// One of 20 repairs a cache at random. The probability of more than a quarter is below 10^-8.
const DELTAS: usize = 200;

fn registration(service: &str, id: &str) -> Value {
    json!({"register": {"service": service, "id": id, "endpoints": endpoints()}})
}

/// Writes all instances of the careless team, each in a service of its own.
async fn write_all(api: &Connection, item: fn(&str) -> Value) {
    for first in (0..INSTANCES).step_by(250) {
        batch(
            api,
            (first..first + 250).map(|number| item(&format!("a{number}"))).collect(),
        )
        .await;
    }
}

#[tokio::test]
#[ignore = "long: teams"]
async fn mass_changes_of_a_team_force_no_full_fetch_of_its_neighbour() {
    let site = Site::start(ProcessEnvironment::default(), "a").await;
    let token = create_token(&site.admin, "b").await;
    let in_json = Eureka::of(&site.cluster, 1).with_password(&token);
    let in_xml = Eureka(HttpApi::at(address(&site.cluster, 1))).with_password(&token);
    let own = json!([{"address": "127.8.8.8", "port": 80}]);
    for id in ["kept", "removed"] {
        call(
            &site.admin,
            &format!("PUT /v1/services/b/instances/{id}"),
            json!({"endpoints": own}),
        )
        .await;
    }
    assert_eq!(in_xml.status("GET", "apps").await, 200);
    site.admin
        .send("DELETE", "/v1/services/b/instances/removed", String::new())
        .await
        .ok();

    write_all(&site.native().await, |service| registration(service, "1")).await;
    let operator = HttpApi::at(consul::address(&site.cluster, 1)).with_token(ADMIN_TOKEN);
    for status in ["critical", "passing"] {
        let check = json!({"CheckID": "up", "Name": "up", "Status": status});
        let node = json!({"Node": "127.9.9.9", "Address": "127.9.9.9", "Check": check});
        call(&operator, "PUT /v1/catalog/register", node).await;
        let instance = Eureka::of(&site.cluster, 1).with_password(&site.token);
        let expected = if status == "passing" { "UP" } else { "DOWN" };
        assert_eq!(instance.get("apps/A7/1").await["instance"]["status"], expected);
    }
    write_all(
        &site.native().await,
        |service| json!({"deregister": {"service": service, "id": "1"}}),
    )
    .await;

    let mut refreshes = 0;
    for _ in 0..DELTAS {
        let delta = in_json.get("apps/delta").await;
        assert_eq!(
            lines(&delta, &["/instanceId", "/actionType"]),
            ["kept ADDED", "removed DELETED"]
        );
        refreshes += usize::from(delta["applications"]["apps__hashcode"] != "UP_1_");
    }
    assert!(refreshes < DELTAS / 4, "{refreshes}");
    let began = Instant::now();
    while began.elapsed() < POLLING_TIME {
        let reply = in_xml.send("GET", "apps/delta", String::new()).await;
        let delta = text(&reply);
        assert!(
            delta.contains("<apps__hashcode>UP_1_<") && delta.contains(">removed<"),
            "{delta}"
        );
        sleep(Duration::from_millis(20)).await;
    }
}
