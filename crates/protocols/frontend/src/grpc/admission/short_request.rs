//! Reads a request that consists of one short message, without the streaming decoder of tonic.
//!
//! All other requests are left to tonic, so that they have its limits and errors.

use axum::body::Body;
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use hyper::body::Frame;

use crate::grpc::PREFIX_LEN;

/// The longest message. It is too short for the limits of memory and of elements to apply.
const LEN_MAX: usize = 1 << 10;

/// Returns what `accept` makes of the message, or else a body with the same content.
pub(super) async fn read<T>(mut body: Body, accept: impl FnOnce(&[u8]) -> Option<T>) -> Result<T, Body> {
    let mut received = Vec::new();
    while let Some(frame) = body.frame().await {
        match frame.as_ref().ok().and_then(Frame::data_ref) {
            Some(data) if received.len() + data.len() <= PREFIX_LEN + LEN_MAX => received.extend_from_slice(data),
            _ => return Err(replay(received, Some(frame), body)),
        }
        if received.len() >= PREFIX_LEN && announced_len(&received).is_none() {
            return Err(replay(received, None, body));
        }
    }
    if announced_len(&received).is_some_and(|len| PREFIX_LEN + len == received.len())
        && let Some(accepted) = accept(&received[PREFIX_LEN..])
    {
        return Ok(accepted);
    }
    Err(Body::from(received))
}

/// The length in the prefix, if that is complete and announces a short message without compression.
fn announced_len(received: &[u8]) -> Option<usize> {
    let [compression, len @ ..] = *received.first_chunk::<PREFIX_LEN>()?;
    let len = u32::from_be_bytes(len) as usize;
    (compression == 0 && len <= LEN_MAX).then_some(len)
}

fn replay(received: Vec<u8>, next: Option<Result<Frame<Bytes>, axum::Error>>, rest: Body) -> Body {
    let first = std::iter::once(Ok(Frame::data(Bytes::from(received)))).chain(next);
    Body::new(StreamBody::new(stream::iter(first).chain(BodyStream::new(rest))))
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures::FutureExt as _;
    use prost::Message as _;

    use super::*;

    fn decode(message: &[u8]) -> Option<String> {
        String::decode(message).ok()
    }

    fn framed(text: &str) -> Vec<u8> {
        let message = text.to_owned().encode_to_vec();
        [&[0], &u32::try_from(message.len()).unwrap().to_be_bytes()[..], &message].concat()
    }

    fn pieces(bytes: &[u8], len: usize) -> Vec<Result<Vec<u8>, Infallible>> {
        bytes.chunks(len).map(|piece| Ok(piece.to_vec())).collect()
    }

    #[tokio::test]
    async fn one_short_message_is_decoded_and_other_bodies_are_returned_unchanged() {
        let short = framed("cart");
        for len in [1, 5, 7, 4_096] {
            let body = |bytes: &[u8]| Body::from_stream(stream::iter(pieces(bytes, len)));
            assert_eq!(read(body(&short), decode).await.unwrap(), "cart");
            for other in [
                Vec::new(),
                short[..8].to_vec(),
                short.repeat(2),
                short.repeat(200),
                framed(&"x".repeat(LEN_MAX)),
                vec![1, 0, 0, 0, 0],
                vec![0, 0, 0, 0, 1, 0xff],
            ] {
                let returned = read(body(&other), decode).await.unwrap_err();
                assert_eq!(axum::body::to_bytes(returned, usize::MAX).await.unwrap(), other);
            }
        }
    }

    #[test]
    fn long_message_is_passed_on_after_its_prefix() {
        let body = Body::from_stream(stream::iter(pieces(&[0, 1, 0, 0, 0], 5)).chain(stream::pending()));
        let result = read(body, decode).now_or_never();
        assert!(matches!(result, Some(Err(_))), "{result:?}");
    }
}
