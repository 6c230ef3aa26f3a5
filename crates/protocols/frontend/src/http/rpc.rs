//! Calls the gRPC services of the same member, so that both APIs have the same results.

use std::{cmp::Ordering, convert::Infallible, mem};

use axum::{body::Body, extract::Request};
use bytes::{Buf as _, Bytes, BytesMut};
use futures::{Stream, StreamExt as _, stream};
use http::{Uri, Version};
use http_body_util::BodyExt as _;
use hyper::body::Frame;
use prost::Message;
use quorate_gateway::{Call, ClientConnection};
use quorate_proto::status::Reason;
use tonic::{Code, Status};

use crate::grpc::{self, MAX_RESPONSE_BYTES, Method, PREFIX_LEN, Services, put_prefix};

/// The longest response: the limit of the registry service for all instances of a service, with room for its header.
pub(super) const RESPONSE_LEN_MAX: usize = (16 << 20) + (64 << 10);

/// The gRPC services, on behalf of one HTTP request.
#[derive(Debug, Clone)]
pub(super) struct Rpc {
    pub(super) call: Call,
    pub(super) services: Services,
    /// It limits the streams of the request.
    pub(super) connection: Option<ClientConnection>,
}

/// The encoded responses of a call. Unlike the decoder of tonic, it keeps no buffer while it waits for the next one.
#[derive(Debug)]
pub(super) struct Messages {
    body: Body,
    /// The messages that have arrived. The last one may be incomplete.
    received: BytesMut,
}

// === impl Rpc ===

impl Rpc {
    /// Calls a method with one request and one response.
    pub(super) async fn unary(&self, method: &'static Method, message: Vec<u8>) -> Result<Bytes, Status> {
        let mut responses = self.open(method, stream::iter([message])).await?;
        let response = responses.message().await?;
        response.ok_or_else(|| Reason::Internal.status("the call has ended without a response"))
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
        messages: impl Stream<Item = Vec<u8>> + Send + 'static,
    ) -> Result<Messages, Status> {
        let body = Body::from_stream(messages.map(|message| Ok::<_, Infallible>(with_prefix(&message))));
        let (mut head, ()) = Request::new(()).into_parts();
        head.method = http::Method::POST;
        head.version = Version::HTTP_2;
        head.uri = Uri::from_static(method.path);
        head.headers.insert(MAX_RESPONSE_BYTES, RESPONSE_LEN_MAX.into());
        if let Some(connection) = &self.connection {
            head.extensions.insert(connection.clone());
        }
        let response = self.services.execute(&self.call, method, head, body).await?;
        Ok(Messages {
            body: response.into_body(),
            received: BytesMut::new(),
        })
    }
}

fn with_prefix(message: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(PREFIX_LEN + message.len());
    put_prefix(message.len(), &mut bytes);
    bytes.extend_from_slice(message);
    bytes
}

// === impl Messages ===

impl Messages {
    /// Waits for the next message. Returns none if the call has ended successfully. Cancel-safe.
    pub(super) async fn message(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            if let Some(message) = self.take_message() {
                return Ok(Some(message));
            }
            let frame = self.body.frame().await.transpose();
            match frame
                .map_err(|error| Status::from_error(error.into()))?
                .map(Frame::into_data)
            {
                Some(Ok(data)) => self.received.extend_from_slice(&data),
                Some(Err(trailers)) => {
                    let status = trailers.trailers_ref().and_then(Status::from_header_map);
                    if let Some(failure) = status.filter(|status| status.code() != Code::Ok) {
                        return Err(failure);
                    }
                }
                None if self.received.is_empty() => return Ok(None),
                None => return Err(Reason::Internal.status("the call has ended within a response")),
            }
        }
    }

    fn take_message(&mut self) -> Option<Bytes> {
        let [_compression, len @ ..] = *self.received.first_chunk::<PREFIX_LEN>()?;
        let end = PREFIX_LEN + u32::from_be_bytes(len) as usize;
        let mut message = match self.received.len().cmp(&end) {
            Ordering::Less => {
                self.received.reserve(end - self.received.len());
                return None;
            }
            Ordering::Equal => mem::take(&mut self.received),
            Ordering::Greater => self.received.split_to(end),
        };
        message.advance(PREFIX_LEN);
        Some(message.freeze())
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderMap;
    use http_body_util::StreamBody;

    use super::*;

    /// `bytes` in frames of `frame_len`, followed by the status.
    fn messages(bytes: &[u8], frame_len: usize, status: &Status) -> Messages {
        let mut trailers = HeaderMap::new();
        status.add_header(&mut trailers).unwrap();
        let frames = bytes.chunks(frame_len).map(Bytes::copy_from_slice).map(Frame::data);
        let frames: Vec<_> = frames
            .chain([Frame::trailers(trailers)])
            .map(Ok::<_, Infallible>)
            .collect();
        Messages {
            body: Body::new(StreamBody::new(stream::iter(frames))),
            received: BytesMut::new(),
        }
    }

    #[tokio::test]
    async fn messages_are_whole_wherever_frames_end_and_leave_no_buffer() {
        let sent = [vec![], vec![1], vec![2; 70_000], vec![], vec![3; 9]];
        let bytes: Vec<u8> = sent.iter().flat_map(|message| with_prefix(message)).collect();
        for frame_len in [1, 4, 5, 6, 16 << 10, bytes.len()] {
            let mut messages = messages(&bytes, frame_len, &Status::ok(""));
            for expected in &sent {
                assert_eq!(messages.message().await.unwrap().unwrap(), expected);
            }
            assert!(!messages.received.try_reclaim(1), "frames of {frame_len} bytes");
            assert_eq!(messages.message().await.unwrap(), None);
        }
    }

    #[tokio::test]
    async fn incomplete_message_is_an_error() {
        let bytes = with_prefix(b"whole");
        for (status, expected) in [
            (Reason::Overloaded.status("unread"), Reason::Overloaded),
            (Status::ok(""), Reason::Internal),
        ] {
            let failure = messages(&bytes[..7], 3, &status).message().await.unwrap_err();
            assert_eq!(Reason::of(&failure), expected);
        }
    }
}
