//! An HTTP/2 connection of the careless team, which has many requests at a time.

use std::{
    convert::Infallible,
    future::pending,
    net::{Shutdown, SocketAddr},
    ops::Range,
};

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, future::BoxFuture, stream};
use http_body_util::{BodyExt as _, Full, StreamBody, combinators::UnsyncBoxBody};
use hyper::{
    body::{Frame, Incoming},
    client::conn::http2,
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use quorate_tests::SETTLED_WITHIN;
use serde_json::Value;
use tokio::{
    io::copy_bidirectional,
    net::{TcpSocket, TcpStream},
    sync::oneshot,
    task::JoinSet,
    time::timeout,
};

/// The last byte of the usual loopback address of the team.
const HOST: u8 = 66;

/// The requests in flight, which share the syncs of the log.
const CONCURRENT: usize = 64;

/// The rest of an unread response stays at the member.
const STREAM_WINDOW: u32 = 16 << 10;

/// More than the streams of a kind, so that unread streams do not block the connection.
const WINDOWS_PER_CONNECTION: u32 = 320;

pub(super) type Body = UnsyncBoxBody<Bytes, Infallible>;

/// A request that was sent. It stays open until this is dropped.
pub(super) type Pending = BoxFuture<'static, hyper::Result<http::Response<Incoming>>>;

/// The method with the path, and the body.
pub(super) type Request = (String, Value);

pub(super) struct Connection {
    sender: http2::SendRequest<Body>,
    token: String,
    socket: std::net::TcpStream,
    tasks: JoinSet<hyper::Result<()>>,
}

/// Connects from another address than the neighbour, because connections are counted by address.
pub(super) async fn connect(address: SocketAddr) -> TcpStream {
    connect_from(HOST, address).await
}

async fn connect_from(host: u8, address: SocketAddr) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, host], 0).into()).unwrap();
    socket.connect(address).await.unwrap()
}

pub(super) fn complete(text: impl Into<Bytes>) -> Body {
    Body::new(Full::new(text.into()))
}

/// A body that never ends.
pub(super) fn stalled(beginning: Option<Bytes>) -> Body {
    let frames = stream::iter(beginning.map(Frame::data).map(Ok::<_, Infallible>));
    Body::new(StreamBody::new(frames.chain(stream::pending())))
}

// === impl Connection ===

impl Connection {
    pub(super) async fn open(address: SocketAddr, token: &str) -> Self {
        Self::open_from(HOST, address, token).await
    }

    pub(super) async fn open_from(host: u8, address: SocketAddr, token: &str) -> Self {
        Self::start(connect_from(host, address).await, STREAM_WINDOW, token).await
    }

    /// A connection that accepts no byte of a response body.
    pub(super) async fn open_without_window(address: SocketAddr, token: &str) -> Self {
        Self::start(connect(address).await, 0, token).await
    }

    /// A connection with large windows, like those of gRPC libraries. After a message to the sender, the connection reads
    /// nothing from its socket, like a stopped process.
    pub(super) async fn open_freezable(address: SocketAddr, token: &str) -> (Self, oneshot::Sender<()>) {
        let relay = TcpSocket::new_v4().unwrap();
        relay.bind((address.ip(), 0).into()).unwrap();
        let listener = relay.listen(1).unwrap();
        let socket = connect(listener.local_addr().unwrap()).await;
        let (mut near, mut far) = (listener.accept().await.unwrap().0, connect(address).await);
        let (freeze, frozen) = oneshot::channel();
        let mut connection = Self::start(socket, 4 << 20, token).await;
        connection.tasks.spawn(async move {
            tokio::select! {
                _closed = copy_bidirectional(&mut near, &mut far) => Ok(()),
                Ok(()) = frozen => pending().await,
            }
        });
        (connection, freeze)
    }

    async fn start(socket: TcpStream, window: u32, token: &str) -> Self {
        let socket = socket.into_std().unwrap();
        socket.set_nodelay(true).unwrap();
        let io = TokioIo::new(TcpStream::from_std(socket.try_clone().unwrap()).unwrap());
        let mut builder = http2::Builder::new(TokioExecutor::new());
        builder.initial_stream_window_size(window);
        builder.initial_connection_window_size(window * WINDOWS_PER_CONNECTION);
        let (sender, connection) = Box::pin(builder.handshake::<_, Body>(io)).await.unwrap();
        let mut tasks = JoinSet::new();
        tasks.spawn(connection);
        Self {
            sender,
            token: token.to_owned(),
            socket,
            tasks,
        }
    }

    /// Sends a request such as `GET /v1/keys`, also if the result is never polled.
    pub(super) fn begin(&self, line: &str, headers: &[(&str, &str)], body: Body) -> Pending {
        let (method, path) = line.split_once(' ').unwrap();
        let mut request = http::Request::builder()
            .method(method)
            .uri(format!("http://member{path}"))
            .header("authorization", format!("Bearer {}", self.token));
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        self.sender.clone().send_request(request.body(body).unwrap()).boxed()
    }

    /// Returns the status and the text of the response.
    pub(super) async fn send(&self, line: &str, body: String) -> (u16, String) {
        let response = timeout(SETTLED_WITHIN, self.begin(line, &[], complete(body))).await;
        let (head, body) = response.expect("the member responds").unwrap().into_parts();
        let bytes = body.collect().await.unwrap().to_bytes();
        (head.status.as_u16(), String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Sends a request that must succeed.
    pub(super) async fn call(&self, (line, body): Request) -> Value {
        let (status, text) = self.send(&line, body.to_string()).await;
        assert_eq!(status, 200, "{line}: {text}");
        serde_json::from_str(&text).unwrap_or_default()
    }

    /// Sends a request for each number. All must succeed.
    pub(super) async fn call_all(&self, numbers: Range<usize>, request: impl Fn(usize) -> Request) -> Vec<Value> {
        let calls = stream::iter(numbers).map(|number| self.call(request(number)));
        calls.buffered(CONCURRENT).collect().await
    }

    /// Asserts that a request exceeds the limit with these words.
    pub(super) async fn assert_refused(&self, (line, body): Request, limit: &str) {
        let (status, text) = self.send(&line, body.to_string()).await;
        assert!(
            status == 422 && text.contains(limit),
            "{line}, {limit}: {status} {text:.500}"
        );
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        // The tasks of stalled bodies would keep the connection open.
        let _closed = self.socket.shutdown(Shutdown::Both);
    }
}
