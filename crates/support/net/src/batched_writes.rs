//! Lets concurrent requests on an HTTP/2 connection share one write to the socket.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::{BoxIo, PollGate};

/// The buffer is written to the socket once it contains this much. The responses to 30 concurrent requests for a service
/// with 10 instances are smaller.
const BUFFERED_MAX: usize = 32 * 1024;

/// The initial size of the buffer. It is allocated for each batch, so that an idle connection needs no memory for it.
const INITIAL_CAPACITY: usize = 4 * 1024;

/// An HTTP/2 connection that buffers what it sends until all ready tasks have run, and then writes all of it at once.
///
/// tokio polls a task that the running task has woken before older ready tasks. Without the buffer, the first response
/// of a connection is therefore written alone, and so is each of the others.
///
/// Whenever its task is polled, HTTP/2 reads, writes, and then flushes. So a read shows that the other tasks have run,
/// and the flush after it writes the buffer, with what they have added. Any other flush does not wait for the buffer.
pub struct BatchedWrites {
    io: BoxIo,
    /// Each write polls the connection twice, mostly while there is nothing to read.
    reads: PollGate,
    buffer: BytesMut,
    /// Whether the connection has been read since the buffer got its first bytes.
    is_due: bool,
    /// Whether data was written to `io` since its last flush.
    is_unflushed: bool,
    is_http2: bool,
}

// === impl BatchedWrites ===

impl BatchedWrites {
    /// Wraps an HTTP/2 connection.
    pub fn http2(io: BoxIo) -> Self {
        Self {
            is_http2: true,
            ..Self::undecided(io)
        }
    }

    /// Wraps a connection before its protocol is known. Writes are not buffered until [`Self::set_http2`] is called.
    pub fn undecided(io: BoxIo) -> Self {
        Self {
            io,
            reads: PollGate::default(),
            buffer: BytesMut::new(),
            is_due: false,
            is_unflushed: false,
            is_http2: false,
        }
    }

    /// From now on, uses the buffer.
    pub fn set_http2(&mut self) {
        self.is_http2 = true;
    }

    /// Writes the buffer to the socket.
    fn poll_drain(&mut self, cx: &Context<'_>) -> Poll<io::Result<()>> {
        while !self.buffer.is_empty() {
            let polled = self
                .reads
                .bypass(cx, |cx| self.io.as_mut().poll_write(cx, &self.buffer));
            match ready!(polled)? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.buffer.advance(written),
            }
            self.is_unflushed = true;
        }
        self.buffer = BytesMut::new();
        if self.is_unflushed {
            ready!(self.reads.bypass(cx, |cx| self.io.as_mut().poll_flush(cx)))?;
            self.is_unflushed = false;
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for BatchedWrites {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.is_due = true;
        if !self.is_http2 {
            return self.io.as_mut().poll_read(cx, buf);
        }
        let Self { io, reads, .. } = &mut *self;
        reads.poll(cx, |cx| io.as_mut().poll_read(cx, buf))
    }
}

impl AsyncWrite for BatchedWrites {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let len = bufs.iter().map(|buf| buf.len()).sum::<usize>();
        if self.buffer.len() + len > BUFFERED_MAX {
            ready!(self.poll_drain(cx))?;
        }
        if !self.is_http2 || len > BUFFERED_MAX {
            self.is_unflushed = true;
            let Self { io, reads, .. } = &mut *self;
            return reads.bypass(cx, |cx| io.as_mut().poll_write_vectored(cx, bufs));
        }
        if self.buffer.is_empty() {
            self.buffer.reserve(INITIAL_CAPACITY.max(len));
            self.is_due = false;
            // Polls the task again after the others that are ready.
            cx.waker().wake_by_ref();
        }
        for buf in bufs {
            self.buffer.extend_from_slice(buf);
        }
        Poll::Ready(Ok(len))
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.buffer.is_empty() {
            return self.poll_drain(cx);
        }
        // If the socket accepts no more data, the task is woken when it does. Reading must go on in the meantime.
        if self.is_due
            && let Poll::Ready(Err(error)) = self.poll_drain(cx)
        {
            return Poll::Ready(Err(error));
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_drain(cx))?;
        self.io.as_mut().poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures::{future::poll_fn, poll};
    use parking_lot::Mutex;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};

