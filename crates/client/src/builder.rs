//! Configuration of a client.

use std::{path::PathBuf, sync::Arc, time::Duration};

use quorate_files::expand_home;
use quorate_model::{
    Clock, ClusterId, Consistency, MemberAddress, MemberUrl, NamespaceName, Owner, UrlScheme, limits::MEMBERS_MAX,
};
use quorate_proto::request::watch::ProgressInterval;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

use crate::{
    Client, Connector, CredentialsFile, Error, TcpConnector, TlsOptions,
    access_file::AccessFile,
    clock::SystemClock,
    credentials::{Credentials, TokenSource},
    rpc::{RpcClient, RpcClientParts},
    tls_connector::TlsConnector,
    watch_multiplexer,
};

/// The default deadline of a request: longer than an election.
pub const DEADLINE_DEFAULT: Duration = Duration::from_secs(5);

/// The default connect timeout: long for a network, but shorter than the default deadline.
pub const CONNECT_TIMEOUT_DEFAULT: Duration = Duration::from_secs(1);

/// The longest deadline and connect timeout. Prevents overflows of the clock.
pub const DEADLINE_MAX: Duration = Duration::from_hours(24);

/// The default interval between progress markers of a watch. If a member sends nothing for 2.5 intervals, the client
/// watches through another one.
pub const PROGRESS_INTERVAL_DEFAULT: Duration = Duration::from_secs(3);

/// Builds a [`Client`].
#[derive(Debug, Clone)]
pub struct Builder {
    endpoints: Vec<MemberUrl>,
    namespace: NamespaceName,
    deadline: Duration,
    connect_timeout: Duration,
    cluster_id: Option<ClusterId>,
    consistency: Option<Consistency>,
    connector: Arc<dyn Connector>,
    tls: Option<TlsOptions>,
    token: Option<TokenSource>,
    access_file: Option<AccessFile>,
    discovers: bool,
    seed: Option<u64>,
    clock: Arc<dyn Clock>,
    client_id: Option<Owner>,
    is_operator: bool,
    progress_interval: Duration,
}

// === impl Builder ===

impl Builder {
    pub(crate) fn new() -> Self {
        Self {
            endpoints: Vec::new(),
            namespace: NamespaceName::default(),
            deadline: DEADLINE_DEFAULT,
            connect_timeout: CONNECT_TIMEOUT_DEFAULT,
            cluster_id: None,
            consistency: None,
            connector: Arc::new(TcpConnector),
            tls: None,
            token: None,
            access_file: None,
            discovers: true,
            seed: None,
            clock: Arc::new(SystemClock),
            client_id: None,
            is_operator: false,
            progress_interval: PROGRESS_INTERVAL_DEFAULT,
        }
    }

    /// The client addresses of members, tried in this order. At least one, and at most as many as a cluster can have
    /// members. They stay configured even if the members leave the cluster.
    #[must_use]
    pub fn endpoints(self, endpoints: impl IntoIterator<Item = MemberAddress>) -> Self {
        self.urls(endpoints.into_iter().map(MemberUrl::from))
    }

    /// As [`endpoints`](Self::endpoints), with addresses as users write them. With `https://`, the client uses TLS,
    /// also without [`tls`](Self::tls).
    #[must_use]
    pub fn urls(mut self, urls: impl IntoIterator<Item = MemberUrl>) -> Self {
        self.endpoints = urls.into_iter().collect();
        self
    }

    /// The namespace of all requests. The default is `default`.
    #[must_use]
    pub fn namespace(mut self, namespace: NamespaceName) -> Self {
        self.namespace = namespace;
        self
    }

    /// The deadline of a request, including all attempts. The default is [`DEADLINE_DEFAULT`].
    #[must_use]
    pub fn deadline(mut self, deadline: Duration) -> Self {
        self.deadline = deadline;
        self
    }

    /// The timeout for opening a connection. The default is [`CONNECT_TIMEOUT_DEFAULT`].
    #[must_use]
    pub fn connect_timeout(mut self, connect_timeout: Duration) -> Self {
        self.connect_timeout = connect_timeout;
        self
    }

    /// Restricts the client to one cluster. If that cluster is restored from a snapshot, it gets a new id, and the
    /// client has to be reconfigured.
    ///
    /// By default, the client uses the first cluster that responds, and ignores single endpoints that lead to another
    /// one later. When more than half of the endpoints lead to the same other cluster, and no member of the previous
    /// one responds, the client assumes a restored cluster and switches to it.
    #[must_use]
    pub fn cluster_id(mut self, cluster_id: ClusterId) -> Self {
        self.cluster_id = Some(cluster_id);
        self
    }

