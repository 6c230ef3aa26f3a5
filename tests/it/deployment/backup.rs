//! Snapshots of a running cluster, and new clusters that are restored from them.

use std::{fs, path::Path, time::Duration};

use futures::{StreamExt as _, stream};
use quorate_client::{Error, Header, Reason, Write};
use quorate_model::{Consistency, InstanceKey, Metadata, OverrideSpec, OverrideTarget};
use quorate_tests::{
    Cluster, History, Load, Operation, Outcome, READY_WITHIN, SETTLED_WITHIN, eventually, id, parts, registration, run,
    seed, service,
};
use serde_json::Value;

/// Concurrent writers.
const WRITERS: usize = 8;

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: clusters"]
async fn snapshot_saved_under_load_is_restored_into_a_cluster_that_grows() {
    let old = Cluster::start(3).await;
    let before = register_many(&old, 300).await;
    let disabled = OverrideTarget::Disable { key: before[0].clone() };
    let spec = OverrideSpec::new(disabled.clone(), None, "it burns".parse().unwrap()).unwrap();
    old.client().set_override(spec, None).await.unwrap();
    let seen = old.client().status().await.unwrap().header;
    let load = Load::start(&old, WRITERS, seed());
    load.wait_for_acknowledged(200, READY_WITHIN).await;
    let file = old.files().join("saved.snap");
    let saved = save(&old, &file).await;
    load.wait_for_acknowledged(100, READY_WITHIN).await;
    let history = load.stop().await;

    let inspected = json(&["snapshot", "inspect", text(&file), "-o", "json"]).await;
    assert_eq!(inspected, saved);
    let status = old.client().status().await.unwrap();
    assert_eq!(saved["clusterId"], status.header.cluster_id.to_string());
    assert_eq!(saved["epoch"], status.header.epoch.get());
    assert_eq!(saved["members"].as_array().unwrap().len(), 3);
    assert_eq!(saved["fileBytes"], fs::metadata(&file).unwrap().len());
    assert!(number(&saved, "instances") >= 300, "{saved}");

    let mut new = Cluster::empty();
    let restored = restore(&new, &file).await;
    assert_eq!(restored["instances"], saved["instances"]);
    assert_ne!(restored["clusterId"], saved["clusterId"]);
    assert_ne!(restored["epoch"], saved["epoch"]);
    assert!(number(&restored, "revision") >= number(&saved, "revision") + (1 << 32));

    new.add(&[]).wait_ready().await;
    check_catalog(&new, &saved, &history, &before).await;
    let overrides = new.client().list_overrides(None).await.unwrap().value.overrides;
    assert_eq!(overrides.len(), 1);
    assert_eq!(overrides[0].spec.target(), &disabled);
    assert_eq!(number(&restored, "overrides"), 1);
    assert_old_epoch_is_rejected(&new, &seen, &before[0]).await;
    new.join(&[1]).wait_ready().await;
    new.join(&[1, 2]).wait_ready().await;
    let written = new
        .client()
        .register(&service("s"), &id("new"), registration(parts(80)))
        .await
        .unwrap();
    assert!(written.header.revision.get() > number(&restored, "revision"));
    assert_eq!(written.header.epoch.get(), number(&restored, "epoch"));
    new.converge(SETTLED_WITHIN).await;
}

