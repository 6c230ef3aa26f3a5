//! Byte streams of any transport.

use std::pin::Pin;

use tokio::io::{AsyncRead, AsyncWrite};

/// A bidirectional byte stream, such as a TCP or TLS connection.
pub trait Io: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + 'static> Io for T {}

/// A connection of any transport. Connections are injected as this type, so that a simulation can replace the network.
pub type BoxIo = Pin<Box<dyn Io>>;
