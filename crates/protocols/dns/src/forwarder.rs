//! Gets responses from another member while this member is behind (ADR 58).
//!
//! A slow link may be the reason why this member is behind, so the responses have to leave room for the log.

mod exchange;
mod peer_choice;

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::{FutureExt as _, future::join};
use quorate_gateway::{Call, ResponseCache};
use quorate_registry::{
    CallerKey, CallerLimit, CallerRegistry, DnsQuery, DnsResponse, Sender, Share, Shares, TaskPolicy, Tasks,
};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::{
    Parts, TimesToLive,
    message::{Request, Transport},
    read_queues::ReadQueues,
    server::CONCURRENT_QUERIES,
};
use exchange::Exchange;
use peer_choice::PeerChoice;

/// How long a client waits for the other member. The least patient clients give up after a second.
const WAIT_MAX: Duration = Duration::from_millis(800);

/// The timeout of a forwarded query. A response that is too late for its client serves the next client.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The queries that wait. Further queries get the newest answer at once, so that no query is dropped for lack of room.
const WAITING_MAX: usize = CONCURRENT_QUERIES / 2;

/// A query over TCP counts as this many, so that 24 of an address wait: `HAProxy` opens further connections meanwhile.
const TCP_WEIGHT: usize = 32;

/// A short response fits into one packet.
pub(crate) const SHORT_LEN_MAX: usize = 1_232;

/// The slots for queries with short responses. Most responses only confirm a fingerprint, in about 100 bytes.
const SHORT_SLOTS: usize = 256;

/// After a query, its slot stays unused for this multiple of the duration of the query.
const PAUSE_FACTOR: u32 = 3;

/// The questions that wait for the slot for long responses: minutes of work for a slow link.
const LONG_QUEUED_MAX: usize = 256;

/// The interval at which a query checks for a free slot.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The memory for the last responses: about 30,000 short responses.
const CACHE_LEN_MAX: usize = 32 << 20;

/// The result of [`Request::canonical`], and whether the client uses TCP.
type Question = (Vec<u8>, bool);

#[derive(Debug)]
pub(crate) struct Forwarder {
    tasks: Tasks,
    ttl: TimesToLive,
    datacenter: String,
    waiting: Arc<Shares>,
    short_slots: Arc<Shares>,
    long_queued: Arc<Shares>,
    /// Only one question of each caller waits for `long_slot`, so that the callers take turns.
    long_queues: ReadQueues<CallerKey>,
    long_slot: tokio::sync::Mutex<()>,
    /// The version is the token of the clients.
    exchanges: ResponseCache<Question, Option<Sender>, Exchange>,
    /// The highest revision of all responses; 0 before the first response.
    highest_revision: AtomicU64,
    peer: PeerChoice,
}

impl Forwarder {
    pub(crate) fn new(parts: &Parts) -> Self {
        Self {
            tasks: parts.tasks.clone(),
            ttl: parts.ttl,
            datacenter: parts.datacenter.clone(),
            waiting: parts.gateway.new_limit(CallerLimit::Requests, WAITING_MAX),
            short_slots: parts.gateway.new_limit(CallerLimit::Requests, SHORT_SLOTS),
            long_queued: parts.gateway.new_limit(CallerLimit::Requests, LONG_QUEUED_MAX),
            long_queues: ReadQueues::new(),
            long_slot: tokio::sync::Mutex::default(),
            exchanges: ResponseCache::new(CACHE_LEN_MAX),
            highest_revision: AtomicU64::new(0),
            peer: PeerChoice::default(),
        }
    }

    /// Whether this member is behind, or has not yet reached the responses that its clients have seen.
    pub(crate) fn is_needed(&self, registry: &CallerRegistry) -> bool {
        let highest = self.highest_revision.load(Ordering::Relaxed);
        !registry.is_ready() || highest > 0 && highest > registry.revision().get()
    }

