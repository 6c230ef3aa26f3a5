//! Watches a service of Quorate.

use std::{collections::BTreeMap, time::Duration};

use http::uri::PathAndQuery;
use prost::Message;
use quorate_client::{Client, Error as ClientError, RegisterOptions, Write};
use quorate_model::{InstanceId, InstancePatch, InstanceSpec, MemberAddress, Metadata, ServiceName};
use quorate_proto::{
    cluster::{StatusRequest, StatusResponse, cluster_client::ClusterClient},
    registry::{WatchRequest, watch_request},
};
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{
    IntoStreamingRequest as _, Status, Streaming,
    client::Grpc,
    transport::{Channel, Endpoint as Server},
};

use super::{super::watch_target, super::watch_target::SmallBufferCodec, RESPONSE_LEN_MAX, instance_spec, uri};
use crate::{
    Error,
    deliveries::{ChangeMarker, Watcher},
    targets::{ReceiveWindow, ServerWork, UNRELATED_CALLERS, WatchTarget, Writer},
};

const WATCH: &str = "/quorate.registry.v1.Watches/Watch";

/// Timeout of a status request.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

/// Metadata key of the marker.
const MARKER_KEY: &str = "mark";

/// Number of the instance that is changed.
const CHANGED_INSTANCE: usize = 0;

/// Id of the only subscription on each stream.
const SUBSCRIPTION: u64 = 1;

/// A watched service of a Quorate cluster.
pub(crate) struct QuorateWatchTarget {
    endpoints: Vec<MemberAddress>,
    at: Vec<MemberAddress>,
    client: Client,
    service: ServiceName,
    unrelated: ServiceName,
    instances: usize,
}

/// Changes the service.
pub(crate) struct QuorateWriter {
    client: Client,
    service: ServiceName,
}

/// The fields of a watch response that the benchmark needs. All others are skipped.
#[derive(Clone, PartialEq, Message)]
pub(super) struct WatchMessage {
    #[prost(message, optional, tag = "3")]
    reset: Option<Reset>,
    #[prost(message, optional, tag = "4")]
    batch: Option<Batch>,
    #[prost(message, optional, tag = "5")]
    progress: Option<Progress>,
    #[prost(message, optional, tag = "6")]
    ended: Option<Ended>,
}

#[derive(Clone, PartialEq, Message)]
struct Reset {
    #[prost(uint64, tag = "2")]
    revision: u64,
    #[prost(bool, tag = "4")]
    more: bool,
    #[prost(message, repeated, tag = "5")]
    instances: Vec<Instance>,
}

#[derive(Clone, PartialEq, Message)]
struct Batch {
    #[prost(message, repeated, tag = "4")]
    events: Vec<Event>,
}

#[derive(Clone, PartialEq, Message)]
struct Event {
    #[prost(message, optional, tag = "1")]
    put: Option<Instance>,
}

#[derive(Clone, PartialEq, Message)]
struct Instance {
    #[prost(message, repeated, tag = "9")]
    metadata: Vec<Entry>,
}

/// An entry of a map.
#[derive(Clone, PartialEq, Message)]
struct Entry {
    #[prost(string, tag = "2")]
    value: String,
}

#[derive(Clone, PartialEq, Message)]
struct Progress {
    #[prost(uint64, tag = "2")]
    revision: u64,
}

#[derive(Clone, PartialEq, Message)]
struct Ended {
    #[prost(string, tag = "1")]
    reason: String,
    #[prost(string, tag = "2")]
    message: String,
}

/// An open stream.
struct WatchStream {
    responses: Streaming<WatchMessage>,
    sender: mpsc::UnboundedSender<WatchRequest>,
}

// === impl QuorateWatchTarget ===

impl QuorateWatchTarget {
    /// Watches a service with `instances` instances of the cluster at `endpoints`, at the members at `at`.
    pub(crate) fn new(endpoints: &[MemberAddress], at: &[MemberAddress], instances: usize) -> Result<Self, Error> {
        // Concurrent runs do not receive each other's changes.
        let run = std::process::id();
        let name = |name: String| name.parse().expect("a valid name");
        Ok(Self {
            endpoints: endpoints.to_vec(),
            at: at.to_vec(),
            client: build_client(endpoints)?,
            service: name(format!("bench-watch-{run}")),
            unrelated: name(format!("bench-unrelated-{run}")),
            instances,
        })
    }

