//! TLS over existing connections.

use std::{future::poll_fn, io, pin::Pin, sync::Arc, task::Poll};

use rustls::{ClientConfig, ServerConfig, pki_types::ServerName};
use tokio::io::{AsyncBufRead as _, AsyncRead, AsyncWrite};
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};

use crate::{ExplainErrors, secret::CLUSTER_NAME, subject};

/// The TLS stream of the side that opened the connection.
pub type ClientStream<S> = ExplainErrors<client::TlsStream<S>>;

/// The TLS stream of the side that accepted the connection.
pub type ServerStream<S> = ExplainErrors<server::TlsStream<S>>;

/// An accepted TLS connection.
#[derive(Debug)]
pub struct AcceptedTls<S> {
    /// The encrypted stream.
    pub stream: ServerStream<S>,
    /// The subject of the client's certificate, if the client presented one.
    pub certificate: Option<String>,
    /// Whether the client has asked for [`CLUSTER_NAME`].
    pub is_by_cluster_name: bool,
}

/// Accepts a TLS connection over `stream`. After a failed handshake, also returns the stream: the client may not
/// receive the alert if the stream is closed too early.
pub async fn accept<S>(stream: S, config: Arc<ServerConfig>) -> Result<AcceptedTls<S>, (io::Error, S)>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let stream = TlsAcceptor::from(config).accept(stream).into_fallible().await?;
    let certificates = stream.get_ref().1.peer_certificates();
    let certificate = certificates.and_then(<[_]>::first).map(|certificate| {
        let subject = subject(certificate);
        subject.unwrap_or_else(|| "a certificate without a name".to_owned())
    });
    Ok(AcceptedTls {
        is_by_cluster_name: stream.get_ref().1.server_name() == Some(CLUSTER_NAME),
        stream: ExplainErrors(stream),
        certificate,
    })
}

/// Opens a TLS connection over `stream` to a server with this name.
///
/// With TLS 1.3, it is open before the server has checked the client's certificate: see [`wait_until_accepted`].
pub async fn connect<S>(stream: S, config: Arc<ClientConfig>, name: ServerName<'static>) -> io::Result<ClientStream<S>>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let stream = TlsConnector::from(config).connect(name, stream).await?;
    Ok(ExplainErrors(stream))
}

/// Waits until the server has accepted the client's certificate. This takes a round trip. The sign of it is the first
/// message after the handshake: a session ticket, or data.
pub async fn wait_until_accepted<S>(stream: &mut ClientStream<S>) -> io::Result<()>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let ExplainErrors(stream) = stream;
    poll_fn(|context| {
        let is_closed = match Pin::new(&mut *stream).poll_fill_buf(context) {
            Poll::Ready(received) => Some(received?.is_empty()),
            Poll::Pending => None,
        };
        match is_closed {
            Some(true) => Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into())),
            None if stream.get_ref().1.tls13_tickets_received() == 0 => Poll::Pending,
            Some(false) | None => Poll::Ready(Ok(())),
        }
    })
    .await
}
