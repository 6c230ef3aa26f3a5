//! Counts the frames that an HTTP/2 connection has received since it last sent all its output.
//!
//! The HTTP/2 library answers invalid frames itself, with resets that no response body shows. Its own limit counts all
//! resets in the life of a connection, which would also close the connections of proxies.

use std::{
    io::{self, IoSlice},
    mem,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::{
    connection::PREFACE,
    send_queues::{FRAME_LEN, SendQueue},
};

/// A head and a body on each stream. The tables of a connection never shrink, so any excess counts until it is closed.
const FRAMES_USUAL: usize = 2_048;

/// The header of a frame has its length in the first 3 bytes, and its stream in the last 4 (RFC 9113, section 4.1).
const HEADER_LEN: usize = 9;

/// Counts the backlog of a connection towards its queue.
pub(crate) struct Backlog {
    activity: Arc<Activity>,
    queue: Arc<SendQueue>,
    excess: usize,
    counted_len: usize,
}

#[derive(Default)]
struct Activity {
    frames: AtomicUsize,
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
    last_stream: [u8; 4],
}

// === impl Backlog ===

impl Backlog {
    pub(crate) fn observe<S>(io: S, queue: Arc<SendQueue>) -> (Self, Observed<S>) {
        let (activity, scanner) = (Arc::default(), Some(Scanner::default()));
        let backlog = Self {
            activity: Arc::clone(&activity),
            queue,
            excess: 0,
            counted_len: 0,
        };
        (backlog, Observed { io, activity, scanner })
    }

    /// Has to follow each poll of the connection, which writes until it is blocked or has nothing left.
    pub(crate) fn update(&mut self) {
        let mut frames = self.activity.frames.load(Relaxed);
        self.excess = self.excess.max(frames.saturating_sub(FRAMES_USUAL));
        if !self.activity.is_blocked.load(Relaxed) {
            frames = 0;
            self.activity.frames.store(0, Relaxed);
        }
        let len = frames.max(self.excess) * FRAME_LEN;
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
    /// Counts the frames of streams, or returns nothing for another protocol. A stream is reset only once, so its
    /// consecutive frames count as one frame.
    fn count(&mut self, mut bytes: &[u8]) -> Option<usize> {
        let expected = &PREFACE[self.preface_len..PREFACE.len().min(self.preface_len + bytes.len())];
        bytes = bytes.strip_prefix(expected)?;
        self.preface_len += expected.len();
        let mut frames = 0;
        while let Some((byte, rest)) = bytes.get(self.payload_left..).and_then(<[u8]>::split_first) {
            (bytes, self.payload_left) = (rest, 0);
            self.header[self.header_len] = *byte;
            self.header_len = (self.header_len + 1) % HEADER_LEN;
            if let (0, [high, middle, low, _, _, stream @ ..]) = (self.header_len, self.header) {
                self.payload_left = u32::from_be_bytes([0, high, middle, low]) as usize;
                frames += usize::from(stream != [0; 4] && mem::replace(&mut self.last_stream, stream) != stream);
            }
        }
        self.payload_left -= bytes.len();
        Some(frames)
    }
}

// === impl Observed ===

impl<S: Unpin> Observed<S> {
    fn send<T>(&mut self, operation: impl FnOnce(Pin<&mut S>) -> Poll<T>) -> Poll<T> {
        let result = operation(Pin::new(&mut self.io));
        self.activity.is_blocked.store(result.is_pending(), Relaxed);
        result
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Observed<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.io).poll_read(cx, buffer);
        if let Some(frames) = self
            .scanner
            .as_mut()
            .and_then(|it| it.count(&buffer.filled()[before..]))
        {
            self.activity.frames.fetch_add(frames, Relaxed);
        } else {
            self.scanner = None;
        }
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Observed<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.send(|io| io.poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.send(|io| io.poll_write_vectored(cx, pieces))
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
    use super::*;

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
            assert_eq!(frames, Some(3), "{len}");
        }
        assert_eq!(Scanner::default().count(b"PUT / HTTP/1.1"), None);
    }
}
