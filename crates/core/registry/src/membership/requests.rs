//! The members of the cluster: requests of operators, and the handlers for other members.

use std::{sync::Arc, time::Duration};

use async_recursion::async_recursion as boxed;
use quorate_consensus::{JoinHandler, Member, MemberList, MemberOutcome, MemberRequest, MembershipHandler, SelfTest};
use quorate_model::{ClusterAction, Consistency, FeatureLevel, LogIndex, Permission, TokenId};
use quorate_peers::RenewalHandler;
use tokio::sync::watch;

use super::rules::LAG_ENTRIES_MAX;
use crate::{CallerRegistry, Error, Leader, MemberVersion, Registry, WithHeader, deadline::Deadline};

/// A member that has been silent for this time is not shown as catching up.
const SILENT_AFTER: Duration = Duration::from_secs(3);

/// The progress of an upgrade of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UpgradeStatus {
    /// The feature level in use.
    pub level: FeatureLevel,
    /// The level that the cluster can use once all members support it.
    pub target: FeatureLevel,
    /// The software version of each member.
    pub members: Vec<MemberVersion>,
}

/// The progress of a member that is catching up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemberProgress {
    /// The log entries that it lacks.
    pub entries_behind: u64,
    /// How much of a snapshot the leader has sent.
    pub snapshot_percent: Option<u32>,
}

// === impl MemberProgress ===

impl MemberProgress {
    /// The progress of a member of `list`, unless the member is current or silent.
    pub fn of(member: &Member, list: &MemberList) -> Option<Self> {
        let entries_behind = list
            .last_log
            .get()
            .saturating_sub(member.matched.map_or(0, LogIndex::get));
        let snapshot_percent = list.snapshot_percentages.get(&member.id).copied();
        let responds = snapshot_percent > Some(0) || member.last_heard.is_some_and(|time| time < SILENT_AFTER);
        let is_behind = snapshot_percent.is_some() || entries_behind > LAG_ENTRIES_MAX;
        (responds && is_behind).then_some(Self {
            entries_behind,
            snapshot_percent,
        })
    }
}

// === impl Registry ===

impl Registry {
    /// The handler for join requests, for the peer listener.
    pub fn join_handler(&self) -> Arc<dyn JoinHandler> {
        Arc::new(self.shared.membership.clone())
    }

    /// The handler for membership requests of other members, for the peer listener.
    pub fn membership_handler(&self) -> Arc<dyn MembershipHandler> {
        Arc::new(self.shared.membership.clone())
    }

    /// The handler for lease renewals of other members, for the peer listener.
    pub fn renewal_handler(&self) -> Arc<dyn RenewalHandler> {
        self.shared.lessor.peer_handler()
    }

    /// Why the cluster serves no clients, if it is below the feature level for that.
    pub fn upgrade_obstacle(&self) -> Option<String> {
        let needs_upgrade = self.shared.consensus.view().needs_upgrade();
        needs_upgrade.then(|| self.shared.membership.upgrade_obstacle())
    }

    /// Whether requests need a token.
    pub fn is_access_enforced(&self) -> bool {
        self.shared.consensus.view().access().is_enforced()
    }

    /// Whether a member has this host name in its address for clients.
    pub fn has_client_host(&self, name: &str) -> bool {
        let members = self.shared.consensus.status().members;
        members
            .iter()
            .filter_map(|member| member.info.client_address.host().host())
            .any(|host| host.eq_ignore_ascii_case(name))
    }

    /// Whether this member was removed from the cluster. The node has to stop then.
    pub fn removed(&self) -> watch::Receiver<bool> {
        self.shared.membership.removed()
    }
}

// === impl MemberRequests ===

/// The requests about members, upgrades and backups.
#[derive(Debug, Clone, Copy)]
pub struct MemberRequests<'a> {
    pub(crate) registry: &'a CallerRegistry,
}

impl CallerRegistry {
    /// The requests about members, upgrades and backups.
    pub fn members(&self) -> MemberRequests<'_> {
        MemberRequests { registry: self }
    }
}

