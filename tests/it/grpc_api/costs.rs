//! Log entries, syncs and bytes that operations cost. These counts are the same on every machine. `tests/allocations`
//! counts allocations.

#[cfg(feature = "long")]
mod bytes;

use std::time::Duration;

use quorate_client::{Client, LeaseOptions};
use quorate_model::{Consistency, Filter};
use quorate_tests::{
    Cluster, Injection, MeasuredOperation, Member, OperationRunner, Tracer, id, missing, parts, registration, service,
    skip,
};

/// Operations of each kind, one after the other.
const OPERATIONS: u16 = 50;

/// Allowance for entries that are due to time alone, and for syncs that record the log position: about one a second.
const UPKEEP: u64 = 10;

async fn entries(member: &Member) -> u64 {
    let status = member.status().await.expect("the member reports its status");
    status.value.last_log_index.get()
}

async fn register(client: &Client, from: u16) {
    for number in from..from + OPERATIONS {
        let options = registration(parts(number + 1));
        let registered = client
            .register(&service("costs"), &id(&number.to_string()), options)
            .await;
        registered.expect("the registration succeeds");
    }
}

#[tokio::test]
async fn write_costs_one_entry_and_one_sync_and_reads_and_renewals_cost_none() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let client = leader.client();
    let lease = client.grant_lease(LeaseOptions::default()).await;
    let lease = lease.expect("the lease is granted").value.lease;

    let operations = u64::from(OPERATIONS);
    let before = entries(leader).await;
    register(client, 0).await;
    let written = entries(leader).await - before;
    assert!(
        (operations..operations + UPKEEP).contains(&written),
        "{written} entries"
    );

    let before = entries(leader).await;
    let linearizable = client.with_consistency(Consistency::Linearizable);
    for _ in 0..OPERATIONS {
        client.renew(vec![lease]).await.expect("the lease is renewed");
        linearizable
            .resolve(&service("costs"), Filter::default())
            .await
            .expect("the service is resolved");
    }
    let written = entries(leader).await - before;
    assert!(written < UPKEEP, "{written} entries of renewals and reads");

    let mut runner = OperationRunner::prepare(client.clone())
        .await
        .expect("the cluster is ready");
    let before = entries(leader).await;
    let batched = runner.repeat(MeasuredOperation::RegisterBatch, OPERATIONS.into()).await;
    batched.expect("the batches are registered");
    let written = entries(leader).await - before;
    // Each batch takes another entry for its lease.
    assert!(
        (2 * operations..2 * operations + UPKEEP).contains(&written),
        "{written} entries of batches"
    );

    if let Some(tool) = missing(&["strace"]) {
        skip(&format!("syncs are not counted: {tool}"));
        return;
    }
    let followers = cluster.followers().await;
    // The shortest delay, which only makes the tracer count the syncs.
    let tracer = Tracer::attach(followers[0], Injection::SyncTakes(Duration::from_micros(1))).await;
    register(client, OPERATIONS).await;
    let syncs = tracer.injected() as u64;
    // The other two members may commit entries without this one, which then syncs several of them together.
    assert!((operations / 2..operations + UPKEEP).contains(&syncs), "{syncs} syncs");
}