#[tokio::test]
async fn each_restore_of_a_snapshot_creates_a_different_cluster() {
    let old = Cluster::start(1).await;
    let file = old.files().join("saved.snap");
    let saved = save(&old, &file).await;
    let (first, second) = (Cluster::empty(), Cluster::empty());
    let restored = [restore(&first, &file).await, restore(&second, &file).await];
    let ids = [
        &saved["clusterId"],
        &restored[0]["clusterId"],
        &restored[1]["clusterId"],
    ];
    assert!(ids[0] != ids[1] && ids[1] != ids[2] && ids[0] != ids[2], "{ids:?}");
    assert_ne!(restored[0]["epoch"], restored[1]["epoch"]);

    // A restore never overwrites existing data.
    let arguments = restore_arguments(&first, &file);
    let finished = run(&arguments).await.exited_with(1);
    finished.assert_stderr_line(&["member-1", "never overwritten"]);
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn member_limits_concurrent_snapshot_streams() {
    let cluster = Cluster::start(1).await;
    // More than a connection buffers while the client does not read.
    let writes = (0..500).map(|number| {
        let mut parts = parts(80);
        let filling = (0..8).map(|filling| (format!("filling-{filling}"), "x".repeat(900)));
        parts.metadata = Metadata::parse(filling).unwrap();
        Write::register(service("large"), id(&format!("large-{number}")), registration(parts))
    });
    for chunk in writes.collect::<Vec<_>>().chunks(100) {
        for outcome in cluster.client().write_batch(chunk.to_vec()).await {
            outcome.unwrap();
        }
    }
    let client = cluster
        .client_builder(0)
        .deadline(Duration::from_secs(1))
        .build()
        .unwrap();
    let first = client.save_snapshot().await.unwrap();
    let _second = client.save_snapshot().await.unwrap();
    let error = client.save_snapshot().await.unwrap_err();
    assert!(error.to_string().contains("2 snapshot streams"), "{error}");
    drop(first);
    eventually(READY_WITHIN, "another snapshot stream is accepted", async || {
        client.save_snapshot().await
    })
    .await;
}

/// Registers instances and returns their keys.
async fn register_many(cluster: &Cluster, count: usize) -> Vec<InstanceKey> {
    let client = cluster.client();
    let keys = (0..count).map(|number| quorate_tests::key(&format!("kept-{}", number % 7), &number.to_string()));
    let keys: Vec<InstanceKey> = keys.collect();
    stream::iter(&keys)
        .for_each_concurrent(WRITERS, |key| {
            let client = &client;
            async move {
                let registered = client.register(&key.service, &key.id, registration(parts(80))).await;
                registered.unwrap();
            }
        })
        .await;
    keys
}

/// A client that has read from the old cluster gets an epoch mismatch instead of data of the new one.
async fn assert_old_epoch_is_rejected(new: &Cluster, seen: &Header, key: &InstanceKey) {
    let at_least = Consistency::AtLeast {
        epoch: Some(seen.epoch),
        revision: seen.revision,
    };
    let client = new.client().with_consistency(at_least);
    let error = client.get_instance(&key.service, &key.id).await.unwrap_err();
    let is_refused = matches!(
        error,
        Error::Refused {
            reason: Reason::EpochMismatch,
            ..
        }
    );
    assert!(is_refused, "{error}");
}

/// The new cluster has exactly the catalog that the old one had at the saved revision.
async fn check_catalog(new: &Cluster, saved: &Value, history: &History, before: &[InstanceKey]) {
    let client = new.client();
    for key in before {
        let response = client.get_instance(&key.service, &key.id).await;
        assert!(response.is_ok(), "{key} is missing after the restore: {response:?}");
    }
    let (acknowledged, _, unknown) = history.counts();
    assert_eq!(unknown, 0, "of {acknowledged} writes");
    let is_saved = |operation: &&Operation| match operation.outcome {
        Outcome::Acknowledged(revision) => revision.get() <= number(saved, "revision"),
        Outcome::NotApplied | Outcome::Unknown => true,
    };
    let upto: Vec<Operation> = history.operations().iter().filter(is_saved).cloned().collect();
    let upto = History::from(upto);
    let found = upto.read_back(&client, Consistency::Linearizable).await;
    assert_eq!(upto.check(&found), Vec::<String>::new());
    assert_eq!((before.len() + found.len()) as u64, number(saved, "instances"));
}

async fn save(cluster: &Cluster, file: &Path) -> Value {
    let arguments = ["snapshot", "save", text(file), "-o", "json"];
    serde_json::from_str(&cluster.run_ok(&arguments).await).unwrap()
}

/// Restores into the data directory of the first member of `cluster`.
pub(crate) async fn restore(cluster: &Cluster, file: &Path) -> Value {
    let arguments = restore_arguments(cluster, file);
    json(&arguments.iter().map(String::as_str).collect::<Vec<_>>()).await
}

fn restore_arguments(cluster: &Cluster, file: &Path) -> Vec<String> {
    let addresses = cluster.addresses(1);
    vec![
        "snapshot".to_owned(),
        "restore".to_owned(),
        text(file).to_owned(),
        format!("--data-dir={}", cluster.files().join("member-1").display()),
        format!("--advertise-client={}", addresses.client),
        format!("--advertise-peer={}", addresses.peer),
        "--output=json".to_owned(),
    ]
}

async fn json(arguments: &[&str]) -> Value {
    serde_json::from_str(&run(arguments).await.exited_with(0).stdout).unwrap()
}

fn number(value: &Value, field: &str) -> u64 {
    value[field].as_u64().unwrap()
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}
