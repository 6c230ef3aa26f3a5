//! Nodes without data form one cluster: one of them bootstraps it, the others join.
//!
//! Every node requests the reports of all nodes behind its `peers`, in rounds. It agrees to a new cluster when a round
//! satisfies its [`BootstrapRule`], and no member of an existing cluster has responded to it or called it. Its report
//! then lists the nodes that it has reached. The first node, ordered by run id, bootstraps the cluster once all of them
//! list the same set. A node with `--bootstrap` precedes the others, and does not wait longer than
//! [`SILENT_PEER_TIMEOUT`] for their agreement.
//!
//! Two nodes that list each other never both bootstrap: each would have to be the first of the same set.
//!
//! A name for all nodes gains its addresses one by one, so a node cannot tell whether it has seen all of them.
//! Therefore each entry of `peers` must lead to a node of its own, unless `expect` states their number. A node that has
//! seen a cluster never bootstraps another. Members outside `peers` reveal themselves by their calls, so a node listens
//! for a while before it agrees.

mod round;

use std::{collections::BTreeSet, time::Duration};

use quorate_consensus::{CallingMember, TargetRole};
use quorate_model::{ClusterId, Identity, MemberAddress, MemberId};
use rand::RngExt as _;
use tokio::time::sleep;

use super::{NodeError, Parts, identity, startup_peer_server::StartupPeerServer, waiting::Waiting};
use crate::{BootstrapRule, Config, Formation};
use round::PeerRound;

/// How long a node with `--bootstrap` waits for peers that do not respond or agree.
const SILENT_PEER_TIMEOUT: Duration = Duration::from_secs(5);

/// The interval between two rounds of requests.
const ROUND_INTERVAL: Duration = Duration::from_millis(200);

/// The shortest time in which every member of an existing cluster calls this node: a learner without a leader needs a
/// failed connection attempt, and its delay between two queries.
const CALL_TIME_MIN: Duration = Duration::from_secs(3);

/// Joins the cluster of the peers, or bootstraps one together with them.
pub(super) async fn bootstrap_or_join(
    config: &Config,
    formation: &Formation,
    parts: &mut Parts,
    peer_server: &StartupPeerServer,
    waiting: &mut Waiting,
) -> Result<Identity, NodeError> {
    if formation.peers.is_empty() && !formation.lists_itself {
        tracing::info!("this node has no `peers`, and checks no other nodes before it creates a cluster");
    }
    let own = peer_server.run_id();
    let is_forced = formation.rule == BootstrapRule::Force;
    // The time of the last round in which another node preceded this one.
    let mut last_preferred = parts.clock.now();
    let called_by = last_preferred + call_time(config, formation);
    // A member that has responded before: its cluster exists, even if it does not respond now.
    let mut seen_member: Option<CallingMember> = None;
    loop {
        let caller = peer_server.caller();
        let caller_address = caller.as_ref().and_then(|caller| caller.address.as_ref());
        let round = PeerRound::query(&formation.peers, caller_address, own, &parts.connector).await;
        if let Some((address, identity)) = round.members.first().cloned() {
            let address = Some(address);
            seen_member = Some(CallingMember { identity, address });
        }
        seen_member.take_if(|member| round.has_lost_data(member));
        peer_server.forget_caller_if(|member| round.has_lost_data(member));
        let now = parts.clock.now();
        if round.has_preferred(is_forced) {
            last_preferred = now;
        }
        let mut agreed = BTreeSet::new();
        let reason = if !round.members.is_empty() {
            match join(config, &round.members, parts).await? {
                Ok(identity) => return Ok(identity),
                Err(problem) => problem,
            }
        } else if let Some(member) = seen_member.clone().or_else(|| peer_server.caller()) {
            describe_existing(&member)
        } else if now < called_by {
            let listening = "members of an existing cluster may still call this node";
            round.obstacle(formation).unwrap_or_else(|| listening.to_owned())
        } else {
            let has_timed_out = now.saturating_sub(last_preferred) >= SILENT_PEER_TIMEOUT;
            let Some(reason) = round.reason_to_wait(formation, has_timed_out) else {
                return Ok(bootstrap_cluster(parts, peer_server));
            };
            agreed = round.agreed(formation);
            reason
        };
        peer_server.report_reached(agreed);
        waiting.report(&reason);
        sleep(ROUND_INTERVAL).await;
    }
}

/// How long the node waits for calls of members that expect one of them at its address, before it agrees to a new
/// cluster. Voters without a leader call once per election timeout.
fn call_time(config: &Config, formation: &Formation) -> Duration {
    let timing = config.timing();
    let is_local = config
        .listeners()
        .peer()
        .advertise()
        .host()
        .ip()
        .is_some_and(|ip| ip.is_loopback());
    if is_local && formation.peers.is_empty() && !formation.lists_itself {
        // A single node for development or tests starts quickly: it waits only for the heartbeats of a leader.
        return 3 * timing.heartbeat / 2;
    }
    CALL_TIME_MIN.max(2 * timing.election_max)
}

fn describe_existing(CallingMember { identity, address }: &CallingMember) -> String {
    let at = address.as_ref().map_or_default(|address| format!(" at {address}"));
    format!(
        "{identity}{at} exists, so this node creates no cluster; it joins when a member responds. For a new cluster, \
         stop all members of the old one and restart this node; {}",
        identity::LOSS_ADVICE
    )
}

/// Decides that this node bootstraps a cluster. Reports it to peers immediately, so that none of them bootstraps
/// another one.
fn bootstrap_cluster(parts: &mut Parts, peer_server: &StartupPeerServer) -> Identity {
    let cluster_id = ClusterId::new(parts.random.random());
    let identity = Identity {
        cluster_id,
        member_id: MemberId::FIRST,
    };
    peer_server.report_identity(identity);
    tracing::info!(%cluster_id, "bootstrapping a cluster");
    identity
}

/// Sends a join request to each of the members. If all attempts fail for temporary reasons, the inner error contains
/// these reasons.
async fn join(
    config: &Config,
    members: &[(MemberAddress, Identity)],
    parts: &mut Parts,
) -> Result<Result<Identity, String>, NodeError> {
    let clusters: BTreeSet<ClusterId> = members.iter().map(|(_, identity)| identity.cluster_id).collect();
    if clusters.len() > 1 {
        let members = members
            .iter()
            .map(|(address, identity)| format!("{address} is {identity}"));
        let members: Vec<String> = members.collect();
        return Ok(Err(format!(
            "the peers belong to different clusters: {}",
            members.join(", ")
        )));
    }
    let applicant = identity::applicant(config, TargetRole::Voter, parts)?;
    let addresses: Vec<MemberAddress> = members.iter().map(|(address, _)| address.clone()).collect();
    let joined = identity::request_to_join(&addresses, &applicant, &parts.connector).await?;
    Ok(joined.map_err(|postponed| postponed.problems))
}
