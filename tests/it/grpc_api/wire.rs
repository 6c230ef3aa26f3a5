//! gRPC clients without the SDK, for requests that it would not send.

use std::time::Duration;

use bytes::{Buf as _, BufMut as _};
use futures::{StreamExt as _, stream};
use prost::Message;
use quorate_proto::registry::{
    WatchRequest, WatchResponse, registry_client::RegistryClient, watches_client::WatchesClient,
};
use quorate_tests::Member;
use tonic::{
    Request, Status, Streaming,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
    codegen::http::uri::PathAndQuery,
    metadata::{Ascii, MetadataValue},
    transport::Channel,
};

/// The API of one member, called by the name of a method and with an optional token.
#[derive(Debug, Clone)]
pub(crate) struct Api {
    channel: Channel,
    token: Option<String>,
    time_limit: Option<Duration>,
}

/// The encoded messages of a response, and the error at its end.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) messages: Vec<Vec<u8>>,
    pub(crate) error: Option<Status>,
}

/// Sends and receives messages as they are.
#[derive(Debug, Default, Clone, Copy)]
struct Encoded;

/// A connection to the client listener of `member`.
pub(crate) async fn channel(member: &Member) -> Channel {
    let address = format!("http://{}", member.addresses().client);
    let endpoint = Channel::from_shared(address).expect("an address is a URI");
    endpoint
        .connect()
        .await
        .expect("a member that is up accepts connections")
}

/// A client of the registry service of `member`.
pub(crate) async fn registry(member: &Member) -> RegistryClient<Channel> {
    RegistryClient::new(channel(member).await)
}

/// The reason code of a failed request.
pub(crate) fn reason(status: &Status) -> &str {
    let reason = status.metadata().get(quorate_proto::status::REASON_KEY);
    reason.and_then(|reason| reason.to_str().ok()).unwrap_or("no reason")
}

// === impl Api ===

impl Api {
    /// The API of `member`, without a token.
    pub(crate) async fn of(member: &Member) -> Self {
        Self::through(channel(member).await)
    }

    /// The API behind `channel`, without a token.
    pub(crate) fn through(channel: Channel) -> Self {
        Self {
            channel,
            token: None,
            time_limit: None,
        }
    }

    /// The same connection with another token.
    pub(crate) fn with_token(&self, token: &str) -> Self {
        Self {
            channel: self.channel.clone(),
            token: Some(token.to_owned()),
            time_limit: self.time_limit,
        }
    }

    /// The same caller with another time limit than the default of the member.
    pub(crate) fn with_time_limit(self, limit: Duration) -> Self {
        Self {
            time_limit: Some(limit),
            ..self
        }
    }

    /// Calls a method with one request and one response, such as `registry.v1.Registry/Resolve`.
    pub(crate) async fn ask<R: Message + Default>(&self, method: &str, request: &impl Message) -> Result<R, Status> {
        let Answer { messages, error } = self.call(method, request.encode_to_vec()).await;
        match (error, messages.first()) {
            (None, Some(message)) => Ok(R::decode(message.as_slice()).expect("the response has this type")),
            (error, _) => Err(error.unwrap_or_else(|| Status::unknown("a response without a message"))),
        }
    }

    /// Sends one encoded request, and reads the response to its end.
    pub(crate) async fn call(&self, method: &str, request: Vec<u8>) -> Answer {
        self.send(method, stream::iter([request]), usize::MAX).await
    }

    /// Sends one encoded request, keeps the stream open, and reads this number of messages.
    pub(crate) async fn open(&self, method: &str, request: Vec<u8>, messages: usize) -> Answer {
        let requests = stream::iter([request]).chain(stream::pending());
        self.send(method, requests, messages).await
    }

    /// Sends one encoded request to the method with this path, and reads at most one message.
    pub(crate) async fn begin(&self, path: &str, request: Vec<u8>) -> Answer {
        self.send(path, stream::iter([request]), 1).await
    }

    /// Opens a watch stream.
    pub(crate) async fn watch(
        &self,
        requests: impl stream::Stream<Item = WatchRequest> + Send + 'static,
    ) -> Streaming<WatchResponse> {
        let opened = WatchesClient::new(self.channel.clone())
            .watch(self.request(requests))
            .await;
        opened.expect("the member opens the stream").into_inner()
    }

    /// The connection, for a generated client.
    pub(crate) fn channel(&self) -> Channel {
        self.channel.clone()
    }

    /// A request with the token and the time limit of the caller.
    pub(crate) fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(limit) = self.time_limit {
            request.set_timeout(limit);
        }
        if let Some(token) = &self.token {
            let value: MetadataValue<Ascii> = format!("Bearer {token}").parse().expect("a token is ASCII");
            request.metadata_mut().insert("authorization", value);
        }
        request
    }

    async fn send(
        &self,
        method: &str,
        requests: impl stream::Stream<Item = Vec<u8>> + Send + 'static,
        messages_max: usize,
    ) -> Answer {
        let mut answer = Answer {
            messages: Vec::new(),
            error: None,
        };
        let package = if method.starts_with('/') { "" } else { "/quorate." };
        let path = PathAndQuery::try_from(format!("{package}{method}")).expect("the name of a method is a path");
        let request = self.request(requests);
        let mut client = tonic::client::Grpc::new(self.channel.clone());
        client.ready().await.expect("the member is up");
        let mut responses = match client.streaming(request, path, Encoded).await {
            Ok(response) => response.into_inner(),
            Err(status) => {
                answer.error = Some(status);
                return answer;
            }
        };
        while answer.messages.len() < messages_max {
            match responses.message().await {
                Ok(Some(message)) => answer.messages.push(message),
                Ok(None) => break,
                Err(status) => {
                    answer.error = Some(status);
                    break;
                }
            }
        }
        answer
    }
}

// === impl Encoded ===

impl Codec for Encoded {
    type Encode = Vec<u8>;
    type Decode = Vec<u8>;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Encoded {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, message: Vec<u8>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message);
        Ok(())
    }
}

impl Decoder for Encoded {
    type Item = Vec<u8>;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Vec<u8>>, Status> {
        let message = buffer.copy_to_bytes(buffer.remaining());
        Ok(Some(message.into()))
    }
}
