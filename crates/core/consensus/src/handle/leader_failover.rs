//! Replaces a leader as soon as its process has ended, or neither heartbeats nor pings arrive.
//!
//! Raft alone waits for a second and more, because missing heartbeats do not distinguish a dead leader from a slow
//! link. But the operating system closes the connections of a process that has ended, and refuses new ones; and pings
//! wait for nothing. A member that observes either failure grants its vote to other candidates from then on, and starts
//! a pre-vote. See docs/adr/0016-fast-leader-failover.md.
//!
//! Raft would let a member that has released its leader accept any candidate for as long as that leader leads. So a
//! later raft message of the leader undoes the release. A follower counts silence in steps of two pings, so that its
//! own pauses do not count.

use std::{io, time::Duration};

use async_recursion::async_recursion as boxed;
use openraft::{AsyncRuntime as _, async_runtime::WatchReceiver as _, errors::Fatal, raft::TransferLeaderRequest};
use quorate_net::Backoff;
use quorate_state::applied_entry::LeaderCause;
use rand::RngExt as _;
use tokio::{
    io::AsyncReadExt as _,
    time::{Instant, sleep, timeout},
};

use super::{ServerMetrics, member_id};
use crate::Succession;
use crate::{
    network::BoxIo,
    runtime::NodeRuntime,
    status::Member,
    type_config::{TypeConfig, Vote},
};

/// Delays between connection attempts, which double each time. The first is short, because a process that is ending may
/// close another connection before it refuses the next one.
const RETRY_MIN: Duration = Duration::from_millis(5);
const RETRY_MAX: Duration = Duration::from_secs(1);

/// Timeout of a connection attempt. A timeout, unlike a refused connection, does not prove that the process has ended.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Delay from the response to a pre-vote until the next pre-vote, in milliseconds: the other members may notice the
/// failure a moment later. It is random, so that candidates which start at the same moment do not collide again.
const ELECTION_DELAY_MS: std::ops::RangeInclusive<u64> = 10..=60;

// === impl Succession ===

impl Succession<'_> {
    /// Observes links, disks and the leader, and has a failed or sick leader replaced. Returns when raft has stopped.
    #[boxed]
    pub async fn run_leader_failover(&self) {
        tokio::select! {
            () = self.consensus.monitoring().test_links() => {}
            () = self.consensus.monitoring().monitor() => {}
            () = self.consensus.monitoring().log_problems() => {}
            () = self.lead() => {}
            _stopped = self.watch_leaders() => {}
        }
    }

    async fn watch_leaders(self) -> Result<(), Fatal<TypeConfig>> {
        let follows = |metrics: &ServerMetrics| metrics.vote.committed && metrics.vote.leader_id.node_id != metrics.id;
        let silence_max = self.consensus.timing.silence_max();
        let step = 2 * self.consensus.timing.ping_interval();
        loop {
            self.consensus.wait_server_metrics(follows).await;
            let vote = self.consensus.raft.server_metrics().borrow_watched().vote;
            let Some(leader) = member_id(Some(vote.leader_id.node_id)).and_then(|leader| self.consensus.member(leader))
            else {
                // The leader becomes known as a member with the next update of the metrics.
                sleep(self.consensus.timing.heartbeat).await;
                continue;
            };
            let replacing = async {
                let failure = tokio::select! {
                    () = self.wait_process_ended(&leader) => {
                        self.consensus.health.causes.note_end(vote.leader_id.term, LeaderCause::ProcessEnded.into());
                        "the process of the leader has ended"
                    }
                    () = self.consensus.leader_contact.wait_silent(vote.leader_id, silence_max, step) => "the leader is silent",
                };
                tracing::info!(leader = %leader.id, name = leader.label().name(), "{failure}: starting a pre-vote");
                self.replace_leader(vote).await
            };
            tokio::select! {
                biased;
                () = self.consensus.wait_server_metrics(|metrics| metrics.vote != vote) => {}
                replaced = replacing => replaced?,
            }
        }
    }

    /// Waits until the process of `member` has ended. It must have been reachable before.
    async fn wait_process_ended(self, member: &Member) {
        let mut was_reachable = false;
        let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
        let mut address = self.consensus.membership().address_in_use(member);
        loop {
            let in_use = self.consensus.membership().address_in_use(member);
            if address != in_use {
                address = in_use;
                was_reachable = false;
            }
            let connecting = self
                .consensus
                .peer_channels
                .locator()
                .connector_to_any()
                .connect(address.clone());
            match timeout(CONNECT_TIMEOUT, connecting).await {
                Ok(Ok(connection)) => {
                    was_reachable = true;
                    let connected = Instant::now();
                    wait_closed(connection).await;
                    // A proxy in front of the listener may accept every connection and close it at once.
                    if connected.elapsed() < RETRY_MAX {
                        backoff.wait().await;
                    } else {
                        backoff.reset();
                    }
                }
                // A process that was never reached may still run, at another address.
                Ok(Err(error)) if was_reachable && error.kind() == io::ErrorKind::ConnectionRefused => return,
                Ok(Err(_)) | Err(_) => {
                    backoff.wait().await;
                }
            }
        }
    }

    /// Releases the leader with this vote, and starts pre-votes until an election has begun, the leader is heard from
    /// again, or the election timeout has passed, after which raft does the same.
    async fn replace_leader(self, vote: Vote) -> Result<(), Fatal<TypeConfig>> {
        // Ends the lease of the leader in openraft, as a leader does when it transfers its leadership. The target is
        // not this member, because a target starts an election that ignores the leases of the other members.
        let release = TransferLeaderRequest::new(vote, vote.leader_id.node_id, None);
        self.consensus.leader_contact.presume_dead(vote.leader_id);
        let _released = self.consensus.raft.handle_transfer_leader(release).await?;
        let until = Instant::now() + self.consensus.timing.election_max;
        while Instant::now() < until && !self.consensus.leader_has_returned() {
            // Another pre-vote would abort a running election. The metrics show a new vote only after its sync.
            if self
                .consensus
                .read_raft_state(move |state| *state.vote_ref() != vote)
                .await?
            {
                break;
            }
            let response = self.consensus.contacts.next_response();
            if !self.consensus.health.abstains.get() {
                self.consensus.raft.trigger().elect(true).await?;
            }
            let _in_time = timeout(self.consensus.timing.election_min, response).await;
            let delay = Duration::from_millis(NodeRuntime::thread_rng().random_range(ELECTION_DELAY_MS));
            sleep(delay).await;
        }
        Ok(())
    }
}

/// Waits until an idle connection is closed. The member closes it after some seconds, like any connection without
/// requests.
async fn wait_closed(mut connection: BoxIo) {
    let mut bytes = [0; 64];
    while connection.read(&mut bytes).await.is_ok_and(|len| len > 0) {}
}
