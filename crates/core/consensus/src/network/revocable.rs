//! A connection that is closed when its address turns out to be that of another node.

use std::{
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::BoxIo;

/// A connection that fails once its flag is set. An idle one fails with the next ping.
pub(super) struct Revocable {
    io: BoxIo,
    is_revoked: Arc<AtomicBool>,
}

// === impl Revocable ===

impl Revocable {
    pub(super) fn wrap(io: BoxIo, is_revoked: Arc<AtomicBool>) -> BoxIo {
        Box::pin(Self { io, is_revoked })
    }

    fn check(&mut self) -> io::Result<Pin<&mut BoxIo>> {
        if self.is_revoked.load(Ordering::Relaxed) {
            let problem = "the member is at another address now";
            return Err(io::Error::new(io::ErrorKind::ConnectionAborted, problem));
        }
        Ok(Pin::new(&mut self.io))
    }
}

impl AsyncRead for Revocable {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.check()?.poll_read(cx, buffer)
    }
}

impl AsyncWrite for Revocable {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.check()?.poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check()?.poll_write_vectored(cx, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check()?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
