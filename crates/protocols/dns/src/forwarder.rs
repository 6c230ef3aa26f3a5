//! Gets responses from another member while this member is behind (ADR 58).

mod exchange;

use std::{
    net::SocketAddr,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use quorate_gateway::{Call, ResponseCache};
use quorate_model::MemberId;
use quorate_registry::{CallerLimit, CallerRegistry, DnsQuery, Sender, Shares, TaskPolicy, Tasks};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::{
    Parts, TimesToLive,
    message::{Request, Transport},
    server::CONCURRENT_QUERIES,
};
use exchange::Exchange;

/// How long a client waits for the other member. The least patient clients give up after a second.
const WAIT_MAX: Duration = Duration::from_millis(800);

/// The timeout of a forwarded query. A response that is too late for its client serves the next client.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The queries that wait. Further queries get the newest answer at once, so that no query is dropped for lack of room.
const WAITING_MAX: usize = CONCURRENT_QUERIES / 2;

/// The expected bytes of all responses in transit: half a second at 1 Mbit/s.
const IN_TRANSIT_LEN_MAX: usize = 64 << 10;

/// The most that one response counts, so that a caller with long responses leaves room for other callers.
const COUNTED_LEN_MAX: usize = IN_TRANSIT_LEN_MAX / 8;

/// The headers of a response between members.
const OVERHEAD_LEN: usize = 200;

/// The interval at which a query checks for room on the link, and at which the other member is chosen.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The memory for the last responses: about 30,000 short responses.
const CACHE_LEN_MAX: usize = 32 << 20;

/// The result of [`Request::canonical`], and the transport.
type Question = (Vec<u8>, Transport);

#[derive(Debug)]
pub(crate) struct Forwarder {
    tasks: Tasks,
    ttl: TimesToLive,
    datacenter: String,
    waiting: Arc<Shares>,
    in_transit: Arc<Shares>,
    /// The version is the token of the clients.
    exchanges: ResponseCache<Question, Option<Sender>, Exchange>,
    /// The highest revision of all responses; 0 before the first response.
    highest_revision: AtomicU64,
    /// The member to ask, and the time of the next choice. A choice takes a lock that the tasks of raft use.
    peer: Mutex<(Option<MemberId>, Instant)>,
}

impl Forwarder {
    pub(crate) fn new(parts: &Parts) -> Self {
        Self {
            tasks: parts.tasks.clone(),
            ttl: parts.ttl,
            datacenter: parts.datacenter.clone(),
            waiting: parts.gateway.new_limit(CallerLimit::Requests, WAITING_MAX),
            in_transit: parts.gateway.new_limit(CallerLimit::Requests, IN_TRANSIT_LEN_MAX),
            exchanges: ResponseCache::new(CACHE_LEN_MAX),
            highest_revision: AtomicU64::new(0),
            peer: Mutex::new((None, Instant::now())),
        }
    }

    /// Whether this member is behind, or has not yet reached the responses that its clients have seen.
    pub(crate) fn is_needed(&self, registry: &CallerRegistry) -> bool {
        let highest = self.highest_revision.load(Ordering::Relaxed);
        !registry.is_ready() || highest > 0 && highest > registry.revision().get()
    }

    /// Forwards a query if that is due, and waits for the response, which has about `len` bytes.
    pub(crate) async fn ask(
        self: &Arc<Self>,
        call: &Call,
        request: &Request<'_>,
        client: SocketAddr,
        len: usize,
        arrived_at: Instant,
    ) -> Option<Exchange> {
        let (registry, question) = (call.registry(), (request.canonical(), request.transport()));
        let sender = registry.identity_for_peers();
        let known = || self.exchanges.get(&question, |version| *version == sender);
        let Some(peer) = self.peer(registry).filter(|_| !registry.is_ready()) else {
            return known();
        };
        let forwarding = async {
            let len = (len + OVERHEAD_LEN).min(COUNTED_LEN_MAX);
            while known().is_none_or(|exchange| exchange.is_due()) {
                let Ok(share) = self.in_transit.acquire_unreported(call.caller(), len) else {
                    sleep(CHECK_INTERVAL).await;
                    continue;
                };
                let exchange = known().unwrap_or_default();
                if exchange.begin() {
                    // Stored only now, so that a flood of questions fills the cache no faster than the link allows.
                    self.store(question.clone(), sender, &exchange);
                    let (this, registry, question) = (Arc::clone(self), registry.clone(), question.clone());
                    self.tasks.spawn("dns-forward", TaskPolicy::Expendable, async move {
                        this.forward(&registry, peer, question, (client, sender), exchange)
                            .await;
                        drop(share);
                    });
                }
            }
            if let Some(exchange) = known() {
                exchange.wait(WAIT_MAX).await;
            }
        };
        let waiting = self.waiting.acquire_unreported(call.caller(), 1);
        let patience = if waiting.is_ok() { WAIT_MAX } else { Duration::ZERO };
        let _is_in_time = timeout_at(arrived_at + patience, forwarding).await;
        known()
    }

    async fn forward(
        &self,
        registry: &CallerRegistry,
        peer: MemberId,
        question: Question,
        (client, sender): (SocketAddr, Option<Sender>),
        exchange: Exchange,
    ) {
        let query = DnsQuery {
            message: question.0.clone().into(),
            is_tcp: question.1 == Transport::Tcp,
            client,
            sender,
            ttl: self.ttl.positive,
            negative_ttl: self.ttl.negative,
            datacenter: self.datacenter.clone(),
        };
        let response = timeout(TIMEOUT, registry.forward_dns_query(peer, query)).await;
        let response = response.unwrap_or_else(|elapsed| Err(elapsed.to_string()));
        match &response {
            Ok(response) => {
                _ = self
                    .highest_revision
                    .fetch_max(response.revision.get(), Ordering::Relaxed)
            }
            Err(problem) => tracing::debug!(%peer, problem, "a forwarded DNS query has failed"),
        }
        exchange.end(response.ok());
        self.store(question, sender, &exchange);
    }

    fn store(&self, question: Question, sender: Option<Sender>, exchange: &Exchange) {
        let memory = 2 * question.0.len() + exchange.memory();
        self.exchanges.insert(question, sender, exchange.clone(), memory);
    }

    fn peer(&self, registry: &CallerRegistry) -> Option<MemberId> {
        let (mut peer, now) = (self.peer.lock().unwrap_or_else(PoisonError::into_inner), Instant::now());
        if now >= peer.1 {
            *peer = (registry.peer_with_quorum(), now + CHECK_INTERVAL);
        }
        peer.0
    }
}
