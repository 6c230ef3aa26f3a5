//! Requests filters while this member is behind, also without queries: over a slow link, a filter takes longer than a
//! client waits.

use std::{
    net::{Ipv4Addr, SocketAddr},
    pin::pin,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures::{
    StreamExt as _,
    future::{join, ready},
    stream,
};
use quorate_gateway::{ClientConnection, Credentials, Error, Gateway};
use quorate_model::MemberId;
use quorate_registry::{CallerRegistry, MemberRole, Registry};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use super::{CHECK_INTERVAL, Forwarder, PAUSE_FACTOR, TIMEOUT};
use crate::{instance_filter, pauses::has_caught_up, resolver::SYNCHRONIZE};

/// The shortest pause between two filters. Each filter makes the voter visit all instances.
const FILTER_PAUSE: Duration = Duration::from_millis(1_500);

/// After a start or a pause, the time for an election, and for the link tests that find a voter for forwarded queries.
const CONTACT_WAIT: Duration = Duration::from_millis(1_500);

/// In that time, a voter that is not yet ready gets few requests.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// The voters that get the first request at a time: one voter may hang, and more filters would fill a slow link.
const CONCURRENT_VOTERS: usize = 2;

#[derive(Debug)]
pub(crate) struct FilterRequests {
    forwarder: Arc<Forwarder>,
    gateway: Gateway,
    registry: Registry,
    anonymous: CallerRegistry,
}

impl FilterRequests {
    pub(crate) fn new(
        forwarder: Arc<Forwarder>,
        gateway: Gateway,
        registry: Registry,
        anonymous: CallerRegistry,
    ) -> Self {
        Self {
            forwarder,
            gateway,
            registry,
            anonymous,
        }
    }

    /// Starts anew after each pause of the process. Never returns.
    pub(crate) async fn run(self) {
        let pauses = &self.forwarder.pauses;
        let mut resumed_at = pauses.wait_for_next(None).await;
        loop {
            let requesting = async {
                let pause = tokio::select! {
                    biased;
                    () = self.wait_until_current(resumed_at) => Duration::ZERO,
                    (pause, ()) = join(self.request_first(), self.wait_for_peer(None, CONTACT_WAIT)) => pause,
                };
                pauses.end_recovery(resumed_at);
                sleep(pause).await;
                self.request_while_behind().await;
            };
            resumed_at = tokio::select! {
                biased;
                next = pauses.wait_for_next(Some(resumed_at)) => next,
                () = requesting => return,
            };
        }
    }

    /// Right after a pause, the readiness is outdated.
    async fn wait_until_current(&self, resumed_at: Instant) {
        while !(self.anonymous.is_ready() && has_caught_up(&self.anonymous, resumed_at)) {
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Waits for a voter other than `former` that can get forwarded queries.
    async fn wait_for_peer(&self, former: Option<MemberId>, limit: Duration) {
        let waiting = async {
            while self
                .forwarder
                .peer(&self.anonymous)
                .is_none_or(|peer| Some(peer) == former)
            {
                sleep(CHECK_INTERVAL).await;
            }
        };
        let _is_in_time = timeout(limit, waiting).await;
    }

    /// Returns the pause of the link.
    async fn request_first(&self) -> Duration {
        let (voters, started, pending) = (self.other_voters(), Instant::now(), &watch::Sender::new(Vec::new()));
        // Twice, because a connection may not have survived the pause.
        let in_turn = stream::iter(voters.repeat(2)).map(|voter| async move {
            pending.send_modify(|it| it.push(voter));
            let pause = self.request(voter).await;
            pending.send_modify(|it| it.retain(|id| *id != voter));
            pause
        });
        let in_turn = in_turn.buffer_unordered(voters.len().clamp(1, CONCURRENT_VOTERS));
        // The link tests may find a voter while other voters hang, or after an election.
        let found = async {
            while started.elapsed() < CONTACT_WAIT || !pending.borrow().is_empty() {
                sleep(RETRY_INTERVAL).await;
                if let Some(peer) = self
                    .forwarder
                    .peer(&self.anonymous)
                    .filter(|it| !pending.borrow().contains(it))
                    && let Some(pause) = self.request(peer).await
                {
                    return Some(pause);
                }
            }
            None
        };
        let mut pauses = pin!(stream::select(in_turn, stream::once(found)).filter_map(ready));
        timeout(TIMEOUT, pauses.next()).await.ok().flatten().unwrap_or_default()
    }

    async fn request_while_behind(&self) {
        let (mut readiness, removals, mut failures) = (self.registry.readiness(), &self.forwarder.removals, 0);
        loop {
            if *readiness.borrow() {
                removals.set_awaited(true);
            }
            if readiness.wait_for(|is_ready| !is_ready).await.is_err() {
                return;
            }
            let (peer, voters, sent_at) = (
                self.forwarder.peer(&self.anonymous),
                self.other_voters(),
                Instant::now(),
            );
            // A link that is too slow or too full for the link tests may still carry a filter.
            if let Some(voter) = peer.or_else(|| voters.get(failures % voters.len().max(1)).copied())
                && let Some(pause) = self.request(voter).await
            {
                sleep(pause).await;
                continue;
            }
            failures += 1;
            removals.set_awaited(peer.is_none());
            if peer.is_some_and(|peer| self.anonymous.peers_with_quorum().contains(&peer)) {
                sleep(pause_after(sent_at)).await;
            } else {
                // The wait for a voter that hangs has not used the link.
                self.wait_for_peer(peer, pause_after(sent_at)).await;
            }
        }
    }

    /// Returns the pause of the link if the voter has responded.
    async fn request(&self, voter: MemberId) -> Option<Duration> {
        let (removals, sent_at) = (&self.forwarder.removals, Instant::now());
        let connection = ClientConnection::from(SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)));
        let call = self
            .gateway
            .admit(SYNCHRONIZE, Credentials::of_connection(&connection), Some(TIMEOUT))
            .await
            .ok()?;
        // Without a valid token, clients get no instances.
        let own = call
            .run(async { Ok::<_, Error>(call.registry().catalog().ok()) })
            .await
            .ok()??;
        let (range, readable) = (
            instance_filter::request(removals.known_checksum(&own)),
            own.readable().clone(),
        );
        drop(own);
        let response = self.forwarder.fetch_names_of(voter, call.registry(), range).await?;
        self.forwarder
            .highest_revision
            .fetch_max(response.revision.get(), Ordering::Relaxed);
        removals.update(&response, readable);
        removals.set_awaited(false);
        Some(pause_after(sent_at))
    }

    fn other_voters(&self) -> Vec<MemberId> {
        let status = self.anonymous.status();
        let voters = status.value.members.iter().filter(|it| it.role == MemberRole::Voter);
        voters
            .map(|it| it.id)
            .filter(|id| *id != status.header.member_id)
            .collect()
    }
}

fn pause_after(sent_at: Instant) -> Duration {
    (sent_at.elapsed() * PAUSE_FACTOR).clamp(FILTER_PAUSE, 2 * TIMEOUT)
}
