//! Interface of the products that can be watched, and functions that the adapters share.

use std::{marker::PhantomData, time::Duration};

use prost::Message;
use quorate_model::MemberAddress;
use tonic::{
    Code, Status,
    codec::{BufferSettings, Codec},
    transport::{Channel, Endpoint},
};
use tonic_prost::ProstCodec;

use super::uri;
use crate::{
    Error,
    deliveries::{ChangeMarker, Watcher},
};

/// Concurrent callers that change unwatched data.
pub(crate) const UNRELATED_CALLERS: usize = 64;

/// Timeout of a connection attempt.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// HTTP/2 windows of a stream and of a connection that are read, in bytes.
const LARGE_WINDOWS: (u32, u32) = (64 << 10, 8 << 20);

/// HTTP/2 windows of a stream and of a connection that are never read: a few changes, and the minimum for a connection.
const SMALL_WINDOWS: (u32, u32) = (1 << 10, (1 << 16) - 1);

/// Message buffer of each stream, in bytes. Small, because there are thousands of streams.
const BUFFER_LEN: usize = 256;

/// A cluster with watched data.
pub trait WatchTarget: Send + Sync + 'static {
    /// A connection to a server, shared by many streams.
    type Connection: Clone + Send + Sync + 'static;
    /// Changes the watched data.
    type Writer: Writer;

    /// Version of the product.
    fn version(&self) -> impl Future<Output = Result<String, Error>> + Send;

    /// Writes the watched data with the first marker.
    fn prepare(&self) -> impl Future<Output = Result<(), Error>> + Send;

    /// Removes the data. Errors are ignored.
    fn clean_up(&self) -> impl Future<Output = ()> + Send;

    /// Creates a writer for the current runtime.
    fn writer(&self) -> Result<Self::Writer, Error>;

    /// Connects to one of the watched servers.
    fn connect(
        &self,
        server: usize,
        window: ReceiveWindow,
    ) -> impl Future<Output = Result<Self::Connection, Error>> + Send;

    /// Watches until the stream ends, and returns the reason.
    fn watch(&self, connection: Self::Connection, watcher: &mut Watcher) -> impl Future<Output = Error> + Send;

    /// Opens a watch and never reads from it. The watch ends when the result is dropped.
    fn watch_without_reading(
        &self,
        connection: Self::Connection,
    ) -> impl Future<Output = Result<Box<dyn Send>, Error>> + Send;

    /// Changes unwatched data. `caller` is a number below 64.
    fn change_unrelated(&self, caller: usize, number: u64) -> impl Future<Output = Result<(), String>> + Send;

    /// Total work of the watched servers for their watchers; none if they do not report it.
    fn work(&self) -> impl Future<Output = Result<Option<ServerWork>, Error>> + Send;
}

/// Changes the watched data.
pub trait Writer {
    /// Replaces the marker. Returns when the write is acknowledged.
    fn change(&mut self, marker: ChangeMarker) -> impl Future<Output = Result<(), String>>;
}

/// Size of the HTTP/2 receive windows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReceiveWindow {
    /// For streams that are read.
    Large,
    /// For streams that are never read, so that little data is buffered for them.
    Small,
}

/// Work that servers have done for watchers since they were started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ServerWork {
    /// Encoded changes.
    pub encodes: u64,
    /// Evaluations of a filter for a change.
    pub evaluations: u64,
    /// Sessions woken by a change.
    pub wakes: u64,
}

// === impl ServerWork ===

impl ServerWork {
    /// Work since `before`.
    pub(crate) fn since(self, before: Self) -> Self {
        Self {
            encodes: self.encodes.saturating_sub(before.encodes),
            evaluations: self.evaluations.saturating_sub(before.evaluations),
            wakes: self.wakes.saturating_sub(before.wakes),
        }
    }
}

/// A codec with small buffers, for thousands of streams.
pub struct SmallBufferCodec<Request, Response>(PhantomData<(Request, Response)>);

impl<Request, Response> Default for SmallBufferCodec<Request, Response> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<Request: Message + 'static, Response: Message + Default + 'static> Codec for SmallBufferCodec<Request, Response> {
    type Encode = Request;
    type Decode = Response;
    type Encoder = <ProstCodec<Request, Response> as Codec>::Encoder;
    type Decoder = <ProstCodec<Request, Response> as Codec>::Decoder;

    fn encoder(&mut self) -> Self::Encoder {
        ProstCodec::<Request, Response>::raw_encoder(BufferSettings::new(BUFFER_LEN, BUFFER_LEN))
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstCodec::<Request, Response>::raw_decoder(BufferSettings::new(BUFFER_LEN, BUFFER_LEN))
    }
}

/// Opens a separate connection.
pub async fn connect(address: &MemberAddress, window: ReceiveWindow) -> Result<Channel, Error> {
    let (stream, connection) = match window {
        ReceiveWindow::Large => LARGE_WINDOWS,
        ReceiveWindow::Small => SMALL_WINDOWS,
    };
    let unreachable = |error: tonic::transport::Error| {
        // The message of the error itself contains no cause.
        let cause = std::error::Error::source(&error).map_or_else(|| error.to_string(), ToString::to_string);
        Error::Target(format!("{address} cannot be reached: {cause}"))
    };
    let server = Endpoint::from_shared(uri(address)).map_err(unreachable)?;
    let server = server
        .connect_timeout(CONNECT_TIMEOUT)
        .initial_stream_window_size(stream)
        .initial_connection_window_size(connection);
    server.connect().await.map_err(unreachable)
}

/// Converts the final status of a watch stream.
pub fn stream_error(status: &Status) -> Error {
    let code = status.code();
    let message = status.message();
    let is_transient = [
        Code::Unavailable,
        Code::DeadlineExceeded,
        Code::Cancelled,
        Code::Unknown,
        Code::Internal,
    ];
    if code == Code::Unimplemented {
        return Error::Refused(format!(
            "the server does not support watches; upgrade it. It returned: {message:?}"
        ));
    }
    if is_transient.contains(&code) {
        return Error::Target(format!("a watch stream failed: {message}"));
    }
    Error::Refused(format!("the server rejected a watch: {message} ({code:?})"))
}
