//! Late requests of a previous run have no effect on the registration of the current one.

use quorate_client::{Client, Reason, RegisterOptions};
use quorate_model::{Availability, Holder, Incarnation, InstancePatch, Weight};
use quorate_tests::{Cluster, id, parts, registration, report_figure, service};
use tokio::task::JoinSet;

/// Instances for which an old and a new process race concurrently, and rounds for each of them.
const INSTANCES: usize = 50;
const ROUNDS: u64 = 20;

/// Requests of an old process in each round.
const LATE_REQUESTS: usize = 4;

fn run(incarnation: u64) -> RegisterOptions {
    let mut parts = parts(80);
    parts.holder = Holder {
        owner: Some("pod".parse().expect("a name")),
        incarnation: Some(Incarnation::try_from(incarnation).expect("the incarnation is not 0")),
    };
    registration(parts)
}

#[tokio::test]
#[ignore = "long: clusters"]
async fn late_requests_of_old_processes_have_no_effect() {
    let cluster = Cluster::start(3).await;
    let mut racing = JoinSet::new();
    for number in 0..INSTANCES {
        let client = cluster.client_builder(number).build().unwrap();
        racing.spawn(async move { Box::pin(race(&client, &format!("pod-{number}"))).await });
    }
    let mut refused = 0;
    while let Some(raced) = racing.join_next().await {
        refused += raced.unwrap();
    }
    let tried = INSTANCES as u64 * ROUNDS * LATE_REQUESTS as u64;
    report_figure(format!(
        "{tried} late requests, {refused} rejected, the others came before the restart"
    ));
    assert!(refused >= tried / 2, "hardly any request came after the restart");
}

/// In each round, a new run registers while the previous one continues. Returns how many requests of old runs were
/// rejected.
async fn race(client: &Client, name: &str) -> u64 {
    let (service, id) = (service("web"), id(name));
    let mut refused = 0;
    let mut old = client
        .register(&service, &id, run(1))
        .await
        .expect("the request is accepted")
        .value
        .generation;
    for round in 2..=ROUNDS + 1 {
        let patch = InstancePatch {
            weight: Some(Weight::new(7)),
            ..InstancePatch::default()
        };
        let restart = client.register(&service, &id, run(round));
        let late = async {
            tokio::join!(
                client.update(&service, &id, Some(old), patch.clone()),
                client.set_availability(&service, &id, Some(old), Availability::Enabled),
            )
        };
        let (restarted, (updated, enabled)) = tokio::join!(restart, late);
        let new = restarted.expect("the latest run can register").value.generation;
        assert!(new > old);
        // After the restart, all requests of the old run are rejected.
        let late = client.deregister(&service, &id, Some(old)).await;
        assert_eq!(
            late.expect_err("the generation is old").reason(),
            Some(Reason::StaleGeneration)
        );
        let late = client.update(&service, &id, Some(old), patch).await;
        assert_eq!(
            late.expect_err("the generation is old").reason(),
            Some(Reason::StaleGeneration)
        );
        refused += 2;
        for outcome in [updated, enabled] {
            match outcome {
                Ok(_) => {}
                Err(error) => {
                    assert_eq!(error.reason(), Some(Reason::StaleGeneration));
                    refused += 1;
                }
            }
        }
        let found = client
            .get_instance(&service, &id)
            .await
            .expect("the cluster has a leader")
            .value;
        assert_eq!((found.generation(), found.weight()), (new, Weight::default()));
        old = new;
    }
    refused
}
