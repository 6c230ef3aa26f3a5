//! Watchers of a catalog that is restored from a snapshot: they get a reset, because the epoch has changed.

use quorate_client::{ResetReason, WatchEvent};
use quorate_model::Filter;
use quorate_tests::{Cluster, SETTLED_WITHIN, ensure, eventually, id, parts, registration, run, service};

/// Restores a new cluster from the file, at the addresses of the stopped one.
async fn restore(file: &str, old: &Cluster) -> Cluster {
    let mut new = Cluster::empty();
    let (first, second) = (old.addresses(1), old.addresses(2));
    let arguments = [
        "snapshot".to_owned(),
        "restore".to_owned(),
        file.to_owned(),
        format!("--data-dir={}", new.files().join("member-1").display()),
        format!("--advertise-client={}", first.client),
        format!("--advertise-peer={}", first.peer),
    ];
    run(&arguments).await.exited_with(0);
    new.add_at(first, &[]).wait_ready().await;
    let join = format!("--join={}", first.peer);
    new.add_at(second, &[join]).wait_ready().await;
    new
}

#[tokio::test]
#[ignore = "long: processes"]
async fn clients_continue_with_the_restored_cluster() {
    let old = Cluster::start(3).await;
    let client = old.client_builder(0).build().expect("a cluster with members");
    let register = async |cluster: &Cluster, name: &str| {
        let options = registration(parts(80));
        let registered = cluster.client().register(&service("web"), &id(name), options).await;
        registered.expect("the cluster is ready");
    };
    register(&old, "before").await;
    let cache = client.cache(&service("web"), Filter::default()).open();
    let mut watcher = client.watch(&service("web"), Filter::default()).open();
    cache.ready().await.expect("the cluster is ready");
    watcher.next().await.expect("the cluster is ready");
    let file = old.files().join("saved.snap");
    let file = file.to_str().expect("the path is valid UTF-8");
    old.run_ok(&["snapshot", "save", file]).await;
    old.kill_all();

    // Nothing listens at one of the three endpoints from here on.
    let new = restore(file, &old).await;
    register(&new, "after").await;
    eventually(SETTLED_WITHIN, "the cache has the new instance", async || {
        let cached = cache.instances().instances.len();
        ensure(cached == 2, format!("{cached} instances, {:?}", cache.failure()))
    })
    .await;
    eventually(
        SETTLED_WITHIN,
        "the watcher gets a reset because of the new epoch",
        async || match watcher.next().await {
            Ok(WatchEvent::Reset {
                reason: ResetReason::Epoch,
                ..
            }) => Ok(()),
            other => Err(format!("{other:?}")),
        },
    )
    .await;
    let response = client.resolve(&service("web"), Filter::default()).await;
    assert_eq!(
        response
            .expect("the client uses the restored cluster")
            .value
            .instances
            .len(),
        2
    );
}
