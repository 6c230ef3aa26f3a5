//! Watches of the Rust client whose messages take longer to arrive than a member may be silent.

use std::time::Duration;

use quorate_client::WatchEvent;
use quorate_model::{
    Filter, Metadata, NamespaceName,
    keys::{KeyName, Value},
};
use quorate_tests::{Cluster, Direction, Proxy, SETTLED_WITHIN, TrafficMode, id, parts, registration, service};
use tokio::time::timeout;

/// Each state is one message that takes 10 s. The client allows 7 s of silence before a state, and 2.5 s later on.
#[tokio::test]
#[ignore = "long: processes"]
async fn long_messages_of_watches_arrive_through_a_slow_network() {
    let cluster = Cluster::start(1).await;
    let (writer, web, name) = (cluster.client(), service("web"), "large".parse::<KeyName>().unwrap());
    let value = Value::new(vec![7; 240_000]).unwrap();
    writer
        .keys(NamespaceName::default())
        .put(name.clone(), value)
        .await
        .unwrap();
    for port in 1..=30 {
        let mut parts = parts(port);
        parts.metadata = Metadata::parse([("filling", "x".repeat(8_000))]).unwrap();
        writer
            .register(&web, &id(&format!("web-{port}")), registration(parts))
            .await
            .unwrap();
    }
    let proxy = Proxy::start(cluster.member(1).addresses().client);
    proxy.set(Direction::ToClient, TrafficMode::Throttled { bytes_per_s: 24_000 });
    let clients = [(); 2].map(|()| {
        let builder = cluster.client_builder_through(0, |_| proxy.address());
        builder.progress_interval(Duration::from_secs(1)).build().unwrap()
    });

    let mut keys = clients[0].keys(NamespaceName::default()).watch(name.into());
    let mut instances = clients[1].watch(&web, Filter::default()).open();
    let state = timeout(SETTLED_WITHIN, keys.next()).await.expect("the key arrives");
    assert_eq!(state.unwrap().changes.len(), 1);
    let state = timeout(SETTLED_WITHIN, instances.next())
        .await
        .expect("the instances arrive");
    assert!(matches!(state, Ok(WatchEvent::Reset { instances, .. }) if instances.len() == 30));
}
