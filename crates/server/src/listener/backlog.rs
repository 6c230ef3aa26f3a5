//! Limits the frames that an HTTP/2 connection receives. Its input pauses while the client sends faster than it reads.
//!
//! The HTTP/2 library answers invalid frames itself, with resets that no response body shows. Its own limit counts all
//! resets in the life of a connection, which would also close the connections of proxies.
//!
//! Each received frame of a stream counts until the connection has sent all its output, or [`FRAME_LEN`] further bytes.
//! So long responses do not stop the input. The library serves its streams in turn, so the resets that gather meanwhile
//! take no more memory than those responses.

use std::{
    future::poll_fn,
    io::{self, IoSlice},
    mem,
    pin::{Pin, pin},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::Instant,
};

use super::{
    ReadAhead,
    connection::PREFACE,
    send_queues::{FRAME_LEN, SendQueue},
};

/// A request on each stream. The tables of a connection never shrink, so a higher limit would cost memory for good.
const LEN_MAX: usize = 1_024 * FRAME_LEN;

/// Request bodies are read ahead after this many frames. Together with the frames of one poll, they stay below the limit
/// of the library.
const READ_AHEAD_FRAMES: usize = 256;

/// The types of the frames for which the library visits all streams: `SETTINGS` and `GOAWAY`.
const COSTLY_TYPES: [u8; 2] = [4, 7];

/// More costly frames within a second close a connection. gRPC sends a few while it adapts its windows.
const COSTLY_FRAMES_MAX: usize = 64;

/// The header of a frame has its length in the first 3 bytes, then its type, and its stream in the last 4 (RFC 9113, section 4.1).
const HEADER_LEN: usize = 9;

/// Counts the backlog of a connection towards its queue.
pub(crate) struct Backlog {
    activity: Arc<Activity>,
    queue: Arc<SendQueue>,
    counted_len: usize,
}

#[derive(Default)]
struct Activity {
    /// The memory of the received frames that still count.
    len: AtomicUsize,
    /// The received frames since the request bodies were read ahead.
    new_frames: AtomicUsize,
    /// Whether a read has been put off, and needs a wake-up.
    is_paused: AtomicBool,
    /// Whether the last write or flush has to wait.
    is_blocked: AtomicBool,
}

/// A connection that reports to a [`Backlog`].
pub(crate) struct Observed<S> {
    io: S,
    activity: Arc<Activity>,
    /// Absent for HTTP/1.1.
    scanner: Option<Scanner>,
}

/// The position in the received bytes.
#[derive(Default)]
struct Scanner {
    preface_len: usize,
    header: [u8; HEADER_LEN],
    header_len: usize,
    payload_left: usize,
    /// The costly frames of the second that ends at `costly_until`.
    costly_frames: usize,
    costly_until: Option<Instant>,
}

// === impl Backlog ===

impl Backlog {
    pub(crate) fn observe<S>(io: S, queue: Arc<SendQueue>) -> (Self, Observed<S>) {
        let (activity, scanner) = (Arc::default(), Some(Scanner::default()));
        let backlog = Self {
            activity: Arc::clone(&activity),
            queue,
            counted_len: 0,
        };
        (backlog, Observed { io, activity, scanner })
    }

    /// Runs the future that serves the observed connection.
    pub(crate) async fn serve<F: Future>(mut self, serving: F, read_ahead: &ReadAhead) -> F::Output {
        let mut serving = pin!(serving);
        poll_fn(|cx| {
            let polled = serving.as_mut().poll(cx);
            self.update(cx);
            if self.activity.new_frames.load(Relaxed) >= READ_AHEAD_FRAMES {
                self.activity.new_frames.store(0, Relaxed);
                read_ahead.fill_buffers();
            }
            polled
        })
        .await
    }

    /// Follows each poll of the connection, which writes until it is blocked or has nothing left.
    fn update(&mut self, cx: &Context<'_>) {
        if !self.activity.is_blocked.load(Relaxed) {
            self.activity.len.store(0, Relaxed);
        }
        let len = self.activity.len.load(Relaxed);
        if len <= LEN_MAX && self.activity.is_paused.swap(false, Relaxed) {
            cx.waker().wake_by_ref();
        }
        if len != self.counted_len {
            self.queue.subtract(mem::replace(&mut self.counted_len, len));
            self.queue.add(len);
        }
    }
}

impl Drop for Backlog {
    fn drop(&mut self) {
        self.queue.subtract(self.counted_len);
    }
}

// === impl Scanner ===

