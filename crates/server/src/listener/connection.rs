//! An accepted connection.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use quorate_gateway::ClientConnection;
use quorate_net::BatchedWrites;
use quorate_registry::Share;
use tokio::{
    io::{AsyncRead, ReadBuf},
    sync::OwnedSemaphorePermit,
    time::{Sleep, sleep},
};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::transport::server::Connected;

use super::{client_hello, contact::Contact, handshakes::Accepted};
use crate::{tls::ListenerTls, traffic::ConnectionMeter, write_through::write_through};

/// How long a client may take to send the HTTP/2 preface. HTTP/2 keepalive only starts after it. HTTP/1.1 connections
/// must send as many bytes: most requests are longer, and a shorter one is answered within this time.
pub(super) const PREFACE_TIME_MAX: Duration = Duration::from_secs(10);

/// The same limit for surplus connections. It is short, because they have only a few slots, and clients send the
/// preface right after the handshake.
pub(super) const SURPLUS_PREFACE_TIME_MAX: Duration = Duration::from_millis(500);

/// The first bytes of every HTTP/2 connection (RFC 9113, section 3.4).
pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// An accepted connection. Occupies a slot until it is dropped.
pub(crate) struct Connection {
    io: BatchedWrites,
    /// Aborts the connection, including requests in progress.
    abort: Pin<Box<WaitForCancellationFutureOwned>>,
    /// Present until the whole preface has been received.
    preface: Option<Preface>,
    /// Whether concurrent responses share writes. Members need their responses at once.
    batches_writes: bool,
    client: ClientConnection,
    contact: Contact,
    meter: ConnectionMeter,
    _slot: OwnedSemaphorePermit,
    /// Its part of the limit of connections.
    _share: Option<Share>,
}

/// The number of missing bytes of the preface, and its deadline.
struct Preface {
    missing: usize,
    /// Whether all received bytes are those of the preface.
    is_http2: bool,
    deadline: Pin<Box<Sleep>>,
    tls: Arc<ListenerTls>,
    /// Whether the client has begun a TLS handshake, and the port has no TLS.
    is_refused: bool,
}

// === impl Connection ===

impl Connection {
    pub(super) fn new(
        accepted: Accepted,
        tls: &Arc<ListenerTls>,
        slot: OwnedSemaphorePermit,
        abort: CancellationToken,
        preface_time_max: Duration,
    ) -> Self {
        Self {
            io: BatchedWrites::undecided(accepted.io),
            abort: Box::pin(abort.cancelled_owned()),
            preface: Some(Preface {
                missing: PREFACE.len(),
                is_http2: true,
                deadline: Box::pin(sleep(preface_time_max)),
                tls: Arc::clone(tls),
                is_refused: false,
            }),
            batches_writes: false,
            contact: Contact::new(accepted.client.clone()),
            client: accepted.client,
            meter: tls.meter(),
            _slot: slot,
            _share: None,
        }
    }

    /// Makes it a connection of a client, which occupies a part of the limit of connections as well.
    pub(super) fn for_client(self, share: Option<Share>) -> Self {
        Self {
            batches_writes: true,
            _share: share,
            ..self
        }
    }

    /// Makes it a connection above the limit.
    pub(super) fn into_surplus(self) -> Self {
        Self {
            client: self.client.into_surplus(),
            ..self
        }
    }
}

impl Connected for Connection {
    type ConnectInfo = ClientConnection;

    fn connect_info(&self) -> ClientConnection {
        self.client.clone()
    }
}

impl AsyncRead for Connection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        // HTTP/2 always has a pending read, so an error here ends the connection. HTTP/1.1 connections end after their
        // response.
        if self.abort.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        let Self {
            io,
            preface,
            batches_writes,
            client,
            contact,
            meter,
            ..
        } = &mut *self;
        let before = buf.filled().len();
        let Some(expected) = preface else {
            let read = Pin::new(io).poll_read(cx, buf);
            meter.received(buf.filled().len() - before);
            contact.note_read(&read);
            return read;
        };
        let read = expected.poll_read(io, client, cx, buf);
        meter.received(buf.filled().len() - before);
        if expected.missing == 0 {
            if expected.is_http2 && *batches_writes {
                io.set_http2();
            }
            *preface = None;
        } else if expected.deadline.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        read
    }
}

