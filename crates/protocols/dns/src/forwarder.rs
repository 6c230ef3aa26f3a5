//! Gets responses from another member while this member is behind.
//!
//! DNS clients cannot see the age of a response. `SERVFAIL` would move only those with a second server, and makes nginx
//! fail all requests.
//!
//! - The member answers from its own state if no response comes in time: the least patient clients give up after a
//!   second.
//! - Few queries are on their way at a time, because the log needs the same link.
//! - Right after its start, a member holds the queries that no voter answers: its own state may be days old.
//! - The request carries the TTLs, the datacenter and the id of the DNS token, so the other member needs no DNS
//!   settings, and gets no secret.

use std::{net::SocketAddr, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_gateway::Call;
use quorate_model::MemberId;
use quorate_registry::{CallerRegistry, DnsQuery};
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep, timeout},
};

use crate::{
    Settings,
    message::{Request, Transport},
    remote_waits,
};

/// How long a client waits for the other member. The least patient clients give up after a second.
const TIMEOUT: Duration = Duration::from_millis(800);

/// The queries in progress. A slow link may be the reason why this member is behind, and the log needs that link too.
const FORWARDED_MAX: usize = 256;

/// For this time after its start, a member holds the queries that no voter answers: its own state may be days old.
/// With a last attempt, that stays below the 5 s for which the resolver of glibc waits.
const START_TIME: Duration = Duration::from_secs(4);

/// The interval at which the voters are listed, which takes a lock that the tasks of raft use.
const LIST_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub(crate) struct Forwarder {
    settings: Settings,
    started_at: Instant,
    permits: Semaphore,
    voters: Mutex<Voters>,
}

/// The reachable voters that work with a quorum.
#[derive(Debug, Default)]
struct Voters {
    /// The first gets all queries until one fails: a voter may be behind too, or have an earlier version.
    ids: Vec<MemberId>,
    listed_at: Option<Instant>,
}

impl Forwarder {
    pub(crate) fn new(settings: Settings) -> Self {
        Self {
            settings,
            started_at: Instant::now(),
            permits: Semaphore::new(FORWARDED_MAX),
            voters: Mutex::default(),
        }
    }

    /// The response of a voter; none if this member has to answer from its own state.
    pub(crate) async fn ask(&self, call: &Call, request: &Request<'_>, client: SocketAddr) -> Option<Vec<u8>> {
        // Other members know only the tokens of the state.
        if matches!(
            call.registry().identity_for_peers(),
            Some(quorate_registry::Sender::Jwt(_))
        ) {
            return None;
        }
        let _wait = remote_waits::begin();
        while !call.registry().is_ready() {
            let response = self.ask_once(call.registry(), request, client).await;
            if response.is_some() || self.started_at.elapsed() >= START_TIME {
                return response;
            }
            sleep(LIST_INTERVAL).await;
            call.next_step();
        }
        None
    }

    async fn ask_once(&self, registry: &CallerRegistry, request: &Request<'_>, client: SocketAddr) -> Option<Vec<u8>> {
        let voter = self.voters.lock().first(registry)?;
        let _permit = self.permits.try_acquire().ok()?;
        let query = DnsQuery {
            message: Bytes::copy_from_slice(request.bytes),
            is_tcp: request.transport() == Transport::Tcp,
            client,
            sender: registry.identity_for_peers(),
            ttl: self.settings.ttl.positive,
            negative_ttl: self.settings.ttl.negative,
            datacenter: self.settings.datacenter.clone(),
        };
        let response = timeout(TIMEOUT, registry.forward_dns_query(voter, query)).await;
        let response = response.unwrap_or_else(|elapsed| Err(elapsed.to_string()));
        if let Err(problem) = &response {
            tracing::debug!(%voter, problem, "a forwarded DNS query has failed");
            self.voters.lock().pass_over(voter);
        }
        response.ok()
    }
}

impl Voters {
    fn first(&mut self, registry: &CallerRegistry) -> Option<MemberId> {
        if self.listed_at.is_none_or(|at| at.elapsed() >= LIST_INTERVAL) {
            let mut ids = registry.peers_with_quorum();
            let chosen = ids.iter().position(|id| Some(id) == self.ids.first());
            ids.rotate_left(chosen.unwrap_or_default());
            self.ids = ids;
            self.listed_at = Some(Instant::now());
        }
        self.ids.first().copied()
    }

    fn pass_over(&mut self, voter: MemberId) {
        if self.ids.first() == Some(&voter) {
            self.ids.rotate_left(1);
        }
    }
}
