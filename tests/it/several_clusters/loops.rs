//! Clusters that mirror each other come to rest.

use std::time::Duration;

use quorate_model::Liveness;
use quorate_tests::{LeaseHolders, SETTLED_WITHIN, Site, Wan, ensure, eventually, service};

use super::sites::{Ids, REST, copy_id, deregister, ids, register, resolve, wait_for_response, wait_for_rest};

/// Enough to raise a guard.
const HOLDERS: usize = 20;

/// Asserts that each site comes to rest with its own instances, and one copy of each instance of the other sites.
async fn assert_exact_copies(sites: &[&Site], instances: &[&str]) {
    let expected = |site: &Site| -> Ids {
        let others = sites.iter().filter(|other| other.name != site.name);
        let copies = others.flat_map(|other| instances.iter().map(move |instance| copy_id(other, instance)));
        copies.chain(ids(instances)).collect()
    };
    for site in sites {
        wait_for_response(site, "web", &expected(site)).await;
    }
    wait_for_rest(sites, REST).await;
    for site in sites {
        assert_eq!(resolve(site, "web").await, expected(site));
        let stored = site.cluster.client().status().await.unwrap().value.instances;
        assert_eq!(stored, expected(site).len() as u64, "in {}", site.name);
    }
}

#[tokio::test]
#[ignore = "long: mirrors"]
async fn three_clusters_that_mirror_each_other_copy_no_copies() {
    let Some(wan) = Wan::make(3) else { return };
    let (west, east) = (wan.site("west", 1).await, wan.site("east", 1).await);
    let south = wan.site("south", 1).await;
    let (sites, mut mirrors) = ([&west, &east, &south], Vec::new());
    for site in sites {
        register(site, "a", 80).await;
        register(site, "b", 81).await;
    }
    // Later mirrors find copies in their first comparison, and earlier ones in their watches.
    for target in sites {
        for source in sites.iter().filter(|source| source.name != target.name) {
            mirrors.push(target.mirror_from(source, &[]).await);
        }
    }
    assert_exact_copies(&sites, &["a", "b"]).await;

    for site in sites {
        register(site, "c", 82).await;
        deregister(site, "a").await;
    }
    assert_exact_copies(&sites, &["b", "c"]).await;
}

/// A guard keeps lapsed instances unless there are live standby copies. If a mirror copied such instances as live ones,
/// each site would withdraw its instances for those of the other one, and then return to them, without end.
#[tokio::test]
#[ignore = "long: mirrors"]
async fn logs_come_to_rest_when_a_service_dies_in_both_clusters() {
    let Some(wan) = Wan::make(2) else { return };
    let (west, east) = (wan.site("west", 1).await, wan.site("east", 1).await);
    let ttl = Duration::from_secs(6);
    // Started together, so that they are renewed and lapse at the same times.
    let holders = tokio::join!(
        LeaseHolders::start(&west.cluster, "web", HOLDERS, ttl),
        LeaseHolders::start(&east.cluster, "web", HOLDERS, ttl),
    );
    let _into_west = west.mirror_from(&east, &["--standby"]).await;
    let _into_east = east.mirror_from(&west, &["--standby"]).await;

    holders.0.pause(0..HOLDERS);
    holders.1.pause(0..HOLDERS);
    for site in [&west, &east] {
        eventually(SETTLED_WITHIN, "all leases lapse", async || {
            let client = site.cluster.client();
            let all = client.list_instances(&service("web")).await.unwrap().value.instances;
            let local = all.iter().filter(|instance| instance.origin().is_none());
            let live = local.filter(|instance| instance.liveness() == Liveness::Live).count();
            ensure(live == 0, format!("{live} are live in {}", site.name))
        })
        .await;
    }
    wait_for_rest(&[&west, &east], REST).await;
    for site in [&west, &east] {
        let found = resolve(site, "web").await;
        assert_eq!(found.len(), HOLDERS, "the guard of {} keeps {found:?}", site.name);
    }

    holders.0.resume();
    holders.1.resume();
    for site in [&west, &east] {
        let local = ids((0..HOLDERS).map(|index| format!("holder-{index}")));
        wait_for_response(site, "web", &local).await;
    }
    wait_for_rest(&[&west, &east], REST).await;
}
