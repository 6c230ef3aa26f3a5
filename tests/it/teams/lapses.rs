//! Many leases that lapse together, and the drains that remain of their instances.

use quorate_tests::{SETTLED_WITHIN, ensure, eventually};
use serde_json::{Value, json};

use super::{Connection, Neighbour, Site, call, endpoints, stored::batch};

const INSTANCES_PER_LEASE: usize = 250;

/// Their instances are more than the 16,384 that the leader lets lapse at a time.
const LAPSING_LEASES: usize = 80;

/// Their instances are more than the 50,000 whose drains are retained.
const DRAINED_LEASES: usize = 204;

/// Grants a lease with draining instances. Each service has 10,000.
async fn register(api: &Connection, team: &str, number: usize, instances: usize) -> Value {
    let grant = json!({"incarnation": number + 1, "ttlMs": 10_000, "removeAfterMs": 1_000});
    let lease = api.call(("POST /v1/leases".to_owned(), grant)).await["leaseId"].take();
    let service = format!("{team}-{}", number / 40);
    let ids = || (0..instances).map(|id| format!("{number}-{id}"));
    let registrations = ids().map(|id| {
        let instance = json!({
            "service": service, "id": id, "endpoints": endpoints(), "leaseId": lease, "incarnation": number + 1,
        });
        json!({"register": instance})
    });
    let drains = ids().map(|id| json!({"setAvailability": {"service": service, "id": id, "availability": "draining"}}));
    batch(api, registrations.chain(drains).collect()).await;
    lease
}

/// Drops the guards, until only the instances of the neighbour's rounds remain.
async fn wait_for_expiry(site: &Site) {
    eventually(2 * SETTLED_WITHIN, "the lapsed leases have expired", async || {
        let listed = site.admin.get("/v1/guards").await.ok();
        for guard in listed["guards"].as_array().unwrap() {
            call(&site.admin, "DELETE /v1/guards", json!({"scope": guard["scope"]})).await;
        }
        let instances = site.metric("quorate_instances").await;
        ensure(instances < 10, instances)
    })
    .await;
}

/// A lock of the neighbour lapses together with the team's leases, and is free when the last of them has lapsed.
pub(super) async fn mass_lapse(site: &Site, neighbour: &Neighbour) {
    let (api, mut leases) = (site.native().await, Vec::new());
    let grant = json!({"owner": "b-crashed", "incarnation": 1, "ttlMs": 10_000});
    let holder = call(&neighbour.native, "POST /v1/strict-leases", grant).await["leaseId"].take();
    call(&neighbour.native, "PUT /v1/locks/b/crashed", json!({"leaseId": holder})).await;
    for number in 0..LAPSING_LEASES {
        leases.push(register(&api, "a", number, INSTANCES_PER_LEASE).await);
        call(
            &neighbour.native,
            "POST /v1/leases/renew",
            json!({"leaseIds": [holder]}),
        )
        .await;
        api.call(("POST /v1/leases/renew".to_owned(), json!({"leaseIds": leases})))
            .await;
    }
    eventually(SETTLED_WITHIN, "all leases of the team have lapsed", async || {
        let lapsed = site.metric("quorate_leases_lapsed").await;
        ensure(lapsed >= LAPSING_LEASES as u64, lapsed)
    })
    .await;
    assert_eq!(neighbour.native.get("/v1/keys/b/crashed").await.status, 404);
    site.exhausted("mass lapse").await;
    wait_for_expiry(site).await;
    site.exhausted("mass expiry").await;
}

/// Both teams have equally old drains, and only the careless one loses them.
pub(super) async fn retained_drains(site: &Site, neighbour: &Neighbour) {
    let (own, api) = (
        Connection::open(site.client_port(), &neighbour.token).await,
        site.native().await,
    );
    register(&own, "b", 0, 10).await;
    register(&api, "a", 0, INSTANCES_PER_LEASE).await;
    wait_for_expiry(site).await;
    let api = site.native().await;
    for number in 1..DRAINED_LEASES {
        register(&api, "a", number, INSTANCES_PER_LEASE).await;
    }
    wait_for_expiry(site).await;
    for (service, expected) in [("a-0", "enabled"), ("b-0", "draining")] {
        let path = format!("/v1/services/{service}/instances/0-0");
        call(
            &site.admin,
            &format!("PUT {path}"),
            json!({"endpoints": endpoints(), "incarnation": 1}),
        )
        .await;
        assert_eq!(
            site.admin.get(&path).await.ok()["instance"]["availability"],
            expected,
            "{service}"
        );
    }
    site.exhausted("retained drains").await;
}