    /// The consistency of reads, unless changed with [`Client::with_consistency`].
    ///
    /// By default, reads return at least the newest revision that the client or one of its clones has seen in any
    /// response. So a client reads its own writes on every member, and never goes back in time.
    #[must_use]
    pub fn consistency(mut self, consistency: Consistency) -> Self {
        self.consistency = Some(consistency);
        self
    }

    /// Opens the connections to members. The default is [`TcpConnector`].
    #[must_use]
    pub fn connector(mut self, connector: Arc<dyn Connector>) -> Self {
        self.connector = connector;
        self
    }

    /// Encrypts the connections of the [`connector`](Self::connector) with TLS. By default, they are not encrypted.
    #[must_use]
    pub fn tls(mut self, options: TlsOptions) -> Self {
        self.tls = Some(options);
        self
    }

    /// Authenticates the client to members with this token. Replaces an earlier one or its file. Use TLS:
    /// otherwise, the token can be read on the network.
    #[must_use]
    pub fn token(mut self, token: impl Into<String>) -> Self {
        self.token = Some(TokenSource::Text(token.into()));
        self
    }

    /// As [`token`](Self::token), with a token from a file. It is read when the client is built, and every second while
    /// the client is in use, so that it can be replaced without a restart. Revoke the old token some seconds later.
    #[must_use]
    pub fn token_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.token = Some(TokenSource::File(expand_home(path)));
        self
    }

    /// Takes the endpoints, the trusted authorities and the token from a file that `quorate token create --credentials`
    /// has written. It is read again while the client is in use. [`endpoints`](Self::endpoints) and a
    /// [`token`](Self::token) replace those of the file.
    #[must_use]
    pub fn credentials_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.access_file = Some(AccessFile::Credentials(expand_home(path)));
        self
    }

    /// Trusts only members with the cluster secret in this file, and acts as their administrator unless there is a
    /// [`token`](Self::token). The file is read again while the client is in use. Replaces a credentials file.
    #[must_use]
    pub fn secret_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.access_file = Some(AccessFile::Secret(expand_home(path)));
        self
    }

    /// Whether to discover the other members through the cluster, and to send frequent writes to the leader. The
    /// default is `true`.
    ///
    /// With `false`, the client only uses the configured endpoints. To keep clients away from the voters, also give
    /// them the learners as endpoints, in random order.
    #[must_use]
    pub fn discover(mut self, discovers: bool) -> Self {
        self.discovers = discovers;
        self
    }

    /// The name of this client for operators, such as the name of its pod. Writes with a propagation barrier report it
    /// if this client has not acknowledged a change, and lists of [callers](Client::callers) show it unless the token
    /// has a description. There is no default.
    #[must_use]
    pub fn client_id(mut self, client_id: Owner) -> Self {
        self.client_id = Some(client_id);
        self
    }

    /// Whether this client is a tool of an operator. Members do not count its lookups, so it does not appear among the
    /// [callers](Client::callers) of the services that it inspects. The default is `false`.
    #[must_use]
    pub fn operator(mut self, is_operator: bool) -> Self {
        self.is_operator = is_operator;
        self
    }

    /// The interval between progress markers of a watch. The default is [`PROGRESS_INTERVAL_DEFAULT`]. A member that
    /// has stopped responding is detected after 2.5 intervals.
    #[must_use]
    pub fn progress_interval(mut self, progress_interval: Duration) -> Self {
        self.progress_interval = progress_interval;
        self
    }

    /// Seeds the random number generator, for reproducible runs.
    #[must_use]
    pub fn seed(mut self, seed: u64) -> Self {
        self.seed = Some(seed);
        self
    }

    /// The clock that decides how long a [`Lock`](crate::keys::Lock) is valid. The default is a monotonic clock of the
    /// system; on Linux, it includes the time for which the machine was suspended.
    #[must_use]
    pub fn clock(mut self, clock: Arc<dyn Clock>) -> Self {
        self.clock = clock;
        self
    }

    /// Creates the client. It connects on the first request.
    ///
    /// # Errors
    ///
    /// [`Error::InvalidArgument`] without endpoints, or with more than a cluster can have members; if a timeout is zero
    /// or longer than [`DEADLINE_MAX`]; if the progress interval is not between 100 ms and 10 minutes; and if the token
    /// or the TLS options are invalid, or their files cannot be read.
    pub fn build(mut self) -> Result<Client, Error> {
        let endpoints_file = self.apply_access_file()?;
        let invalid = |message: &str| Error::invalid_argument(message);
        if self.endpoints.is_empty() {
            return Err(invalid(
                "no endpoint is configured; add the client address of at least one member",
            ));
        }
        if self.endpoints.len() > MEMBERS_MAX {
            return Err(invalid(&format!(
                "{} endpoints are configured; a cluster has at most {MEMBERS_MAX} members",
                self.endpoints.len()
            )));
        }
        if self.deadline.is_zero() || self.connect_timeout.is_zero() {
            return Err(invalid("the deadline and the connect timeout must be greater than 0"));
        }
        if self.deadline > DEADLINE_MAX || self.connect_timeout > DEADLINE_MAX {
            return Err(invalid(
                "the deadline and the connect timeout must not be longer than a day",
            ));
        }
        let interval_ms = u64::try_from(self.progress_interval.as_millis()).unwrap_or(u64::MAX);
        let credentials = Credentials::new(self.token)?.with_caller(self.client_id.as_ref(), self.is_operator);
        let watch_options = watch_multiplexer::WatchOptions {
            client_id: self.client_id,
            progress_interval: ProgressInterval::try_from(interval_ms).map_err(Error::invalid_argument)?,
        };
        let connector: Arc<dyn Connector> = match tls_options(&self.endpoints, self.tls)? {
            Some(options) => Arc::new(TlsConnector::new(self.connector, options)?),
            None => self.connector,
        };
        let rpc = RpcClient::new(RpcClientParts {
            endpoints: self.endpoints.into_iter().map(|url| url.address).collect(),
            endpoints_file,
            connector,
            credentials: Arc::new(credentials),
            connect_timeout: self.connect_timeout,
            deadline: self.deadline,
            cluster_id: self.cluster_id,
            discovers: self.discovers,
            rng: SmallRng::seed_from_u64(self.seed.unwrap_or_else(random_seed)),
            secret_key: (0..2).fold(0, |key: u128, _| {
                (key << 64) | u128::from(self.seed.unwrap_or_else(random_seed))
            }),
        });
        Ok(Client::new(
            rpc,
            self.namespace,
            self.consistency,
            watch_options,
            self.clock,
        ))
    }

    /// Adds the settings of the credentials or the secret. Returns the file if the endpoints are from it.
    fn apply_access_file(&mut self) -> Result<Option<PathBuf>, Error> {
        let Some(file) = self.access_file.take() else {
            return Ok(None);
        };
        let mut endpoints_file = None;
        let mut uses_tls = true;
        if let AccessFile::Credentials(path) = &file {
            let credentials = CredentialsFile::read(path)?;
            uses_tls = credentials.uses_tls();
            if self.endpoints.is_empty() {
                self.endpoints = credentials.endpoints;
                endpoints_file = Some(path.clone());
            }
        }
        if uses_tls {
            self.tls.get_or_insert_default().access_file = Some(file.clone());
        }
        let has_tls = self.tls.is_some();
        self.token.get_or_insert(TokenSource::Access { file, has_tls });
        Ok(endpoints_file)
    }
}