impl Scanner {
    /// Counts the frames of streams, or returns nothing for another protocol.
    fn count(&mut self, mut bytes: &[u8]) -> Option<usize> {
        let expected = &PREFACE[self.preface_len..PREFACE.len().min(self.preface_len + bytes.len())];
        bytes = bytes.strip_prefix(expected)?;
        self.preface_len += expected.len();
        let mut frames = 0;
        while let Some((byte, rest)) = bytes.get(self.payload_left..).and_then(<[u8]>::split_first) {
            (bytes, self.payload_left) = (rest, 0);
            self.header[self.header_len] = *byte;
            self.header_len = (self.header_len + 1) % HEADER_LEN;
            if let (0, [high, middle, low, kind, _, stream @ ..]) = (self.header_len, self.header) {
                self.payload_left = u32::from_be_bytes([0, high, middle, low]) as usize;
                frames += usize::from(stream != [0; 4]);
                if COSTLY_TYPES.contains(&kind) {
                    self.count_costly();
                }
            }
        }
        self.payload_left -= bytes.len();
        Some(frames)
    }

    fn count_costly(&mut self) {
        let now = Instant::now();
        if self.costly_until.is_none_or(|until| until <= now) {
            (self.costly_frames, self.costly_until) = (0, Some(now + Duration::from_secs(1)));
        }
        self.costly_frames += 1;
    }
}

// === impl Observed ===

impl<S: Unpin> Observed<S> {
    fn send<T>(&mut self, operation: impl FnOnce(Pin<&mut S>) -> Poll<T>) -> Poll<T> {
        let result = operation(Pin::new(&mut self.io));
        self.activity.is_blocked.store(result.is_pending(), Relaxed);
        result
    }

