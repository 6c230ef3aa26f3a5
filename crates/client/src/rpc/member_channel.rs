//! The gRPC channel to one member.

use std::{error::Error, fmt, future::pending, io, mem, sync::Arc, time::Duration};

use http::Uri;
use hyper_util::rt::TokioIo;
use parking_lot::{Mutex, MutexGuard};
use quorate_model::{ClusterId, MemberAddress, MemberId};
use quorate_net::BatchedWrites;
use quorate_proto::cluster::{StatusRequest, cluster_client::ClusterClient};
use tokio::{
    sync::{OnceCell, watch},
    task::{AbortHandle, JoinSet},
    time::{Instant, timeout},
};
use tonic::{Request, Response, Status, metadata::AsciiMetadataValue, transport::Endpoint};

use super::failure::is_failed_handshake;
use crate::{
    ClusterResponse, Connector, Header, connector,
    cooldown::Cooldown,
    credentials::Credentials,
    rpc::{
        MemberService,
        activity::{Activity, QUIET_MAX},
        failure::Failure,
    },
};

/// Interval of HTTP/2 pings on a connection with requests in flight that receives nothing.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(2);

/// Time to wait for the response to a ping before the connection counts as broken. Together with the interval it is
/// shorter than the default deadline.
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(2);

/// The time without received bytes after which a member counts as silent. Shorter than the fastest election.
pub(super) const SILENCE_MIN: Duration = Duration::from_millis(250);

/// The longest request that fits, with its headers, into a packet that passes any tunnel.
const SMALL_LEN_MAX: usize = 900;

/// Makes a status request longer than an Ethernet packet. HPACK does not compress this letter.
const PADDING: &[u8] = &[b'X'; 1_600];

/// Settings for new channels.
#[derive(Debug, Clone)]
pub(super) struct ChannelFactory {
    pub(super) connector: Arc<dyn Connector>,
    pub(super) credentials: Arc<Credentials>,
    pub(super) connect_timeout: Duration,
}

/// The gRPC channel to a member. Connects on first use, and reconnects automatically.
#[derive(Debug)]
pub(crate) struct MemberChannel {
    address: MemberAddress,
    factory: ChannelFactory,
    /// Replaced when the runtime of the connection has ended.
    connection: Mutex<Arc<OnceCell<Connection>>>,
    cooldown: Mutex<Cooldown>,
    /// The cluster that last responded at this address. Absent if the last attempt got no response.
    cluster: Mutex<Option<ClusterId>>,
    /// The member that last responded at this address.
    member_id: Mutex<Option<MemberId>>,
    /// When a request was last overdue.
    stalled_at: Mutex<Option<Instant>>,
    /// When the member last responded to a request with [`PADDING`].
    padded_at: Mutex<Option<Instant>>,
    /// When the last request began.
    used_at: Mutex<Option<Instant>>,
    /// Whether the last failed connection has failed because of what the server sent, such as its certificate.
    has_failed_handshake: Mutex<bool>,
    /// Tells the streams to leave the member. Each open stream has one receiver.
    replaced: watch::Sender<()>,
}

/// A tonic channel. It reconnects automatically as long as its runtime exists.
#[derive(Debug)]
struct Connection {
    active_channel: ActiveChannel,
    /// An idle task that only ends with the runtime.
    runtime_probe: AbortHandle,
    _runtime_probes: JoinSet<()>,
}

/// The parts of a connection that requests need. Cheap to clone.
#[derive(Debug, Clone)]
struct ActiveChannel {
    channel: MemberService,
    activity: Activity,
}

// === impl MemberChannel ===

impl MemberChannel {
    pub(super) fn new(address: MemberAddress, factory: ChannelFactory) -> Self {
        Self {
            address,
            factory,
            connection: Mutex::default(),
            cooldown: Mutex::default(),
            cluster: Mutex::default(),
            member_id: Mutex::default(),
            stalled_at: Mutex::default(),
            padded_at: Mutex::default(),
            used_at: Mutex::default(),
            has_failed_handshake: Mutex::default(),
            replaced: watch::Sender::default(),
        }
    }

    /// Creates a channel to the same address with its own connection.
    pub(super) fn duplicate(&self) -> Self {
        Self::new(self.address.clone(), self.factory.clone())
    }

    pub(crate) fn address(&self) -> &MemberAddress {
        &self.address
    }

    /// Whether other members are preferred because this one did not respond.
    pub(crate) fn is_cooling_down(&self) -> bool {
        self.cooldown().is_active()
    }

    /// Returns the cluster that last responded at this address.
    pub(super) fn cluster(&self) -> Option<ClusterId> {
        *self.cluster_lock()
    }

    /// Records the cluster that responded at this address.
    pub(super) fn set_cluster(&self, cluster: ClusterId) {
        *self.cluster_lock() = Some(cluster);
    }

