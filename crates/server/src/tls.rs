//! TLS of a member: on its listeners, and on its connections to other members.
//!
//! [`ListenerTls`] holds the settings in use. [`reload`] replaces them when the certificate files change, and [`issuer`]
//! when the cluster secret does; open connections stay as they are. [`PeerConnector`] connects to other members.

mod certificates;
mod connector;
mod issuer;
mod listener_tls;
mod plain_text_peers;
mod reload;

use std::{convert::Infallible, future, path::Path, sync::Arc, time::Duration};

use quorate_consensus::Connector;
use quorate_model::{Clock, MemberAddress};
use quorate_registry::{AdminToken, ConnectionSecurity, ListenerSecurity};
use quorate_tls::{TlsError, TlsMode};
use tokio::{
    sync::watch,
    task::spawn_blocking,
    time::{MissedTickBehavior, interval},
};

use crate::TlsConfigs;
use issuer::Issuer;
use plain_text_peers::PlainTextPeers;
use reload::Reloader;

pub(crate) use certificates::Certificates;
pub(crate) use connector::PeerConnector;
pub(crate) use listener_tls::ListenerTls;

/// The interval between two checks of the files. Changed files are used when they were the same in two checks: they may
/// be incomplete, and certificate and key are often written one after the other.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// TLS of a member. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct MemberTls {
    client: Arc<ListenerTls>,
    peer: Arc<ListenerTls>,
    plain_text: PlainTextPeers,
    /// The file of the secret, if the certificate for peers is derived from it.
    peer_secret_file: Option<Arc<Path>>,
    secret_token: watch::Receiver<Option<AdminToken>>,
    clock: Arc<dyn Clock>,
}

/// Follows changes of the certificate files, and of the secret.
#[derive(Debug)]
pub(crate) struct FileChanges {
    reloaders: Vec<Reloader>,
    issuer: Option<Issuer>,
    clock: Arc<dyn Clock>,
}

// === impl MemberTls ===

impl MemberTls {
    /// Reads the certificate files, and the secret.
    pub(crate) fn load(configs: &TlsConfigs, clock: &Arc<dyn Clock>) -> Result<(Self, FileChanges), TlsError> {
        let (client, client_files) = reload::load("client", configs.client())?;
        let (peer, peer_files) = reload::load("peer", configs.peer())?;
        let is_peer_derived = configs.peer().files().is_none();
        let (token, secret_token) = watch::channel(None);
        let issuer = configs.secret().map(|secret| {
            let peer = is_peer_derived.then(|| Arc::clone(&peer));
            Issuer::start(secret.clone(), Arc::clone(&client), peer, token, &**clock)
        });
        let changes = FileChanges {
            issuer: issuer.transpose()?,
            reloaders: client_files.into_iter().chain(peer_files).collect(),
            clock: Arc::clone(clock),
        };
        let tls = Self {
            client,
            peer,
            plain_text: PlainTextPeers::default(),
            peer_secret_file: configs.secret_file().filter(|_| is_peer_derived).map(Arc::from),
            secret_token,
            clock: Arc::clone(clock),
        };
        Ok((tls, changes))
    }

    /// TLS on the listener for clients.
    pub(crate) fn client(&self) -> &Arc<ListenerTls> {
        &self.client
    }

    /// TLS on the listener for other members.
    pub(crate) fn peer(&self) -> &Arc<ListenerTls> {
        &self.peer
    }

    /// The administrator tokens of the secret, if the member has it.
    pub(crate) fn secret_token(&self) -> watch::Receiver<Option<AdminToken>> {
        self.secret_token.clone()
    }

    /// Connects to other members with TLS over the connections of `plain`, if TLS is on.
    pub(crate) fn connector(&self, plain: Arc<dyn Connector>) -> Arc<dyn Connector> {
        match self.peer.mode() {
            TlsMode::Off => plain,
            TlsMode::Optional | TlsMode::Required => Arc::new(PeerConnector::new(
                plain,
                Arc::clone(&self.peer),
                self.plain_text.clone(),
                self.peer_secret_file.clone(),
            )),
        }
    }
}

impl ConnectionSecurity for MemberTls {
    fn client_listener(&self) -> ListenerSecurity {
        self.client.status(&*self.clock)
    }

    fn peer_listener(&self) -> ListenerSecurity {
        self.peer.status(&*self.clock)
    }

    fn client_certificate_lacks(&self, address: &MemberAddress) -> bool {
        self.client.lacks_name(&address.host().to_string())
    }

    fn uses_plain_text(&self, peer: &MemberAddress) -> bool {
        self.peer.mode() == TlsMode::Off || self.plain_text.contains(peer)
    }
}

// === impl FileChanges ===

impl FileChanges {
    /// Uses changed files for new connections. Never returns.
    pub(crate) async fn follow(mut self) -> Infallible {
        if self.reloaders.is_empty() && self.issuer.is_none() {
            future::pending::<!>().await;
        }
        let mut tick = interval(CHECK_INTERVAL);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tick.tick().await;
            let checked = spawn_blocking(move || {
                self.check();
                self
            });
            match checked.await {
                Ok(checked) => self = checked,
                // The runtime is shutting down.
                Err(_) => future::pending::<!>().await,
            }
        }
    }

    fn check(&mut self) {
        for reloader in &mut self.reloaders {
            reloader.check(&*self.clock);
        }
        if let Some(issuer) = &mut self.issuer {
            issuer.check(&*self.clock);
        }
    }
}
