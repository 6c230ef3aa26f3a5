//! Issues the certificates of a member with the cluster secret: at its start, when the secret changes, and once a day.

use std::{mem, sync::Arc, time::Duration};

use quorate_model::Clock;
use quorate_registry::AdminToken;
use quorate_tls::{
    PEER_NAME, TlsError,
    secret::{Port, Secrets},
};
use tokio::sync::watch;

use super::{Certificates, ListenerTls};
use crate::{config::SecretConfig, token_file::warn_if_others_have_access};

/// Certificates get new keys when the wall clock has moved this far, in either direction.
const RENEWAL_INTERVAL: Duration = Duration::from_hours(24);

/// Follows the file with the secret, and provides all that is derived from it.
#[derive(Debug)]
pub(super) struct Issuer {
    config: SecretConfig,
    client: Arc<ListenerTls>,
    /// Absent if the peer port has configured certificates.
    peer: Option<Arc<ListenerTls>>,
    token: watch::Sender<Option<AdminToken>>,
    /// The secrets in use.
    secrets: Secrets,
    /// The contents of the file at the last check.
    seen: Result<Secrets, TlsError>,
    issued_at: Duration,
}

// === impl Issuer ===

impl Issuer {
    /// Reads the secret, and issues the first certificates.
    pub(super) fn start(
        config: SecretConfig,
        client: Arc<ListenerTls>,
        peer: Option<Arc<ListenerTls>>,
        token: watch::Sender<Option<AdminToken>>,
        clock: &dyn Clock,
    ) -> Result<Self, TlsError> {
        let secrets = Secrets::read(config.file())?;
        warn_if_others_have_access("secret_file", config.file());
        let mut issuer = Self {
            config,
            client,
            peer,
            token,
            seen: Ok(secrets.clone()),
            secrets: secrets.clone(),
            issued_at: Duration::ZERO,
        };
        issuer.issue(secrets, Duration::from_millis(clock.wall_ms()))?;
        Ok(issuer)
    }

    /// Uses a changed file, and renews certificates that are due. After an error, the previous secrets stay in use.
    pub(super) fn check(&mut self, clock: &dyn Clock) {
        let read = Secrets::read(self.config.file());
        let is_stable = mem::replace(&mut self.seen, read.clone()) == read;
        if !is_stable {
            return;
        }
        let now = Duration::from_millis(clock.wall_ms());
        let result = read.and_then(|secrets| {
            if secrets != self.secrets {
                tracing::info!(file = %self.config.file().display(), "using the changed secret for new connections");
            } else if now.abs_diff(self.issued_at) < RENEWAL_INTERVAL {
                return Ok(());
            }
            self.issue(secrets, now)
        });
        if self.client.set_secret_problem(result.clone().err())
            && let Err(problem) = result
        {
            tracing::warn!(%problem, "the changed secret is not usable: keeping the previous one");
        }
    }

    fn issue(&mut self, secrets: Secrets, now: Duration) -> Result<(), TlsError> {
        let for_clients = Certificates::derive(&secrets, Port::Client, self.config.names(), now)?;
        if let Some(peer) = &self.peer {
            peer.use_derived(Certificates::derive(
                &secrets,
                Port::Peer,
                vec![PEER_NAME.to_owned()],
                now,
            )?);
        }
        self.client.use_derived(for_clients);
        let token = AdminToken::of_secrets(&secrets.admin_token(), secrets.second_admin_token().as_deref());
        self.token.send_replace(Some(token));
        self.secrets = secrets;
        self.issued_at = now;
        Ok(())
    }
}
