//! Gets responses from another member while this member is behind (ADR 58).
//!
//! A slow link may be the reason why this member is behind, so the responses have to leave room for the log.

mod exchange;
mod existing_names;
mod groups;
mod peer_choice;
mod wanted;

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
use quorate_registry::{CallerRegistry, DnsNames, DnsQuery, DnsResponse, Sender, TaskPolicy, Tasks};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::{
    Parts, TimesToLive,
    message::{Answer, Request, Transport, has_answers},
    read_queues::ReadQueues,
    server::CONCURRENT_QUERIES,
};
use exchange::Exchange;
use existing_names::ExistingNames;
use groups::{GroupLimit, Groups, Permit};
use peer_choice::PeerChoice;

pub(crate) use wanted::Wanted;

/// How long a client waits for the other member. The least patient clients give up after a second.
pub(crate) const WAIT_MAX: Duration = Duration::from_millis(800);

/// The timeout of a forwarded query. A response that is too late for its client serves the next client.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);

/// The queries that wait. Further queries get the newest answer at once, so that no query is dropped for lack of room.
const WAITING_MAX: usize = CONCURRENT_QUERIES / 2;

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

/// The new names in a list: 32 KiB, half of the longest response to a query.
pub(crate) const LIST_LEN_MAX: usize = 8_192;

/// The shortest pause between two lists of new names. Each list makes the other member visit all instances.
const LIST_PAUSE: Duration = Duration::from_millis(500);

/// The memory of each cache: about 30,000 short responses.
const CACHE_LEN_MAX: usize = 32 << 20;

/// The result of [`Request::canonical`], and whether the client uses TCP.
type Question = (Vec<u8>, bool);

