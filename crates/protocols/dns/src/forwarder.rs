//! Gets responses from another member while this member is behind (ADR 58).
//!
//! A slow link may be the reason why this member is behind, so the responses have to leave room for the log.

mod exchange;
mod existing_names;
mod filter_requests;
mod groups;
mod peer_choice;
mod removals;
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
use quorate_model::{MemberId, ServiceKey};
use quorate_registry::{CallerRegistry, DnsNameRange, DnsNames, DnsQuery, DnsResponse, Sender, TaskPolicy, Tasks};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::{
    Parts, TimesToLive,
    message::{Answer, Request, Transport, has_answers},
    name_pattern::NamePattern,
    pauses::{self, Pauses},
    read_queues::ReadQueues,
    remote_waits,
    server::CONCURRENT_QUERIES,
};
use existing_names::{Existing, ExistingNames};
use peer_choice::PeerChoice;

pub(crate) use exchange::Exchange;
pub(crate) use filter_requests::FilterRequests;
pub(crate) use groups::{GroupLimit, Groups, Permit};
pub(crate) use removals::Removals;
pub(crate) use wanted::Wanted;

/// How long a client waits for the other member. The least patient clients give up after a second.
const WAIT_MAX: Duration = Duration::from_millis(800);

/// The timeout of a forwarded query. A response that is too late for its client serves the next client.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);

/// The queries that wait. Further queries get their response at once, so that no query is dropped for lack of room.
const WAITING_MAX: usize = CONCURRENT_QUERIES / 2;

/// The same for names that the current list lacks. Each takes a place at its resolver too, of which dnsmasq has 150.
const UNKNOWN_WAITING_MAX: usize = 64;

/// The queries that wait although their [`Room`] is scarce: a fifth of the lowest limit of TCP connections.
pub(crate) const SCARCE_WAITING_MAX: usize = 32;

/// A short response fits into one packet, and its provenance into two further packets.
pub(crate) const SHORT_LEN_MAX: usize = 1_232;

/// The slots for queries with short responses. Most responses only confirm a fingerprint, in about 100 bytes.
const SHORT_SLOTS: usize = 256;

/// After a query, its slot stays unused for this multiple of the duration of the query.
const PAUSE_FACTOR: u32 = 3;

/// The questions that wait for the slot for long responses: minutes of work for a slow link.
const LONG_QUEUED_MAX: usize = 256;

/// The interval at which a query checks for a free slot, or for a member to ask.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The shortest pause between two lists of new names. Each list makes the other member visit all instances.
const LIST_PAUSE: Duration = Duration::from_millis(500);

/// The memory of each cache: about 30,000 short responses.
const CACHE_LEN_MAX: usize = 32 << 20;

/// The result of [`Request::canonical`], and whether the client uses TCP.
type Question = (Vec<u8>, bool);

/// The room for further waiting queries, in a TCP connection or in the listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Room {
    Exhausted,
    /// The teams share the rest.
    Scarce,
    Ample,
}

/// How a query may wait for the other member.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Wait {
    pub(crate) deadline: Instant,
    room: Room,
}

impl Wait {
    pub(crate) fn begin(room: Room) -> Self {
        let deadline = Instant::now() + WAIT_MAX;
        Self { deadline, room }
    }

    pub(crate) fn prolonged(mut self, time: Duration) -> Self {
        self.deadline += time;
        self
    }
}

#[derive(Debug)]
pub(crate) struct Forwarder {
    tasks: Tasks,
    ttl: TimesToLive,
    datacenter: String,
    waiting: GroupLimit,
    unknown_waiting: GroupLimit,
    scarce_waiting: GroupLimit,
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
    pub(crate) removals: Removals,
    page_slot: tokio::sync::Mutex<()>,
    list_slot: Arc<tokio::sync::Mutex<()>>,
    /// The highest revision of all responses; 0 before the first response.
    highest_revision: AtomicU64,
    peer: PeerChoice,
    pub(crate) pauses: Pauses,
    pub(crate) short_pauses: Pauses,
}