/// Decides whether to use TLS. Other members are discovered through the cluster without a scheme, so that all endpoints
/// need the same one.
fn tls_options(endpoints: &[MemberUrl], options: Option<TlsOptions>) -> Result<Option<TlsOptions>, Error> {
    let has = |scheme| endpoints.iter().any(|url| url.scheme == Some(scheme));
    let contradiction = match (has(UrlScheme::Http), has(UrlScheme::Https), &options) {
        (true, true, _) => "some endpoints begin with http:// and others with https://; use the same for all",
        (true, false, Some(_)) => "an endpoint begins with http://, but TLS is configured; write https://",
        (false, true, None) => return Ok(Some(TlsOptions::default())),
        (_, false, None) | (false, _, Some(_)) => return Ok(options),
    };
    Err(Error::invalid_argument(contradiction))
}

#[expect(
    clippy::disallowed_methods,
    reason = "the default seed; tests and simulations inject their own"
)]
fn random_seed() -> u64 {
    rand::rng().random()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_settings_are_rejected() {
        let message = Client::builder().build().unwrap_err().to_string();
        assert!(message.contains("no endpoint"), "{message}");
        let address: MemberAddress = "127.0.0.1:7300".parse().unwrap();
        let builder = Client::builder().endpoints([address]);
        assert!(builder.clone().deadline(Duration::ZERO).build().is_err());
        assert!(builder.clone().deadline(Duration::MAX).build().is_err());
        assert!(builder.clone().connect_timeout(Duration::ZERO).build().is_err());
        assert!(builder.progress_interval(Duration::from_millis(99)).build().is_err());
        let address = |port: u16| format!("127.0.0.1:{port}").parse().unwrap();
        assert!(Client::builder().endpoints((1..=65).map(address)).build().is_err());
    }
}