    async fn write(&self, writes: Vec<Write>) -> Result<(), Error> {
        let outcomes = self.client.write_batch(writes).await;
        let failed = outcomes.into_iter().find_map(Result::err);
        failed.map_or(Ok(()), |error| Err(from_client_error(&error)))
    }

    async fn status(&self, address: &MemberAddress) -> Result<StatusResponse, Error> {
        let failed = |problem: String| Error::Target(format!("{address} returned no status: {problem}"));
        let server = Server::from_shared(uri(address)).map_err(|error| failed(error.to_string()))?;
        let mut cluster = ClusterClient::new(server.connect_lazy());
        let response = timeout(STATUS_TIMEOUT, cluster.status(StatusRequest {})).await;
        response
            .map_err(|_| failed(format!("no response within {STATUS_TIMEOUT:?}")))?
            .map(tonic::Response::into_inner)
            .map_err(|status| failed(status.message().to_owned()))
    }

    /// The instances of both services.
    fn all_instances(&self) -> impl Iterator<Item = (&ServiceName, usize)> {
        let watched = (0..self.instances).map(|number| (&self.service, number));
        watched.chain((0..UNRELATED_CALLERS).map(|number| (&self.unrelated, number)))
    }

    async fn open(&self, connection: Channel) -> Result<WatchStream, Status> {
        let (sender, receiver) = mpsc::unbounded_channel();
        for request in [open(), subscribe(&self.service)] {
            // The receiver is alive.
            let _sent = sender.send(request);
        }
        let mut grpc = Grpc::new(connection).max_decoding_message_size(RESPONSE_LEN_MAX);
        let ready = grpc.ready().await;
        ready.map_err(|error| Status::unavailable(error.to_string()))?;
        let requests = UnboundedReceiverStream::new(receiver).into_streaming_request();
        let path = PathAndQuery::from_static(WATCH);
        let opened = grpc
            .streaming(
                requests,
                path,
                SmallBufferCodec::<WatchRequest, WatchMessage>::default(),
            )
            .await?;
        Ok(WatchStream {
            responses: opened.into_inner(),
            sender,
        })
    }
}

impl WatchTarget for QuorateWatchTarget {
    type Connection = Channel;
    type Writer = QuorateWriter;

    async fn version(&self) -> Result<String, Error> {
        Ok(self.status(&self.at[0]).await?.version)
    }

    async fn prepare(&self) -> Result<(), Error> {
        let register = |(service, number): (&ServiceName, usize)| {
            let mut parts = instance_spec(number).into_parts();
            // Only one instance has a marker. The others add to the size of the initial state.
            if number == CHANGED_INSTANCE {
                parts.metadata = metadata(ChangeMarker::default());
            }
            let spec = InstanceSpec::new(parts).expect("a small instance");
            Write::register(service.clone(), id(number), RegisterOptions::from(spec))
        };
        self.write(self.all_instances().map(register).collect()).await
    }

    async fn clean_up(&self) {
        let deregister =
            |(service, number): (&ServiceName, usize)| Write::deregister(service.clone(), id(number), None);
        let _ignored = self.write(self.all_instances().map(deregister).collect()).await;
    }

    fn writer(&self) -> Result<QuorateWriter, Error> {
        Ok(QuorateWriter {
            client: build_client(&self.endpoints)?,
            service: self.service.clone(),
        })
    }

    async fn connect(&self, server: usize, window: ReceiveWindow) -> Result<Channel, Error> {
        watch_target::connect(&self.at[server], window).await
    }

    async fn watch(&self, connection: Channel, watcher: &mut Watcher) -> Error {
        match self.open(connection).await {
            Ok(open) => open.receive(watcher).await,
            Err(status) => watch_target::stream_error(&status),
        }
    }

    async fn watch_without_reading(&self, connection: Channel) -> Result<Box<dyn Send>, Error> {
        let opened = self.open(connection).await;
        let opened = opened.map_err(|status| watch_target::stream_error(&status))?;
        Ok(Box::new(opened))
    }

    async fn change_unrelated(&self, caller: usize, number: u64) -> Result<(), String> {
        let marker = ChangeMarker {
            sequence: number,
            called_us: 0,
        };
        change(&self.client, &self.unrelated, id(caller), marker).await
    }

