//! Stops a member that bootstrapped a cluster on its own when another cluster exists at one of its configured peers.
//!
//! This happens when a node loses its data and bootstraps while the others are down. Clients would see two catalogs, so
//! the member stops while it is still alone. A member of a cluster with several members never stops for this reason.

use std::{sync::Arc, time::Duration};

use quorate_consensus::{Connector, Consensus, NodeReport, identify_all, resolve_all};
use quorate_model::MemberAddress;
use tokio::time::sleep;

use super::NodeError;

/// The timeout of a request to a peer.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The interval between two checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Waits until this member has to stop because of another cluster at one of `peers`. Never returns once the cluster has
/// other members.
pub(super) async fn wait_for_other_cluster(
    consensus: Consensus,
    peers: Vec<MemberAddress>,
    connector: Arc<dyn Connector>,
) -> NodeError {
    while !peers.is_empty() && consensus.node_report().is_alone {
        if let Err(error) = check(&consensus, &peers, &connector).await {
            return error;
        }
        sleep(CHECK_INTERVAL).await;
    }
    std::future::pending().await
}

/// Sends one request to each of `peers`. Fails if this member has to stop because of another cluster.
pub(super) async fn check(
    consensus: &Consensus,
    peers: &[MemberAddress],
    connector: &Arc<dyn Connector>,
) -> Result<(), NodeError> {
    let own = consensus.node_report();
    if !own.is_alone {
        return Ok(());
    }
    for (address, response) in identify_all(connector, &resolve_all(connector, peers).await, RESPONSE_TIMEOUT).await {
        let Ok(other) = response else { continue };
        if let Some(found) = other.identity.filter(|_| must_stop_for(&own, &other)) {
            return Err(NodeError::SecondCluster {
                own: consensus.identity(),
                address,
                found,
            });
        }
    }
    Ok(())
}

/// Whether a member without other members must stop because of `other`. If both are alone, the one that has applied
/// less stops.
fn must_stop_for(own: &NodeReport, other: &NodeReport) -> bool {
    let (Some(own_identity), Some(other_identity)) = (own.identity, other.identity) else {
        return false;
    };
    let order = |report: &NodeReport, cluster| (report.applied, cluster);
    let own_cluster = own_identity.cluster_id;
    let other_cluster = other_identity.cluster_id;
    own_cluster != other_cluster && (!other.is_alone || order(own, own_cluster) < order(other, other_cluster))
}

#[cfg(test)]
mod tests {
    use quorate_model::{ClusterId, Identity, LogIndex, MemberId, RunId};

    use super::*;

    fn report(cluster: u128, is_alone: bool, applied: u64) -> NodeReport {
        NodeReport {
            identity: Some(Identity {
                cluster_id: ClusterId::new(cluster),
                member_id: MemberId::FIRST,
            }),
            is_alone,
            applied: LogIndex::new(applied),
            ..NodeReport::without_data(RunId::try_from(1).unwrap())
        }
    }

    #[test]
    fn single_member_stops_for_a_larger_cluster() {
        assert!(must_stop_for(&report(1, true, 900), &report(2, false, 5)));
        assert!(
            !must_stop_for(&report(1, true, 5), &report(1, false, 900)),
            "the same cluster"
        );
    }

    #[test]
    fn one_of_two_single_members_stops() {
        for (one, other) in [((1, 5), (2, 900)), ((1, 5), (2, 5))] {
            let (one, other) = (report(one.0, true, one.1), report(other.0, true, other.1));
            assert!(must_stop_for(&one, &other));
            assert!(!must_stop_for(&other, &one));
        }
    }

    #[test]
    fn node_without_data_does_not_stop_a_member() {
        let without_data = NodeReport::without_data(RunId::try_from(2).unwrap());
        assert!(!must_stop_for(&report(1, true, 5), &without_data));
    }
}
