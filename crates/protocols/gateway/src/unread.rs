//! Limits the memory and time of responses that clients do not read.
//!
//! HTTP/2 allows a client to send requests and read nothing of the responses. This module passes a long response to the
//! connection piece by piece. If the client does not read a piece, the rest is dropped.

use std::{
    collections::BTreeMap,
    mem,
    pin::Pin,
    sync::{Arc, Weak},
    task::{Context, Poll, Waker},
    time::Duration,
};

use axum::body::{Body, HttpBody};
use bytes::{Buf as _, BufMut as _, Bytes, buf::Chain};
use hyper::body::Frame;
use parking_lot::{Mutex, MutexGuard};
use quorate_registry::{CallerKey, CallerLimit, LimitReached, LimitReports, Share, Shares};
use tokio::time::{Instant, sleep};

use crate::{Error, Reason};

/// The length of the first piece, and of responses that are not split: one HTTP/2 frame, the usual cost of a stream. It
/// is one byte less, so that the flow-control window of a client never ends with a piece: a stream that waits for its
/// window can be reset only between two pieces.
pub const PIECE_LEN_MIN: usize = (16 << 10) - 1;

/// The maximum length of later pieces. Large pieces save wake-ups.
const PIECE_LEN_MAX: usize = 128 << 10;

/// With more open responses, all pieces are short: each piece is a copy, also of shared bytes. So long pieces take 32 MiB.
const LONG_PIECES_MAX: usize = 256;

/// The interval between checks for unread responses.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

/// A response is dropped if the client has read nothing during this number of checks, which is after 20 to 30 seconds.
/// No request has more time for its response.
const IDLE_SWEEPS_MAX: u32 = 3;

/// Shorter messages of streams never wait, so that changes and progress markers pass a caller's unread messages.
pub const WAITING_LEN_MIN: usize = 32 << 10;

/// A message waits for this multiple of its length: room for the shorter messages that share its buffer.
const ROOM_MULTIPLE: usize = 2;

/// The longest wait of a message for memory. By then, the messages that were unread at its start are dropped.
const WAIT_MAX: Duration = SWEEP_INTERVAL.saturating_mul(IDLE_SWEEPS_MAX + 1);

/// The pauses of a waiting message, which grow with its wait. Waking all of them for each sent message would cost more.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The unread responses of a member.
#[derive(Debug)]
pub struct UnreadResponses {
    len_max: usize,
    /// The limit for responses, beyond which a request is refused.
    shares: Arc<Shares>,
    /// The limit for the messages of streams, beyond which a long message waits before it is encoded.
    streams: Arc<Shares>,
    /// Locked only for responses in several pieces.
    responses: Mutex<Responses>,
}

#[derive(Debug, Default)]
struct Responses {
    next: u64,
    by_number: BTreeMap<u64, Weak<UnreadResponse>>,
    /// By address and length. Each sweep removes the unused entries.
    shared: BTreeMap<(usize, usize), Weak<SharedBytes>>,
}

/// Bytes from a cache that unread responses have. They count once, towards the caller of the first response.
#[derive(Debug)]
struct SharedBytes {
    /// Keeps other bytes from getting the same address.
    _bytes: Bytes,
    _share: Share,
}

/// A response in several pieces. Its body drops it.
#[derive(Debug)]
pub struct Unread {
    all: Arc<UnreadResponses>,
    number: u64,
    response: Arc<UnreadResponse>,
}

#[derive(Debug)]
struct UnreadResponse {
    /// Messages of a stream may wait for a long time. They are dropped only when memory is short.
    is_stream: bool,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// None after the response was dropped or sent.
    rest: Option<Rest>,
    is_sent: bool,
    piece_len: usize,
    /// Whether the connection is still sending the last piece.
    is_piece_out: bool,
    idle_sweeps: u32,
    waker: Option<Waker>,
}

#[derive(Debug)]
struct Rest {
    bytes: Chain<Bytes, Bytes>,
    _shared: Option<Arc<SharedBytes>>,
    /// Absent for a short message of a stream beyond the share of its caller.
    _share: Option<Share>,
}

/// A copy of a part of a response. A slice would retain the whole response in memory. The connection drops it after
/// sending it.
struct Piece {
    bytes: Vec<u8>,
    response: Arc<UnreadResponse>,
}

// === impl UnreadResponses ===