    use super::*;

    /// Records the length of each write.
    struct Recorded {
        io: DuplexStream,
        writes: Arc<Mutex<Vec<usize>>>,
    }

    impl AsyncRead for Recorded {
        fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
            Pin::new(&mut self.io).poll_read(cx, buf)
        }
    }

    impl AsyncWrite for Recorded {
        fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
            let written = ready!(Pin::new(&mut self.io).poll_write(cx, buf))?;
            self.writes.lock().push(written);
            Poll::Ready(Ok(written))
        }

        fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
            Pin::new(&mut self.io).poll_flush(cx)
        }

        fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
            Pin::new(&mut self.io).poll_shutdown(cx)
        }
    }

    /// Returns a connection, its other end, and the lengths of all writes. The socket buffers `capacity` bytes.
    fn connection(capacity: usize) -> (BatchedWrites, DuplexStream, Arc<Mutex<Vec<usize>>>) {
        let (near, far) = duplex(capacity);
        let writes = Arc::new(Mutex::new(Vec::new()));
        let recorded = Recorded {
            io: near,
            writes: Arc::clone(&writes),
        };
        (BatchedWrites::http2(Box::pin(recorded)), far, writes)
    }

    #[tokio::test]
    async fn responses_are_written_together_by_the_flush_after_the_next_read() {
        let (mut connection, mut far, writes) = connection(1_000);
        for response in ["one", "two"] {
            connection.write_all(response.as_bytes()).await.unwrap();
            connection.flush().await.unwrap();
        }
        assert!(writes.lock().is_empty());
        assert!(poll!(Box::pin(connection.read_u8())).is_pending());
        connection.write_all(b"three").await.unwrap();
        connection.flush().await.unwrap();
        assert_eq!(*writes.lock(), [11]);
        let mut received = [0; 11];
        far.read_exact(&mut received).await.unwrap();
        assert_eq!(&received, b"onetwothree");
    }

    #[tokio::test]
    async fn first_write_polls_the_task_again() {
        let (mut connection, mut far, _writes) = connection(1_000);
        connection.write_all(b"response").await.unwrap();
        // Only the wake-up by the write above lets this task continue.
        let mut polls = 0;
        poll_fn(|cx| {
            polls += 1;
            let mut buffer = [0; 1];
            let reading = Pin::new(&mut connection).poll_read(cx, &mut ReadBuf::new(&mut buffer));
            assert!(reading.is_pending());
            let written = Pin::new(&mut connection).poll_write(cx, b"!");
            assert!(written.is_ready());
            if polls == 2 { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        connection.flush().await.unwrap();
        let mut received = [0; 10];
        far.read_exact(&mut received).await.unwrap();
        assert_eq!(&received, b"response!!");
    }

    #[tokio::test]
    async fn everything_arrives_in_order_through_a_slow_socket() {
        let (mut connection, mut far, _writes) = connection(100);
        let lengths = [1, 10_000, 40_000, BUFFERED_MAX, 7, BUFFERED_MAX + 1, 3];
        let sent: Vec<Vec<u8>> = (0_u8..).zip(lengths).map(|(fill, len)| vec![fill; len]).collect();
        let sending = async {
            for bytes in &sent {
                connection.write_all(bytes).await.unwrap();
                connection.flush().await.unwrap();
            }
            connection.shutdown().await.unwrap();
        };
        let mut received = Vec::new();
        let (read, ()) = tokio::join!(far.read_to_end(&mut received), sending);
        read.unwrap();
        assert!(received == sent.concat(), "{} bytes", received.len());
    }

    #[tokio::test]
    async fn other_protocols_are_written_at_once() {
        let (near, mut far) = duplex(100);
        let mut connection = BatchedWrites::undecided(Box::pin(near));
        connection.write_all(b"HTTP/1.1").await.unwrap();
        let mut received = [0; 8];
        far.read_exact(&mut received).await.unwrap();
        assert_eq!(&received, b"HTTP/1.1");
    }
}
