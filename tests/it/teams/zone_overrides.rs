//! The TTL reports of a team while another caller keeps changing the override of a large zone.

use std::cell::Cell;

use futures::future::{join, join_all};
use quorate_tests::report_figure;
use serde_json::json;

use super::{HttpApi, ProcessEnvironment, Site, call, consul, create_token, endpoints, stored::batch};

/// More than an entry lists.
const SERVICES: usize = 17_000;

/// They share a token, and therefore a budget of processor time.
const PROGRAMS: usize = 100;

/// The consecutive reports of each program.
const REPORTS: usize = 4;

/// Reports that starve finish only after the last change.
const CHANGES_MAX: usize = 200;

#[tokio::test]
#[ignore = "long: teams"]
async fn reports_overtake_repeated_overrides_of_a_large_zone() {
    let site = Site::start(ProcessEnvironment::default(), "a").await;
    let api = site.native().await;
    for first in (0..SERVICES).step_by(250) {
        let item = |number| {
            let service = format!("a{number}");
            json!({"register": {"service": service, "id": "1", "endpoints": endpoints(), "zone": "z"}})
        };
        batch(&api, (first..first + 250).map(item).collect()).await;
    }
    // The second token may also write the services in the zone.
    let tokens = [
        create_token(&site.admin, "b").await,
        create_token(&site.admin, "").await,
    ];
    let program = |number: usize| HttpApi::at(consul::address(&site.cluster, 1)).with_token(&tokens[number % 2]);
    for number in 0..PROGRAMS {
        let service = json!({"Name": "b", "ID": number.to_string(), "Check": {"TTL": "1h", "Status": "passing"}});
        call(&program(number), "PUT /v1/agent/service/register", service).await;
    }

    let (changes, unfinished) = (Cell::new(0), Cell::new(PROGRAMS));
    let overriding = async {
        while unfinished.get() > 0 && changes.get() < CHANGES_MAX {
            if changes.get() % 2 == 0 {
                let set = json!({"target": {"zoneOut": {"zone": "z"}}, "reason": "test", "force": true});
                call(&site.admin, "PUT /v1/overrides", set).await;
            } else {
                let clear = site.admin.send("DELETE", "/v1/overrides?zoneOut.zone=z", String::new());
                clear.await.ok();
            }
            changes.set(changes.get() + 1);
        }
    };
    let reporting = (0..PROGRAMS).map(async |number| {
        let (api, path) = (program(number), format!("/v1/agent/check/pass/service:{number}"));
        for _ in 0..REPORTS {
            consul::put_ok(&api, &path, "").await;
        }
        unfinished.set(unfinished.get() - 1);
    });
    join(overriding, join_all(reporting)).await;
    let changes = changes.get();
    report_figure(format_args!(
        "{changes} changes during {REPORTS} reports of each program"
    ));
    assert!(changes < CHANGES_MAX);
}
