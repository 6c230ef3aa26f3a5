//! Bootstraps a cluster: initializes raft with one member, and commits the command that sets the cluster id.

use std::{collections::BTreeMap, fmt::Display, time::Duration};

use bytes::Bytes;
use quorate_model::{Epoch, FeatureLevel};
use quorate_state::Command;
use tokio::time::{sleep, timeout};

use super::Consensus;
use crate::{
    error::{ProposeError, StartError},
    type_config::MemberInfo,
};

/// Timeout of the bootstrap command.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(30);

impl Consensus {
    /// Bootstraps the cluster with this member as the only one. Resumes an interrupted bootstrap, and does nothing if
    /// the cluster is bootstrapped already.
    pub async fn bootstrap(&self, info: MemberInfo, epoch: Epoch, enforces_access: bool) -> Result<(), StartError> {
        self.initialize_raft(info).await?;
        let command = Command::Bootstrap {
            cluster_id: self.identity.cluster_id,
            epoch,
            level: FeatureLevel::NEWEST,
            enforces_access,
        };
        let command = command.encode().map_err(failed)?;
        let result = timeout(BOOTSTRAP_TIMEOUT, self.propose_bootstrap(command)).await;
        result.map_err(|_| failed("no leader was elected"))?
    }

    /// Makes this member the only voter, unless raft is initialized already.
    async fn initialize_raft(&self, info: MemberInfo) -> Result<(), StartError> {
        if self.raft.is_initialized().await.map_err(failed)? {
            return Ok(());
        }
        // The entries before the bootstrap command already have the format of its level.
        self.log
            .raise_feature_level(FeatureLevel::NEWEST)
            .await
            .map_err(failed)?;
        let members = BTreeMap::from([(self.identity.member_id.get(), info)]);
        self.raft.initialize(members).await.map_err(failed)
    }

    async fn propose_bootstrap(&self, command: Bytes) -> Result<(), StartError> {
        loop {
            self.wait_leader().await;
            if self.view().cluster().is_some() {
                return Ok(());
            }
            match self
                .propose(self.identity.member_id, command.clone(), BOOTSTRAP_TIMEOUT)
                .await
            {
                Ok(_) => return Ok(()),
                // openraft accepts writes after a quorum, here this member alone, has acknowledged the new leader.
                Err(ProposeError::NotLeader(_)) => sleep(self.timing.heartbeat).await,
                Err(error) => return Err(failed(error)),
            }
        }
    }
}

fn failed(problem: impl Display) -> StartError {
    StartError::Bootstrap(problem.to_string())
}