impl UnreadResponses {
    /// Limits unread responses, and long messages of streams, to `len_max` bytes each.
    pub fn new(len_max: usize, reports: &Arc<LimitReports>) -> Self {
        let new_limit = || Arc::new(Shares::new(CallerLimit::UnreadResponses, len_max, Arc::clone(reports)));
        Self {
            len_max,
            shares: new_limit(),
            streams: new_limit(),
            responses: Mutex::default(),
        }
    }

    /// Whether a stream may encode a message of `len` bytes without a wait.
    pub fn has_stream_memory(&self, caller: CallerKey, len: usize) -> bool {
        self.check_stream_memory(caller, len).is_ok()
    }

    /// Waits until a stream may encode a message of `len` bytes. The message counts from [`Self::hold`] on.
    pub async fn wait_for_stream_memory(&self, caller: CallerKey, len: usize) -> Result<(), Error> {
        let began = Instant::now();
        while let Err(reached) = self.check_stream_memory(caller, len) {
            if began.elapsed() >= WAIT_MAX {
                self.streams.report(caller);
                let advice = "close the streams that are not read, or use another member";
                return Err(Error::limit_reached(reached, advice));
            }
            // Boxed, so that other streams do not have the memory of a timer.
            Box::pin(sleep((began.elapsed() / 4).clamp(PAUSE_MIN, PAUSE_MAX))).await;
        }
        Ok(())
    }

    fn check_stream_memory(&self, caller: CallerKey, len: usize) -> Result<(), LimitReached> {
        if len < WAITING_LEN_MIN {
            return Ok(());
        }
        self.streams.acquire_unreported(caller, ROOM_MULTIPLE * len).map(drop)
    }

    fn acquire(&self, caller: CallerKey, len: usize) -> Result<Share, Error> {
        let advice = "read all responses, request pages with page_size, or use another member";
        let share = self.shares.acquire(caller, len);
        share.map_err(|reached| Error::limit_reached(reached, advice))
    }

    /// Counts bytes that many responses share once, until the last response is read.
    fn share(&self, caller: CallerKey, bytes: &Bytes) -> Result<Option<Arc<SharedBytes>>, Error> {
        if bytes.is_empty() {
            return Ok(None);
        }
        let mut responses = self.responses();
        let known = responses
            .shared
            .entry((bytes.as_ptr().addr(), bytes.len()))
            .or_default();
        if let Some(shared) = known.upgrade() {
            return Ok(Some(shared));
        }
        let counted = Arc::new(SharedBytes {
            _share: self.acquire(caller, bytes.len())?,
            _bytes: bytes.clone(),
        });
        *known = Arc::downgrade(&counted);
        Ok(Some(counted))
    }

    /// Registers a response, which consists of its own bytes and of bytes whose clones other responses may have. Fails if
    /// the limit is reached, except for messages of streams: see [`Self::wait_for_stream_memory`].
    pub fn hold(
        self: &Arc<Self>,
        caller: CallerKey,
        own: Bytes,
        shared: Bytes,
        is_stream: bool,
    ) -> Result<Unread, Error> {
        let share = if !is_stream {
            Some(self.acquire(caller, own.len())?)
        } else if own.len() < WAITING_LEN_MIN {
            self.streams.acquire_unreported(caller, own.len()).ok()
        } else {
            // A translation to JSON can be longer than the room for which its message has waited.
            Some(self.streams.overcommit(caller, own.len()))
        };
        let rest = Rest {
            _shared: self.share(caller, &shared)?,
            bytes: own.chain(shared),
            _share: share,
        };
        let response = Arc::new(UnreadResponse {
            is_stream,
            state: Mutex::new(State {
                rest: Some(rest),
                is_sent: false,
                piece_len: PIECE_LEN_MIN,
                is_piece_out: false,
                idle_sweeps: 0,
                waker: None,
            }),
        });
        let mut responses = self.responses();
        let number = responses.next;
        responses.next += 1;
        responses.by_number.insert(number, Arc::downgrade(&response));
        drop(responses);
        Ok(Unread {
            all: Arc::clone(self),
            number,
            response,
        })
    }

