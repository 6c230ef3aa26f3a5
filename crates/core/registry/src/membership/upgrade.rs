//! Upgrades: which feature levels the members support, and the raise to the newest one once all of them do.

use std::time::Duration;

use futures::future::join_all;
use quorate_consensus::{
    ChangeError, Member, MemberOutcome, NodeReport, ProposeError, Role, Status, identify, runtime::sleep_to_tick,
};
use quorate_model::{FeatureLevel, Leadership, MemberAddress, MemberId, MemberLabel, MemberName};
use quorate_state::{Command, Outcome};

use super::{Membership, change::ChangeFailure};
use crate::{Error, backoff::LEADER_RETRY, deadline::Deadline};

/// The timeout of a query for the supported levels.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the leader waits for the other members to apply the raise, so that an older version refuses their data
/// directories by the time `upgrade finish` returns.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// The interval at which a member checks the others while the cluster is below the level that it serves.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The software version of a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberVersion {
    /// The id of the member.
    pub id: MemberId,
    /// Its recorded name.
    pub name: Option<MemberName>,
    /// The address at which other members reach it.
    pub peer_address: MemberAddress,
    /// Its report, or the error of the query.
    pub report: Result<NodeReport, String>,
}

// === impl MemberVersion ===

impl MemberVersion {
    fn label(&self) -> MemberLabel {
        MemberLabel::new(self.id.get(), self.name.as_ref())
    }
}

// === impl Membership ===

impl Membership {
    /// Queries the software version of each member.
    pub(crate) async fn versions(&self) -> Vec<MemberVersion> {
        self.versions_within(QUERY_TIMEOUT).await
    }

    /// The same, but waits at most `limit` for a member.
    pub(crate) async fn versions_within(&self, limit: Duration) -> Vec<MemberVersion> {
        let members = self.consensus.status().members;
        let limit = limit.min(QUERY_TIMEOUT);
        join_all(members.iter().map(|member| self.version_of(member, limit))).await
    }

    async fn versions_of(&self, members: &[Member]) -> Vec<MemberVersion> {
        join_all(members.iter().map(|member| self.version_of(member, QUERY_TIMEOUT))).await
    }

    async fn version_of(&self, member: &Member, limit: Duration) -> MemberVersion {
        let own = self.consensus.identity();
        let peer_address = self.consensus.membership().address_in_use(member);
        let report = if member.id == own.member_id {
            Ok(self.consensus.node_report())
        } else {
            let report = identify(&self.connector, &peer_address, limit).await;
            let is_member = |report: &NodeReport| {
                let identity = report.identity;
                identity
                    .is_some_and(|reported| reported.cluster_id == own.cluster_id && reported.member_id == member.id)
            };
            match report {
                Ok(report) if is_member(&report) => Ok(report),
                Ok(_) => Err(format!("another node responds at {peer_address}")),
                Err(error) => Err(error.to_string()),
            }
        };
        MemberVersion {
            id: member.id,
            name: member.info.name.clone(),
            peer_address,
            report,
        }
    }

    /// Raises an old cluster as soon as all members run this version. Returns when the cluster serves clients.
    pub(super) async fn raise_to_served_level(self) {
        while self.consensus.view().feature_level() < FeatureLevel::SERVED {
            if self.consensus.view().needs_upgrade() {
                self.try_raise_to_served_level().await;
            }
            sleep_to_tick(CHECK_INTERVAL).await;
        }
    }

    async fn try_raise_to_served_level(&self) {
        let problems = behind(&self.versions().await, FeatureLevel::NEWEST);
        let is_blocked = !problems.is_empty();
        self.upgrade_problems.send_replace(problems);
        let _guard = self.change_lock.lock().await;
        let status = self.consensus.status();
        if !is_blocked && status.role == Role::Leader {
            // The next check retries it.
            drop(
                self.raise(&status, FeatureLevel::SERVED, &self.deadline(APPLY_TIMEOUT))
                    .await,
            );
        }
    }

    /// Why a cluster that needs an upgrade serves no clients yet, and what to do.
    pub(crate) fn upgrade_obstacle(&self) -> String {
        let cause = format!(
            "the cluster serves clients when it has raised itself to feature level {}",
            FeatureLevel::SERVED
        );
        let problems = self.upgrade_problems.borrow().join("; ");
        if problems.is_empty() {
            return format!("{cause}: retry in a moment");
        }
        format!("{cause}, but {problems}: start all members with this version, or remove those that are lost for good")
    }

    /// Rejects the request if not all members support the newest level. This runs before the request is sent to the
    /// leader, whose version may not support it.
    pub(crate) async fn check_upgrade(&self) -> Result<(), Error> {
        let members = self.consensus.status().members;
        let checked = self.check_support(&members, FeatureLevel::NEWEST).await;
        checked.map_err(|reason| Error::MembershipRefused { reason })
    }

