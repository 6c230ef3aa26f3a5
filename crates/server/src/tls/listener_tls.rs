//! TLS on one listener.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use quorate_model::Clock;
use quorate_registry::ListenerSecurity;
use quorate_tls::{ClientConfig, ServerConfig, TlsError, TlsMode, Validity, with_cluster_certificate};

use super::Certificates;
use crate::{
    throttle::Throttle,
    traffic::{ConnectionMeter, TrafficMeter},
};

/// TLS on one listener: the settings for new connections, and counters.
#[derive(Debug)]
pub(crate) struct ListenerTls {
    /// `client`, `peer` or `dns`.
    listener: &'static str,
    mode: TlsMode,
    /// Locked for a look-up, never across an await.
    state: Mutex<State>,
    handshakes_failed: AtomicU64,
    traffic: Arc<TrafficMeter>,
    /// Limits the log line about failed handshakes.
    failed: Mutex<Throttle>,
}

#[derive(Debug, Default)]
struct State {
    /// The certificates from files, if the listener has any.
    certificates: Option<Certificates>,
    /// The certificates from the cluster secret. Those from files take precedence.
    derived: Option<Certificates>,
    /// Why the changed secret is not used.
    secret_problem: Option<TlsError>,
    /// Why changed files are not used.
    problem: Option<TlsError>,
}

// === impl ListenerTls ===

impl ListenerTls {
    /// TLS with these certificates.
    pub(super) fn new(listener: &'static str, mode: TlsMode, certificates: Option<Certificates>) -> Self {
        Self {
            listener,
            mode,
            state: Mutex::new(State {
                certificates,
                ..State::default()
            }),
            handshakes_failed: AtomicU64::new(0),
            traffic: Arc::default(),
            failed: Mutex::default(),
        }
    }

    /// A listener without TLS.
    pub(crate) fn off(listener: &'static str) -> Arc<Self> {
        Arc::new(Self::new(listener, TlsMode::Off, None))
    }

    /// `client`, `peer` or `dns`.
    pub(crate) fn listener(&self) -> &'static str {
        self.listener
    }

    /// Whether the listener accepts TLS, plain text, or both.
    pub(crate) fn mode(&self) -> TlsMode {
        self.mode
    }

    /// The settings for a new connection from outside. None if TLS is off.
    pub(crate) fn server_config(&self) -> Option<Arc<ServerConfig>> {
        let state = self.lock();
        match (&state.certificates, &state.derived) {
            (Some(configured), Some(derived)) => Some(with_cluster_certificate(&configured.server, &derived.server)),
            (Some(only), None) | (None, Some(only)) => Some(Arc::clone(&only.server)),
            (None, None) => None,
        }
    }

    /// The settings for a new connection to another member. None if TLS is off.
    pub(super) fn peer_client_config(&self) -> Option<Arc<ClientConfig>> {
        let state = self.lock();
        state
            .certificates
            .as_ref()
            .or(state.derived.as_ref())?
            .peer_client
            .clone()
    }

    /// Counts a connection that was closed because of TLS, and logs it unless there were others recently.
    pub(crate) fn note_failure(&self, client: SocketAddr, problem: &str) {
        self.handshakes_failed.fetch_add(1, Ordering::Relaxed);
        if self.failed.lock().allows() {
            tracing::warn!(listener = self.listener, %client, problem, "closed a connection because of TLS");
        }
    }

    /// Uses the result of reading changed files. After an error, the previous certificates stay in use.
    pub(super) fn replace(&self, read: Result<Certificates, TlsError>) {
        let mut state = self.lock();
        match read {
            Ok(certificates) => {
                state.certificates = Some(certificates);
                state.problem = None;
            }
            Err(problem) => state.problem = Some(problem),
        }
    }

    /// Uses a certificate that was issued with the cluster secret.
    pub(super) fn use_derived(&self, certificates: Certificates) {
        self.lock().derived = Some(certificates);
    }

    /// Records why the changed secret is not used. Returns whether that has changed.
    pub(super) fn set_secret_problem(&self, problem: Option<TlsError>) -> bool {
        let mut state = self.lock();
        let has_changed = state.secret_problem != problem;
        state.secret_problem = problem;
        has_changed
    }

    /// The time in which the certificates from files are valid.
    pub(super) fn validity(&self) -> Option<Validity> {
        Some(self.lock().certificates.as_ref()?.validity.clone())
    }

    /// The time until the first certificate expires; zero if it has expired, and none without certificate files.
    pub(super) fn certificate_expires_in(&self, clock: &dyn Clock) -> Option<Duration> {
        let expires_at = self.lock().certificates.as_ref()?.validity.expires_at();
        Some(expires_at.saturating_sub(Duration::from_millis(clock.wall_ms())))
    }

    /// The state of the listener, for the status of the member.
    pub(crate) fn status(&self, clock: &dyn Clock) -> ListenerSecurity {
        let problem = {
            let state = self.lock();
            state
                .problem
                .as_ref()
                .or(state.secret_problem.as_ref())
                .map(ToString::to_string)
        };
        ListenerSecurity {
            mode: self.mode,
            certificate_expires_in: self.certificate_expires_in(clock),
            problem,
            handshakes_failed: self.handshakes_failed.load(Ordering::Relaxed),
            traffic: self.traffic.traffic(),
        }
    }

    /// Whether the listener has a certificate from a file that is not valid for `host`.
    pub(super) fn lacks_name(&self, host: &str) -> bool {
        let identity = self.lock().certificates.as_ref().map(|it| Arc::clone(&it.identity));
        identity.is_some_and(|identity| !identity.is_valid_for(host))
    }

    /// Counts the data of a new connection.
    pub(crate) fn meter(&self) -> ConnectionMeter {
        ConnectionMeter::new(&self.traffic)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}