#[derive(Debug)]
pub(crate) struct Forwarder {
    tasks: Tasks,
    ttl: TimesToLive,
    datacenter: String,
    waiting: GroupLimit,
    short_slots: GroupLimit,
    long_queued: GroupLimit,
    /// Only one question of each group waits in the queue of the next larger group, so that the groups take turns.
    long_queues: ReadQueues<u64>,
    long_slot: tokio::sync::Mutex<()>,
    /// The version is the token of the clients.
    exchanges: ResponseCache<Question, Option<Sender>, Exchange>,
    /// The exchanges with a changed answer, which a flood of invented names would push out of `exchanges`.
    changed: ResponseCache<Question, Option<Sender>, Exchange>,
    names: ExistingNames,
    list_slot: Arc<tokio::sync::Mutex<()>>,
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
            waiting: GroupLimit::new(WAITING_MAX),
            short_slots: GroupLimit::new(SHORT_SLOTS),
            long_queued: GroupLimit::new(LONG_QUEUED_MAX),
            long_queues: ReadQueues::new(),
            long_slot: tokio::sync::Mutex::default(),
            exchanges: ResponseCache::new(CACHE_LEN_MAX),
            changed: ResponseCache::new(CACHE_LEN_MAX),
            names: ExistingNames::default(),
            list_slot: Arc::default(),
            highest_revision: AtomicU64::new(0),
            peer: PeerChoice::default(),
        }
    }

    /// Whether this member is behind, or has not yet reached the responses that its clients have seen.
    pub(crate) fn is_needed(&self, registry: &CallerRegistry) -> bool {
        let highest = self.highest_revision.load(Ordering::Relaxed);
        !registry.is_ready() || highest > 0 && highest > registry.revision().get()
    }

    pub(crate) fn has_waiting_queries(&self) -> bool {
        self.waiting.is_used()
    }

    /// Forwards a query if that is due, and returns the newest response.
    pub(crate) async fn ask(
        self: &Arc<Self>,
        call: &Call,
        request: &Request<'_>,
        client: SocketAddr,
        own_answer: &Answer,
        wanted: impl Fn() -> Wanted,
        deadline: Instant,
    ) -> Option<DnsResponse> {
        let (registry, question) = (
            call.registry(),
            (request.canonical(), request.transport() == Transport::Tcp),
        );
        let (sender, own) = (registry.identity_for_peers(), own_answer.fingerprint());
        let known = || self.known(&question, sender);
        let mut classified: Option<(usize, Groups)> = None;
        let mut acquire = |limit: &GroupLimit| {
            let count = self.names.count();
            classified.take_if(|(earlier_count, _)| *earlier_count != count);
            let (_, groups) = *classified.get_or_insert_with(|| {
                let (forwarded, kind) = (known().and_then(|it| it.newest()), request.query.query_type());
                let find = || self.names.find(&wanted());
                (count, Groups::new(call, kind, own_answer, forwarded.as_ref(), find))
            });
            let permit = limit.acquire(groups);
            if permit.is_none() && groups.is_unknown {
                self.update_names(registry);
            }
            permit
        };
        if registry.is_ready() || self.peer.current(|| registry.peers_with_quorum()).is_none() {
            return known()?.newest();
        }
        let is_current = known().is_some_and(|exchange| exchange.is_current(own));
        let waiting = if is_current { None } else { acquire(&self.waiting) };
        let forwarding = async {
            while known().is_none_or(|exchange| exchange.is_due(own)) {
                let Some(slot) = acquire(&self.short_slots) else {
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
                    self.store(&query, &exchange, slot.groups());
                    let task = Arc::clone(self).forward(registry.clone(), query, exchange, slot);
                    self.tasks.spawn("dns-forward", TaskPolicy::Expendable, task);
                }
                break;
            }
            if let Some(exchange) = known() {
                exchange.wait(WAIT_MAX).await;
            }
        };
        if waiting.is_some() {
            let _is_in_time = timeout_at(deadline, forwarding).await;
        } else {
            // Only starts the query, for later clients.
            forwarding.now_or_never();
        }
        known()?.newest()
    }

    fn known(&self, question: &Question, sender: Option<Sender>) -> Option<Exchange> {
        let caches = [&self.changed, &self.exchanges];
        caches
            .iter()
            .find_map(|it| it.get(question, |version| *version == sender))
    }

    /// Starts a request for new names if that is due.
    fn update_names(self: &Arc<Self>, registry: &CallerRegistry) {
        let Ok(slot) = Arc::clone(&self.list_slot).try_lock_owned() else {
            return;
        };
        let (this, registry) = (Arc::clone(self), registry.clone());
        self.tasks.spawn("dns-names", TaskPolicy::Expendable, async move {
            let pause = this.fetch_names(&registry).await.unwrap_or_default();
            sleep(pause.max(LIST_PAUSE)).await;
            drop(slot);
        });
    }

    /// Returns the pause of its slot.
    async fn fetch_names(&self, registry: &CallerRegistry) -> Option<Duration> {
        let (own, peer) = (
            registry.catalog().ok()?,
            self.peer.current(|| registry.peers_with_quorum())?,
        );
        let (position, sent_at) = (self.names.position(&own), Instant::now());
        let revision = position.unwrap_or(own.revision());
        let names = timeout(TIMEOUT, registry.list_dns_names(peer, revision)).await;
        let names = names.unwrap_or_else(|elapsed| Err(elapsed.to_string()));
        let (duration, has_failed) = (sent_at.elapsed(), names.is_err());
        let names = names.unwrap_or_else(|problem| {
            tracing::debug!(%peer, problem, "a request for new DNS names has failed");
            DnsNames {
                hashes: Vec::new(),
                revision,
            }
        });
        // The duration of a short list is mostly the latency of the link.
        let factor = if names.hashes.len() > LIST_LEN_MAX / 2 {
            PAUSE_FACTOR
        } else {
            1
        };
        match position {
            Some(_) => self.names.add(&names),
            None if has_failed && self.names.count() > 0 => {}
            None => self.names.replace(own, names).await,
        }
        Some(duration * factor)
    }

    /// Asks for a short response, and then for a long response if necessary.
    async fn forward(self: Arc<Self>, registry: CallerRegistry, query: DnsQuery, exchange: Exchange, slot: Permit) {
        let groups = slot.groups();
        let (response, pause) = self.send(&registry, query.clone()).await;
        let is_too_long =
            |it: &DnsResponse| it.message.is_empty() && !query.known_fingerprints.contains(&it.fingerprint);
        let end = |response| {
            exchange.end(response);
            self.store(&query, &exchange, groups);
        };
        let completing = async {
            if !response.as_ref().is_some_and(is_too_long) {
                return end(response);
            }
            let Some(_place) = self.long_queued.acquire(groups) else {
                return end(None);
            };
            let mut turns = Vec::new();
            for group in groups.keys() {
                turns.push(self.long_queues.enter(group).await);
            }
            let _turn = (turns, self.long_slot.lock().await);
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

    fn store(&self, query: &DnsQuery, exchange: &Exchange, groups: Groups) {
        let (question, memory) = (
            (query.message.to_vec(), query.is_tcp),
            2 * query.message.len() + exchange.memory(),
        );
        if exchange
            .newest()
            .is_some_and(|it| groups.has_own_records || has_answers(&it.message))
        {
            self.changed
                .insert(question.clone(), query.sender, exchange.clone(), memory);
        }
        self.exchanges.insert(question, query.sender, exchange.clone(), memory);
    }
}
