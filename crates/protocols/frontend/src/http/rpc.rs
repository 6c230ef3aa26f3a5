//! Calls the gRPC services of the same member, so that both APIs have the same results.

use axum::{body::Body, extract::Request};
use bytes::{Buf as _, BufMut as _, Bytes};
use futures::{Stream, stream};
use http::uri::PathAndQuery;
use prost::Message;
use quorate_gateway::{Call, ClientConnection};
use quorate_proto::status::Reason;
use tonic::{
    Status, Streaming,
    client::{Grpc, GrpcService},
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
};
use tower::service_fn;

use crate::grpc::{self, MAX_RESPONSE_BYTES, Method, Services};

/// The longest response: the limit of the registry service for all instances of a service, with room for its header.
const RESPONSE_LEN_MAX: usize = (16 << 20) + (64 << 10);

/// The gRPC services, on behalf of one HTTP request.
#[derive(Debug, Clone)]
pub(super) struct Rpc {
    pub(super) call: Call,
    pub(super) services: Services,
    /// It limits the streams of the request.
    pub(super) connection: Option<ClientConnection>,
}

/// Passes messages on as they are.
#[derive(Debug, Clone, Copy, Default)]
struct BytesCodec;

// === impl Rpc ===

impl Rpc {
    /// Calls a method with one request and one response.
    pub(super) async fn unary(&self, method: &'static Method, message: Vec<u8>) -> Result<Bytes, Status> {
        let request = tonic::Request::new(stream::iter([Bytes::from(message)]));
        let mut client = self.client(method);
        let response = client.client_streaming(request, PathAndQuery::from_static(method.path), BytesCodec);
        Ok(response.await?.into_inner())
    }

    /// Calls the method `name` of the registry, such as `Registry/Resolve`, as one of several steps of a request.
    pub(super) async fn ask<R: Message + Default>(&self, name: &str, request: &impl Message) -> Result<R, Status> {
        let method = grpc::method(&format!("/quorate.registry.v1.{name}")).expect("the contract has this method");
        self.call.next_step();
        let response = self.unary(method, request.encode_to_vec()).await?;
        R::decode(response).map_err(|error| Reason::Internal.status(error.to_string()))
    }

    /// Calls a method with a stream of responses. `messages` may be open as long as the stream.
    pub(super) async fn open(
        &self,
        method: &'static Method,
        messages: impl Stream<Item = Bytes> + Send + 'static,
    ) -> Result<Streaming<Bytes>, Status> {
        let (mut client, path) = (self.client(method), PathAndQuery::from_static(method.path));
        let response = client.streaming(tonic::Request::new(messages), path, BytesCodec);
        Ok(response.await?.into_inner())
    }

    fn client(
        &self,
        method: &'static Method,
    ) -> Grpc<impl GrpcService<tonic::body::Body, ResponseBody = Body, Error = Status, Future: Send> + Send + use<>>
    {
        let rpc = self.clone();
        let execute = service_fn(move |request: Request<tonic::body::Body>| {
            let (rpc, (mut head, body)) = (rpc.clone(), request.into_parts());
            head.headers.insert(MAX_RESPONSE_BYTES, RESPONSE_LEN_MAX.into());
            if let Some(connection) = rpc.connection {
                head.extensions.insert(connection);
            }
            async move { rpc.services.execute(&rpc.call, method, head, Body::new(body)).await }
        });
        Grpc::new(execute).max_decoding_message_size(RESPONSE_LEN_MAX)
    }
}

// === impl BytesCodec ===

impl Codec for BytesCodec {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        *self
    }

    fn decoder(&mut self) -> Self {
        *self
    }
}

impl Encoder for BytesCodec {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, into: &mut EncodeBuf<'_>) -> Result<(), Status> {
        into.put(message);
        Ok(())
    }
}

impl Decoder for BytesCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(from.copy_to_bytes(from.remaining())))
    }
}
