//! Names of members. The leader records the name that a member has in its configuration: after an upgrade, a restore
//! or a change of the host name.

use std::collections::BTreeMap;

use quorate_consensus::{MemberInfo, Role};
use quorate_model::{FeatureLevel, MemberId, MemberName};

use super::{Membership, join::addresses_too_long, promoter::CHANGE_TIMEOUT};

// === impl Membership ===

impl Membership {
    /// Records the names that members report in place of those in the membership, if this member leads.
    pub(super) async fn record_names(&self) -> Result<(), String> {
        if self.consensus.leader() != Some(self.own_id()) || !self.has_names() {
            return Ok(());
        }
        let _guard = self.change_lock.lock().await;
        let (status, mut reports) = (self.consensus.status(), self.consensus.member_reports());
        if status.role != Role::Leader || self.consensus.is_joint() || self.rules(&status).cannot_commit().is_some() {
            return Ok(());
        }
        let (mut members, mut changes) = (status.members, BTreeMap::<MemberId, MemberName>::new());
        for member in &mut members {
            let reported = reports.remove(&member.id).and_then(|report| report.name);
            if let Some(name) = reported.filter(|name| member.info.name.as_ref() != Some(name)) {
                set_name(&mut member.info, &name);
                changes.insert(member.id, name);
            }
        }
        if changes.is_empty() {
            return Ok(());
        }
        if let Some(reason) = addresses_too_long(members.iter().map(|member| &member.info)) {
            return Err(reason);
        }
        let recorded = self.consensus.update_members(&changes, set_name, CHANGE_TIMEOUT).await;
        recorded.map_err(|error| error.to_string())?;
        for (member, name) in changes {
            tracing::info!(%member, %name, "recorded the name of a member");
        }
        Ok(())
    }

    /// Whether all members can read a membership with names.
    pub(super) fn has_names(&self) -> bool {
        self.consensus.view().feature_level() >= FeatureLevel::MEMBER_NAMES
    }
}

fn set_name(info: &mut MemberInfo, name: &MemberName) {
    info.name = Some(name.clone());
}
