//! Accepts connections, and performs TLS handshakes on them.
//!
//! One task handles all handshakes of a listener, which is enough for several thousand a second. A connection gets a
//! slot of its listener after its handshake. Therefore slow clients and port scans keep no other client out.

use std::{collections::BTreeMap, io, net::SocketAddr, sync::Arc, time::Duration};

use futures::{
    FutureExt as _, StreamExt as _,
    future::{AbortHandle, Abortable, BoxFuture},
    stream::FuturesUnordered,
};
use quorate_consensus::BoxIo;
use quorate_gateway::ClientConnection;
use quorate_tls::{ServerConfig, TlsMode, accept, explain};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, sink},
    time::timeout,
};

use super::{Listener, client_hello, replay::Replay};
use crate::tls::ListenerTls;

/// The largest number of handshakes in progress. A client with a round trip of 100 ms needs 200 ms, so that this allows
/// about 5,000 a second.
pub(crate) const HANDSHAKES_MAX: usize = 1_024;

/// How long a handshake may take.
const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(5);

/// How long a connection stays open after a failed handshake, so that the client can read the reason.
const ALERT_TIME_MAX: Duration = Duration::from_secs(1);

/// A handshake in progress, with its number and its result: none if the connection was closed.
type Handshake = Abortable<BoxFuture<'static, (u64, Option<Accepted>)>>;

/// Accepts connections, and performs TLS handshakes on them if TLS is on.
pub(super) struct Handshakes {
    listener: Box<dyn Listener>,
    tls: Arc<ListenerTls>,
    in_progress: FuturesUnordered<Handshake>,
    /// Aborts the handshakes in progress, by their number. The first is the oldest.
    abort: BTreeMap<u64, (SocketAddr, AbortHandle)>,
    in_progress_max: usize,
    started: u64,
}

/// An accepted connection, ready for requests.
pub(super) struct Accepted {
    pub(super) io: BoxIo,
    pub(super) client: ClientConnection,
    /// Whether its requests must be refused, because they are plain text and the listener requires TLS.
    pub(super) lacks_tls: bool,
}

// === impl Handshakes ===

impl Handshakes {
    /// `connections_max` is the number of connection slots. A small one means that there are few file descriptors.
    pub(super) fn new(listener: Box<dyn Listener>, tls: Arc<ListenerTls>, connections_max: usize) -> Self {
        Self {
            listener,
            tls,
            in_progress: FuturesUnordered::new(),
            abort: BTreeMap::new(),
            in_progress_max: (connections_max / 8).clamp(1, HANDSHAKES_MAX),
            started: 0,
        }
    }

    /// Returns the next connection that is ready for requests.
    pub(super) async fn next(&mut self) -> io::Result<Accepted> {
        loop {
            tokio::select! {
                // Handshakes are completed before new ones are begun, so that a burst of clients waits in the queue of
                // the operating system, and does not abort its oldest handshakes.
                biased;
                Some(ended) = self.in_progress.next() => {
                    // An aborted handshake has no result.
                    let Ok((number, accepted)) = ended else { continue };
                    self.abort.remove(&number);
                    if let Some(accepted) = accepted {
                        return Ok(accepted);
                    }
                }
                accepted = self.listener.accept() => {
                    let (io, address) = accepted?;
                    match self.tls.server_config() {
                        Some(config) => self.begin(io, address, config),
                        None => return Ok(Accepted::plain_text(io, address)),
                    }
                }
            }
        }
    }

    fn begin(&mut self, io: BoxIo, address: SocketAddr, config: Arc<ServerConfig>) {
        if self.abort.len() >= self.in_progress_max
            && let Some((_, (client, oldest))) = self.abort.pop_first()
        {
            oldest.abort();
            self.tls
                .note_failure(client, "too many handshakes are in progress, and this was the oldest");
        }
        let number = self.started;
        self.started += 1;
        let (abort, registration) = AbortHandle::new_pair();
        self.abort.insert(number, (address, abort));
        let handshake = handshake(io, address, config, Arc::clone(&self.tls));
        let numbered = handshake.map(move |accepted| (number, accepted)).boxed();
        self.in_progress.push(Abortable::new(numbered, registration));
    }
}

