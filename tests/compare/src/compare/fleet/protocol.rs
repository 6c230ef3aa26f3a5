//! The requests that a product has to provide for a fleet, and the connection that carries them.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use http::uri::PathAndQuery;
use hyper_util::rt::TokioIo;
use prost::Message;
use quorate_bench::adapter::SmallBufferCodec;
use quorate_model::MemberAddress;
use quorate_tls::{Roots, client_config};
use tokio::{net::TcpSocket, sync::mpsc};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{
    Request, Status, Streaming,
    client::Grpc,
    metadata::AsciiMetadataValue,
    transport::{Channel, Endpoint},
};
use tower::service_fn;

use super::tracker::Update;

/// TTL of all leases.
pub(super) const TTL: Duration = Duration::from_secs(15);

/// The address of the first client. Each has its own, as on separate hosts, and so never runs out of ports.
const FIRST_SOURCE: Ipv4Addr = Ipv4Addr::new(127, 1, 0, 1);

/// The messages of a product. Services and instances are numbers.
pub(super) trait Protocol: 'static {
    /// The header of the token, and the text before the token.
    const TOKEN_HEADER: (&str, &str);
    /// The silence after which the product's client library sends an HTTP/2 ping by default.
    const PING_INTERVAL: Option<Duration>;
    /// An open stream of renewals.
    type Renewals;
    /// A message of a watching client.
    type WatchRequest;
    /// A message to a watching client.
    type WatchResponse;

    /// Fails unless the member is ready.
    async fn status(connection: &Connection) -> Result<MemberStatus, Status>;

    /// Returns the token of an administrator, and for each service a token that may write it and read all services.
    async fn create_tokens(
        anonymous: &Connection,
        secret: &str,
        services: u32,
    ) -> Result<(String, Vec<String>), Status>;

    async fn grant(connection: &Connection, client: u32) -> Result<u64, Status>;

    async fn register(connection: &Connection, service: u32, instance: u32, lease: u64) -> Result<(), Status>;

    /// Removes a lease, if it exists, and its instances.
    async fn revoke(connection: &Connection, lease: u64) -> Result<(), Status>;

    /// Renews a lease over a stream, which it opens if there is none.
    async fn renew(connection: &Connection, stream: &mut Option<Self::Renewals>, lease: u64)
    -> Result<Renewal, Status>;

    /// Starts or resumes all watches on one stream. `report` receives a service and its update.
    async fn subscribe(
        connection: &Connection,
        client: u32,
        watches: &mut [Watch],
        report: impl Fn(u32, Update),
    ) -> Result<WatchStream<Self>, Status>;

    /// Applies a message of that stream, and returns the replies to it.
    fn apply(
        message: Self::WatchResponse,
        watches: &mut [Watch],
        report: impl Fn(u32, Update),
    ) -> Result<Vec<Self::WatchRequest>, Status>;
}

pub(super) type WatchStream<P> = Stream<<P as Protocol>::WatchRequest, <P as Protocol>::WatchResponse>;

pub(super) struct MemberStatus {
    pub(super) version: String,
    pub(super) is_leader: bool,
    /// None if all members vote from the start.
    pub(super) voters: Option<usize>,
}

/// The state in which a renewal has found its lease.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Renewal {
    Live,
    Revived,
    Gone,
}

/// The watch of a service. Its id on a stream is its position among the watches of its client, from 1.
pub(super) struct Watch {
    pub(super) service: u32,
    /// The revision up to which the client has all changes.
    pub(super) revision: Option<u64>,
    /// The last revision that the client has acknowledged on its current stream.
    pub(super) acknowledged: Option<u64>,
}

