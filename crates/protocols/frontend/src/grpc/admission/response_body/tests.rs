//! Tests of long responses that are read or stay unread.

use std::convert::Infallible;

use futures::{FutureExt as _, stream};
use http::HeaderValue;
use http_body_util::{BodyExt as _, StreamBody};
use proptest::prelude::*;
use quorate_fuzz::Fuzz;
use quorate_registry::CallerKey;
use tonic::Code;

use super::*;

const MIB: usize = 1 << 20;

type TestBody = ResponseBody<StreamBody<stream::Iter<std::vec::IntoIter<Result<Frame<Bytes>, Infallible>>>>>;

fn responses(len_max: usize) -> Arc<UnreadResponses> {
    Arc::new(UnreadResponses::new(len_max, &Arc::default()))
}

/// A message of `len` bytes, with its prefix.
fn message(len: usize) -> Bytes {
    let mut bytes = BytesMut::new();
    bytes.put_u8(0);
    bytes.put_u32(u32::try_from(len).unwrap());
    bytes.extend((0..=u8::MAX).cycle().take(len));
    bytes.freeze()
}

fn body(message: Bytes, shared: Option<Bytes>, kind: ResponseKind, responses: &Arc<UnreadResponses>) -> TestBody {
    let frames = vec![Ok(Frame::data(message)), Ok(Frame::trailers(HeaderMap::new()))];
    let inner = StreamBody::new(stream::iter(frames));
    ResponseBody::new(
        inner,
        shared.map(SharedFields),
        kind,
        CallerKey::Unknown,
        Arc::clone(responses),
    )
}

fn unary(message: Bytes, responses: &Arc<UnreadResponses>) -> TestBody {
    body(message, None, ResponseKind::Unary(usize::MAX), responses)
}

fn hold_shared(
    responses: &Arc<UnreadResponses>,
    caller: CallerKey,
    bytes: impl Into<Bytes>,
) -> Result<Unread, quorate_gateway::Error> {
    responses.hold(caller, Bytes::new(), bytes.into(), false)
}

/// The next piece, which must be ready.
fn next(body: &mut TestBody) -> Result<Frame<Bytes>, StdError> {
    body.frame()
        .now_or_never()
        .expect("a frame must be ready")
        .expect("the body must have another frame")
}

fn next_piece(body: &mut TestBody) -> Bytes {
    next(body).unwrap().into_data().unwrap()
}

/// Reads all bytes up to the trailers like a connection, which drops each piece before it polls the next.
async fn read(mut body: TestBody) -> Vec<u8> {
    let mut bytes = Vec::new();
    while let Ok(piece) = body.frame().await.unwrap().unwrap().into_data() {
        bytes.extend_from_slice(&piece);
    }
    bytes
}

/// The error that replaces a message.
fn refusal(body: &mut TestBody) -> Status {
    let trailers = next(body).unwrap().into_trailers().unwrap();
    assert!(body.frame().now_or_never().unwrap().is_none());
    Status::from_header_map(&trailers).unwrap()
}

#[tokio::test]
async fn response_that_is_read_arrives_complete() {
    for len in [0, 100, PIECE_LEN_MIN - PREFIX_LEN, PIECE_LEN_MIN, MIB] {
        let read = read(unary(message(len), &responses(2 * MIB))).await;
        assert!(read == message(len), "{len} bytes");
    }
}

#[tokio::test]
async fn shared_fields_are_part_of_the_message_and_count_once() {
    let responses = responses(MIB + MIB / 2);
    let (own, shared) = (message(10), Bytes::from(vec![7; MIB]));
    let unread: Vec<_> = (0..10)
        .map(|_| {
            let mut body = body(
                own.clone(),
                Some(shared.clone()),
                ResponseKind::Unary(usize::MAX),
                &responses,
            );
            (next_piece(&mut body), body)
        })
        .collect();
    let (piece, body) = unread.into_iter().next().unwrap();
    assert_eq!(piece[1..PREFIX_LEN], u32::try_from(10 + MIB).unwrap().to_be_bytes());
    assert_eq!(piece[PREFIX_LEN..][..10], own[PREFIX_LEN..]);
    let first_len = piece.len();
    drop(piece);
    let rest = read(body).await;
    assert_eq!(first_len + rest.len(), own.len() + MIB);
    assert!(rest.iter().all(|byte| *byte == 7));
}

#[test]
fn pieces_grow_only_while_few_responses_are_open() {
    let (responses, shared) = (responses(8 * MIB), Bytes::from(vec![7; MIB]));
    let hold = |_| hold_shared(&responses, CallerKey::Unknown, shared.clone()).unwrap();
    let crowd: Vec<_> = (0..300).map(hold).collect();
    let mut body = unary(message(MIB), &responses);
    assert_eq!([(); 3].map(|()| next_piece(&mut body).len()), [PIECE_LEN_MIN; 3]);
    drop(crowd);
    assert!(next_piece(&mut body).len() > PIECE_LEN_MIN);
}

#[test]
fn response_is_rejected_while_unread_ones_use_the_whole_limit() {
    let responses = responses(2 * MIB);
    let mut first = unary(message(MIB), &responses);
    let _piece = next_piece(&mut first);
    let status = refusal(&mut unary(message(MIB), &responses));
    assert_eq!(Reason::of(&status), Reason::Overloaded);
    assert!(hold_shared(&responses, CallerKey::Unknown, vec![0; MIB]).is_err());
    // Short responses pass.
    next_piece(&mut unary(message(100), &responses));
    drop(first);
    next_piece(&mut unary(message(MIB), &responses));
}