/// Prepares a connection for requests. Returns `None` if it was closed.
async fn handshake(
    io: BoxIo,
    address: SocketAddr,
    config: Arc<ServerConfig>,
    tls: Arc<ListenerTls>,
) -> Option<Accepted> {
    let Ok(result) = timeout(HANDSHAKE_TIME_MAX, encrypt(io, address, config, tls.mode())).await else {
        tls.note_failure(address, "the handshake took too long");
        return None;
    };
    match result {
        Ok(accepted) => {
            if accepted.as_ref().is_some_and(|accepted| accepted.lacks_tls) {
                tls.note_failure(address, "the client does not use TLS, and this port requires it");
            }
            accepted
        }
        // Members and load balancers drop connections that they no longer need, at any moment.
        Err((error, _)) if is_hang_up(&error) => {
            tracing::debug!(client = %address, %error, "a client has left during the TLS handshake");
            None
        }
        Err((error, io)) => {
            tls.note_failure(address, &explain(&error));
            // The client has lost interest, or has received the alert.
            let _ = timeout(ALERT_TIME_MAX, discard(io)).await;
            None
        }
    }
}

fn is_hang_up(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
    matches!(error.kind(), BrokenPipe | ConnectionReset | UnexpectedEof)
}

/// Performs the handshake if the client begins one. Returns `None` if it closed the connection before.
async fn encrypt(
    mut io: BoxIo,
    address: SocketAddr,
    config: Arc<ServerConfig>,
    mode: TlsMode,
) -> Result<Option<Accepted>, (io::Error, BoxIo)> {
    let Ok(first) = io.read_u8().await else {
        return Ok(None);
    };
    let io: BoxIo = Box::pin(Replay::new(first, io));
    if first != client_hello::FIRST_BYTE {
        return Ok(Some(Accepted {
            lacks_tls: mode == TlsMode::Required,
            ..Accepted::plain_text(io, address)
        }));
    }
    let accepted = accept(io, config).await?;
    Ok(Some(Accepted {
        io: Box::pin(accepted.stream),
        client: ClientConnection::encrypted(address, accepted.certificate, accepted.is_by_cluster_name),
        lacks_tls: false,
    }))
}

/// Reads until the client closes the connection. With unread data, closing it would discard the alert.
async fn discard(mut io: BoxIo) -> io::Result<u64> {
    io.shutdown().await?;
    tokio::io::copy(&mut io, &mut sink()).await
}

// === impl Accepted ===

impl Accepted {
    fn plain_text(io: BoxIo, address: SocketAddr) -> Self {
        Self {
            io,
            client: ClientConnection::from(address),
            lacks_tls: false,
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::future;
    use quorate_certificates::Authority;
    use quorate_model::Clock;
    use quorate_tls::{ClientConfig, ClientStream, Roots, ServerName, client_config, connect};
    use tokio::{
        io::{DuplexStream, duplex},
        sync::mpsc,
        time::Instant,
    };

    use super::*;
    use crate::{Authorities, SystemClock, TlsConfig, TlsConfigs, TlsFiles, tls::MemberTls};

    const ADDRESS: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 1);

    /// A listener with pipes as connections.
    #[derive(Debug)]
    struct Pipes(mpsc::UnboundedReceiver<DuplexStream>);

    impl Listener for Pipes {
        fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxIo, SocketAddr)>> {
            Box::pin(async {
                match self.0.recv().await {
                    Some(io) => Ok((Box::pin(io) as BoxIo, ADDRESS)),
                    None => future::pending().await,
                }
            })
        }
    }

    struct Setup {
        handshakes: Handshakes,
        tls: Arc<ListenerTls>,
        connect: mpsc::UnboundedSender<DuplexStream>,
        client: Arc<ClientConfig>,
    }

    /// A listener for clients with `connections_max` slots, and the settings of a client.
    fn setup(mode: fn(TlsFiles) -> TlsConfig, connections_max: usize) -> Setup {
        let directory = tempfile::tempdir().unwrap();
        let authority = Authority::new("all");
        let files = authority.server(&["127.0.0.1"]).write(directory.path(), "server");
        let config = mode(TlsFiles {
            certificate: files.certificate,
            key: files.key,
            authorities: Authorities::Clients(None),
        });
        let clock: Arc<dyn Clock> = Arc::new(SystemClock);
        let (tls, _) = MemberTls::load(&TlsConfigs::of_clients(config), &clock).unwrap();
        let (connect, connections) = mpsc::unbounded_channel();
        Setup {
            handshakes: Handshakes::new(Box::new(Pipes(connections)), Arc::clone(tls.client()), connections_max),
            tls: Arc::clone(tls.client()),
            connect,
            client: client_config(&Roots::from_pem(&authority.pem()).unwrap(), None).unwrap(),
        }
    }