    /// The body of an HTTP response with the same content as in [`Self::hold`]. A short one is not registered.
    pub(crate) fn body(
        self: &Arc<Self>,
        caller: CallerKey,
        own: Bytes,
        shared: Bytes,
        is_stream: bool,
    ) -> Result<Body, Error> {
        match (own.len(), shared.len()) {
            (..=PIECE_LEN_MIN, 0) => Ok(own.into()),
            (0, ..=PIECE_LEN_MIN) => Ok(shared.into()),
            _ => self.hold(caller, own, shared, is_stream).map(Body::new),
        }
    }

    /// Drops unread responses regularly.
    pub(crate) async fn sweep_forever(self: Arc<Self>) {
        loop {
            sleep(SWEEP_INTERVAL).await;
            self.sweep();
        }
    }

    /// Drops the responses of which the client has read nothing since several calls.
    pub fn sweep(&self) {
        self.responses().shared.retain(|_, bytes| bytes.strong_count() > 0);
        let is_short = self.is_memory_short();
        for response in self.oldest_first() {
            response.sweep(is_short);
        }
    }

    fn is_memory_short(&self) -> bool {
        self.streams.free() < self.len_max / 2
    }

    fn oldest_first(&self) -> Vec<Arc<UnreadResponse>> {
        self.responses().by_number.values().filter_map(Weak::upgrade).collect()
    }

    fn responses(&self) -> MutexGuard<'_, Responses> {
        self.responses.lock()
    }
}

// === impl Unread ===

impl Unread {
    /// The next piece, after the connection has sent the previous one. None at the end. An error resets the stream, if
    /// the client has read nothing for too long.
    pub fn poll_piece(&self, context: &Context<'_>) -> Poll<Option<Result<Bytes, Error>>> {
        let is_crowded = self.all.responses().by_number.len() > LONG_PIECES_MAX;
        let mut state = self.response.state();
        let State {
            rest: Some(rest),
            piece_len,
            is_piece_out,
            waker,
            ..
        } = &mut *state
        else {
            return Poll::Ready((!state.is_sent).then(|| Err(unread_timeout())));
        };
        if *is_piece_out {
            *waker = Some(context.waker().clone());
            return Poll::Pending;
        }
        if !rest.bytes.has_remaining() {
            return Poll::Ready(None);
        }
        if is_crowded || self.response.is_stream && self.all.is_memory_short() {
            // A slow client finishes a short piece before it counts as stalled.
            *piece_len = PIECE_LEN_MIN;
        }
        let len = rest.bytes.remaining().min(*piece_len);
        let mut bytes = Vec::with_capacity(len);
        bytes.put((&mut rest.bytes).take(len));
        *piece_len = (*piece_len * 2).min(PIECE_LEN_MAX);
        *is_piece_out = true;
        drop(state);
        let response = Arc::clone(&self.response);
        Poll::Ready(Some(Ok(Bytes::from_owner(Piece { bytes, response }))))
    }
}

impl HttpBody for Unread {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        self.poll_piece(context).map_ok(Frame::data)
    }
}

impl Drop for Unread {
    fn drop(&mut self) {
        self.all.responses().by_number.remove(&self.number);
        // The connection may still hold a piece.
        let rest = self.response.state().rest.take();
        drop(rest);
    }
}

fn unread_timeout() -> Error {
    Error::new(
        Reason::Overloaded,
        "the client has not read the response for some time: request it again, and read it",
    )
}

// === impl UnreadResponse ===

impl UnreadResponse {
    /// Drops the response if the client has read nothing of it during several checks.
    fn sweep(&self, is_short: bool) {
        let mut state = self.state();
        state.idle_sweeps += 1;
        if state.idle_sweeps < IDLE_SWEEPS_MAX || self.is_stream && !is_short {
            return;
        }
        drop(state);
        self.discard();
    }

    /// Frees the rest of the response, and resets its stream.
    fn discard(&self) {
        let mut state = self.state();
        let rest = state.rest.take();
        let waker = state.waker.take();
        drop(state);
        drop(rest);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

// === impl Piece ===

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Piece {
    fn drop(&mut self) {
        let mut state = self.response.state();
        state.is_piece_out = false;
        state.idle_sweeps = 0;
        // The next poll comes late if a slow client reads a translation of the response.
        let sent = state.rest.take_if(|rest| !rest.bytes.has_remaining());
        state.is_sent = sent.is_some();
        let waker = mem::take(&mut state.waker);
        drop(state);
        drop(sent);
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}
