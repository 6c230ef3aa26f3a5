//! One stream: waits for requests and changes, and keeps the resources of its client current.

mod memory;
mod requests;
mod responses;

use std::{
    collections::BTreeMap,
    mem,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use axum::body::Body;
use futures::future::OptionFuture;
use quorate_gateway::{Call, ClientConnection, Error, Reason};
use quorate_model::{Consistency, Epoch, MaxStaleness, Owner, ReadableServices, ServiceKey, SessionId, client_bounds};
use quorate_registry::{ProxySession, ReadableCatalog, Share, Watching, WithHeader};
use ring::digest::{SHA256, digest};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::{
    Shared,
    localities::{Layout, Program},
    node::{Node, TOKEN_KEY},
    request::{Request, Variant},
    resources::Kind,
    slots::ClientSlots,
    subscriptions::Subscriptions,
    transport::Messages,
    wildcard::Wildcard,
};
use memory::MemoryWait;

/// The interval at which an idle stream checks its token and its member. Each response checks the token too.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// How long a member that is behind tries to catch up for a new stream. Without a quorum, its state has to do.
const CATCH_UP_TIME: Duration = Duration::from_secs(1);

/// A client that has sent data this shortly before the end of its stream knows of the end.
const HEARD_WITHIN: Duration = Duration::from_secs(1);

/// The staleness above which a member is behind. It is longer than an election takes.
const STALENESS_MAX_MS: u64 = 5_000;

/// How long a stream stays with a member that is behind. If all members are, clients would otherwise reconnect all the
/// time.
const STALE_STREAM_AGE_MIN: Duration = Duration::from_secs(15);

/// The estimated processor time that a stream may use between two checks without waiting for its caller's turn.
const FREE_TIME: Duration = Duration::from_millis(1);

/// A stream, after its first request.
#[derive(Debug)]
pub(crate) struct Stream {
    shared: Arc<Shared>,
    call: Call,
    variant: Variant,
    messages: Messages,
    /// The first request, until it is handled.
    first: Option<Box<Request>>,
    connection: ClientConnection,
    /// How long the client needs to notice the loss of its stream, and to reconnect.
    bound: Duration,
    /// Whether the stream ends at a limit of the member. Shared with the response body, in which an eviction shows.
    pub(crate) is_evicted: Arc<AtomicBool>,
    session: ProxySession,
    session_id: Option<SessionId>,
    /// The name of the client among the callers of services: its cluster, or else its node.
    client_id: Option<Owner>,
    /// Keeps it among the present callers of the services whose endpoints it receives.
    watching: BTreeMap<ServiceKey, Vec<Watching>>,
    /// Back from a fallback server, grpc-go requests only its listeners, and keeps calling its old endpoints. So
    /// barriers wait for its endpoints from the request of a listener on.
    may_lose_endpoints: bool,
    epoch: Epoch,
    /// The services that the client could read at the last response.
    readable: ReadableServices,
    layout: Layout,
    slots: ClientSlots,
    /// Whether the client has resources from an earlier stream.
    is_resumed: bool,
    has_token_in_metadata: bool,
    /// By [`Kind`].
    types: [ResourceType; Kind::ALL.len()],
    wildcard: Wildcard,
    memory_wait: MemoryWait,
    last_nonce: u64,
    /// The estimated processor time since the last turn.
    spent: Duration,
    checks: Interval,
    /// When it was opened, unless the member was current at a later check.
    stale_since: Option<Instant>,
    stopping: CancellationToken,
    /// Its part of the member's memory for names, with its size.
    names: Option<(usize, Share)>,
    /// Its part of the limit of watch streams.
    _share: Share,
}

/// The state of the protocol for one type of resource.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
struct ResourceType {
    subscriptions: Subscriptions,
    is_requested: bool,
    /// Whether the client has ever listed a name. Until then, an empty list is a wildcard.
    has_had_names: bool,
    is_wildcard: bool,
    /// Whether the client waits for a response, even for an empty one.
    needs_response: bool,
    /// Whether the last response had no room for all due resources.
    was_full: bool,
    /// The hash of the names in the last request. In state of the world, each acknowledgement repeats them.
    names_hash: Option<u64>,
}

/// The id that barriers show. Another client cannot derive the id in the versions from it, and acknowledge with that id.
fn public_id(secret: SessionId) -> Option<SessionId> {
    let hash = digest(&SHA256, &secret.get().to_le_bytes());
    u64::from_le_bytes(*hash.as_ref().first_chunk()?).try_into().ok()
}

impl Stream {
    pub(crate) async fn open(
        shared: Arc<Shared>,
        call: Call,
        variant: Variant,
        (node, first): (Node, Request),
        messages: Messages,
        connection: ClientConnection,
    ) -> Result<Box<Self>, Error> {
        let registry = call.registry();
        let max_staleness = MaxStaleness::from_ms(STALENESS_MAX_MS).expect("it is not 0");
        let current = registry
            .read_catalog(Consistency::Bounded { max_staleness }, CATCH_UP_TIME)
            .await;
        let stale_since = current.is_err().then(Instant::now);
        let WithHeader { header, .. } = match current {
            Ok(current) => current,
            Err(_) => registry.read_catalog(Consistency::Stale, CATCH_UP_TIME).await?,
        };
        if header.epoch == Epoch::ZERO {
            return Err(Error::new(
                Reason::NotReady,
                "this member has no state yet: use another member",
            ));
        }
        let resumed = first.versions.iter().find_map(|version| version.session);
        let session_id = resumed.or_else(|| shared.random().try_into().ok());
        let bound = match node.layout.program {
            Program::Proxy => client_bounds::WATCHER,
            Program::Grpc | Program::RetainingGrpc => client_bounds::GRPC_XDS,
        };
        let client = node.client(&call, variant, session_id.and_then(public_id));
        let (session, share) = registry.watches().open_proxy(client, bound)?;
        let mut checks = interval_at(Instant::now() + CHECK_INTERVAL, CHECK_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut stream = Box::new(Self {
            // A token for each stream: polling a token takes its lock, which thousands of streams would share.
            stopping: shared.stopping.child_token(),
            shared,
            call,
            variant,
            messages,
            first: Some(Box::new(first)),
            connection,
            is_evicted: Arc::default(),
            bound,
            session,
            session_id,
            client_id: node.client_id(),
            watching: BTreeMap::new(),
            may_lose_endpoints: node.is_go(),
            epoch: header.epoch,
            readable: ReadableServices::matching([]),
            layout: node.layout,
            slots: ClientSlots::default(),
            is_resumed: false,
            has_token_in_metadata: node.uses_token,
            types: Default::default(),
            wildcard: Wildcard::new(node.wildcard),
            memory_wait: MemoryWait::default(),
            last_nonce: 0,
            spent: Duration::ZERO,
            checks,
            stale_since,
            names: None,
            _share: share,
        });
        stream.check_token().await?;
        stream.catalog()?;
        Ok(stream)
    }

    /// Records the error with which this member ends the stream.
    pub(crate) fn note_end(&mut self, error: &Error) {
        // The client learns of this end, however long it has been idle.
        self.connection = ClientConnection::default();
        if error.reason() == Reason::Overloaded && (self.is_resumed || self.last_nonce > 0) {
            self.is_evicted.store(true, Ordering::Relaxed);
        }
    }

    /// Waits for the next response. None if the client has ended its requests.
    pub(crate) async fn next(&mut self) -> Result<Option<Body>, Error> {
        self.handle_first().await?;
        loop {
            for kind in Kind::ALL {
                if let Some(response) = self.next_response(kind, None).await? {
                    return Ok(Some(response));
                }
            }
            // Yields after a while, even if the client sends many requests.
            tokio::task::consume_budget().await;
            let recheck_at = self.subscriptions(Kind::Endpoints).recheck_at();
            let recheck = OptionFuture::from(recheck_at.map(|at| Box::pin(sleep_until(at))));
            tokio::select! {
                biased;
                () = self.stopping.cancelled() => return Err(shutting_down()),
                // Boxed, so that idle streams do not have the memory of this future.
                _ = self.checks.tick() => Box::pin(self.check()).await?,
                admitted = self.memory_wait.next(&self.call, &self.types[Kind::Endpoints as usize].subscriptions) => {
                    if let Some(response) = Box::pin(self.next_response(Kind::Endpoints, Some(admitted?))).await? {
                        return Ok(Some(response));
                    }
                }
                () = self.session.wait_for_changes() => {}
                message = self.messages.next(&self.call) => {
                    let Some(message) = message? else {
                        self.session.close();
                        return Ok(None);
                    };
                    self.handle_message(message).await?;
                }
                Some(()) = recheck => self.subscriptions(Kind::Endpoints).recheck(),
            }
        }
    }

    /// Ends the stream if its token is no longer valid, or if another member may have a newer state.
    async fn check(&mut self) -> Result<(), Error> {
        let read = self.call.registry().read_catalog(Consistency::Stale, CATCH_UP_TIME);
        let WithHeader { header, value } = read.await?;
        if (header.staleness).is_some_and(|age| age <= Duration::from_millis(STALENESS_MAX_MS)) {
            self.stale_since = None;
        } else if (self.stale_since).is_none_or(|since| since.elapsed() >= STALE_STREAM_AGE_MIN) {
            let message = "this member has no contact with a quorum: keep the endpoints, and try another member";
            return Err(Error::new(Reason::NoQuorum, message));
        }
        self.check_token().await?;
        self.follow_access(&value);
        (self.wildcard).expire(&mut self.types[Kind::Clusters as usize].subscriptions);
        self.spent = Duration::ZERO;
        Ok(())
    }

    async fn check_token(&mut self) -> Result<(), Error> {
        if !self.has_token_in_metadata || !self.call.registry().access().has_writing_token() {
            return Ok(());
        }
        let problem = format!(
            "the token in {TOKEN_KEY} allows more than reading, and clients show their metadata to others: use a token \
             whose roles have only `read` rules"
        );
        self.call.next_step();
        Err(self.call.refuse("a token that can only read", problem).await)
    }

    /// The current state, as far as the client may read it.
    fn catalog(&mut self) -> Result<ReadableCatalog, Error> {
        let catalog = self.call.registry().catalog()?;
        self.follow_access(&catalog);
        Ok(catalog)
    }

    fn follow_access(&mut self, catalog: &ReadableCatalog) {
        if self.readable != *catalog.readable() {
            self.readable = catalog.readable().clone();
            self.session.set_readable(&self.readable, catalog.revision());
        }
    }

    /// Accounts for `count` pieces of work, and lets other callers run when they add up.
    async fn spend(&mut self, count: usize, time_each: Duration) {
        self.spent += time_each.saturating_mul(u32::try_from(count).unwrap_or(u32::MAX));
        if self.spent > FREE_TIME {
            Box::pin(self.call.take_turn(mem::take(&mut self.spent))).await;
        }
    }

    /// Takes the part of the member's memory for names that the stream needs now.
    fn count_names(&mut self) -> Result<(), Error> {
        let count = self.types.iter().map(|it| it.subscriptions.memory()).sum::<usize>() + self.slots.memory();
        self.names
            .take_if(|(counted, _)| !(count..=2 * count).contains(counted));
        if self.names.is_none() {
            let share = self
                .shared
                .names
                .acquire(self.call.caller(), count)
                .map_err(|reached| {
                    let message =
                        format!("this member has reached its limit of {reached}: request fewer, or use another member");
                    Error::new(Reason::Overloaded, message)
                })?;
            self.names = Some((count, share));
        }
        Ok(())
    }

    fn subscriptions(&mut self, kind: Kind) -> &mut Subscriptions {
        &mut self.types[kind as usize].subscriptions
    }
}

/// A client that has fallen silent, or is backing off from a limit, may keep calling its last endpoints.
impl Drop for Stream {
    fn drop(&mut self) {
        let silence = self.connection.silence();
        if self.is_evicted.load(Ordering::Relaxed) {
            self.session.await_for(self.bound);
        } else if silence > HEARD_WITHIN {
            // At least for a moment, so that a barrier that is waiting names the client.
            self.session
                .await_for(self.bound.saturating_sub(silence).max(CHECK_INTERVAL));
        }
    }
}

fn shutting_down() -> Error {
    Error::new(Reason::Stopping, "this member is shutting down: use another member")
}
