//! Tracks when a connection last received bytes, to tell whether its server still responds.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::watch,
    time::Instant,
};

use crate::{BoxIo, Io};

/// The longest time without received bytes after which a connection still counts as responsive. After it, the member
/// has to respond to a status request before a write is sent. A client that writes more often never sends one.
pub(super) const QUIET_MAX: Duration = Duration::from_secs(1);

/// The last event on the receiving side of a connection.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
enum Received {
    #[default]
    Nothing,
    BytesAt(Instant),
    /// The first bytes were not HTTP/2.
    OtherProtocol,
    /// The connection is broken, for this reason.
    Failure(io::ErrorKind, Arc<str>),
    /// The connection is closed.
    End,
}

/// The receive activity of a channel, over all its connections. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(super) struct Activity(watch::Sender<Received>);

/// A connection that reports what it receives.
struct ObservedIo {
    io: BoxIo,
    activity: Activity,
}

// === impl Activity ===

impl Activity {
    /// Wraps a new connection, to observe the bytes that it receives.
    pub(super) fn observe(&self, io: BoxIo) -> impl Io + use<> {
        self.0.send_replace(Received::Nothing);
        ObservedIo {
            io,
            activity: self.clone(),
        }
    }

    /// Waits for the first bytes of the server. An HTTP/2 server sends its settings without a request. `is_secure` is
    /// whether the connection is encrypted: if not, the server may expect that.
    pub(super) async fn started(&self, is_secure: bool) -> io::Result<()> {
        let mut received = self.0.subscribe();
        let first = received.wait_for(|received| *received != Received::Nothing).await;
        let advice = if is_secure {
            ""
        } else {
            "; if it requires TLS, connect with TLS"
        };
        match &*first.expect("the sender is borrowed") {
            Received::Nothing | Received::BytesAt(_) => Ok(()),
            Received::OtherProtocol => {
                let message = format!("the server does not respond with HTTP/2{advice}");
                Err(io::Error::new(io::ErrorKind::InvalidData, message))
            }
            Received::Failure(kind, problem) => Err(io::Error::new(*kind, problem.to_string())),
            Received::End => {
                let message = format!("the server closed the connection before it sent anything{advice}");
                Err(io::Error::new(io::ErrorKind::ConnectionAborted, message))
            }
        }
    }

    /// Whether the server has been silent for too long to count as responsive.
    pub(super) fn is_quiet(&self) -> bool {
        self.silence() >= QUIET_MAX
    }

    /// Returns the time since the last bytes of the server, or the maximum without a working connection.
    pub(super) fn silence(&self) -> Duration {
        match &*self.0.borrow() {
            Received::BytesAt(last) => last.elapsed(),
            Received::Nothing | Received::OtherProtocol | Received::Failure(..) | Received::End => Duration::MAX,
        }
    }

    fn record_bytes(&self, bytes: &[u8]) {
        let Some(first) = bytes.first() else {
            return;
        };
        self.0.send_modify(|received| {
            // The first frame of a server begins with its length, which is less than 2^16. A TLS alert or a text, such
            // as an HTTP/1.1 response, does not begin with a zero.
            let is_other = *received == Received::OtherProtocol || (*received == Received::Nothing && *first != 0);
            *received = if is_other {
                Received::OtherProtocol
            } else {
                Received::BytesAt(Instant::now())
            };
        });
    }

    fn record_failure(&self, error: &io::Error) {
        let failure = Received::Failure(error.kind(), error.to_string().into());
        self.0.send_replace(failure);
    }

    /// Records the end of a connection, unless its reason is known.
    fn record_end(&self) {
        self.0.send_if_modified(|received| {
            let is_explained = matches!(received, Received::OtherProtocol | Received::Failure(..));
            if !is_explained {
                *received = Received::End;
            }
            !is_explained
        });
    }
}

// === impl ObservedIo ===

impl AsyncRead for ObservedIo {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let filled = buffer.filled().len();
        let result = ready!(self.io.as_mut().poll_read(context, buffer));
        match &result {
            Ok(()) => self.activity.record_bytes(&buffer.filled()[filled..]),
            Err(error) => self.activity.record_failure(error),
        }
        Poll::Ready(result)
    }
}

impl AsyncWrite for ObservedIo {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.io.as_mut().poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.io.as_mut().poll_write_vectored(context, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.io.as_mut().poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.io.as_mut().poll_shutdown(context)
    }
}

impl Drop for ObservedIo {
    fn drop(&mut self) {
        self.activity.record_end();
    }
}
