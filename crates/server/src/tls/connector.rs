//! TLS connections to other members.

use std::{io, path::Path, sync::Arc};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use quorate_consensus::{BoxIo, Connector};
use quorate_model::MemberAddress;
use quorate_tls::{
    ClientConfig, TlsMode, connect, explain, is_unknown_authority, peer_server_name, wait_until_accepted,
};

use super::{ListenerTls, PlainTextPeers};
use crate::throttle::Throttle;

/// Connects to other members with TLS. In the mode `optional`, it falls back to plain text if the member does not use
/// TLS, or the certificate of one of both is refused: changing to TLS must not cut off a member.
#[derive(Debug, Clone)]
pub(crate) struct PeerConnector {
    plain: Arc<dyn Connector>,
    tls: Arc<ListenerTls>,
    plain_text: PlainTextPeers,
    /// The file of the secret, if the certificate is derived from it.
    secret_file: Option<Arc<Path>>,
    /// Limits the log line about refused handshakes.
    refused: Arc<Mutex<Throttle>>,
}

// === impl PeerConnector ===

impl PeerConnector {
    pub(super) fn new(
        plain: Arc<dyn Connector>,
        tls: Arc<ListenerTls>,
        plain_text: PlainTextPeers,
        secret_file: Option<Arc<Path>>,
    ) -> Self {
        Self {
            plain,
            tls,
            plain_text,
            secret_file,
            refused: Arc::default(),
        }
    }

    fn explain(&self, error: &io::Error) -> String {
        match &self.secret_file {
            Some(file) if is_unknown_authority(error) => format!(
                "the other node does not have the secret in {}: copy the same file to all members, and name their peer ports",
                file.display()
            ),
            Some(_) | None => explain(error),
        }
    }

    async fn connect_any(self, address: MemberAddress) -> io::Result<BoxIo> {
        let Some(config) = self.tls.peer_client_config() else {
            return self.plain.connect(address).await;
        };
        let can_fall_back = self.tls.mode() == TlsMode::Optional;
        let mut was_closed = false;
        let error = loop {
            let io = self.plain.connect(address.clone()).await?;
            match encrypt(io, Arc::clone(&config)).await {
                Ok(encrypted) => return Ok(encrypted),
                // A member that is starting or stopping closes connections as well. Without a second attempt, it would
                // be connected without TLS until the next restart.
                Err(error) if can_fall_back && !was_closed && !is_refusal(&error) => was_closed = true,
                Err(error) => break error,
            }
        };
        let problem = self.explain(&error);
        if !can_fall_back {
            if is_refusal(&error) && self.refused.lock().allows() {
                tracing::warn!(%address, problem, "cannot connect to a member because of TLS");
            }
            return Err(io::Error::other(problem));
        }
        let io = self.plain.connect(address.clone()).await?;
        Ok(self.plain_text.track(io, address, &problem))
    }
}

/// Whether one side refused TLS or a certificate. Otherwise, the connection was interrupted.
fn is_refusal(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::InvalidData
}

/// Encrypts a connection, and waits until the other member has accepted the certificate of this one. A later error
/// would reach callers only as a closed connection, without its cause.
async fn encrypt(io: BoxIo, config: Arc<ClientConfig>) -> io::Result<BoxIo> {
    let mut stream = connect(io, config, peer_server_name()).await?;
    wait_until_accepted(&mut stream).await?;
    Ok(Box::pin(stream))
}

impl Connector for PeerConnector {
    fn connect(&self, address: MemberAddress) -> BoxFuture<'static, io::Result<BoxIo>> {
        Box::pin(self.clone().connect_any(address))
    }

    fn resolve(&self, address: MemberAddress) -> BoxFuture<'static, Vec<MemberAddress>> {
        self.plain.resolve(address)
    }
}