impl MemberRequests<'_> {
    /// Returns the members, as the leader sees them. Clients need their addresses, so that this requires no token.
    /// Without the permission to read the cluster, the progress of each member is missing.
    #[boxed]
    pub async fn list_members(&self, time_left: Duration) -> Result<WithHeader<MemberList>, Error> {
        let mut value = self
            .registry
            .shared
            .membership
            .list(&self.registry.shared.deadline(time_left))
            .await?;
        if !self.may_read_cluster() {
            value.snapshot_percentages.clear();
            for member in &mut value.members {
                member.matched = None;
                member.last_heard = None;
                member.free_disk_bytes = None;
            }
        }
        Ok(self.with_leader_header(value))
    }

    /// Whether the caller may see the details of the status. Does not record a refusal, because the rest needs no
    /// permission.
    pub(crate) fn may_read_cluster(self) -> bool {
        let grants = self.registry.grants(&self.registry.shared.consensus.view());
        grants.allows(&Permission::Cluster(ClusterAction::Read).into())
    }

    /// Checks the permission to manage the cluster. Once access is enforced, by a view that a quorum has confirmed:
    /// membership changes carry no revision of the access rules.
    async fn authorize_management(self, action: ClusterAction, deadline: &Deadline) -> Result<(), Error> {
        let is_enforced = self.registry.shared.consensus.view().access().is_enforced();
        let consistency = if is_enforced {
            Consistency::Linearizable
        } else {
            Consistency::Stale
        };
        self.registry
            .authorize_read(Permission::Cluster(action), consistency, deadline)
            .await?;
        Ok(())
    }

    /// Tests the disk of this member, and its links to the voters.
    #[boxed]
    pub async fn self_test(&self, time_left: Duration) -> Result<WithHeader<SelfTest>, Error> {
        let permission = Permission::Cluster(ClusterAction::Read);
        let deadline = self.registry.shared.deadline(time_left);
        self.registry
            .authorize_read(permission, Consistency::Stale, &deadline)
            .await?;
        let result = deadline
            .wait_for(self.registry.shared.consensus.monitoring().self_test())
            .await?;
        Ok(self.with_leader_header(result))
    }

    /// The feature level in use, and the software version of each member.
    #[boxed]
    pub async fn upgrade_status(&self, time_left: Duration) -> Result<WithHeader<UpgradeStatus>, Error> {
        let permission = Permission::Cluster(ClusterAction::Read);
        let deadline = self.registry.shared.deadline(time_left);
        self.registry
            .authorize_read(permission, Consistency::Stale, &deadline)
            .await?;
        let members = self.registry.shared.membership.versions().await;
        let value = UpgradeStatus {
            level: self.registry.shared.consensus.view().feature_level(),
            target: FeatureLevel::NEWEST,
            members,
        };
        Ok(self.with_leader_header(value))
    }

    /// The tokens that may save snapshots without a rule for the keys in them. Empty unless the caller manages the cluster.
    pub fn backup_tokens(self) -> Vec<TokenId> {
        let state = self.registry.shared.consensus.view();
        let is_allowed = self
            .registry
            .grants(&state)
            .allows(&Permission::Cluster(ClusterAction::Manage).into());
        let tokens = state.access().backup_tokens().iter().copied();
        tokens.filter(|_| is_allowed).collect()
    }

    /// Raises the feature level to the newest one. Returns the level, and whether it changed.
    pub async fn finish_upgrade(self, time_left: Duration) -> Result<WithHeader<(FeatureLevel, bool)>, Error> {
        self.authorize_management(ClusterAction::Manage, &self.registry.shared.deadline(time_left))
            .await?;
        self.registry.shared.membership.check_upgrade().await?;
        let (WithHeader { value, .. }, _) = self.change_members(MemberRequest::FinishUpgrade, time_left).await?;
        // This member may lag behind the leader.
        let deadline = self.registry.shared.deadline(time_left);
        let view = self
            .registry
            .shared
            .reader
            .read(Consistency::Linearizable, &deadline)
            .await;
        let level = view.map_or(FeatureLevel::NEWEST, |view| view.state.feature_level());
        Ok(self.with_leader_header((level, value.changed)))
    }

    /// Executes a membership change of an operator on the leader. Also returns warnings about its effect.
    #[boxed]
    pub async fn change_members(
        &self,
        request: MemberRequest,
        time_left: Duration,
    ) -> Result<(WithHeader<MemberOutcome>, Vec<String>), Error> {
        let deadline = self.registry.shared.deadline(time_left);
        self.authorize_management(ClusterAction::Manage, &deadline).await?;
        let warnings = self.registry.shared.change_warnings(&request, &deadline).await?;
        let now_ms = self.registry.shared.clock.wall_ms();
        let target = || vec![request.to_string()];
        let audit = self
            .registry
            .shared
            .audit
            .begin(&self.registry.caller, now_ms, target, &deadline)
            .await?;
        let author = self.registry.author(&self.registry.shared.consensus.view());
        let changed = self
            .registry
            .shared
            .membership
            .request(request.clone(), author, &deadline)
            .await;
        audit.finish(
            &changed
                .clone()
                .map(|_| self.registry.shared.reader.current_view().state.revision()),
        );
        let value = changed?;
        if !matches!(request, MemberRequest::TransferLeader(_)) {
            return Ok((self.with_leader_header(value), warnings));
        }
        // The next reads on this member should report the new leader.
        let consensus = &self.registry.shared.consensus;
        let id = value.member_id;
        let followed = consensus.wait_leader_matches(|leader| leader == Some(id));
        let _in_time = deadline.wait_for(followed).await;
        // Headers learn of a new leader a moment later, and this one must not contradict its response.
        let mut response = self.with_leader_header(value);
        let client_address = consensus.member(id).map(|member| member.info.client_address);
        response.header.leader = client_address.map(|client_address| Leader { id, client_address });
        Ok((response, warnings))
    }

    fn with_leader_header<T>(self, value: T) -> WithHeader<T> {
        let mut header = self.registry.header(&self.registry.shared.reader.current_view());
        header.staleness = None;
        WithHeader { header, value }
    }
}
