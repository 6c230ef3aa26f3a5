//! Mock watches, controlled by the test.

use std::sync::Arc;

use parking_lot::Mutex;
use quorate_model::{
    Availability, Endpoint, Generation, Instance, InstanceKey, InstanceParts, InstanceSpec, MemberAddress,
    NamespaceName, ResolvedInstance, Revision, SpecParts,
};
use quorate_proto::{
    registry::{
        self as pb, event,
        watch_request::Request as ClientMessage,
        watch_response::{Ended, Opened, Told},
        watches_server::Watches,
    },
    status::Reason,
};
use tokio::{
    sync::{mpsc, watch},
    task::{AbortHandle, JoinSet},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::{MockMember, until};

/// The epoch of all messages created here.
pub(crate) const EPOCH: u64 = 3;

/// The watches of a mock member.
#[derive(Default)]
pub(crate) struct MockWatches {
    /// The reason for which it rejects streams, if it does.
    pub(crate) refuses: Mutex<Option<Reason>>,
    /// The messages received on each stream.
    pub(crate) received: watch::Sender<Vec<Vec<ClientMessage>>>,
    /// For each stream, whether it was closed in order. `None` while it is open.
    pub(crate) ended: watch::Sender<Vec<Option<bool>>>,
    streams: Mutex<Vec<Stream>>,
    tasks: Mutex<JoinSet<()>>,
}

/// A stream of a client.
struct Stream {
    responses: Option<mpsc::Sender<Result<pb::WatchResponse, Status>>>,
    listening: AbortHandle,
}

// === impl MockWatches ===

impl MockWatches {
    /// Sends a message on the last stream.
    pub(crate) async fn send(&self, subscription_id: u64, message: impl Into<Option<Told>>) {
        let responses = self.streams.lock().last().unwrap().responses.clone();
        let message = pb::WatchResponse {
            subscription_id,
            told: message.into(),
        };
        // Fails if the client has disconnected.
        let _ = responses
            .expect("the last stream is still open")
            .send(Ok(message))
            .await;
    }

    /// Ends the last stream, with an error if there is a reason.
    pub(crate) async fn close_stream(&self, reason: Option<Reason>) {
        self.close_stream_with(reason.map(|reason| reason.status("no"))).await;
    }

    pub(crate) async fn close_stream_with(&self, status: Option<Status>) {
        let responses = {
            let mut streams = self.streams.lock();
            let stream = streams.last_mut().unwrap();
            stream.listening.abort();
            stream.responses.take().unwrap()
        };
        if let Some(status) = status {
            let _ = responses.send(Err(status)).await;
        }
    }

    /// Waits for a condition on the received messages.
    pub(crate) async fn until(
        &self,
        condition: impl FnMut(&Vec<Vec<ClientMessage>>) -> bool,
    ) -> Vec<Vec<ClientMessage>> {
        until(&self.received, condition).await
    }

    /// Waits for this number of streams, and of messages on the last one. Returns the messages of the last stream.
    pub(crate) async fn wait_for_messages(&self, streams: usize, messages: usize) -> Vec<ClientMessage> {
        let enough =
            |received: &Vec<Vec<ClientMessage>>| received.len() == streams && received[streams - 1].len() >= messages;
        self.until(enough).await.pop().unwrap()
    }
}

#[tonic::async_trait]
impl Watches for MockMember {
    type WatchStream = ReceiverStream<Result<pb::WatchResponse, Status>>;

    async fn watch(
        &self,
        request: Request<Streaming<pb::WatchRequest>>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let watches = Arc::clone(&self.watches);
        if let Some(reason) = *watches.refuses.lock() {
            return Err(reason.status("no"));
        }
        let (responses, stream) = mpsc::channel(1_024);
        let opened = Opened {
            header: Some(self.header.lock().clone()),
        };
        responses.try_send(Ok(stream_message(Told::Opened(opened)))).unwrap();
        watches.received.send_modify(|received| received.push(Vec::new()));
        watches.ended.send_modify(|ended| ended.push(None));
        let number = watches.received.borrow().len() - 1;
        let (listener, mut messages) = (Arc::clone(&watches), request.into_inner());
        let listening = watches.tasks.lock().spawn(async move {
            let is_orderly = loop {
                match messages.message().await {
                    Ok(Some(message)) => {
                        let request = message.request.unwrap();
                        listener.received.send_modify(|received| received[number].push(request));
                    }
                    Ok(None) => break true,
                    Err(_) => break false,
                }
            };
            if let Some(stream) = listener.streams.lock().get_mut(number) {
                stream.responses = None;
            }
            listener.ended.send_modify(|ended| ended[number] = Some(is_orderly));
        });
        watches.streams.lock().push(Stream {
            responses: Some(responses),
            listening,
        });
        Ok(Response::new(ReceiverStream::new(stream)))
    }
}

fn stream_message(message: Told) -> pb::WatchResponse {
    pb::WatchResponse {
        subscription_id: 0,
        told: Some(message),
    }
}

/// Creates a reset in the epoch [`EPOCH`].
pub(crate) fn reset(revision: u64, instances: &[ResolvedInstance]) -> pb::Reset {
    pb::Reset {
        epoch: EPOCH,
        revision,
        reason: pb::ResetReason::New.into(),
        more: false,
        instances: instances.iter().map(pb::Instance::from).collect(),
    }
}

pub(crate) fn batch(revision: u64, changes: Vec<event::Change>) -> pb::Batch {
    let events = changes.into_iter().map(|change| pb::Event { change: Some(change) });
    pb::Batch {
        epoch: EPOCH,
        revision,
        more: false,
        events: events.collect(),
    }
}

pub(crate) fn put(instance: &ResolvedInstance) -> event::Change {
    event::Change::Put(instance.into())
}

pub(crate) fn deleted(instance: &ResolvedInstance) -> event::Change {
    let key = instance.key();
    event::Change::Deleted(event::Deleted {
        namespace: key.namespace.to_string(),
        service: key.service.to_string(),
        id: key.id.to_string(),
    })
}

pub(crate) fn progress(revision: u64, staleness_ms: Option<u64>) -> Told {
    Told::Progress(pb::Progress {
        epoch: EPOCH,
        revision,
        staleness_ms,
    })
}

pub(crate) fn ended(reason: &str) -> Told {
    Told::Ended(Ended {
        reason: reason.to_owned(),
        message: "no".to_owned(),
    })
}

pub(crate) fn loads(instance: &ResolvedInstance, load: Option<u32>) -> Told {
    let key = instance.key();
    let load = pb::loads::Load {
        namespace: key.namespace.to_string(),
        service: key.service.to_string(),
        id: key.id.to_string(),
        load,
    };
    Told::Loads(pb::Loads { loads: vec![load] })
}

/// Returns an instance of the service "s".
pub(crate) fn instance(id: &str) -> ResolvedInstance {
    instance_with(id, 1, super::registration().spec)
}

/// Returns the same instance after a new registration.
pub(crate) fn restarted_instance(id: &str) -> ResolvedInstance {
    instance_with(id, 2, super::registration().spec)
}

/// Returns an instance with this address.
pub(crate) fn instance_at(id: &str, address: &MemberAddress) -> ResolvedInstance {
    let endpoint = Endpoint {
        address: address.host().clone(),
        port: address.port(),
        protocol: None,
    };
    instance_with(id, 1, InstanceSpec::new(SpecParts::new(endpoint.into())).unwrap())
}

fn instance_with(id: &str, generation: u64, spec: InstanceSpec) -> ResolvedInstance {
    ResolvedInstance::without_overrides(Instance::new(InstanceParts {
        key: InstanceKey {
            namespace: NamespaceName::default(),
            service: "s".parse().unwrap(),
            id: id.parse().unwrap(),
        },
        spec,
        availability: Availability::Enabled,
        create_revision: Revision::new(1),
        modify_revision: Revision::new(1),
        generation: Generation::new(generation),
        registered_at_ms: 0,
        lease: None,
        lapse: None,
        drains_until: None,
        checks: Box::default(),
    }))
}

/// Summarizes each message.
pub(crate) fn describe(messages: &[ClientMessage]) -> Vec<String> {
    let summary = |message: &ClientMessage| match message {
        ClientMessage::Open(open) => format!("open {}", open.progress_interval_ms),
        ClientMessage::Subscribe(subscribe) => {
            let from = subscribe
                .from
                .map(|from| format!(" from {}/{}", from.epoch, from.revision));
            format!("subscribe {}{}", subscribe.subscription_id, from.unwrap_or_default())
        }
        ClientMessage::Unsubscribe(unsubscribe) => format!("unsubscribe {}", unsubscribe.subscription_id),
        ClientMessage::Acknowledge(acknowledge) => {
            format!("acknowledge {} {}", acknowledge.subscription_id, acknowledge.revision)
        }
        ClientMessage::AskProgress(ask) => format!("ask {}", ask.subscription_id),
    };
    messages.iter().map(summary).collect()
}