    fn write(&mut self, operation: impl FnOnce(Pin<&mut S>) -> Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        self.send(operation).map_ok(|written| {
            let len = &self.activity.len;
            len.store(len.load(Relaxed).saturating_sub(written), Relaxed);
            written
        })
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Observed<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.activity.len.load(Relaxed) > LEN_MAX {
            self.activity.is_paused.store(true, Relaxed);
            return Poll::Pending;
        }
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.io).poll_read(cx, buffer);
        if let Some(scanner) = &mut self.scanner
            && let Some(frames) = scanner.count(&buffer.filled()[before..])
        {
            if scanner.costly_frames > COSTLY_FRAMES_MAX {
                buffer.set_filled(before);
                return Poll::Ready(Err(io::Error::other("too many SETTINGS or GOAWAY frames")));
            }
            self.activity.len.fetch_add(frames * FRAME_LEN, Relaxed);
            self.activity.new_frames.fetch_add(frames, Relaxed);
        } else {
            self.scanner = None;
        }
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Observed<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.write(|io| io.poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.write(|io| io.poll_write_vectored(cx, pieces))
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.send(|io| io.poll_flush(cx))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.send(|io| io.poll_shutdown(cx))
    }
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use futures::future;
    use hyper::{Response, server::conn::http2::Builder, service::service_fn};
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use quorate_registry::CallerKey;
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, copy, duplex, sink, split},
        task::JoinSet,
        time::{sleep, timeout},
    };

    use super::*;
    use crate::listener::{QueuedBody, SendQueues};

    const BUFFER_LEN: usize = 4 << 10;

    fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
        let len = u8::try_from(payload.len()).unwrap();
        [&[0, 0, len, kind, flags], &stream.to_be_bytes()[..], payload].concat()
    }

    fn get(stream: u32) -> Vec<u8> {
        frame(1, 5, stream, &[0x82, 0x86, 0x84])
    }

    fn cancel(stream: u32) -> Vec<u8> {
        frame(3, 0, stream, &8_u32.to_be_bytes())
    }

    /// A stream that depends on itself is an error of that stream.
    fn invalid(stream: u32) -> Vec<u8> {
        frame(2, 0, stream, &[&stream.to_be_bytes()[..], &[0]].concat())
    }

    struct Fixture {
        client: DuplexStream,
        queues: Arc<SendQueues>,
        server: JoinSet<hyper::Result<()>>,
    }

    /// A connection with responses of `response_len`. Only the window of the connection is limited, by `window`.
    async fn connect(response_len: usize, window: u32) -> Fixture {
        let ((mut client, io), queues) = (duplex(BUFFER_LEN), Arc::<SendQueues>::default());
        let queue = queues.add(CallerKey::Unknown);
        let (backlog, io) = Backlog::observe(io, Arc::clone(&queue));
        let read_ahead = ReadAhead::new(Arc::clone(&queue));
        let respond = service_fn(move |_| {
            let response = Response::new(Body::from(vec![0; response_len]));
            future::ok::<_, axum::Error>(QueuedBody::wrap(response, Some(Arc::clone(&queue))))
        });
        let serving = Builder::new(TokioExecutor::new())
            .max_concurrent_streams(None)
            .max_local_error_reset_streams(None)
            .serve_connection(TokioIo::new(io), respond);
        let mut server = JoinSet::new();
        server.spawn(async move { backlog.serve(serving, &read_ahead).await });
        let settings = frame(4, 0, 0, &[0, 4, 0x40, 0, 0, 0]);
        let start = [PREFACE, &settings, &frame(8, 0, 0, &window.to_be_bytes())].concat();
        client.write_all(&start).await.unwrap();
        Fixture { client, queues, server }
    }

    #[tokio::test(start_paused = true)]
    async fn input_pauses_until_the_client_reads_its_resets() {
        let distinct = (1..).step_by(2).take(20_000).flat_map(invalid);
        let repeated = (0..10_000).flat_map(|_| [invalid(9_999), cancel(9_999)].concat());
        // The library remembers a few reset streams, and ignores their frames.
        let repeated = distinct.clone().take(28_000).chain(repeated);
        for frames in [distinct.collect::<Vec<u8>>(), repeated.collect()] {
            let fixture = connect(0, 1).await;
            let (mut output, mut input) = split(fixture.client);
            let mut sending = pin!(input.write_all(&frames));
            assert!(timeout(Duration::from_secs(1), &mut sending).await.is_err());
            assert!((LEN_MAX..3 * LEN_MAX).contains(&fixture.queues.len()));
            let mut nowhere = sink();
            let (sent, read) = future::join(
                sending,
                timeout(Duration::from_secs(1), copy(&mut output, &mut nowhere)),
            )
            .await;
            assert!(sent.is_ok() && read.is_err(), "the connection stays open");
            assert_eq!(fixture.queues.len(), 0);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn slow_reader_of_a_long_response_can_send_and_is_not_charged() {
        let mut fixture = connect(8 << 20, 1 << 30).await;
        fixture.client.write_all(&get(1)).await.unwrap();
        for _ in 0..2_000 {
            let update = frame(8, 0, 1, &1_u32.to_be_bytes()).repeat(3);
            let sent = timeout(Duration::from_secs(1), fixture.client.write_all(&update)).await;
            sent.unwrap().unwrap();
            sleep(Duration::from_millis(1)).await;
            fixture.client.read_exact(&mut [0; BUFFER_LEN]).await.unwrap();
        }
        assert!(
            fixture.queues.len() < (8 << 20) + 20 * FRAME_LEN,
            "only the response counts"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn responses_that_are_cancelled_without_a_window_count_until_the_connection_ends() {
        let Fixture {
            mut client,
            queues,
            mut server,
        } = connect(1 << 20, 1).await;
        for stream in (1..).step_by(2).take(100) {
            for frame in [get(stream), cancel(stream)] {
                client.write_all(&frame).await.unwrap();
                let read = timeout(Duration::from_secs(1), copy(&mut client, &mut sink())).await;
                assert!(read.is_err(), "the connection stays open");
            }
        }
        assert_eq!(queues.len(), 100 * crate::listener::send_queues::CANCELLED_LEN);
        server.shutdown().await;
        assert_eq!(queues.len(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_burst_of_settings_or_goaway_frames_closes_the_connection() {
        for costly in [frame(4, 0, 0, &[0, 4, 0, 1, 0, 0]), frame(7, 0, 0, &[0; 8])] {
            let mut fixture = connect(1 << 20, 1).await;
            fixture.client.write_all(&get(1)).await.unwrap();
            for count in [60, 60, 60, 70] {
                let read = timeout(Duration::from_secs(2), copy(&mut fixture.client, &mut sink())).await;
                assert!(read.is_err(), "the connection stays open");
                fixture.client.write_all(&costly.repeat(count)).await.unwrap();
            }
            let ended = timeout(Duration::from_secs(1), fixture.server.join_next()).await;
            assert!(ended.unwrap().unwrap().unwrap().is_err());
        }
    }

    #[test]
    fn frames_are_counted_in_pieces_of_any_length() {
        let mut bytes = PREFACE.to_vec();
        for (stream, len) in [(0_u32, 6_u16), (1, 300), (0, 8), (1, 0), (3, 9), (1, 0)] {
            let payload = vec![7; len.into()];
            bytes.extend([&[0][..], &len.to_be_bytes(), &[0, 0], &stream.to_be_bytes(), &payload].concat());
        }
        for len in 1..=bytes.len() {
            let mut scanner = Scanner::default();
            let frames: Option<usize> = bytes.chunks(len).map(|piece| scanner.count(piece)).sum();
            assert_eq!(frames, Some(4), "{len}");
        }
        assert_eq!(Scanner::default().count(b"PUT / HTTP/1.1"), None);
    }
}
