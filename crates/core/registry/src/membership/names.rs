//! Names and zones of members. The leader records those that a member has in its configuration: after an upgrade, a
//! restore, or a restart with other values.

use std::collections::BTreeMap;

use quorate_consensus::{MemberInfo, Role};
use quorate_model::{FeatureLevel, MemberName, ZoneName};

use super::{Membership, join::addresses_too_long, promoter::CHANGE_TIMEOUT};

// === impl Membership ===

impl Membership {
    /// Records the names and zones that members report in place of those in the membership, if this member leads.
    pub(super) async fn record_names(&self) -> Result<(), String> {
        if self.consensus.leader() != Some(self.own_id())
            || self.consensus.view().feature_level() < FeatureLevel::SERVED
        {
            return Ok(());
        }
        let _guard = self.change_lock.lock().await;
        let status = self.consensus.status();
        let mut reports = self.consensus.membership().member_reports();
        if status.role != Role::Leader
            || self.consensus.membership().is_joint()
            || self.rules(&status).cannot_commit().is_some()
        {
            return Ok(());
        }
        let mut members = status.members;
        let mut changes = BTreeMap::new();
        for member in &mut members {
            let Some(report) = reports.remove(&member.id) else {
                continue;
            };
            if let Some(name) = report.name
                && (member.info.name.as_ref() != Some(&name) || member.info.zone != report.zone)
            {
                let labels = (name, report.zone);
                set_labels(&mut member.info, &labels);
                changes.insert(member.id, labels);
            }
        }
        if changes.is_empty() {
            return Ok(());
        }
        if let Some(reason) = addresses_too_long(members.iter().map(|member| &member.info)) {
            return Err(reason);
        }
        let recorded = self
            .consensus
            .membership()
            .update_members(&changes, set_labels, CHANGE_TIMEOUT)
            .await;
        recorded.map_err(|error| error.to_string())?;
        for (member, (name, zone)) in changes {
            let zone = zone.as_ref().map(ZoneName::as_str);
            tracing::info!(%member, %name, zone, "recorded the name and the zone of a member");
        }
        Ok(())
    }
}

fn set_labels(info: &mut MemberInfo, (name, zone): &(MemberName, Option<ZoneName>)) {
    info.name = Some(name.clone());
    info.zone.clone_from(zone);
}
