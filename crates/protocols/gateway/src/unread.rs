//! Limits the memory and time of responses that clients do not read.
//!
//! HTTP/2 allows a client to send requests and read nothing of the responses. This module passes a long response to the
//! connection piece by piece. If the client does not read a piece, the rest is dropped.

mod shared_bytes;
mod stream_memory;

use std::{
    collections::BTreeMap,
    mem,
    net::SocketAddr,
    pin::Pin,
    sync::{
        Arc, Weak,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll, Waker},
    time::Duration,
};

use axum::body::Body;
use bytes::{Buf as _, BufMut as _, Bytes, buf::Chain};
use hyper::body::{Body as HttpBody, Frame};
use parking_lot::{Mutex, MutexGuard};
use quorate_registry::{CallerKey, CallerLimit, LimitReached, LimitReports, Share, Shares};
use tokio::time::{Instant, sleep};

use crate::{Error, Reason};
use shared_bytes::{SharedBytes, SharedUse};
use stream_memory::{StreamMemory, StreamShare};

pub use stream_memory::WAITING_LEN_MIN;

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

/// The fraction of the limit that the reserve adds.
const RESERVE_DIVISOR: usize = 4;

/// A caller with this fraction of the limit gets no more of the reserve: 1 MiB, or some thousand instances.
const FEW_BYTES_DIVISOR: usize = 128;

/// The client that has to read a response.
#[derive(Debug, Clone, Copy)]
pub struct Recipient {
    /// The caller to which limits apply.
    pub caller: CallerKey,
    /// Distinguishes the connections of the caller.
    pub address: Option<SocketAddr>,
}

/// The unread responses of a member.
#[derive(Debug)]
pub struct UnreadResponses {
    len_max: usize,
    /// The bytes of responses and of messages together.
    len: Arc<AtomicUsize>,
    /// Divides the limit of responses between callers.
    shares: Arc<Shares>,
    /// For callers with few unread bytes, while other callers fill `shares`.
    reserve: Arc<Shares>,
    /// Divides the limit for the messages of streams between callers.
    streams: Arc<StreamMemory>,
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

/// Memory of unread responses, until it is dropped.
#[derive(Debug)]
struct Reservation {
    len: usize,
    total: Arc<AtomicUsize>,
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
    recipient: Recipient,
    began: Instant,
    len: usize,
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
    /// When the connection last finished a piece.
    read_at: Instant,
    idle_sweeps: u32,
    waker: Option<Waker>,
}

#[derive(Debug)]
struct Rest {
    _shared: Option<SharedUse>,
    bytes: Chain<Bytes, Bytes>,
    _reservation: Reservation,
    /// Absent for a message of a stream.
    _share: Option<Share>,
    /// Only for a message of a stream within the share of its caller.
    stream_share: Option<StreamShare>,
}

/// A copy of a part of a response. A slice would retain the whole response in memory. The connection drops it after
/// sending it.
struct Piece {
    bytes: Vec<u8>,
    response: Arc<UnreadResponse>,
}

// === impl UnreadResponses ===

impl UnreadResponses {
    /// Limits unread responses, and long messages of streams, to `len_max` bytes and a reserve each.
    pub fn new(len_max: usize, reports: Arc<LimitReports>) -> Self {
        Self {
            len_max,
            len: Arc::default(),
            streams: Arc::new(StreamMemory::new(len_max, &reports)),
            reserve: Arc::new(Shares::new(
                CallerLimit::UnreadResponses,
                len_max / RESERVE_DIVISOR,
                Arc::clone(&reports),
            )),
            shares: Arc::new(Shares::new(CallerLimit::UnreadResponses, len_max, reports)),
            responses: Mutex::default(),
        }
    }

    fn acquire(&self, caller: CallerKey, len: usize) -> Result<Share, Error> {
        self.shares.acquire_unreported(caller, len).or_else(|reached| {
            let has_few = self.shares.used_by(caller) + self.reserve.used_by(caller) < self.len_max / FEW_BYTES_DIVISOR;
            // As with all shares, a quarter remains for other callers.
            let fits = len <= self.reserve.free() / 4 * 3;
            if has_few
                && fits
                && let Ok(share) = self.reserve.acquire_unreported(caller, len)
            {
                return Ok(share);
            }
            if let LimitReached::Caller { .. } = reached {
                self.shares.report(caller);
            }
            Err(self.refused(reached))
        })
    }

