//! Watches the keys of a prefix in etcd, with one watch on each stream.
//!
//! etcd sends no initial state: a watcher receives all changes after the creation of its watch.

use http::uri::PathAndQuery;
use prost::Message;
use quorate_bench::{
    Error,
    adapter::{
        ChangeMarker, LeaseTarget as _, ReceiveWindow, ServerWork, SmallBufferCodec, WatchTarget, Watcher, Writer,
        connect, stream_error,
    },
};
use quorate_model::MemberAddress;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{IntoStreamingRequest as _, Status, Streaming, client::Grpc, transport::Channel};

use super::{Empty, EtcdCluster, PUT, PutRequest, RESPONSE_LEN_MAX};
use crate::targets::marker_of;

pub(crate) const WATCH: &str = "/etcdserverpb.Watch/Watch";
pub(crate) const DELETE: &str = "/etcdserverpb.KV/DeleteRange";

/// Value before its marker: as long as an address and a port.
const VALUE: &str = "10.0.0.1:80";

/// Watched keys of a cluster of etcd.
pub(crate) struct EtcdWatchTarget {
    endpoints: Vec<MemberAddress>,
    at: Vec<MemberAddress>,
    etcd: EtcdCluster,
    prefix: String,
    unrelated: String,
    keys: usize,
}

