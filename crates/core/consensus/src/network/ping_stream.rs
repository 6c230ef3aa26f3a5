//! The stream on which the leader pings a voter.

use futures::stream;
use quorate_proto::peer as pb;
use tokio::sync::mpsc;

use super::{PeerChannels, wire};
use crate::type_config::{MemberInfo, Vote};

// === impl PeerChannels ===

impl PeerChannels {
    /// Sends a ping with the vote of this leader at once, and after each `pause`. Returns when the stream has failed.
    pub(crate) async fn ping<F>(&self, target: u64, info: &MemberInfo, vote: Vote, pause: impl Fn() -> F)
    where
        F: Future<Output = ()>,
    {
        let ping = pb::PingRequest {
            vote: Some(wire::vote_to_wire(&vote)),
        };
        // A ping that waits for the connection makes further pings needless. The stream ends with the sender.
        let (pings, queued) = mpsc::channel(1);
        let queued = stream::unfold(queued, async |mut queued| Some((queued.recv().await?, queued)));
        let sending = async {
            loop {
                let _is_full = pings.try_send(ping);
                pause().await;
            }
        };
        let mut client = self.ping_client(target, info);
        tokio::select! {
            // Heartbeats report members that do not respond.
            _ended = client.ping(queued) => {}
            () = sending => {}
        }
    }
}