impl Forwarder {
    pub(crate) fn new(parts: &Parts) -> Self {
        Self {
            tasks: parts.tasks.clone(),
            ttl: parts.ttl,
            datacenter: parts.datacenter.clone(),
            waiting: GroupLimit::new(WAITING_MAX),
            unknown_waiting: GroupLimit::new(UNKNOWN_WAITING_MAX),
            scarce_waiting: GroupLimit::new(SCARCE_WAITING_MAX),
            short_slots: GroupLimit::new(SHORT_SLOTS),
            long_queued: GroupLimit::new(LONG_QUEUED_MAX),
            long_queues: ReadQueues::new(),
            long_slot: tokio::sync::Mutex::default(),
            exchanges: ResponseCache::new(CACHE_LEN_MAX),
            changed: ResponseCache::new(CACHE_LEN_MAX),
            names: ExistingNames::default(),
            removals: Removals::default(),
            page_slot: tokio::sync::Mutex::default(),
            list_slot: Arc::default(),
            highest_revision: AtomicU64::new(0),
            peer: PeerChoice::default(),
            pauses: Pauses::new(pauses::LONG),
            short_pauses: Pauses::new(pauses::SHORT),
        }
    }

    /// Holds a query after a pause of the process. Returns the time of the wait.
    pub(crate) async fn hold(&self, registry: &CallerRegistry) -> Duration {
        let clock = &**registry.clock();
        self.pauses.hold(clock).await + self.short_pauses.hold(clock).await
    }

    /// Whether this member is behind, or has not yet reached the responses that its clients have seen.
    pub(crate) fn is_needed(&self, registry: &CallerRegistry) -> bool {
        let highest = self.highest_revision.load(Ordering::Relaxed);
        !registry.is_ready() || highest > 0 && highest > registry.revision().get()
    }

    /// The member that gets the forwarded queries; none if this member is ready, or reaches no quorum.
    pub(crate) fn peer(&self, registry: &CallerRegistry) -> Option<MemberId> {
        if registry.is_ready() {
            return None;
        }
        self.peer.current(|| registry.peers_with_quorum())
    }

    /// Forwards a query if that is due, and waits for the response if there is room.
    pub(crate) async fn ask(
        self: &Arc<Self>,
        call: &Call,
        request: &Request<'_>,
        client: SocketAddr,
        own_answer: &Answer,
        wanted: impl Fn() -> Wanted,
        wait: Wait,
    ) -> Option<Exchange> {
        let registry = call.registry();
        let question = (request.canonical(), request.transport() == Transport::Tcp);
        let (sender, own) = (registry.identity_for_peers(), own_answer.fingerprint());
        let known = || self.known(&question, sender);
        if let Some((exchange, pause_end)) = known().zip(self.pauses.last_end()) {
            exchange.expire_before(pause_end);
        }
        if self.peer(registry).is_none() {
            return known();
        }
        let mut classified: Option<(usize, Groups)> = None;
        let mut groups = || {
            let count = self.names.count();
            classified.take_if(|(earlier_count, _)| *earlier_count != count);
            let (kind, find) = (request.query.query_type(), || self.names.find(&wanted()));
            let classify = || (count, Groups::new(call, kind, own_answer, known().as_ref(), find));
            classified.get_or_insert_with(classify).1
        };
        let is_current = || known().is_some_and(|exchange| exchange.is_current(own));
        let waiting = (!is_current()).then(&mut groups).and_then(|groups| {
            let scarce = match wait.room {
                Room::Exhausted => return None,
                Room::Scarce => Some(self.acquire(&self.scarce_waiting, registry, groups)?),
                Room::Ample => None,
            };
            Some((scarce, self.acquire_waiting(registry, groups)?))
        });
        let forwarding = async {
            while known().is_none_or(|exchange| exchange.is_due(own)) {
                if let Some(slot) = self.acquire(&self.short_slots, registry, groups()) {
                    self.start(registry, &question, client, own, slot);
                    break;
                }
                sleep(CHECK_INTERVAL).await;
            }
            if let Some(exchange) = known() {
                exchange.wait(WAIT_MAX).await;
            }
        };
        if waiting.is_some() {
            let _wait = remote_waits::begin();
            let _is_in_time = timeout_at(wait.deadline, forwarding).await;
        } else {
            // Only starts the query, for later clients.
            forwarding.now_or_never();
        }
        let has_instances =
            (own_answer.records.as_deref()).is_some_and(|it| it.service.is_some() && it.has_own_answers());
        // This wait happens once, and so needs no room.
        while has_instances && self.removals.expects_first_filter() && !is_current() {
            sleep(CHECK_INTERVAL).await;
        }
        known()
    }

    pub(crate) fn pattern_of(&self, message: &[u8]) -> NamePattern {
        self.names.pattern_of(message, &self.datacenter)
    }