    /// Forwards a query if that is due, and returns the newest response. `own` is the fingerprint of the own answer.
    pub(crate) async fn ask(
        self: &Arc<Self>,
        call: &Call,
        request: &Request<'_>,
        client: SocketAddr,
        own: u64,
        arrived_at: Instant,
    ) -> Option<DnsResponse> {
        let (registry, question) = (
            call.registry(),
            (request.canonical(), request.transport() == Transport::Tcp),
        );
        let sender = registry.identity_for_peers();
        let known = || self.exchanges.get(&question, |version| *version == sender);
        let forwarding = async {
            while known().is_none_or(|exchange| exchange.is_due(own)) {
                let Ok(slot) = self.short_slots.acquire_unreported(call.caller(), 1) else {
                    sleep(CHECK_INTERVAL).await;
                    continue;
                };
                let exchange = known().unwrap_or_default();
                if let Some(known_fingerprints) = exchange.begin(own) {
                    let query = DnsQuery {
                        message: question.0.clone().into(),
                        is_tcp: question.1,
                        client,
                        sender,
                        ttl: self.ttl.positive,
                        negative_ttl: self.ttl.negative,
                        datacenter: self.datacenter.clone(),
                        known_fingerprints,
                        accepts_long: false,
                    };
                    // Stored only now, so that a flood of questions fills the cache no faster than the link allows.
                    self.store(&query, &exchange);
                    let task = Arc::clone(self).forward(registry.clone(), query, exchange, slot);
                    self.tasks.spawn("dns-forward", TaskPolicy::Expendable, task);
                }
                break;
            }
            if let Some(exchange) = known() {
                exchange.wait(WAIT_MAX).await;
            }
        };
        if !registry.is_ready() && self.peer.current(|| registry.peers_with_quorum()).is_some() {
            let weight = if question.1 { TCP_WEIGHT } else { 1 };
            if known().is_none_or(|exchange| !exchange.is_current(own))
                && let Ok(_waiting) = self.waiting.acquire_unreported(call.caller(), weight)
            {
                let _is_in_time = timeout_at(arrived_at + WAIT_MAX, forwarding).await;
            } else {
                // Only starts the query, for later clients.
                forwarding.now_or_never();
            }
        }
        known()?.newest()
    }

    /// Asks for a short response, and then for a long response if necessary.
    async fn forward(self: Arc<Self>, registry: CallerRegistry, query: DnsQuery, exchange: Exchange, slot: Share) {
        let (response, pause) = self.send(&registry, query.clone()).await;
        let is_too_long =
            |it: &DnsResponse| it.message.is_empty() && !query.known_fingerprints.contains(&it.fingerprint);
        let end = |response| {
            exchange.end(response);
            self.store(&query, &exchange);
        };
        let completing = async {
            if !response.as_ref().is_some_and(is_too_long) {
                return end(response);
            }
            let caller = query.client.ip().into();
            let Ok(_place) = self.long_queued.acquire_unreported(caller, 1) else {
                return end(None);
            };
            let _turn = (self.long_queues.enter(caller).await, self.long_slot.lock().await);
            let (response, pause) = self
                .send(
                    &registry,
                    DnsQuery {
                        accepts_long: true,
                        ..query.clone()
                    },
                )
                .await;
            end(response);
            sleep(pause).await;
        };
        let releasing = async move {
            sleep(pause).await;
            drop(slot);
        };
        join(completing, releasing).await;
    }

    /// Returns the response, and the pause of its slot.
    async fn send(&self, registry: &CallerRegistry, query: DnsQuery) -> (Option<DnsResponse>, Duration) {
        let (peer, sent_at) = (self.peer.current(|| registry.peers_with_quorum()), Instant::now());
        let Some(peer) = peer.filter(|_| !registry.is_ready()) else {
            return (None, Duration::ZERO);
        };
        let response = timeout(TIMEOUT, registry.forward_dns_query(peer, query)).await;
        match response.unwrap_or_else(|elapsed| Err(elapsed.to_string())) {
            Ok(response) => {
                (self.highest_revision).fetch_max(response.revision.get(), Ordering::Relaxed);
                (Some(response), sent_at.elapsed() * PAUSE_FACTOR)
            }
            Err(problem) => {
                tracing::debug!(%peer, problem, "a forwarded DNS query has failed");
                self.peer.note_failure(peer);
                (None, sent_at.elapsed())
            }
        }
    }

    fn store(&self, query: &DnsQuery, exchange: &Exchange) {
        let (question, memory) = (
            (query.message.to_vec(), query.is_tcp),
            2 * query.message.len() + exchange.memory(),
        );
        self.exchanges.insert(question, query.sender, exchange.clone(), memory);
    }
}
