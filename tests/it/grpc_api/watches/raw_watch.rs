//! A watch stream at one member, without the SDK.

use std::sync::Arc;

use quorate_client::{Connector, TcpConnector};
use quorate_model::{Epoch, Filter, NamespaceName, Revision, ServiceKey, WatchScope, WatchTarget};
use quorate_proto::{
    cluster::{StatusRequest, WatchStatus, cluster_client::ClusterClient},
    registry::{self as pb, watch_response::Told},
    request::watch::{Open, ResumePoint, Subscribe, WatchMessage},
};
use quorate_tests::{Member, READY_WITHIN, service, watching::WatchStream};
use tokio::time::timeout;
use tonic::Status;

use super::watch_clients::client_address;
use crate::grpc_api::wire;

/// A watch stream.
pub(super) struct RawWatch {
    pub(super) stream: WatchStream,
}

/// A subscription target: the available instances of a service.
pub(super) fn service_target(name: &str) -> WatchTarget {
    WatchTarget {
        scope: WatchScope::Service(ServiceKey {
            namespace: NamespaceName::default(),
            service: service(name),
        }),
        filter: Filter::default(),
    }
}

/// A request for a subscription, which resumes from a revision if there is one.
pub(super) fn subscribe(id: u64, watched: WatchTarget, from: Option<(u64, u64)>) -> WatchMessage {
    WatchMessage::Subscribe(Subscribe {
        id: id.try_into().unwrap(),
        watched,
        from: from.map(|(epoch, revision)| ResumePoint {
            epoch: Some(Epoch::new(epoch)),
            revision: Revision::new(revision),
        }),
        loads: false,
        mirror: false,
    })
}

/// A member's statistics about its watchers.
pub(super) async fn watch_status(member: &Member) -> WatchStatus {
    let mut client = ClusterClient::new(wire::channel(member).await);
    let response = client.status(StatusRequest {}).await.unwrap().into_inner();
    response.watches.unwrap()
}

// === impl RawWatch ===

impl RawWatch {
    /// Opens a stream with these messages, and waits for the first response.
    pub(super) async fn open(member: &Member, first: Vec<WatchMessage>) -> Self {
        let connector: Arc<dyn Connector> = Arc::new(TcpConnector);
        let first = [WatchMessage::Open(Open::default())].into_iter().chain(first);
        let stream = WatchStream::open(&connector, &client_address(member), first)
            .await
            .unwrap();
        let mut watch = Self { stream };
        let (_, opened) = watch.next_update().await;
        assert!(matches!(opened, Told::Opened(_)), "{opened:?}");
        watch
    }

    /// The next update, with the id of its subscription.
    pub(super) async fn next_update(&mut self) -> (u64, Told) {
        let response = self.next_response().await.unwrap().expect("the stream is open");
        (response.subscription_id, response.told.unwrap())
    }

    /// The next response, or the end of the stream.
    pub(super) async fn next_response(&mut self) -> Result<Option<pb::WatchResponse>, Status> {
        let response = timeout(READY_WITHIN, self.stream.next()).await;
        response.expect("a response arrives in time")
    }

    /// The next update of a subscription, without progress markers.
    pub(super) async fn next_update_of(&mut self, id: u64) -> Told {
        loop {
            let (of, update) = self.next_update().await;
            if of == id && !matches!(update, Told::Progress(_)) {
                return update;
            }
        }
    }

    /// The next update of a subscription, which must be a reset in one part.
    pub(super) async fn next_reset(&mut self, id: u64) -> pb::Reset {
        let update = self.next_update_of(id).await;
        let Told::Reset(reset) = update else {
            panic!("not a reset: {update:?}");
        };
        reset
    }

    /// The ids of the instances in the next batch of a subscription.
    pub(super) async fn next_put_ids(&mut self, id: u64) -> Vec<String> {
        let Told::Batch(batch) = self.next_update_of(id).await else {
            panic!("not a batch");
        };
        let puts = batch.events.into_iter().map(|event| match event.change {
            Some(pb::event::Change::Put(instance)) => instance.id,
            other => panic!("not a put: {other:?}"),
        });
        puts.collect()
    }
}
