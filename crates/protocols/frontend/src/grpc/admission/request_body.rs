//! Takes memory for long request messages before they are buffered and decoded, and turns for the messages of streams.
//!
//! The prefix of each message contains its length. A long request takes milliseconds to decode and tens of log entries:
//! hundreds of them at a time would delay all other requests for seconds.

use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures::stream;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use quorate_gateway::{BodyMemory, Call, Reason, SMALL_BODY_LEN_MAX};
use quorate_model::limits::REQUEST_LEN_MAX;
use tokio::time::timeout;
use tonic::Status;

use crate::grpc::PREFIX_LEN;

/// The memory of a decoded message for each of its bytes. The decoder rejects a request that needs more than 16 MiB.
const DECODED_LEN_PER_BYTE: usize = 16;

/// The processor time for decoding and handling the costliest messages of a stream, for each byte.
const TIME_PER_BYTE: Duration = Duration::from_nanos(20);

struct LimitedBody {
    body: Body,
    call: Call,
    is_stream: bool,
    framing: Framing,
    /// The bytes that a stream has received since its last turn.
    uncharged_len: usize,
    /// The longest message so far, with its memory. The buffer of the decoder never shrinks.
    longest: (usize, Option<BodyMemory>),
}

/// Follows the boundaries of the messages in a body.
#[derive(Debug, Default)]
struct Framing {
    prefix: [u8; PREFIX_LEN],
    /// The received bytes of the next prefix.
    prefix_len: usize,
    /// The length of the current message.
    len: usize,
    /// The bytes of it that have not arrived yet.
    missing: usize,
}

/// The lengths of the longest message that begins in a piece of a body, and of the longest one that ends there.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Longest {
    begun: usize,
    ended: usize,
}

/// The same body, which passes on long messages when the call has memory for them.
pub(super) fn limited(body: Body, call: Call, is_stream: bool) -> Body {
    let body = LimitedBody {
        body,
        call,
        is_stream,
        framing: Framing::default(),
        uncharged_len: 0,
        longest: (SMALL_BODY_LEN_MAX, None),
    };
    Body::new(StreamBody::new(stream::try_unfold(body, LimitedBody::next)))
}

/// Waits for a part of a unary request. The deadline of the call would report an unknown outcome instead.
pub(super) async fn in_time<T>(call: &Call, arrival: impl Future<Output = T>) -> Result<T, Status> {
    let late = |_| Reason::DeadlineExceeded.status("the request did not arrive before its deadline, nothing was done");
    timeout(call.time_left(), arrival).await.map_err(late)
}

// === impl LimitedBody ===

impl LimitedBody {
    async fn next(mut self) -> Result<Option<(Frame<Bytes>, Self)>, Status> {
        let frame = if self.is_stream {
            self.body.frame().await
        } else {
            in_time(&self.call, self.body.frame()).await?
        };
        let Some(frame) = frame.transpose().map_err(|error| Status::from_error(error.into()))? else {
            return Ok(None);
        };
        let piece = frame.data_ref().map_or(&[][..], Bytes::as_ref);
        let longest = self.framing.advance(piece);
        if longest.begun.max(longest.ended) > SMALL_BODY_LEN_MAX {
            // Boxed, so that short requests and idle streams do not have the memory of this future.
            Box::pin(self.take_memory(longest)).await?;
        }
        self.uncharged_len += piece.len();
        if self.is_stream && self.uncharged_len > SMALL_BODY_LEN_MAX {
            let len = u32::try_from(std::mem::take(&mut self.uncharged_len)).unwrap_or(u32::MAX);
            Box::pin(self.call.take_turn(TIME_PER_BYTE * len)).await;
        }
        if !self.is_stream && longest.ended > SMALL_BODY_LEN_MAX {
            // The decoder would wait for the end of the body, and the client could hold the memory by delaying it.
            self.body = Body::empty();
        }
        Ok(Some((frame, self)))
    }

    async fn take_memory(&mut self, Longest { begun, ended }: Longest) -> Result<(), quorate_gateway::Error> {
        if begun > self.longest.0 {
            // Released first: a request that waits for memory while it holds some could block the others.
            self.longest.1 = None;
            self.longest = (begun, Some(self.call.receive(begun).await?));
        }
        // A stream decodes one message at a time, and retains none.
        if ended > SMALL_BODY_LEN_MAX && !self.is_stream {
            self.call.decode(ended * DECODED_LEN_PER_BYTE).await?;
        }
        Ok(())
    }
}

// === impl Framing ===

impl Framing {
    fn advance(&mut self, mut piece: &[u8]) -> Longest {
        let mut longest = Longest::default();
        while let Some((first, rest)) = piece.split_first() {
            if self.missing > 0 {
                let len = self.missing.min(piece.len());
                self.missing -= len;
                piece = &piece[len..];
                if self.missing == 0 {
                    longest.ended = longest.ended.max(self.len);
                }
                continue;
            }
            (self.prefix[self.prefix_len], piece) = (*first, rest);
            self.prefix_len = (self.prefix_len + 1) % PREFIX_LEN;
            if self.prefix_len == 0 {
                let [_, len @ ..] = self.prefix;
                self.missing = u32::from_be_bytes(len) as usize;
                // The decoder rejects a longer message by its prefix.
                self.len = if self.missing <= REQUEST_LEN_MAX {
                    self.missing
                } else {
                    0
                };
                longest.begun = longest.begun.max(self.len);
            }
        }
        longest
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use quorate_fuzz::Fuzz;

    use super::*;

    fn message(len: usize) -> Vec<u8> {
        [&[0], &u32::try_from(len).unwrap().to_be_bytes()[..], &vec![0xff; len]].concat()
    }

    proptest! {
        #[test]
        fn long_message_is_found_after_short_ones_and_in_pieces_of_any_length(
            short in prop::collection::vec(0..20_usize, 0..4),
            piece_len in 1..50_usize,
        ) {
            let body: Vec<u8> = short.into_iter().chain([100]).flat_map(message).collect();
            let mut framing = Framing::default();
            let seen: Vec<Longest> = body.chunks(piece_len).map(|piece| framing.advance(piece)).collect();
            let last_of_prefix = (body.len() - 101) / piece_len;
            prop_assert_eq!(seen.iter().position(|longest| longest.begun == 100), Some(last_of_prefix));
            prop_assert_eq!(seen.iter().position(|longest| longest.ended == 100), Some(seen.len() - 1));
        }
    }

    #[test]
    fn damaged_prefixes_do_not_panic() {
        Fuzz::new("framing", (1..100_usize).prop_map(message))
            .decodes(|bytes| Framing::default().advance(bytes).ended > 0);
    }
}