    /// Returns the member that last responded at this address.
    pub(super) fn member_id(&self) -> Option<MemberId> {
        *self.member_id.lock()
    }

    /// Records the member that responded at this address.
    pub(super) fn set_member_id(&self, id: MemberId) {
        *self.member_id.lock() = Some(id);
    }

    /// Returns the time since the member last sent anything, or the maximum without a connection.
    pub(super) fn silence(&self) -> Duration {
        let connection = self.connection();
        let activity = connection.get().map(|connection| &connection.active_channel.activity);
        activity.map_or(Duration::MAX, Activity::silence)
    }

    /// Records that a request is overdue.
    pub(super) fn mark_stalled(&self) {
        *self.stalled_at.lock() = Some(Instant::now());
    }

    /// Whether the member is silent although a request is overdue. An idle connection is not stalled.
    pub(super) fn is_stalled(&self) -> bool {
        let stalled_at = *self.stalled_at.lock();
        stalled_at.is_some_and(|at| at.elapsed().max(SILENCE_MIN) <= self.silence())
    }

    /// Moves requests and streams to other members: this one is outdated, or a silent leader that was replaced.
    pub(super) fn mark_replaced(&self) {
        self.start_cooldown();
        self.replaced.send_replace(());
    }

    /// Returns a receiver that changes with each [`mark_replaced`](Self::mark_replaced).
    pub(crate) fn replacements(&self) -> watch::Receiver<()> {
        self.replaced.subscribe()
    }

    /// Sends further requests through the connection of `other`, a [`duplicate`](Self::duplicate).
    pub(super) fn take_connection(&self, other: &Self) {
        let connection = mem::take(&mut *other.connection.lock());
        *self.connection.lock() = connection;
        *self.member_id.lock() = other.member_id();
        *self.cooldown() = Cooldown::default();
    }

    /// Lets the next request open a new connection. Requests in flight keep the current one.
    pub(super) fn disconnect(&self) {
        *self.connection.lock() = Arc::default();
    }

    /// Returns the number of open streams of renewals and watches.
    pub(crate) fn streams(&self) -> usize {
        self.replaced.receiver_count()
    }

    /// Disconnects if there is no stream, and no request has begun for `idle_max`.
    pub(super) fn disconnect_if_idle(&self, idle_max: Duration) {
        let mut used_at = self.used_at.lock();
        if self.streams() == 0 && used_at.take_if(|at| at.elapsed() >= idle_max).is_some() {
            self.disconnect();
        }
    }

    /// Checks that the member responds before a write is sent that must not be sent twice. If the connection has been
    /// quiet, the member has to respond to a status request first. If this fails, nothing of the write has been sent.
    ///
    /// A link with a wrong MTU drops only large packets. So before a write with a large `len`, the request is large too.
    pub(super) async fn ensure_responsive(&self, len: usize, max_wait: Duration) -> Result<(), Failure> {
        let connection = self
            .active_channel(max_wait)
            .await
            .inspect_err(|_| self.mark_unresponsive())?;
        let is_padded = len > SMALL_LEN_MAX && self.padded_at.lock().is_none_or(|at| at.elapsed() >= QUIET_MAX);
        if !is_padded && !connection.activity.is_quiet() {
            return Ok(());
        }
        let limit = max_wait.min(self.factory.connect_timeout);
        let send = |channel, mut request: Request<_>| async move {
            if is_padded {
                let mut padding = AsciiMetadataValue::try_from(PADDING).expect("it consists of letters");
                // Otherwise HPACK replaces a repetition with an index.
                padding.set_sensitive(true);
                request.metadata_mut().insert("quorate-padding", padding);
            }
            ClusterClient::new(channel).status(request).await
        };
        match self.send(&StatusRequest {}, &send, limit).await {
            Err(failure @ Failure::Unreachable { .. }) => Err(failure),
            Err(Failure::ResponseLost {
                message,
                is_unresponsive: true,
            }) => Err(Failure::Unreachable { message }),
            // An error status is a response, too.
            Ok(_) | Err(_) => {
                if is_padded {
                    *self.padded_at.lock() = Some(Instant::now());
                }
                Ok(())
            }
        }
    }

    /// Requests the status, which needs neither a permission nor a leader. Returns its header if that is valid.
    pub(super) async fn request_header(&self, max_wait: Duration) -> Result<Option<Header>, Failure> {
        let send = |channel, request| async move { ClusterClient::new(channel).status(request).await };
        let message = self.send(&StatusRequest {}, &send, max_wait).await?;
        Ok(ClusterResponse::new(message.header, ()).ok().map(|it| it.header))
    }