    impl Setup {
        fn connect(&self) -> DuplexStream {
            let (near, far) = duplex(64 << 10);
            self.connect.send(far).unwrap();
            near
        }

        fn failures(&self) -> u64 {
            self.tls.status(&SystemClock).handshakes_failed
        }
    }

    async fn encrypt_client(io: DuplexStream, config: &Arc<ClientConfig>) -> io::Result<ClientStream<DuplexStream>> {
        let name = ServerName::try_from("127.0.0.1").unwrap();
        connect(io, Arc::clone(config), name).await
    }

    #[tokio::test]
    async fn client_that_leaves_during_its_handshake_is_no_failure() {
        let setup = setup(TlsConfig::Required, 8);
        let (mut near, far) = duplex(64);
        tokio::io::AsyncWriteExt::write_all(&mut near, &[0x16, 3, 1])
            .await
            .unwrap();
        drop(near);
        let config = setup.tls.server_config().unwrap();
        let accepted = handshake(Box::pin(far), ADDRESS, config, Arc::clone(&setup.tls)).await;
        assert!(accepted.is_none());
        assert_eq!(setup.failures(), 0);
    }

    #[tokio::test]
    async fn half_open_handshakes_keep_no_other_client_out() {
        // One handshake at a time.
        let mut setup = setup(TlsConfig::Required, 8);
        let mut silent: Vec<_> = (0..3).map(|_| setup.connect()).collect();
        let client = setup.connect();
        let config = Arc::clone(&setup.client);
        let (accepted, connected) = tokio::join!(setup.handshakes.next(), encrypt_client(client, &config));
        connected.unwrap();
        assert!(accepted.unwrap().client.is_encrypted());
        for io in &mut silent {
            assert_eq!(io.read(&mut [0]).await.unwrap(), 0, "the connection is closed");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn silent_connection_is_closed_after_the_time_limit() {
        let mut setup = setup(TlsConfig::Optional, 8);
        let mut silent = setup.connect();
        let began = Instant::now();
        tokio::select! {
            _ = setup.handshakes.next() => panic!("there is no other connection"),
            read = silent.read_u8() => assert_eq!(read.unwrap_err().kind(), io::ErrorKind::UnexpectedEof),
        }
        assert!(began.elapsed() >= HANDSHAKE_TIME_MAX && began.elapsed() < 2 * HANDSHAKE_TIME_MAX);
        assert_eq!(setup.failures(), 1);
    }

    #[tokio::test]
    async fn plain_text_is_accepted_if_tls_is_optional_and_marked_if_it_is_required() {
        for (mode, lacks_tls) in [(TlsConfig::Optional as fn(_) -> _, false), (TlsConfig::Required, true)] {
            let mut setup = setup(mode, 8);
            let mut client = setup.connect();
            client.write_all(b"GET /").await.unwrap();
            let mut accepted = setup.handshakes.next().await.unwrap();
            assert_eq!(accepted.lacks_tls, lacks_tls);
            assert!(!accepted.client.is_encrypted());
            let mut request = [0; 5];
            accepted.io.read_exact(&mut request).await.unwrap();
            assert_eq!(&request, b"GET /");
            assert_eq!(setup.failures(), u64::from(lacks_tls));
        }
    }

    #[tokio::test]
    async fn client_that_does_not_trust_the_certificate_is_counted() {
        let mut setup = setup(TlsConfig::Required, 8);
        let others = Roots::from_pem(&Authority::new("others").pem()).unwrap();
        let config = client_config(&others, None).unwrap();
        let refusing = encrypt_client(setup.connect(), &config);
        tokio::select! {
            _ = setup.handshakes.next() => panic!("the client closes the connection"),
            refused = refusing => assert!(refused.is_err()),
        }
        let config = Arc::clone(&setup.client);
        let client = setup.connect();
        let (accepted, connected) = tokio::join!(setup.handshakes.next(), encrypt_client(client, &config));
        accepted.unwrap();
        connected.unwrap();
        assert_eq!(setup.failures(), 1);
    }
}