#[test]
fn cached_bytes_count_only_while_a_response_has_them() {
    let (responses, cache) = (
        responses(MIB + MIB / 2),
        [1, 2].map(|byte| Bytes::from(vec![byte; MIB])),
    );
    let hold = |index: usize| hold_shared(&responses, CallerKey::Unknown, cache[index].clone());
    for (held, other) in [(0, 1), (1, 0), (0, 1)] {
        let (first, _second) = (hold(held).unwrap(), hold(held).unwrap());
        drop(first);
        assert!(hold(other).is_err());
    }
}

#[test]
fn shared_bytes_of_one_caller_leave_memory_for_others() {
    let responses = responses(8 * MIB);
    let held: Vec<_> =
        std::iter::from_fn(|| hold_shared(&responses, CallerKey::Administrator, vec![0; MIB]).ok()).collect();
    assert_eq!(held.len(), 6);
    next_piece(&mut unary(message(MIB), &responses));
}

#[test]
fn unread_response_is_dropped_and_its_stream_reset() {
    let responses = responses(2 * MIB);
    let mut body = unary(message(MIB), &responses);
    let piece = next_piece(&mut body);
    for _ in 0..2 {
        responses.sweep();
        assert!(body.frame().now_or_never().is_none(), "the body waits for the client");
    }
    drop(piece);
    let _piece = next_piece(&mut body);
    for _ in 0..2 {
        responses.sweep();
        assert!(
            body.frame().now_or_never().is_none(),
            "the client has read a piece since"
        );
    }
    responses.sweep();
    next(&mut body).expect_err("an error resets the stream");
    let all = hold_shared(&responses, CallerKey::Unknown, vec![0; 2 * MIB]);
    all.expect("the memory of the dropped response is free");
}

#[test]
fn message_of_a_stream_is_dropped_only_when_memory_is_short() {
    let responses = responses(2 * MIB);
    let mut body = body(
        message(MIB / 2),
        None,
        ResponseKind::Stream {
            path: "/Test/Stream",
            _share: None,
        },
        &responses,
    );
    let _piece = next_piece(&mut body);
    (0..10).for_each(|_| responses.sweep());
    assert!(
        body.frame().now_or_never().is_none(),
        "a stream must not be dropped while memory is available"
    );
    let _other = responses
        .hold(CallerKey::Unknown, message(MIB), Bytes::new(), true)
        .unwrap();
    responses.sweep();
    next(&mut body).expect_err("an error resets the stream");
}

#[tokio::test(start_paused = true)]
async fn only_long_messages_of_the_same_caller_wait_for_its_unread_streams() {
    let responses = responses(8 * MIB);
    let hold = |_| {
        responses
            .hold(CallerKey::Unknown, message(MIB), Bytes::new(), true)
            .unwrap()
    };
    let unread: Vec<_> = (0..6).map(hold).collect();
    let wait = |caller, len| Box::pin(responses.wait_for_stream_memory(caller, len));
    wait(CallerKey::Unknown, 1_000).now_or_never().unwrap().unwrap();
    wait(CallerKey::Administrator, MIB / 4).now_or_never().unwrap().unwrap();
    next_piece(&mut unary(message(MIB), &responses));

    let refused = wait(CallerKey::Unknown, MIB / 2).await.unwrap_err();
    assert_eq!(Reason::of(&refused.into()), Reason::Overloaded);
    let mut waiting = wait(CallerKey::Unknown, MIB / 2);
    assert!((&mut waiting).now_or_never().is_none());
    drop(unread);
    waiting.await.unwrap();
}

#[test]
fn response_longer_than_the_client_accepts_is_rejected_with_advice() {
    let responses = responses(16 * MIB);
    let headers =
        |name: &'static str, value| HeaderMap::from_iter([(name.parse().unwrap(), HeaderValue::from_static(value))]);
    for (headers, is_accepted) in [
        (HeaderMap::new(), false),
        (headers("user-agent", "grpc-go/1.80.0"), false),
        (headers(MAX_RESPONSE_BYTES, "5242880"), true),
        (headers(MAX_RESPONSE_BYTES, "5242879"), false),
        (headers(MAX_RESPONSE_BYTES, "much"), false),
    ] {
        let kind = || ResponseKind::Unary(len_max(&headers));
        next_piece(&mut body(message(4 * MIB), None, kind(), &responses));
        let mut longer = body(message(5 * MIB), None, kind(), &responses);
        if is_accepted {
            next_piece(&mut longer);
            continue;
        }
        let status = refusal(&mut longer);
        assert_eq!(
            (status.code(), Reason::of(&status)),
            (Code::ResourceExhausted, Reason::RequestTooLarge)
        );
        assert!(status.message().contains("page_size"), "{}", status.message());
    }
}

#[test]
fn hostile_lengths_count_as_the_default() {
    let valid = (0..DEFAULT_LEN_MAX).prop_map(|len| len.to_string().into_bytes());
    Fuzz::new("len_max", valid).decodes(|bytes| {
        let mut headers = HeaderMap::new();
        if let Ok(value) = HeaderValue::from_bytes(bytes) {
            headers.insert(MAX_RESPONSE_BYTES, value);
        }
        len_max(&headers) != DEFAULT_LEN_MAX
    });
}