/// Changes one of the keys.
pub(crate) struct EtcdWriter {
    etcd: EtcdCluster,
    server: usize,
    key: String,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct WatchRequest {
    #[prost(message, optional, tag = "1")]
    pub(crate) create: Option<WatchCreateRequest>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct WatchCreateRequest {
    #[prost(string, tag = "1")]
    pub(crate) key: String,
    #[prost(string, tag = "2")]
    pub(crate) range_end: String,
    /// 0: the next revision.
    #[prost(uint64, tag = "3")]
    pub(crate) start_revision: u64,
    /// 0: chosen by the server.
    #[prost(uint64, tag = "7")]
    pub(crate) id: u64,
}

/// The fields of a response that the benchmark needs.
#[derive(Clone, PartialEq, Eq, Message)]
struct WatchResponse {
    #[prost(bool, tag = "3")]
    created: bool,
    #[prost(bool, tag = "4")]
    canceled: bool,
    #[prost(string, tag = "6")]
    cancel_reason: String,
    #[prost(message, repeated, tag = "11")]
    events: Vec<Event>,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct Event {
    #[prost(message, optional, tag = "2")]
    kv: Option<KeyValue>,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct KeyValue {
    #[prost(string, tag = "5")]
    value: String,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct DeleteRangeRequest {
    #[prost(string, tag = "1")]
    pub(crate) key: String,
    #[prost(string, tag = "2")]
    pub(crate) range_end: String,
}

/// An open stream.
struct WatchStream {
    responses: Streaming<WatchResponse>,
    /// Keeps the request side of the stream open.
    _requests: mpsc::UnboundedSender<WatchRequest>,
}

// === impl EtcdWatchTarget ===

impl EtcdWatchTarget {
    /// Watches `keys` keys of the cluster at `endpoints`, at the members at `at`.
    pub(crate) fn new(endpoints: &[MemberAddress], at: &[MemberAddress], keys: usize) -> Result<Self, Error> {
        // Concurrent runs do not receive each other's changes.
        let run = std::process::id();
        Ok(Self {
            endpoints: endpoints.to_vec(),
            at: at.to_vec(),
            etcd: EtcdCluster::new(endpoints).map_err(Error::Target)?,
            prefix: format!("bench-watch-{run}/"),
            unrelated: format!("bench-unrelated-{run}/"),
            keys,
        })
    }
}

impl WatchTarget for EtcdWatchTarget {
    type Connection = Channel;
    type Writer = EtcdWriter;

    async fn version(&self) -> Result<String, Error> {
        self.etcd.version().await
    }

    async fn prepare(&self) -> Result<(), Error> {
        for number in 0..self.keys {
            let key = format!("{}{number}", self.prefix);
            put(&self.etcd, 0, key, ChangeMarker::default())
                .await
                .map_err(Error::Target)?;
        }
        Ok(())
    }

    async fn clean_up(&self) {
        for prefix in [&self.prefix, &self.unrelated] {
            let request = DeleteRangeRequest {
                key: prefix.clone(),
                range_end: prefix_end(prefix),
            };
            let _ignored: Result<Empty, String> = self.etcd.call(0, DELETE, request).await;
        }
    }

    fn writer(&self) -> Result<EtcdWriter, Error> {
        Ok(EtcdWriter {
            etcd: EtcdCluster::new(&self.endpoints).map_err(Error::Target)?,
            server: 0,
            key: format!("{}0", self.prefix),
        })
    }

    async fn connect(&self, server: usize, window: ReceiveWindow) -> Result<Channel, Error> {
        connect(&self.at[server], window).await
    }

    async fn watch(&self, connection: Channel, watcher: &mut Watcher) -> Error {
        watch_prefix(connection, &self.prefix, watcher).await
    }

    async fn watch_without_reading(&self, connection: Channel) -> Result<Box<dyn Send>, Error> {
        let opened = WatchStream::open(connection, &self.prefix).await;
        let opened = opened.map_err(|status| stream_error(&status))?;
        Ok(Box::new(opened))
    }

    async fn change_unrelated(&self, caller: usize, number: u64) -> Result<(), String> {
        let marker = ChangeMarker {
            sequence: number,
            called_us: 0,
        };
        let server = caller % self.endpoints.len();
        put(&self.etcd, server, format!("{}{caller}", self.unrelated), marker).await
    }

    async fn work(&self) -> Result<Option<ServerWork>, Error> {
        Ok(None)
    }
}

// === impl EtcdWriter ===

impl Writer for EtcdWriter {
    async fn change(&mut self, marker: ChangeMarker) -> Result<(), String> {
        let written = put(&self.etcd, self.server, self.key.clone(), marker).await;
        if written.is_err() {
            // Use another server for the next change.
            self.server = (self.server + 1) % self.etcd.server_count();
        }
        written
    }
}

// === impl WatchStream ===

impl WatchStream {
    async fn open(connection: Channel, prefix: &str) -> Result<Self, Status> {
        let (sender, receiver) = mpsc::unbounded_channel();
        let create = WatchCreateRequest {
            key: prefix.to_owned(),
            range_end: prefix_end(prefix),
            ..WatchCreateRequest::default()
        };
        // The receiver is alive.
        let _sent = sender.send(WatchRequest { create: Some(create) });
        let mut grpc = Grpc::new(connection).max_decoding_message_size(RESPONSE_LEN_MAX);
        let ready = grpc.ready().await;
        ready.map_err(|error| Status::unavailable(error.to_string()))?;
        let requests = UnboundedReceiverStream::new(receiver).into_streaming_request();
        let path = PathAndQuery::from_static(WATCH);
        let codec = SmallBufferCodec::<WatchRequest, WatchResponse>::default();
        let opened = grpc.streaming(requests, path, codec).await?;
        Ok(Self {
            responses: opened.into_inner(),
            _requests: sender,
        })
    }

    /// Receives messages until the stream ends, and returns the reason.
    async fn receive(mut self, watcher: &mut Watcher) -> Error {
        loop {
            let message = match self.responses.message().await {
                Ok(Some(message)) => message,
                Ok(None) => return Error::Target("the server closed a watch stream".to_owned()),
                Err(status) => return stream_error(&status),
            };
            if message.canceled {
                return Error::Refused(format!("the server canceled a watch: {}", message.cancel_reason));
            }
            if message.created {
                watcher.record_state(ChangeMarker::default());
            }
            let values = message.events.iter().filter_map(|event| event.kv.as_ref());
            let markers = values.filter_map(|kv| marker_of(&kv.value));
            markers.for_each(|marker| watcher.record_change(marker));
        }
    }
}

/// Watches a prefix until the stream ends, and returns the reason.
pub(crate) async fn watch_prefix(connection: Channel, prefix: &str, watcher: &mut Watcher) -> Error {
    match WatchStream::open(connection, prefix).await {
        Ok(open) => open.receive(watcher).await,
        Err(status) => stream_error(&status),
    }
}

async fn put(etcd: &EtcdCluster, server: usize, key: String, marker: ChangeMarker) -> Result<(), String> {
    let request = PutRequest {
        key: key.into_bytes(),
        value: format!("{VALUE} {}", marker.text()).into_bytes(),
        lease: 0,
    };
    let Empty {} = etcd.call(server, PUT, request).await?;
    Ok(())
}

/// The first key after all keys with a prefix, which ends with a `/`.
pub(crate) fn prefix_end(prefix: &str) -> String {
    format!("{}0", prefix.trim_end_matches('/'))
}
