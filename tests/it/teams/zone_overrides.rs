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

const CHANGES: usize = 60;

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

    let changes = Cell::new(0);
    let overriding = async {
        while changes.get() < CHANGES {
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
        let (api, mut most) = (program(number), 0);
        while changes.get() < CHANGES {
            let before = changes.get();
            consul::put_ok(&api, &format!("/v1/agent/check/pass/service:{number}"), "").await;
            most = most.max(changes.get() - before);
        }
        most
    });
    let ((), most) = join(overriding, join_all(reporting)).await;
    let most = most.into_iter().max().unwrap();
    report_figure(format_args!("at most {most} changes during one report"));
    assert!(most < CHANGES / 4, "{most} changes during one report");
}