write_through!(Connection, |connection: &Connection, len| {
    connection.contact.note_write();
    connection.meter.sent(len);
});

// === impl Preface ===

impl Preface {
    fn poll_read(
        &mut self,
        io: &mut BatchedWrites,
        client: &ClientConnection,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.is_refused {
            return client_hello::poll_discard(io, cx).map(Err);
        }
        let before = buf.filled().len();
        let read = Pin::new(&mut *io).poll_read(cx, buf);
        let received = &buf.filled()[before..];
        if self.missing == PREFACE.len()
            && received.first() == Some(&client_hello::FIRST_BYTE)
            && !client.is_encrypted()
        {
            buf.set_filled(before);
            self.is_refused = true;
            if let Some(address) = client.address() {
                self.tls
                    .note_failure(address, "the client uses TLS, and this port does not");
            }
            client_hello::refuse(io, cx);
            return client_hello::poll_discard(io, cx).map(Err);
        }
        let expected = &PREFACE[PREFACE.len() - self.missing..];
        self.is_http2 &= received
            .iter()
            .zip(expected)
            .all(|(received, expected)| received == expected);
        self.missing = self.missing.saturating_sub(received.len());
        read
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        sync::Semaphore,
    };

    use super::*;

    async fn connection() -> (Connection, tokio::io::DuplexStream, CancellationToken) {
        let (near, far) = tokio::io::duplex(64);
        let slot = Arc::new(Semaphore::new(1)).acquire_owned().await.unwrap();
        let abort = CancellationToken::new();
        let accepted = Accepted {
            io: Box::pin(near),
            client: ClientConnection::from(SocketAddr::from(([127, 0, 0, 1], 1))),
            lacks_tls: false,
        };
        let tls = ListenerTls::off("client");
        let connection = Connection::new(accepted, &tls, slot, abort.clone(), PREFACE_TIME_MAX);
        (connection, far, abort)
    }

    #[tokio::test(start_paused = true)]
    async fn tls_handshake_on_a_port_without_tls_is_refused_with_an_alert() {
        let (mut connection, mut far, _abort) = connection().await;
        far.write_all(&[client_hello::FIRST_BYTE; 50]).await.unwrap();
        let client = async {
            let mut received = Vec::new();
            far.read_to_end(&mut received).await.unwrap();
            drop(far);
            received
        };
        let (read, received) = tokio::join!(connection.read_u8(), client);
        assert_eq!(read.unwrap_err().kind(), io::ErrorKind::InvalidData);
        assert_eq!(received, [21, 3, 3, 0, 2, 2, 70]);
    }

    #[tokio::test(start_paused = true)]
    async fn connection_without_a_preface_is_closed() {
        let (mut connection, _far, _abort) = connection().await;
        let error = connection.read_u8().await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test(start_paused = true)]
    async fn connection_with_a_partial_preface_is_closed() {
        let (mut connection, mut far, _abort) = connection().await;
        far.write_all(&[7; PREFACE.len() - 1]).await.unwrap();
        connection.read_exact(&mut [0; PREFACE.len() - 1]).await.unwrap();
        let error = connection.read_u8().await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test(start_paused = true)]
    async fn connection_may_be_silent_after_the_preface() {
        let (mut connection, mut far, _abort) = connection().await;
        far.write_all(&[7; PREFACE.len()]).await.unwrap();
        connection.read_exact(&mut [0; PREFACE.len()]).await.unwrap();
        let silent = tokio::time::timeout(PREFACE_TIME_MAX * 10, connection.read_u8());
        assert!(silent.await.is_err(), "the connection is still open");
    }

    #[tokio::test]
    async fn connection_ends_with_an_error_when_it_is_aborted() {
        let (mut connection, _far, abort) = connection().await;
        let mut reading = std::pin::pin!(connection.read_u8());
        assert!(futures::poll!(&mut reading).is_pending());
        abort.cancel();
        assert_eq!(reading.await.unwrap_err().kind(), io::ErrorKind::ConnectionAborted);
    }
}