    /// Sends a request once. The member has `max_wait` to respond, which is also sent to it as the timeout of the
    /// request.
    pub(super) async fn send<Q, M, F, R>(&self, request: &Q, send: &F, max_wait: Duration) -> Result<M, Failure>
    where
        Q: Clone,
        F: Fn(MemberService, Request<Q>) -> R,
        R: Future<Output = Result<Response<M>, Status>>,
    {
        let started = Instant::now();
        let connection = self
            .active_channel(max_wait)
            .await
            .inspect_err(|_| self.mark_unresponsive())?;
        let left = max_wait.saturating_sub(started.elapsed());
        let mut request = Request::new(request.clone());
        request.set_timeout(left);
        let failure = match timeout(left, send(connection.channel, request)).await {
            Ok(Ok(response)) => {
                *self.cooldown() = Cooldown::default();
                return Ok(response.into_inner());
            }
            Ok(Err(status)) => Failure::from_status(&self.address, &status),
            Err(_) => Failure::no_response(&self.address),
        };
        if failure.is_unresponsive() {
            self.mark_unresponsive();
        }
        Err(failure)
    }

    /// Returns the connection, once the server has sent its first bytes: the kernel also accepts connections for a
    /// process that hangs. If this fails, nothing of the request has been sent.
    async fn active_channel(&self, max_wait: Duration) -> Result<ActiveChannel, Failure> {
        let limit = max_wait.min(self.factory.connect_timeout);
        *self.used_at.lock() = Some(Instant::now());
        let connection = self.connection();
        match timeout(limit, connection.get_or_try_init(|| self.connect())).await {
            Ok(Ok(connection)) => Ok(connection.active_channel.clone()),
            Ok(Err(error)) => {
                *self.has_failed_handshake.lock() = is_failed_handshake(&*error);
                Err(Failure::not_connected(&self.address, &*error))
            }
            Err(_) => {
                let problem = format_args!("no connection within {limit:.1?}");
                Err(Failure::unreachable(&self.address, &problem))
            }
        }
    }

    pub(super) fn has_failed_handshake(&self) -> bool {
        *self.has_failed_handshake.lock()
    }

    /// Returns the current connection, which may still be opening.
    fn connection(&self) -> Arc<OnceCell<Connection>> {
        let mut connection = self.connection.lock();
        if connection
            .get()
            .is_some_and(|connection| connection.runtime_probe.is_finished())
        {
            *connection = Arc::default();
        }
        Arc::clone(&connection)
    }

    async fn connect(&self) -> Result<Connection, Box<dyn Error + Send + Sync>> {
        let address = self.address.clone();
        let factory = self.factory.clone();
        let is_secure = factory.connector.is_secure();
        let credentials = Arc::clone(&factory.credentials);
        credentials.warn_if_exposed(&address, is_secure);
        let activity = Activity::default();
        let connection_activity = activity.clone();
        let connector = tower::service_fn(move |_uri| {
            let connecting = factory.connector.connect(&address);
            let limit = factory.connect_timeout;
            let connection_activity = connection_activity.clone();
            async move {
                let connected = timeout(limit, connecting).await;
                connected
                    .unwrap_or_else(|_| {
                        Err(io::Error::new(
                            io::ErrorKind::TimedOut,
                            format!("no connection within {limit:.1?}"),
                        ))
                    })
                    .map(|io| TokioIo::new(connection_activity.observe(Box::pin(BatchedWrites::http2(io)))))
            }
        });
        let endpoint = Endpoint::from_shared(format!("http://{}", self.address))?;
        // The channel only supports `http` endpoints unless it does TLS itself.
        let mut origin = endpoint.uri().clone().into_parts();
        origin.scheme = Some(connector::scheme(&*self.factory.connector));
        let channel = endpoint
            .origin(Uri::from_parts(origin).expect("only the scheme differs"))
            .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
            .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
            .connect_with_connector(connector)
            .await?;
        activity.started(is_secure).await?;
        let channel = MemberService::new(channel, credentials);
        let mut runtime_probes = JoinSet::new();
        Ok(Connection {
            active_channel: ActiveChannel { channel, activity },
            runtime_probe: runtime_probes.spawn(pending()),
            _runtime_probes: runtime_probes,
        })
    }

    /// Records that the member did not respond.
    fn mark_unresponsive(&self) {
        *self.cluster_lock() = None;
        self.start_cooldown();
    }

    /// Prefers other members for a while.
    pub(super) fn start_cooldown(&self) {
        self.cooldown().start();
    }

    fn cooldown(&self) -> MutexGuard<'_, Cooldown> {
        self.cooldown.lock()
    }

    fn cluster_lock(&self) -> MutexGuard<'_, Option<ClusterId>> {
        self.cluster.lock()
    }
}

impl fmt::Display for MemberChannel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.address.fmt(f)
    }
}
