//! Watches a prefix with one key, with one watch on each stream.

use std::convert::Infallible;

use http::uri::PathAndQuery;
use prost::Message;
use quorate_bench::{
    Error,
    adapter::{
        ChangeMarker, ReceiveWindow, ServerWork, SmallBufferCodec, WatchTarget, Watcher, Writer, connect, stream_error,
    },
};
use quorate_model::MemberAddress;
use quorate_proto::registry::{
    self as pb,
    watch_keys_request::{Request, Start},
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{IntoStreamingRequest as _, Status, client::Grpc, transport::Channel};

use super::{KeyStore, Product, VALUE_LEN};
use crate::{
    Peer,
    targets::{channels, etcd, marker_of},
};

const WATCH: &str = "/quorate.registry.v1.Keys/WatchKeys";

/// A watched key. The stages use neither frozen watchers nor unrelated changes.
pub(crate) struct KeyWatchTarget {
    peer: Peer,
    store: KeyStore,
    at: Vec<MemberAddress>,
}

/// Changes the key.
pub(crate) struct KeyWriter(KeyStore);

/// The fields of a watch response of Quorate that the benchmark needs, as for etcd.
#[derive(Clone, PartialEq, Eq, Message)]
struct WatchMessage {
    #[prost(message, optional, tag = "12")]
    reset: Option<Part>,
    #[prost(message, optional, tag = "13")]
    batch: Option<Part>,
    #[prost(message, optional, tag = "14")]
    progress: Option<Progress>,
}

/// With one small key, each revision has a single part.
#[derive(Clone, PartialEq, Eq, Message)]
struct Part {
    #[prost(uint64, tag = "2")]
    revision: u64,
    #[prost(message, repeated, tag = "5")]
    entries: Vec<Entry>,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct Entry {
    #[prost(string, tag = "2")]
    value: String,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct Progress {
    #[prost(uint64, tag = "2")]
    revision: u64,
}

// === impl KeyWatchTarget ===

impl KeyWatchTarget {
    /// Watches a key of the cluster at `endpoints`, at the members at `at`.
    pub(crate) fn new(peer: Peer, endpoints: &[MemberAddress], at: &[MemberAddress]) -> Result<Self, Error> {
        Ok(Self {
            peer,
            store: open_store(peer, endpoints)?,
            at: at.to_vec(),
        })
    }

    /// Receives and acknowledges the messages of Quorate until the stream fails.
    async fn watch_quorate(&self, connection: Channel, watcher: &mut Watcher) -> Result<Infallible, Status> {
        let (sender, receiver) = mpsc::unbounded_channel();
        // If the stream is closed, its responses end as well.
        let send = |request| drop(sender.send(pb::WatchKeysRequest { request: Some(request) }));
        send(Request::Start(Start {
            prefix: Some(self.store.prefix.clone()),
            ..Start::default()
        }));
        let mut grpc = Grpc::new(connection);
        let ready = grpc.ready().await;
        ready.map_err(|error| Status::unavailable(error.to_string()))?;
        let requests = UnboundedReceiverStream::new(receiver).into_streaming_request();
        let codec = SmallBufferCodec::<pb::WatchKeysRequest, WatchMessage>::default();
        let opened = grpc.streaming(requests, PathAndQuery::from_static(WATCH), codec).await;
        let mut responses = opened?.into_inner();
        while let Some(message) = responses.message().await? {
            if let Some(batch) = message.batch {
                batch.markers().for_each(|marker| watcher.record_change(marker));
            } else if let Some(reset) = message.reset {
                watcher.record_state(reset.markers().next().unwrap_or_default());
                send(Request::Acknowledge(reset.revision));
            } else if let Some(progress) = message.progress {
                send(Request::Acknowledge(progress.revision));
            }
        }
        Err(Status::unavailable("the server closed the stream"))
    }
}

impl WatchTarget for KeyWatchTarget {
    type Connection = Channel;
    type Writer = KeyWriter;

    async fn version(&self) -> Result<String, Error> {
        self.store.version().await
    }

    async fn prepare(&self) -> Result<(), Error> {
        change(&self.store, ChangeMarker::default())
            .await
            .map_err(Error::Target)
    }

    async fn clean_up(&self) {
        self.store.clear().await;
    }

    fn writer(&self) -> Result<KeyWriter, Error> {
        Ok(KeyWriter(KeyStore {
            prefix: self.store.prefix.clone(),
            ..open_store(self.peer, &self.store.endpoints)?
        }))
    }

    async fn connect(&self, server: usize, window: ReceiveWindow) -> Result<Channel, Error> {
        connect(&self.at[server], window).await
    }

    async fn watch(&self, connection: Channel, watcher: &mut Watcher) -> Error {
        match self.store.product {
            Product::Quorate => {
                let Err(status) = self.watch_quorate(connection, watcher).await;
                stream_error(&status)
            }
            Product::Etcd => etcd::watch_prefix(connection, &self.store.prefix, watcher).await,
        }
    }

    async fn watch_without_reading(&self, _connection: Channel) -> Result<Box<dyn Send>, Error> {
        Err(self.peer.unsupported())
    }

    async fn change_unrelated(&self, _caller: usize, _number: u64) -> Result<(), String> {
        Err(self.peer.unsupported().to_string())
    }

    async fn work(&self) -> Result<Option<ServerWork>, Error> {
        Ok(None)
    }
}

// === impl KeyWriter ===

impl Writer for KeyWriter {
    async fn change(&mut self, marker: ChangeMarker) -> Result<(), String> {
        change(&self.0, marker).await
    }
}

// === impl Part ===

impl Part {
    fn markers(&self) -> impl Iterator<Item = ChangeMarker> {
        self.entries.iter().filter_map(|entry| marker_of(&entry.value))
    }
}

/// Opens one connection to each member.
fn open_store(peer: Peer, endpoints: &[MemberAddress]) -> Result<KeyStore, Error> {
    KeyStore::new(peer, endpoints, channels(endpoints).map_err(Error::Target)?)
}

async fn change(store: &KeyStore, marker: ChangeMarker) -> Result<(), String> {
    let value = format!("{:x>VALUE_LEN$}", format!(" {}", marker.text()));
    store.put(marker.sequence, store.key(0), value.into_bytes()).await
}
