//! Response bodies. Long ones are subject to limits.

use std::{
    convert::Infallible,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use axum::response::Response;
use bytes::{BufMut as _, Bytes, BytesMut};
use http::{HeaderMap, HeaderValue, header::CONTENT_TYPE};
use http_body_util::StreamBody;
use hyper::body::{Body as HttpBody, Frame};
use quorate_gateway::{Call, PIECE_LEN_MIN, Unread, UnreadResponses};
use quorate_proto::status::{REASON_KEY, Reason};
use quorate_registry::{CallerKey, Share};
use tonic::{Code, Status, codegen::StdError, metadata::GRPC_CONTENT_TYPE};

use crate::grpc::{
    error,
    streaming::{PREFIX_LEN, put_prefix},
};

/// The request header with the maximum length of the response in bytes.
pub(crate) const MAX_RESPONSE_BYTES: &str = "quorate-max-response-bytes";

/// The default limit of gRPC clients for a message.
const DEFAULT_LEN_MAX: usize = 4 << 20;

/// Processor time for sending a response, in nanoseconds for each byte.
const NANOS_PER_RESPONSE_BYTE: u64 = 1;

/// Encoded fields that are appended to the message of a response. They are encoded once, and not copied for each
/// response.
#[derive(Debug, Clone)]
pub(super) struct SharedFields(Bytes);

/// The limits that apply to a response.
#[derive(Debug)]
pub(super) enum ResponseKind {
    /// One message of at most this length.
    Unary(usize),
    /// A stream of short messages, with its method, and its place among the blocking requests if it has no limit of its own.
    Stream { path: &'static str, _share: Option<Share> },
}

/// The body of a response. It ends with an error in the trailers if the message is longer than the client accepts, or
/// if unread responses take too much memory.
#[derive(Debug)]
pub(super) struct ResponseBody<B> {
    inner: B,
    shared: Bytes,
    kind: ResponseKind,
    caller: CallerKey,
    responses: Arc<UnreadResponses>,
    /// The message that is being sent in pieces.
    unread: Option<Unread>,
    is_refused: bool,
}

/// The maximum length of the response that a client accepts, according to its request headers.
pub(in crate::grpc) fn len_max(headers: &HeaderMap) -> usize {
    let requested = headers.get(MAX_RESPONSE_BYTES).and_then(|bytes| bytes.to_str().ok());
    requested
        .and_then(|bytes| bytes.parse().ok())
        .unwrap_or(DEFAULT_LEN_MAX)
}

/// A successful response. Its message consists of `own` and of the encoded fields in `shared`, which protobuf merges.
pub(in crate::grpc) fn unary_response(
    call: &Call,
    own: &impl prost::Message,
    shared: Bytes,
    len_max: usize,
) -> Response {
    // Short fields are copied, because separate frames would cost more.
    let (copied, shared) = if shared.len() <= PIECE_LEN_MIN {
        (shared, None)
    } else {
        call.charge(Duration::from_nanos(shared.len() as u64 * NANOS_PER_RESPONSE_BYTE));
        (Bytes::new(), Some(SharedFields(shared)))
    };
    let len = own.encoded_len() + copied.len();
    let mut message = Vec::<u8>::with_capacity(PREFIX_LEN + len);
    put_prefix(len, &mut message);
    own.encode_raw(&mut message);
    message.extend_from_slice(&copied);
    let mut success = HeaderMap::with_capacity(1);
    success.insert(Status::GRPC_STATUS, HeaderValue::from_static("0"));
    let frames = [Frame::data(Bytes::from(message)), Frame::trailers(success)];
    let frames = StreamBody::new(futures::stream::iter(frames.map(Ok::<_, Infallible>)));
    let kind = ResponseKind::Unary(len_max);
    let unread = Arc::clone(call.unread_responses());
    let body = ResponseBody::new(frames, shared, kind, call.caller(), unread);
    let mut response = Response::new(axum::body::Body::new(body));
    response.headers_mut().insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
    response
}

// === impl ResponseBody ===

impl<B> ResponseBody<B> {
    pub(super) fn new(
        inner: B,
        shared: Option<SharedFields>,
        kind: ResponseKind,
        caller: CallerKey,
        responses: Arc<UnreadResponses>,
    ) -> Self {
        Self {
            inner,
            shared: shared.map_or_default(|SharedFields(bytes)| bytes),
            kind,
            caller,
            responses,
            unread: None,
            is_refused: false,
        }
    }

    /// The error with a reason, if the frame ends a stream with one of the gRPC library, as for an invalid message.
    fn library_error(&self, frame: &Frame<Bytes>) -> Option<Status> {
        let ResponseKind::Stream { path, .. } = self.kind else {
            return None;
        };
        let trailers = frame.trailers_ref().filter(|it| !it.contains_key(REASON_KEY))?;
        let status = Status::from_header_map(trailers).filter(|status| status.code() != Code::Ok)?;
        Some(error::library_error(&status, path))
    }

    /// Starts to send a message in pieces, including the shared fields.
    fn hold(&mut self, message: Bytes) -> Result<(), Status> {
        let shared = std::mem::take(&mut self.shared);
        let len = (message.len() + shared.len()).saturating_sub(PREFIX_LEN);
        let own = match self.kind {
            ResponseKind::Unary(len_max) if len > len_max => return Err(too_long(len, len_max)),
            ResponseKind::Unary(_) if !shared.is_empty() => with_len(&message, len),
            ResponseKind::Unary(_) | ResponseKind::Stream { .. } => message,
        };
        let is_stream = matches!(self.kind, ResponseKind::Stream { .. });
        self.unread = Some(self.responses.hold(self.caller, own, shared, is_stream)?);
        Ok(())
    }
}

impl<B> HttpBody for ResponseBody<B>
where
    B: HttpBody<Data = Bytes, Error: Into<StdError>> + Unpin,
{
    type Data = Bytes;
    type Error = StdError;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, StdError>>> {
        loop {
            if let Some(unread) = &self.unread {
                match ready!(unread.poll_piece(context)) {
                    Some(piece) => {
                        return Poll::Ready(Some(piece.map(Frame::data).map_err(|error| Status::from(error).into())));
                    }
                    None => self.unread = None,
                }
            }
            if self.is_refused {
                return Poll::Ready(None);
            }
            let frame = match ready!(Pin::new(&mut self.inner).poll_frame(context)) {
                Some(Ok(frame)) => frame,
                Some(Err(error)) => return Poll::Ready(Some(Err(error.into()))),
                None => return Poll::Ready(None),
            };
            if let Some(status) = self.library_error(&frame) {
                return Poll::Ready(Some(Ok(Frame::trailers(trailers(&status)))));
            }
            let is_short = |data: &Bytes| data.len() + self.shared.len() <= PIECE_LEN_MIN;
            if frame.data_ref().is_none_or(is_short) {
                return Poll::Ready(Some(Ok(frame)));
            }
            let held = frame.into_data().map_or(Ok(()), |message| self.hold(message));
            if let Err(status) = held {
                self.is_refused = true;
                return Poll::Ready(Some(Ok(Frame::trailers(trailers(&status)))));
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.unread.is_none() && (self.is_refused || self.inner.is_end_stream())
    }
}

/// The first part of a message, with the length of the whole message in its prefix.
fn with_len(message: &Bytes, len: usize) -> Bytes {
    let mut bytes = BytesMut::with_capacity(message.len());
    let (prefix, own) = message.split_at(PREFIX_LEN);
    bytes.put_u8(prefix[0]);
    bytes.put_u32(u32::try_from(len).expect("no response is longer than 4 GiB"));
    bytes.put_slice(own);
    bytes.freeze()
}

fn too_long(len: usize, len_max: usize) -> Status {
    Reason::RequestTooLarge.status(format!(
        "the response would take {len} bytes, and the client accepts {len_max}: request pages with page_size, or \
         narrow the query; to accept more, set the metadata {MAX_RESPONSE_BYTES}"
    ))
}

fn trailers(status: &Status) -> HeaderMap {
    let mut trailers = HeaderMap::new();
    status
        .add_header(&mut trailers)
        .expect("a reason and a message are valid headers");
    trailers
}

#[cfg(test)]
mod tests;
