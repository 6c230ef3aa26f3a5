//! `Bootstrap`: sets the identity of the cluster.

use quorate_model::{ClusterId, Epoch, FeatureLevel, MemberId, Revision, old_rules};

use super::Applied;
use crate::{Cluster, Outcome, Rejection, State};

/// Idempotent for the same identity. Rejected if the cluster has another one.
pub(super) fn apply(
    state: &mut State,
    (cluster_id, epoch): (ClusterId, Epoch),
    level: FeatureLevel,
    enforces_access: bool,
) -> Applied {
    let requested = Cluster {
        id: cluster_id,
        epoch,
        base: Revision::ZERO,
    };
    match state.cluster() {
        None => {
            state.bootstrap(requested, MemberId::FIRST);
            state.raise_feature_level(level);
            if enforces_access && level >= old_rules::ACCESS {
                state.set_enforced(true);
            }
        }
        Some(cluster) if cluster == requested => {}
        Some(cluster) => {
            return Err(Rejection::AlreadyBootstrapped { cluster_id: cluster.id });
        }
    }
    Ok((Outcome::Bootstrapped, Vec::new()))
}
