//! Unguarded leases on real members.

use quorate_client::{Client, Error, LeaseOptions, Write};
use quorate_model::{GuardScope, GuardTime, Incarnation, LeaseId, Renewal};
use quorate_tests::{Cluster, READY_WITHIN, ensure, eventually, id, service};
use serde_json::json;

use super::{TTL, available, renew, ttl, with_lease};
use crate::http::client::HttpApi;

async fn grant(client: &Client) -> Result<LeaseId, Error> {
    let options = LeaseOptions {
        owner: "sync".parse().ok(),
        ttl: ttl(TTL),
        remove_after: READY_WITHIN.try_into().ok(),
    };
    let incarnation = Incarnation::try_from(7_u64).expect("it is not zero");
    let granted = client.grant_unguarded_lease(options, incarnation).await?;
    Ok(granted.value.lease)
}

#[tokio::test]
#[ignore = "long: processes"]
async fn unguarded_instances_leave_under_a_guard_and_only_a_renewal_brings_them_back() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    client
        .raise_guard(GuardScope::Cluster, GuardTime::default())
        .await
        .unwrap();
    let lease = grant(&client).await.unwrap();
    let writes = (1..=20).map(|port| Write::register(service("web"), id(&format!("i{port}")), with_lease(lease, port)));
    for written in client.write_batch(writes.collect()).await {
        written.unwrap();
    }
    eventually(READY_WITHIN, "the instances have left", async || {
        let ids = available(&client).await;
        ensure(ids.is_empty(), format!("{ids:?}"))
    })
    .await;
    let guards = client.list_guards().await.unwrap().value;
    assert!(guards.len() == 1 && guards[0].leased == 0, "{guards:?}");

    assert_eq!(grant(&cluster.client()).await.unwrap(), lease);
    let report = client.get_lease(lease).await.unwrap().value;
    assert!(report.unguarded && report.lapsed, "{report:?}");
    let shown = cluster.run_ok(&["lease", "show", &lease.to_string()]).await;
    assert!(shown.contains("unguarded, 20 instances"), "{shown}");
    assert_eq!(renew(&client, lease).await, Renewal::Revived);
    assert_eq!(available(&client).await.len(), 20);
}

#[tokio::test]
#[ignore = "long: processes"]
async fn repeated_grant_writes_no_log_entry_and_kinds_of_leases_do_not_mix() {
    let cluster = Cluster::start(1).await;
    let api = HttpApi::of(cluster.member(1));
    let grant = async |path, incarnation: u64| {
        let body = json!({"owner": "sync", "incarnation": incarnation, "ttlMs": 600_000});
        api.send("POST", path, body.to_string()).await
    };
    let first = grant("/v1/unguarded-leases", 1).await.ok();
    assert_eq!(first["created"], true);
    // The member writes entries of its own at times, but not between all of these requests.
    let mut revisions = Vec::new();
    for _ in 0..10 {
        let again = grant("/v1/unguarded-leases", 1).await.ok();
        assert_eq!(
            (&again["leaseId"], &again["created"]),
            (&first["leaseId"], &json!(false))
        );
        revisions.push(again["header"]["revision"].as_u64().unwrap());
    }
    assert!(revisions.windows(2).any(|pair| pair[0] == pair[1]), "{revisions:?}");

    grant("/v1/leases", 2).await.ok();
    for (path, incarnation) in [("/v1/leases", 1), ("/v1/unguarded-leases", 2)] {
        assert_eq!(grant(path, incarnation).await.reason(), "INVALID_ARGUMENT", "{path}");
    }
}
