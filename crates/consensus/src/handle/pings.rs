//! Pings of the leader, by which its followers tell a silent leader from a slow one.
//!
//! A heartbeat waits for the response to the previous heartbeat, and that response waits for the disk of the follower.
//! Pings are sent outside raft and have no response, so that they keep their interval with any disk and any round trip.

use futures::{future::join_all, stream};
use openraft::{ServerState, async_runtime::WatchReceiver as _};
use quorate_proto::peer as pb;
use tokio::{sync::mpsc, time::sleep};

use super::Consensus;
use crate::{
    network::vote_to_wire,
    type_config::{MemberInfo, Vote},
};

// === impl Consensus ===

impl Consensus {
    /// Pings the other voters whenever this member leads. Never returns.
    pub(super) async fn send_pings(&self) {
        loop {
            self.wait_server_metrics(|metrics| metrics.state == ServerState::Leader && metrics.vote.committed)
                .await;
            let leading = self.raft.server_metrics().borrow_watched().clone();
            let membership = leading.membership_config.membership();
            let voters = membership.voter_ids().filter(|id| *id != leading.id);
            let streams = voters.filter_map(|id| Some(self.ping(id, membership.get_node(&id)?, leading.vote)));
            let pinging = async {
                join_all(streams).await;
                // There is no other voter.
                std::future::pending::<()>().await;
            };
            tokio::select! {
                biased;
                () = self.wait_server_metrics(|now| *now != leading) => {}
                () = pinging => {}
            }
        }
    }

    /// Pings one voter. Never returns.
    async fn ping(&self, id: u64, info: &MemberInfo, vote: Vote) {
        let interval = self.timing.ping_interval();
        let ping = pb::PingRequest {
            vote: Some(vote_to_wire(&vote)),
        };
        loop {
            // A ping that waits for the connection makes further pings needless. The stream ends with the sender.
            let (pings, queued) = mpsc::channel(1);
            let queued = stream::unfold(queued, async |mut queued| Some((queued.recv().await?, queued)));
            let sending = async {
                loop {
                    let _is_full = pings.try_send(ping);
                    sleep(interval).await;
                }
            };
            let mut client = self.peer_channels.ping_client(id, info);
            tokio::select! {
                // Heartbeats report members that do not respond.
                _ended = client.ping(queued) => {}
                () = sending => {}
            }
            // The member is down, or its version has no pings.
            sleep(self.timing.heartbeat).await;
        }
    }
}