/// A TLS connection to a member.
pub(super) struct Connection {
    channel: Channel,
    token: Option<(&'static str, AsciiMetadataValue)>,
}

/// A bidirectional stream. A client sends at most two further requests for each response.
pub(super) struct Stream<Q, R> {
    requests: mpsc::UnboundedSender<Q>,
    responses: Streaming<R>,
}

// === impl Watch ===

impl Watch {
    pub(super) fn with_id(watches: &mut [Self], id: u64) -> Result<&mut Self, Status> {
        let found = (1..).zip(watches).find_map(|(own, watch)| (id == own).then_some(watch));
        found.ok_or_else(|| Status::internal(format!("a response for the unknown watch {id}")))
    }
}

// === impl Connection ===

impl Connection {
    /// Connects from the address of a client. An empty token is not sent.
    pub(super) async fn open<P: Protocol>(
        address: &MemberAddress,
        roots: &Roots,
        client: u32,
        token: &str,
    ) -> Result<Self, Status> {
        let address: SocketAddr = address.to_string().parse().expect("members have IP addresses");
        // A shared configuration would let a client resume the TLS session of another one.
        let config = client_config(roots, None).map_err(|error| Status::internal(error.to_string()))?;
        let connector = service_fn(move |_| {
            let config = config.clone();
            async move {
                let socket = TcpSocket::new_v4()?;
                socket.bind((Ipv4Addr::from_bits(FIRST_SOURCE.to_bits() + client), 0).into())?;
                socket.set_nodelay(true)?;
                let stream = quorate_tls::connect(socket.connect(address).await?, config, address.ip().into());
                io::Result::Ok(TokioIo::new(stream.await?))
            }
        });
        let mut endpoint = Endpoint::from_shared(format!("https://{address}")).expect("a valid URI");
        if let Some(interval) = P::PING_INTERVAL {
            endpoint = endpoint.http2_keep_alive_interval(interval);
        }
        let channel = endpoint.connect_with_connector(connector).await;
        let channel = channel.map_err(|error| Status::from_error(error.into()))?;
        Ok(Self { channel, token: None }.with_token::<P>(token))
    }

    pub(super) fn with_token<P: Protocol>(&self, token: &str) -> Self {
        let (name, prefix) = P::TOKEN_HEADER;
        let value = format!("{prefix}{token}").parse().expect("tokens are ASCII");
        Self {
            channel: self.channel.clone(),
            token: (!token.is_empty()).then_some((name, value)),
        }
    }

    pub(super) async fn call<R: Message + Default + 'static>(
        &self,
        path: &'static str,
        message: impl Message + 'static,
    ) -> Result<R, Status> {
        let (mut grpc, request) = self.prepare(message).await?;
        let response = grpc.unary(request, PathAndQuery::from_static(path), SmallBufferCodec::default());
        Ok(Box::pin(response).await?.into_inner())
    }

    /// Opens a stream with its first messages. etcd sends no headers before it has responded to one.
    pub(super) async fn stream<Q: Message + 'static, R: Message + Default + 'static>(
        &self,
        path: &'static str,
        first: impl IntoIterator<Item = Q>,
    ) -> Result<Stream<Q, R>, Status> {
        let (requests, queued) = mpsc::unbounded_channel();
        for message in first {
            requests.send(message).expect("the receiver is alive");
        }
        let (mut grpc, request) = self.prepare(UnboundedReceiverStream::new(queued)).await?;
        let response = grpc.streaming(request, PathAndQuery::from_static(path), SmallBufferCodec::default());
        Ok(Stream {
            requests,
            responses: Box::pin(response).await?.into_inner(),
        })
    }

    /// Sends a message over a stream, which it opens if there is none, and returns the next response.
    pub(super) async fn exchange<Q: Message + 'static, R: Message + Default + 'static>(
        &self,
        path: &'static str,
        stream: &mut Option<Stream<Q, R>>,
        message: Q,
    ) -> Result<R, Status> {
        if let Some(stream) = stream {
            stream.send(message);
            return stream.receive().await;
        }
        stream.insert(self.stream(path, [message]).await?).receive().await
    }

    async fn prepare<T>(&self, body: T) -> Result<(Grpc<Channel>, Request<T>), Status> {
        let (mut grpc, mut request) = (Grpc::new(self.channel.clone()), Request::new(body));
        if let Some((name, value)) = &self.token {
            request.metadata_mut().insert(*name, value.clone());
        }
        grpc.ready().await.map_err(|error| Status::from_error(error.into()))?;
        Ok((grpc, request))
    }
}

// === impl Stream ===

impl<Q, R> Stream<Q, R> {
    pub(super) fn send(&self, message: Q) {
        // `receive` reports the end of the stream.
        let _ended = self.requests.send(message);
    }

    pub(super) async fn receive(&mut self) -> Result<R, Status> {
        let message = self.responses.message().await?;
        message.ok_or_else(|| Status::unavailable("the member has closed a stream"))
    }

    /// Ends the requests. Dropping the result cancels the stream.
    pub(super) fn half_close(self) -> Streaming<R> {
        self.responses
    }
}
