//! The messages of gRPC in the bodies of a stream.
//!
//! The codec of tonic is not used: its buffers keep the size of the longest message, and the first request of Envoy has
//! 61 KB.

use std::{
    future::ready,
    sync::{Arc, atomic::Ordering},
};

use axum::{body::Body, response::Response};
use bytes::{Buf as _, BufMut as _, Bytes};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::{HeaderMap, HeaderValue, header::CONTENT_TYPE};
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use hyper::body::Frame;
use quorate_gateway::{BodyMemory, Call, Error, Reason, SMALL_BODY_LEN_MAX};
use tonic::Status;

use crate::stream::Stream;

/// The prefix of a message: a byte for compression, and four for the length.
const PREFIX_LEN: usize = 5;

/// The longest request, as in other gRPC servers. When Envoy reconnects, it lists each name twice, with its version.
const REQUEST_LEN_MAX: usize = 4 << 20;

/// The longest request that needs no permission. The first one of a gRPC client contains its token.
const ANONYMOUS_LEN_MAX: usize = 64 << 10;

/// The messages of a client.
#[derive(Debug)]
pub(crate) struct Messages {
    body: Body,
    /// Bytes after the current message.
    unread: Bytes,
    /// The current message with its prefix, as far as it has arrived.
    message: Vec<u8>,
    memory: Option<BodyMemory>,
}

impl Messages {
    pub(crate) fn new(body: Body) -> Self {
        Self {
            body,
            unread: Bytes::new(),
            message: Vec::new(),
            memory: None,
        }
    }

    /// The next message; none if the client has ended its requests. Cancel-safe.
    pub(crate) async fn next(&mut self, call: &Call) -> Result<Option<Bytes>, Error> {
        loop {
            let len = self.message.first_chunk().copied().map(length).transpose()?;
            if let Some(len) = len.filter(|len| *len > SMALL_BODY_LEN_MAX && self.memory.is_none()) {
                self.memory = if len <= ANONYMOUS_LEN_MAX {
                    call.retain(len)?
                } else {
                    // Boxed, so that idle streams do not have the memory of this future.
                    Some(Box::pin(call.receive(len)).await.map_err(with_limit)?)
                };
            }
            let missing = PREFIX_LEN + len.unwrap_or(0) - self.message.len();
            if missing == 0 {
                self.memory = None;
                return Ok(Some(Bytes::from(std::mem::take(&mut self.message)).slice(PREFIX_LEN..)));
            }
            if self.unread.is_empty() {
                // An empty slice would retain the buffer of the connection.
                self.unread = Bytes::new();
                match self.body.frame().await {
                    Some(Ok(frame)) => self.unread = frame.into_data().unwrap_or_default(),
                    None if self.message.is_empty() => return Ok(None),
                    Some(Err(_)) | None => {
                        return Err(Error::new(Reason::InvalidArgument, "the request is incomplete"));
                    }
                }
            }
            self.message.reserve_exact(missing);
            self.message.put((&mut self.unread).take(missing));
        }
    }
}

fn with_limit(error: Error) -> Error {
    if error.reason() != Reason::Unauthenticated {
        return error;
    }
    let message =
        format!("{error}; a token in node.metadata counts only in a request of at most {ANONYMOUS_LEN_MAX} bytes");
    Error::new(Reason::Unauthenticated, message)
}

fn length([compression, len @ ..]: [u8; PREFIX_LEN]) -> Result<usize, Error> {
    let len = u32::from_be_bytes(len) as usize;
    if compression != 0 {
        return Err(Error::new(
            Reason::InvalidArgument,
            "the request is compressed: turn compression off",
        ));
    }
    if len > REQUEST_LEN_MAX {
        let message = format!("the request has {len} bytes, and the limit is {REQUEST_LEN_MAX}: request fewer names");
        return Err(Error::new(Reason::RequestTooLarge, message));
    }
    Ok(len)
}

/// A message with its prefix.
pub(crate) fn encode(message: &impl prost::Message) -> Bytes {
    let len = message.encoded_len();
    let mut bytes = Vec::with_capacity(PREFIX_LEN + len);
    bytes.put_u8(0);
    bytes.put_u32(u32::try_from(len).expect("no response is longer than 4 GiB"));
    message.encode_raw(&mut bytes);
    bytes.into()
}

/// The response with the messages of a stream, and its status.
pub(crate) fn response(stream: Box<Stream>) -> Response {
    let is_evicted = Arc::clone(&stream.is_evicted);
    let bodies = stream::unfold(Some(stream), |stream| async move {
        let mut stream = stream?;
        Some(match stream.next().await {
            Ok(Some(message)) => (message, Some(stream)),
            Ok(None) => (trailers(&Status::ok("")), None),
            Err(error) => {
                stream.note_end(&error);
                (trailers(&error.into()), None)
            }
        })
    });
    let frames = bodies
        .flat_map(BodyStream::new)
        .inspect_err(move |_| is_evicted.store(true, Ordering::Relaxed));
    let mut response = Response::new(Body::new(StreamBody::new(frames)));
    (response.headers_mut()).insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    response
}

fn trailers(status: &Status) -> Body {
    let mut headers = HeaderMap::new();
    let frame = status
        .add_header(&mut headers)
        .map(|()| Frame::<Bytes>::trailers(headers));
    Body::new(StreamBody::new(stream::once(ready(frame))))
}