    /// Returns an error with the members that do not support `level`.
    async fn check_support(&self, members: &[Member], level: FeatureLevel) -> Result<(), String> {
        let behind = behind(&self.versions_of(members).await, level);
        if behind.is_empty() {
            return Ok(());
        }
        Err(format!(
            "the feature level stays at {}: {}; upgrade these members first, or remove those that are lost for good",
            self.consensus.view().feature_level(),
            behind.join("; ")
        ))
    }

    /// Raises the feature level to the newest one, if all members support it. The caller holds the lock for membership
    /// changes, so that no node of an older version can join in the meantime.
    pub(super) async fn finish_upgrade(
        &self,
        status: &Status,
        deadline: &Deadline,
    ) -> Result<MemberOutcome, ChangeFailure> {
        self.catch_up(deadline).await?;
        let level = FeatureLevel::NEWEST;
        let outcome = |changed| MemberOutcome {
            member_id: self.own_id(),
            changed,
        };
        if self.consensus.view().feature_level() >= level {
            return Ok(outcome(false));
        }
        self.check_support(&status.members, level)
            .await
            .map_err(ChangeError::Refused)?;
        self.raise(status, level, deadline).await?;
        self.wait_until_applied(&status.members, level, deadline).await;
        Ok(outcome(true))
    }

    /// Proposes the raise on this member only. Another leader has not checked the members.
    async fn raise(&self, status: &Status, level: FeatureLevel, deadline: &Deadline) -> Result<(), ChangeFailure> {
        let by = Leadership {
            term: status.term,
            leader: self.own_id(),
        };
        let command = Command::RaiseFeatureLevel { by, level };
        let busy = |problem: String| ChangeFailure::Retryable(ChangeError::Busy(problem));
        let encoded = command.encode().map_err(|error| busy(error.to_string()))?;
        let time_left = deadline.left().map_err(|_| busy("the request timed out".to_owned()))?;
        let proposed = self.consensus.propose(self.own_id(), encoded, time_left).await;
        let applied = proposed.map_err(|error| match error {
            ProposeError::NotLeader(leader) => ChangeError::NotLeader(leader).into(),
            ProposeError::Refused(reason) => ChangeError::Refused(reason).into(),
            ProposeError::OutcomeUnknown(problem) => ChangeError::OutcomeUnknown(problem).into(),
            ProposeError::TimedOut | ProposeError::ReadOnly(_) => busy(error.to_string()),
        })?;
        if !matches!(applied.outcome, Outcome::FeatureLevelRaised { level: raised, .. } if raised >= level) {
            // There was another leader in between, which may have admitted a node of an older version.
            return Err(busy("the leader changed while the members were checked".to_owned()));
        }
        tracing::info!(%level, "the cluster uses a new feature level: older versions cannot join any more");
        Ok(())
    }

    async fn wait_until_applied(&self, members: &[Member], level: FeatureLevel, deadline: &Deadline) {
        let mut backoff = LEADER_RETRY;
        let until = self.clock.now() + APPLY_TIMEOUT;
        loop {
            let versions = self.versions_of(members).await;
            let lagging = versions.iter().filter(|version| {
                let report = version.report.as_ref();
                report.map_or(true, |report| report.level < level)
            });
            let lagging: Vec<String> = lagging.map(|version| version.label().to_string()).collect();
            if lagging.is_empty() {
                return;
            }
            if self.clock.now() >= until || deadline.wait_for(backoff.wait()).await.is_err() {
                let members = lagging.join(", ");
                tracing::warn!(members, "these members have not applied the new feature level yet");
                return;
            }
        }
    }
}

/// The reasons why members do not allow `level`: they do not support it, or do not respond.
fn behind(versions: &[MemberVersion], level: FeatureLevel) -> Vec<String> {
    let problem = |version: &MemberVersion| {
        let id = version.label();
        match &version.report {
            Err(problem) => Some(format!("member {id} does not report its supported level ({problem})")),
            Ok(report) if report.supported_level < level => {
                let supported = report.supported_level;
                Some(format!("member {id} supports only feature level {supported}"))
            }
            Ok(_) => None,
        }
    };
    versions.iter().filter_map(problem).collect()
}

#[cfg(test)]
mod tests {
    use quorate_model::RunId;

    use super::*;

    fn version(id: u64, report: Result<FeatureLevel, String>) -> MemberVersion {
        let run_id = RunId::try_from(1).unwrap();
        MemberVersion {
            id: id.try_into().unwrap(),
            peer_address: "127.0.0.1:7400".parse().unwrap(),
            name: None,
            report: report.map(|supported_level| NodeReport {
                supported_level,
                ..NodeReport::without_data(run_id)
            }),
        }
    }

    #[test]
    fn silent_and_older_members_are_listed() {
        let level = FeatureLevel::new(1);
        let versions = [
            version(1, Ok(level)),
            version(2, Ok(FeatureLevel::ZERO)),
            version(3, Err("connection refused".to_owned())),
            version(4, Ok(FeatureLevel::new(2))),
        ];
        let behind = behind(&versions, level);
        assert_eq!(behind.len(), 2, "{behind:?}");
        assert!(behind[0].contains("member 2 supports only feature level 0"));
        assert!(behind[1].contains("member 3") && behind[1].contains("connection refused"));
    }
}
