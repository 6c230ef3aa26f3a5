//! HTTP/1.1 clients that close their side of the connection after a request, as `nc -N` does.
//!
//! A server cannot tell such a client from a client that has disconnected. hyper either cancels the request in both
//! cases, or never looks for the end of the connection, so that abandoned watches and blocking queries would stay.
//! So the server lets hyper allow half-closed connections, and [`HalfClose`] looks for the end instead. It does so when
//! it is flushed, which hyper does each time that it polls the connection.
//!
//! After a pause of the process, a closed connection most likely belongs to a client that has given up, and has since
//! written through other members. Its request is cancelled at once, so that it cannot undo those writes.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use hyper::{Request, Version};
use parking_lot::{Mutex, MutexGuard};
use quorate_consensus::runtime::sleep_to_tick;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    task::yield_now,
    time::{Instant, Sleep, sleep_until},
};

/// How long a read may take if its client has closed the connection. Longer reads usually wait for changes.
const READ_TIME_MAX: Duration = Duration::from_secs(1);

/// The same for a write: enough for its default deadline.
const WRITE_TIME_MAX: Duration = Duration::from_secs(15);

/// The interval at which a server notes that it runs.
const TICK: Duration = Duration::from_millis(250);

/// A longer time between two ticks is a pause. Clients rarely give up sooner.
const PAUSE_MIN: Duration = Duration::from_millis(700);

/// How long after a pause a server may still read requests that arrived during the pause.
const BACKLOG_TIME: Duration = Duration::from_secs(2);

/// Detects that the process did not run for some time. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Pauses(Arc<Mutex<Ticks>>);

#[derive(Debug, Default)]
struct Ticks {
    last: Option<Instant>,
    resumed: Option<Instant>,
}

/// A connection that fails when its client has closed it, and the request takes too long.
pub(crate) struct HalfClose<S> {
    io: S,
    request: LastRequest,
    /// The next byte, if it was read in the search for the end.
    peeked: Option<u8>,
    /// The end of the time for the request, after the client has closed its side.
    deadline: Option<Pin<Box<Sleep>>>,
}

/// The end of the time for the last request of an HTTP/1.1 connection. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct LastRequest(Arc<Mutex<Option<Instant>>>);

// === impl Pauses ===

impl Pauses {
    /// Notes regularly that the process runs. Never returns.
    pub(crate) async fn watch(&self) {
        loop {
            self.has_just_resumed();
            sleep_to_tick(TICK).await;
        }
    }

    /// Notes that the process runs, and returns whether a pause has just ended.
    pub(crate) fn has_just_resumed(&self) -> bool {
        let now = Instant::now();
        let mut ticks = self.0.lock();
        if ticks.last.replace(now).is_some_and(|last| now - last > PAUSE_MIN) {
            ticks.resumed = Some(now);
        }
        ticks.resumed.is_some_and(|resumed| now - resumed < BACKLOG_TIME)
    }
}

// === impl LastRequest ===

impl LastRequest {
    /// Notes the start of a request. Its handler has to wait for the result: hyper polls a handler before it flushes
    /// the connection, and a write that is cancelled at once must not reach another thread in between.
    pub(crate) fn begin<B>(&self, request: &Request<B>, pauses: &Pauses) -> impl Future<Output = ()> + use<B> {
        let time_max = (request.version() < Version::HTTP_2).then(|| {
            if request.method().is_safe() {
                READ_TIME_MAX
            } else if pauses.has_just_resumed() {
                Duration::ZERO
            } else {
                WRITE_TIME_MAX
            }
        });
        if let Some(time_max) = time_max {
            *self.lock() = Some(Instant::now() + time_max);
        }
        async move {
            if time_max == Some(Duration::ZERO) {
                yield_now().await;
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<Instant>> {
        self.0.lock()
    }
}

// === impl HalfClose ===

impl<S: AsyncRead + Unpin> HalfClose<S> {
    pub(crate) fn new(io: S, request: LastRequest) -> Self {
        Self {
            io,
            request,
            peeked: None,
            deadline: None,
        }
    }

    /// Ready with an error when the request has to be cancelled.
    fn poll_abandoned(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        let (Some(end), None) = (*self.request.lock(), self.peeked) else {
            return Poll::Pending;
        };
        let mut byte = [0];
        let mut buffer = ReadBuf::new(&mut byte);
        match ready!(Pin::new(&mut self.io).poll_read(cx, &mut buffer)) {
            // TLS reports an end without its closing alert in this way.
            Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => return Poll::Ready(error),
            Ok(()) | Err(_) => self.peeked = buffer.filled().first().copied(),
        }
        if self.peeked.is_some() {
            // hyper may wait for this byte.
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        if Instant::now() < end {
            let deadline = self.deadline.insert(Box::pin(sleep_until(end)));
            ready!(deadline.as_mut().poll(cx));
        }
        Poll::Ready(io::ErrorKind::UnexpectedEof.into())
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for HalfClose<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Some(byte) = self.peeked.take_if(|_| buffer.remaining() > 0) else {
            return Pin::new(&mut self.io).poll_read(cx, buffer);
        };
        buffer.put_slice(&[byte]);
        // Otherwise a body would arrive one byte at a time, because each flush takes the next byte. After an error, the
        // next read fails or reports the end.
        let _more = Pin::new(&mut self.io).poll_read(cx, buffer);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for HalfClose<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.io).poll_flush(cx))?;
        Poll::Ready(match self.poll_abandoned(cx) {
            Poll::Ready(error) => Err(error),
            Poll::Pending => Ok(()),
        })
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::{io::AsyncWriteExt as _, time::advance};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn request_of_a_closed_connection_is_cancelled_after_its_time() {
        for (method, time_max) in [("GET", READ_TIME_MAX), ("POST", WRITE_TIME_MAX)] {
            let (mut client, server) = tokio::io::duplex(64);
            let last = LastRequest::default();
            let mut connection = HalfClose::new(server, last.clone());
            let request = Request::builder().method(method).body(()).unwrap();
            last.begin(&request, &Pauses::default()).await;
            client.shutdown().await.unwrap();
            advance(time_max / 2).await;
            assert!(connection.flush().await.is_ok(), "{method}");
            advance(time_max).await;
            assert!(connection.flush().await.is_err(), "{method}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn write_waits_for_a_flush_only_after_a_pause() {
        let (last, pauses) = (LastRequest::default(), Pauses::default());
        let request = Request::put("/").body(()).unwrap();
        assert!(last.begin(&request, &pauses).now_or_never().is_some());
        advance(2 * PAUSE_MIN).await;
        assert!(last.begin(&request, &pauses).now_or_never().is_none());
    }
}
