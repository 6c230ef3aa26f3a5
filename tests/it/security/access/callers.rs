//! Requests that concern objects of several callers.

use quorate_proto::registry as reg;
use quorate_tests::Cluster;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::setup::{SERVICE, caller, enforce, register, registration};
use crate::grpc_api::wire::Api;

/// The service of another caller.
const OTHER: &str = "orders";

/// The ids of the instances of a service, as the administrator sees them.
async fn instances(admin: &Api, service: &str) -> Vec<String> {
    let request = reg::ListInstancesRequest {
        service: service.to_owned(),
        ..reg::ListInstancesRequest::default()
    };
    let listed: reg::ListInstancesResponse = admin.ask("registry.v1.Registry/ListInstances", &request).await.unwrap();
    listed.instances.into_iter().map(|instance| instance.id).collect()
}

#[tokio::test]
#[ignore = "long: processes"]
async fn batch_applies_exactly_the_permitted_items() {
    let cluster = Cluster::start(1).await;
    let admin = enforce(&cluster).await;
    let owner = caller(&admin, "owner", &["register default/payments"]).await;
    let item = |service, id| reg::write_batch_request::Item {
        write: Some(reg::write_batch_request::item::Write::Register(registration(
            service, id, 0,
        ))),
    };
    let request = reg::WriteBatchRequest {
        items: vec![item(SERVICE, "one"), item(OTHER, "two"), item(SERVICE, "three")],
        key: None,
        atomic: false,
    };
    let written: reg::WriteBatchResponse = owner.ask("registry.v1.Registry/WriteBatch", &request).await.unwrap();
    let outcomes = written.outcomes.into_iter().map(|outcome| match outcome.outcome {
        Some(reg::write_batch_response::item_outcome::Outcome::Failed(failed)) => failed.reason,
        Some(reg::write_batch_response::item_outcome::Outcome::Done(_)) => "done".to_owned(),
        None => "none".to_owned(),
    });
    assert_eq!(outcomes.collect::<Vec<_>>(), ["done", "PERMISSION_DENIED", "done"]);
    assert_eq!(instances(&admin, SERVICE).await, ["one", "three"]);
    assert_eq!(instances(&admin, OTHER).await, [""; 0]);
}

/// A subscription to one service, or to all services of the namespace.
fn subscribe(subscription_id: u64, service: Option<&str>) -> reg::WatchRequest {
    use reg::watch_request::{
        Request, Subscribe,
        subscribe::{All, Scope},
    };
    let scope = service.map_or(Scope::All(All {}), |service| Scope::Service(service.to_owned()));
    reg::WatchRequest {
        request: Some(Request::Subscribe(Subscribe {
            subscription_id,
            scope: Some(scope),
            ..Subscribe::default()
        })),
    }
}

/// The next message that is no progress marker: the ids of instances, or the reason of the end.
async fn next(responses: &mut tonic::Streaming<reg::WatchResponse>) -> (u64, Result<Vec<String>, String>) {
    use reg::{event::Change, watch_response::Told};
    loop {
        let response = responses
            .message()
            .await
            .expect("the stream is open")
            .expect("it has not ended");
        let result = match response.told {
            Some(Told::Reset(reset)) => Ok(reset.instances.into_iter().map(|instance| instance.id).collect()),
            Some(Told::Batch(batch)) => {
                let changed = batch.events.into_iter().filter_map(|event| match event.change {
                    Some(Change::Put(instance)) => Some(instance.id),
                    _ => None,
                });
                Ok(changed.collect())
            }
            Some(Told::Ended(ended)) => Err(ended.reason),
            _ => continue,
        };
        return (response.subscription_id, result);
    }
}

#[tokio::test]
#[ignore = "long: processes"]
async fn subscription_added_to_an_open_stream_needs_its_own_permission() {
    let cluster = Cluster::start(1).await;
    let admin = enforce(&cluster).await;
    for (service, id) in [(SERVICE, "one"), (OTHER, "two")] {
        register(&admin, &registration(service, id, 0)).await.unwrap();
    }
    let reader = caller(&admin, "reader", &["read default/payments"]).await;
    let (sender, requests) = mpsc::channel(8);
    let mut responses = reader.watch(ReceiverStream::new(requests)).await;

    sender.send(subscribe(1, Some(SERVICE))).await.unwrap();
    assert_eq!(next(&mut responses).await, (1, Ok(vec!["one".to_owned()])));
    sender.send(subscribe(2, Some(OTHER))).await.unwrap();
    assert_eq!(next(&mut responses).await, (2, Err("PERMISSION_DENIED".to_owned())));
    // A subscription to everything contains only the permitted services, also later.
    sender.send(subscribe(3, None)).await.unwrap();
    assert_eq!(next(&mut responses).await, (3, Ok(vec!["one".to_owned()])));
    for (service, id) in [(OTHER, "hidden"), (SERVICE, "shown")] {
        register(&admin, &registration(service, id, 0)).await.unwrap();
    }
    let mut shown = [next(&mut responses).await, next(&mut responses).await];
    shown.sort();
    assert_eq!(shown, [1, 3].map(|id| (id, Ok(vec!["shown".to_owned()]))));
}
