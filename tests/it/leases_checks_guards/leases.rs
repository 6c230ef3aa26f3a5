//! Leases on real processes: those that are renewed stay live, and others lapse in time, even if leaders change.

#[cfg(feature = "long")]
mod at_scale;
#[cfg(feature = "long")]
mod guards;
mod pauses;
#[cfg(feature = "long")]
mod streams;
#[cfg(feature = "long")]
mod unguarded;

use std::time::Duration;

use futures::future::join_all;
use quorate_client::{Client, LeaseOptions, Lifetime, RegisterOptions};
use quorate_model::{Consistency, Filter, Include, LeaseId, LeaseTtl, Liveness, Renewal};
use quorate_tests::{Cluster, READY_WITHIN, eventually, id, parts, registration, report_figure, service};
use tokio::time::Instant;

const TTL: Duration = Duration::from_secs(2);

fn ttl(time: Duration) -> LeaseTtl {
    time.try_into().expect("the TTL is valid")
}

/// The longest time after its last renewal for which an instance may still be resolved.
fn lapse_deadline(time: Duration) -> Duration {
    time.mul_f64(1.11) + Duration::from_secs(3)
}

async fn grant(client: &Client, time: Duration) -> LeaseId {
    let options = LeaseOptions {
        ttl: ttl(time),
        ..LeaseOptions::default()
    };
    client
        .grant_lease(options)
        .await
        .expect("the request is accepted")
        .value
        .lease
}

fn with_lease(lease: LeaseId, port: u16) -> RegisterOptions {
    RegisterOptions {
        lifetime: Lifetime::Lease(lease),
        ..registration(parts(port))
    }
}

/// The ids of the available instances of `web`, by a linearizable read.
async fn available(client: &Client) -> Vec<String> {
    let confirmed = client.with_consistency(Consistency::Linearizable);
    let response = confirmed.resolve(&service("web"), Filter::default()).await;
    response
        .expect("the cluster has a leader")
        .value
        .instances
        .iter()
        .map(|found| found.key().id.to_string())
        .collect()
}

async fn renew(client: &Client, lease: LeaseId) -> Renewal {
    let renewed = client.renew(vec![lease]).await;
    renewed.expect("the cluster has a leader").value[0].renewal
}

#[tokio::test]
async fn lease_lapses_without_renewals_is_revived_by_one_and_expires_in_the_end() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let lease = grant(&client, TTL).await;
    let registered = client
        .register(&service("web"), &id("a"), with_lease(lease, 80))
        .await
        .unwrap();
    let renewed_at = Instant::now();
    assert_eq!(renew(&client, lease).await, Renewal::Live);
    assert_eq!(available(&client).await, ["a"]);

    eventually(lapse_deadline(TTL), "the lease lapses", async || {
        let available = available(&client).await;
        if available.is_empty() {
            Ok(())
        } else {
            Err(format!("{available:?}"))
        }
    })
    .await;
    assert!(
        renewed_at.elapsed() >= TTL,
        "the lease lapsed after {:?}",
        renewed_at.elapsed()
    );
    let all = Filter {
        include: Include::All,
        ..Filter::default()
    };
    let shown = client.resolve(&service("web"), all).await.unwrap();
    assert_eq!(shown.value.instances[0].liveness(), Liveness::Lapsed);

    assert_eq!(renew(&client, lease).await, Renewal::Revived);
    let back = client.with_consistency(Consistency::Linearizable);
    let back = back.get_instance(&service("web"), &id("a")).await.unwrap().value;
    assert_eq!(back.liveness(), Liveness::Live);
    assert_eq!(
        back.generation(),
        registered.value.generation,
        "the instance was not registered again"
    );

    eventually(
        lapse_deadline(TTL) + 3 * TTL + Duration::from_secs(5),
        "the lease expires",
        async || match client.get_lease(lease).await {
            Ok(state) => Err(format!("{state:?}")),
            Err(_) => Ok(()),
        },
    )
    .await;
    let reader = client.with_consistency(Consistency::Linearizable);
    assert!(reader.get_instance(&service("web"), &id("a")).await.is_err());
    assert_eq!(renew(&client, lease).await, Renewal::Unknown);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clusters"]
async fn registration_with_a_ttl_stays_live_while_it_is_repeated() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let options = RegisterOptions {
        lifetime: Lifetime::Ttl(ttl(TTL)),
        ..registration(parts(80))
    };
    let first = client
        .register(&service("web"), &id("a"), options.clone())
        .await
        .unwrap()
        .value;
    let until = Instant::now() + 3 * TTL;
    let mut ticks = tokio::time::interval(TTL / 3);
    while Instant::now() < until {
        ticks.tick().await;
        let again = client
            .register(&service("web"), &id("a"), options.clone())
            .await
            .unwrap()
            .value;
        assert_eq!((again.generation, again.lease), (first.generation, first.lease));
        assert_eq!(available(&client).await, ["a"]);
    }
    eventually(lapse_deadline(TTL), "the lease lapses", async || {
        let available = available(&client).await;
        if available.is_empty() {
            Ok(())
        } else {
            Err(format!("{available:?}"))
        }
    })
    .await;
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clusters"]
async fn renewed_leases_survive_killed_leaders_and_others_lapse_in_time() {
    const LIVE: usize = 200;
    let time = Duration::from_secs(6);
    let cluster = Cluster::start(3).await;
    let client = cluster.client();
    // All at once: one after the other, the first could lapse on a slow disk before the last is granted.
    let leases = join_all((0..LIVE).map(|_| grant(&client, time))).await;
    let stopped = grant(&client, time).await;
    client
        .register(&service("web"), &id("dead"), with_lease(stopped, 80))
        .await
        .unwrap();
    client
        .register(&service("web"), &id("live"), with_lease(leases[0], 81))
        .await
        .unwrap();
    assert_eq!(renew(&client, stopped).await, Renewal::Live);
    let stopped_at = Instant::now();
    let mut out_after = None;
    let until = Instant::now() + 4 * time;
    let mut next_kill = Instant::now() + Duration::from_secs(1);
    let mut ticks = tokio::time::interval(time / 6);
    let mut killed = None;
    while Instant::now() < until {
        ticks.tick().await;
        let renewed = client.renew(leases.clone()).await.unwrap().value;
        let others: Vec<_> = renewed
            .iter()
            .filter(|renewed| renewed.renewal != Renewal::Live)
            .collect();
        assert!(others.is_empty(), "{others:?}");
        let available = available(&client).await;
        assert!(available.contains(&"live".to_owned()));
        if out_after.is_none() && !available.contains(&"dead".to_owned()) {
            out_after = Some(stopped_at.elapsed());
        }
        if Instant::now() >= next_kill {
            if let Some(number) = killed.take() {
                cluster.member(number).start();
                cluster.member(number).wait_ready().await;
                // The TTL of each lease restarts if no majority has all renewals.
                for member in cluster.members() {
                    let condition = "has all renewals";
                    member
                        .wait_until(condition, READY_WITHIN, |response| response.value.leases.complete)
                        .await;
                }
            }
            let leader = cluster.leader().await;
            leader.kill();
            killed = Some(leader.number());
            next_kill = Instant::now() + Duration::from_secs(5);
        }
    }
    let out_after = out_after.expect("the lease that was not renewed has lapsed");
    assert!(
        out_after >= time && out_after <= lapse_deadline(time) + READY_WITHIN / 10,
        "the instance was available for {out_after:?}"
    );
    report_figure(format!(
        "with a leader killed every 5 s, a dead instance of a TTL of {time:?} was out after {out_after:?}"
    ));
}
