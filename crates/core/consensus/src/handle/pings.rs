//! Pings of the leader, by which its followers tell a silent leader from a slow one.
//!
//! A heartbeat waits for the response to the previous heartbeat, and raft sends none while it syncs a vote. Pings are
//! sent outside raft and have no response, so that they fill these gaps with any disk and any round trip.

use futures::future::join_all;
use openraft::async_runtime::WatchReceiver as _;
use tokio::time::sleep;

use crate::Monitoring;
use crate::{
    runtime::sleep_to_tick,
    type_config::{MemberInfo, Vote, member_id},
};

// === impl Monitoring ===

impl Monitoring<'_> {
    /// Pings the other voters with the vote of this leader. Never returns.
    pub(super) async fn send_pings(self, vote: Vote) {
        loop {
            let leading = self.consensus.raft.server_metrics().borrow_watched().clone();
            let membership = leading.membership_config.membership();
            let voters = membership.voter_ids().filter(|id| *id != leading.id);
            let streams = voters.filter_map(|id| Some(self.ping(id, membership.get_node(&id)?, vote)));
            let pinging = async {
                join_all(streams).await;
                // There is no other voter.
                std::future::pending::<()>().await;
            };
            tokio::select! {
                biased;
                () = self.consensus.wait_server_metrics(|now| *now != leading) => {}
                () = pinging => {}
            }
        }
    }

    /// Pings one voter. Never returns.
    async fn ping(self, id: u64, info: &MemberInfo, vote: Vote) {
        loop {
            let pause = || self.wait_until_ping_is_due(id);
            self.consensus.peer_channels.ping(id, info, vote, pause).await;
            // The member is down.
            sleep(self.consensus.timing.heartbeat).await;
        }
    }

    /// A near voter needs no pings while it responds to heartbeats in time, and no fault is known.
    async fn wait_until_ping_is_due(self, id: u64) {
        let health = &self.consensus.health;
        let interval = self.consensus.timing.ping_interval();
        let is_near = || member_id(Some(id)).and_then(|id| health.with_link(id, |link| !link.is_slower_than(interval)));
        let is_in_time = || self.consensus.contacts.has_responded_within(id, interval * 5 / 2);
        while health.quiet.get() && is_near() == Some(true) && is_in_time() {
            // The ticks of heartbeats, so that the thread is not woken in between.
            sleep_to_tick(2 * interval).await;
            if !is_in_time() {
                return;
            }
        }
        sleep_to_tick(interval).await;
    }
}