    /// Counts bytes that many responses share once, until the last response is read.
    fn share(&self, caller: CallerKey, bytes: &Bytes) -> Result<Option<SharedUse>, Error> {
        if bytes.is_empty() {
            return Ok(None);
        }
        let mut responses = self.responses();
        let known = responses
            .shared
            .entry((bytes.as_ptr().addr(), bytes.len()))
            .or_default();
        if let Some(shared) = known.upgrade() {
            return Ok(Some(SharedUse::new(shared, caller)));
        }
        let share = self.acquire(caller, bytes.len())?;
        let reservation = Reservation::new(bytes.len(), &self.len);
        let counted = Arc::new(SharedBytes::new(bytes.clone(), reservation, share));
        *known = Arc::downgrade(&counted);
        Ok(Some(SharedUse::new(counted, caller)))
    }

    /// Registers a response, which consists of its own bytes and of bytes whose clones other responses may have. Fails if
    /// the limit is reached, except for messages of streams: see [`Self::wait_for_stream_memory`].
    pub fn hold(
        self: &Arc<Self>,
        recipient: Recipient,
        own: Bytes,
        shared: Bytes,
        is_stream: bool,
    ) -> Result<Unread, Error> {
        let (share, stream_share) = if is_stream {
            (None, self.streams.acquire(recipient, own.len()))
        } else {
            (Some(self.acquire(recipient.caller, own.len())?), None)
        };
        let reservation = Reservation::new(own.len(), &self.len);
        let rest = Rest {
            _shared: self.share(recipient.caller, &shared)?,
            bytes: own.chain(shared),
            _reservation: reservation,
            _share: share,
            stream_share,
        };
        let began = Instant::now();
        let response = Arc::new(UnreadResponse {
            is_stream,
            recipient,
            began,
            len: rest.bytes.remaining(),
            state: Mutex::new(State {
                rest: Some(rest),
                is_sent: false,
                piece_len: PIECE_LEN_MIN,
                is_piece_out: false,
                read_at: began,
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
        recipient: Recipient,
        own: Bytes,
        shared: Bytes,
        is_stream: bool,
    ) -> Result<Body, Error> {
        match (own.len(), shared.len()) {
            (..=PIECE_LEN_MIN, 0) => Ok(own.into()),
            (0, ..=PIECE_LEN_MIN) => Ok(shared.into()),
            _ => self.hold(recipient, own, shared, is_stream).map(Body::new),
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
        self.len.load(Ordering::Relaxed) > self.len_max / 2
    }

    fn oldest_first(&self) -> Vec<Arc<UnreadResponse>> {
        self.responses().by_number.values().filter_map(Weak::upgrade).collect()
    }

    fn refused(&self, reached: LimitReached) -> Error {
        match reached {
            LimitReached::Member { .. } => self.overloaded(),
            LimitReached::Caller { .. } => Error::new(
                Reason::Overloaded,
                format!(
                    "this member has reached its limit of {reached}: read all responses, or request pages with page_size"
                ),
            ),
        }
    }

    fn overloaded(&self) -> Error {
        let mib = self.len_max >> 20;
        Error::new(
            Reason::Overloaded,
            format!(
                "unread responses have reached this member's limit of {mib} MiB: read all responses, request pages with \
             page_size, or use another member"
            ),
        )
    }

    fn responses(&self) -> MutexGuard<'_, Responses> {
        self.responses.lock()
    }
}

// === impl Reservation ===

impl Reservation {
    fn new(len: usize, total: &Arc<AtomicUsize>) -> Self {
        total.fetch_add(len, Ordering::Relaxed);
        let total = Arc::clone(total);
        Self { len, total }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.total.fetch_sub(self.len, Ordering::Relaxed);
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
        let (rest, waker) = (state.rest.take(), state.waker.take());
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
        state.read_at = Instant::now();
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