    /// The team and the service that a name belongs to.
    pub(crate) fn groups_of_name(&self, call: &Call, wanted: &Wanted, team: impl FnOnce(&ServiceKey) -> u64) -> Groups {
        let existing = self
            .names
            .find(wanted)
            .or_else(|| wanted.unfiltered_service(call.registry()).map(Existing::Service));
        Groups::of_name(call, wanted, existing, team)
    }

    /// Forwards a question, unless another query has just done so.
    fn start(
        self: &Arc<Self>,
        registry: &CallerRegistry,
        question: &Question,
        client: SocketAddr,
        own: u64,
        slot: Permit,
    ) {
        let sender = registry.identity_for_peers();
        let exchange = self.known(question, sender).unwrap_or_default();
        let Some(known_fingerprints) = exchange.begin(own) else {
            return;
        };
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

    fn known(&self, question: &Question, sender: Option<Sender>) -> Option<Exchange> {
        let caches = [&self.changed, &self.exchanges];
        caches
            .iter()
            .find_map(|it| it.get(question, |version| *version == sender))
    }

    fn acquire_waiting(self: &Arc<Self>, registry: &CallerRegistry, groups: Groups) -> Option<Permit> {
        if groups.is_unknown {
            let permit = self.acquire(&self.unknown_waiting, registry, groups);
            if permit.is_some() || self.names.is_current() {
                return permit;
            }
        }
        self.acquire(&self.waiting, registry, groups)
    }

    /// Starts an update of the names if that may give the question another share.
    pub(crate) fn acquire(
        self: &Arc<Self>,
        limit: &GroupLimit,
        registry: &CallerRegistry,
        groups: Groups,
    ) -> Option<Permit> {
        let permit = limit.acquire(groups);
        if permit.is_none()
            && !groups.has_own_records
            && let Ok(slot) = Arc::clone(&self.list_slot).try_lock_owned()
        {
            let (this, registry) = (Arc::clone(self), registry.clone());
            self.tasks.spawn("dns-names", TaskPolicy::Expendable, async move {
                let pause = this.update_names(&registry).await;
                sleep(pause.max(LIST_PAUSE)).await;
                drop(slot);
                this.fetch_page(&registry).await;
            });
        }
        permit
    }

    /// Returns the pause that the update needs.
    async fn update_names(&self, registry: &CallerRegistry) -> Duration {
        let Ok(own) = registry.catalog() else {
            return Duration::ZERO;
        };
        let position = self.names.position(&own);
        if self.peer(registry).is_none() {
            let started = Instant::now();
            if position.is_none() {
                self.names.replace(own).await;
            }
            return started.elapsed() * PAUSE_FACTOR;
        }
        let range = DnsNameRange {
            after: position.unwrap_or(own.revision()),
            first_hash: None,
        };
        let (names, duration) = self.fetch_names(registry, range).await;
        if position.is_none() && (names.is_some() || self.names.count() == 0) {
            self.names.replace(own).await;
        }
        if let Some(names) = names {
            self.names.add(range, &names);
            // The next list of a lasting flood arrives after a pause and a request.
            self.names.set_current_for(3 * duration.max(LIST_PAUSE));
        }
        duration
    }

    /// Pages have their own slot, so that the many names of one team do not delay the lists for all teams.
    async fn fetch_page(&self, registry: &CallerRegistry) {
        if let (Ok(_slot), Some(range)) = (self.page_slot.try_lock(), self.names.next_page()) {
            let (page, duration) = self.fetch_names(registry, range).await;
            if let Some(page) = page {
                self.names.add(range, &page);
            }
            sleep(duration * PAUSE_FACTOR).await;
        }
    }

    /// Returns the names, and the duration of the request.
    async fn fetch_names(&self, registry: &CallerRegistry, range: DnsNameRange) -> (Option<DnsNames>, Duration) {
        let (Some(peer), sent_at) = (self.peer(registry), Instant::now()) else {
            return (None, Duration::ZERO);
        };
        (self.fetch_names_of(peer, registry, range).await, sent_at.elapsed())
    }

    async fn fetch_names_of(&self, peer: MemberId, registry: &CallerRegistry, range: DnsNameRange) -> Option<DnsNames> {
        let names = timeout(TIMEOUT, registry.list_dns_names(peer, range)).await;
        let names = names.unwrap_or_else(|elapsed| Err(elapsed.to_string()));
        if let Err(problem) = &names {
            tracing::debug!(%peer, problem, "a request for DNS names has failed");
            self.peer.note_failure(peer);
        }
        names.ok()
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
        let (Some(peer), sent_at) = (self.peer(registry), Instant::now()) else {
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
