//! Streaming calls with long messages, of which a member has many thousand.
//!
//! In the generated code, each stream keeps a buffer of the size of its longest response until it ends. Here a buffer is
//! freed when it has been sent.

use std::{
    convert::Infallible,
    future::{Ready, ready},
    pin::Pin,
    task::{Context, Poll},
};

use axum::{body::Body, extract::Request, response::Response};
use bytes::{BufMut as _, Bytes};
use futures::{StreamExt as _, stream::BoxStream};
use http::header::CONTENT_TYPE;
use hyper::body::{Body as HttpBody, Frame};
use quorate_proto::codec::MessageDecoder;
use tonic::{Status, Streaming, metadata::GRPC_CONTENT_TYPE};
use tower::{Service, service_fn};

/// The prefix of a message: a byte for compression, and four for the length.
pub(crate) const PREFIX_LEN: usize = 5;

/// The smallest buffer: enough for a change, or for the progress markers of several subscriptions.
const BUFFER_LEN_MIN: usize = 512;

/// Messages that are ready together share a buffer until it has this length.
const YIELD_LEN: usize = 32 << 10;

/// The responses of a stream.
pub(super) type Responses<M> = BoxStream<'static, Result<M, Status>>;

/// A response of a stream.
pub(super) trait Encode {
    /// The number of bytes that [`Self::encode`] appends.
    fn encoded_len(&self) -> usize;

    fn encode(&self, into: &mut Vec<u8>);
}

/// The body of a streaming response.
enum MessageBody<M> {
    Messages(Responses<M>),
    /// The status follows the messages that were sent.
    Trailers(Box<Status>),
    Ended,
}

/// A service for one method, whose requests have at most `request_len_max` bytes. `open` starts each call.
pub(super) fn service<R, M>(
    request_len_max: usize,
    open: impl Fn(tonic::Request<Streaming<R>>) -> Result<Responses<M>, Status> + Clone,
) -> impl Service<Request, Response = Response, Error = Infallible, Future = Ready<Result<Response, Infallible>>> + Clone
where
    R: prost::Message + Default + 'static,
    M: Encode + 'static,
{
    service_fn(move |request: Request| {
        let decode = |body| Streaming::new_request(MessageDecoder::default(), body, None, Some(request_len_max));
        let responses = open(tonic::Request::from_http(request.map(decode)));
        ready(Ok(responses.map_or_else(Status::into_http, |responses| {
            let mut response = Response::new(Body::new(MessageBody::Messages(responses)));
            response.headers_mut().insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
            response
        })))
    })
}

/// Appends the prefix of an uncompressed message of `len` bytes.
pub(crate) fn put_prefix(len: usize, into: &mut Vec<u8>) {
    into.put_u8(0);
    into.put_u32(u32::try_from(len).expect("no message is longer than 4 GiB"));
}

impl<M: prost::Message> Encode for M {
    fn encoded_len(&self) -> usize {
        prost::Message::encoded_len(self)
    }

    fn encode(&self, into: &mut Vec<u8>) {
        self.encode_raw(into);
    }
}

// === impl MessageBody ===

impl<M: Encode> MessageBody<M> {
    /// Encodes the messages that are ready, and notes the end of the stream.
    fn encode_ready(&mut self, context: &mut Context<'_>) -> Vec<u8> {
        let mut buffer = Vec::new();
        while buffer.len() < YIELD_LEN
            && let Self::Messages(messages) = self
            && let Poll::Ready(next) = messages.poll_next_unpin(context)
        {
            match next.unwrap_or_else(|| Err(Status::ok(""))) {
                Ok(message) => {
                    let len = message.encoded_len();
                    buffer.reserve((PREFIX_LEN + len).max(BUFFER_LEN_MIN.saturating_sub(buffer.len())));
                    put_prefix(len, &mut buffer);
                    message.encode(&mut buffer);
                }
                Err(status) => *self = Self::Trailers(Box::new(status)),
            }
        }
        buffer
    }
}

impl<M: Encode> HttpBody for MessageBody<M> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let encoded = self.encode_ready(context);
        if !encoded.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(encoded.into()))));
        }
        match &*self {
            Self::Messages(_) => Poll::Pending,
            Self::Trailers(status) => {
                let mut trailers = http::HeaderMap::new();
                let added = status.add_header(&mut trailers);
                *self = Self::Ended;
                Poll::Ready(Some(added.map(|()| Frame::trailers(trailers))))
            }
            Self::Ended => Poll::Ready(None),
        }
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Self::Ended)
    }
}

#[cfg(test)]
mod tests {
    use futures::stream;
    use http::StatusCode;
    use http_body_util::BodyExt as _;
    use quorate_proto::status::Reason;
    use tower::ServiceExt as _;

    use super::*;

    async fn respond(request: Request, responses: Vec<Result<String, Status>>) -> Response {
        let open = |_: tonic::Request<Streaming<String>>| Ok(stream::iter(responses.clone()).boxed());
        let Ok(response) = service(100, open).oneshot(request).await;
        response
    }

    #[tokio::test]
    async fn messages_arrive_in_order_before_the_status() {
        let sent = [0, 1, YIELD_LEN, 600, 3 * YIELD_LEN, 7].map(|len| "x".repeat(len));
        for end in [None, Some(Reason::Stopping)] {
            let failure = end.map(|reason| Err(reason.status("stop")));
            let responses = sent.iter().cloned().map(Ok).chain(failure).collect();
            let body = respond(Request::default(), responses).await.into_body();
            let mut received =
                Streaming::new_response(MessageDecoder::<String>::default(), body, StatusCode::OK, None, None);
            for expected in &sent {
                assert_eq!(received.message().await.unwrap().as_ref(), Some(expected));
            }
            let last = received.message().await.map_err(|status| Reason::of(&status));
            assert_eq!(last, end.map_or(Ok(None), Err));
        }
    }

    #[tokio::test]
    async fn body_keeps_no_part_of_a_sent_buffer() {
        let responses = vec![Ok("x".repeat(1 << 20)), Ok("y".to_owned()), Ok("z".to_owned())];
        let mut body = respond(Request::default(), responses).await.into_body();
        let long = body.frame().await.unwrap().unwrap().into_data().unwrap();
        assert!(long.is_unique());
        let short = body.frame().await.unwrap().unwrap().into_data().unwrap();
        assert_eq!(short.len(), 2 * (PREFIX_LEN + 3), "ready messages share a buffer");
    }
}