    async fn work(&self) -> Result<Option<ServerWork>, Error> {
        let mut work = ServerWork::default();
        for address in &self.at {
            let Some(watches) = self.status(address).await?.watches else {
                return Ok(None);
            };
            work.encodes += watches.encodes;
            work.evaluations += watches.evaluations;
            work.wakes += watches.wakes;
        }
        Ok(Some(work))
    }
}

// === impl QuorateWriter ===

impl Writer for QuorateWriter {
    async fn change(&mut self, marker: ChangeMarker) -> Result<(), String> {
        change(&self.client, &self.service, id(CHANGED_INSTANCE), marker).await
    }
}

// === impl WatchStream ===

impl WatchStream {
    /// Receives and acknowledges messages until the stream ends, and returns the reason.
    async fn receive(mut self, watcher: &mut Watcher) -> Error {
        let mut marker = ChangeMarker::default();
        loop {
            let message = match self.responses.message().await {
                Ok(Some(message)) => message,
                Ok(None) => return Error::Target("the server closed a watch stream".to_owned()),
                Err(status) => return watch_target::stream_error(&status),
            };
            if let Some(batch) = message.batch {
                let markers = batch.events.iter().filter_map(|event| event.put.as_ref()?.marker());
                markers.for_each(|marker| watcher.record_change(marker));
            } else if let Some(reset) = message.reset {
                marker = reset.instances.iter().find_map(Instance::marker).unwrap_or(marker);
                if !reset.more {
                    watcher.record_state(marker);
                    self.acknowledge(reset.revision);
                }
            } else if let Some(progress) = message.progress {
                self.acknowledge(progress.revision);
            } else if let Some(Ended { reason, message }) = message.ended {
                return Error::Refused(format!("the server ended a subscription: {message} ({reason})"));
            }
        }
    }

    fn acknowledge(&self, revision: u64) {
        let acknowledge = watch_request::Request::Acknowledge(watch_request::Acknowledge {
            subscription_id: SUBSCRIPTION,
            revision,
        });
        // If the stream is closed, its responses end as well.
        let _closed = self.sender.send(request(acknowledge));
    }
}

// === impl Instance ===

impl Instance {
    fn marker(&self) -> Option<ChangeMarker> {
        self.metadata.iter().find_map(|entry| ChangeMarker::parse(&entry.value))
    }
}

fn request(request: watch_request::Request) -> WatchRequest {
    WatchRequest { request: Some(request) }
}

fn open() -> WatchRequest {
    request(watch_request::Request::Open(watch_request::Open {
        client_id: "bench".to_owned(),
        session_id: 0,
        progress_interval_ms: 0,
    }))
}

fn subscribe(service: &ServiceName) -> WatchRequest {
    request(watch_request::Request::Subscribe(watch_request::Subscribe {
        subscription_id: SUBSCRIPTION,
        scope: Some(watch_request::subscribe::Scope::Service(service.to_string())),
        ..watch_request::Subscribe::default()
    }))
}

async fn change(client: &Client, service: &ServiceName, id: InstanceId, marker: ChangeMarker) -> Result<(), String> {
    let patch = InstancePatch {
        metadata: Some(metadata(marker)),
        ..InstancePatch::default()
    };
    let changed = client.update(service, &id, None, patch).await;
    changed.map(drop).map_err(|error| error.to_string())
}

fn metadata(marker: ChangeMarker) -> Metadata {
    let entry = (
        MARKER_KEY.parse().expect("a valid key"),
        marker.text().parse().expect("a short value"),
    );
    Metadata::try_from(BTreeMap::from([entry])).expect("a small instance")
}

fn id(number: usize) -> InstanceId {
    number.to_string().parse().expect("a valid name")
}

pub(super) fn build_client(endpoints: &[MemberAddress]) -> Result<Client, Error> {
    let client = Client::builder().endpoints(endpoints.iter().cloned()).build();
    client.map_err(|error| from_client_error(&error))
}

fn from_client_error(error: &ClientError) -> Error {
    let is_transient = matches!(
        error,
        ClientError::Unavailable { .. } | ClientError::Deadline { .. } | ClientError::OutcomeUnknown { .. }
    );
    let kind = if is_transient { Error::Target } else { Error::Refused };
    kind(error.to_string())
}

#[cfg(test)]
mod tests;
