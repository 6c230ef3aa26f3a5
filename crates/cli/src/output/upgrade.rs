//! Upgrades of the cluster.

use quorate_client::{ClusterResponse, MemberVersion, UpgradeFinished, UpgradeStatus};
use quorate_model::FeatureLevel;
use semver::Version;
use serde::Serialize;

use super::{
    format::{or_dash, value_or_dash},
    header::HeaderView,
    member_names::member_name,
    table::{Column, table},
    view::{Detail, View},
};

/// The output of `upgrade status`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct UpgradeStatusView {
    header: HeaderView,
    feature_level: u8,
    target_feature_level: u8,
    members: Vec<MemberVersionView>,
}

/// The software version of a member.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct MemberVersionView {
    member_id: u64,
    name: String,
    peer_address: String,
    version: String,
    supported_feature_level: Option<u8>,
    feature_level: Option<u8>,
    problem: String,
}

/// The output of `upgrade finish`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct UpgradeFinishedView {
    header: HeaderView,
    feature_level: u8,
    changed: bool,
    backup_token_ids: Vec<String>,
}

const COLUMNS: &[Column<MemberVersionView>] = &[
    Column::new("MEMBER", |member| member.member_id.to_string()),
    Column::new("NAME", |member| or_dash(&member.name)),
    Column::wide("PEER ADDRESS", |member| member.peer_address.clone()),
    Column::new("VERSION", |member| or_dash(&member.version)),
    Column::new("SUPPORTED LEVEL", |member| {
        value_or_dash(member.supported_feature_level)
    }),
    Column::new("PROBLEM", |member| or_dash(&member.problem)),
];

impl From<&ClusterResponse<UpgradeStatus>> for UpgradeStatusView {
    fn from(response: &ClusterResponse<UpgradeStatus>) -> Self {
        let status = &response.value;
        Self {
            header: (&response.header).into(),
            feature_level: status.level.get(),
            target_feature_level: status.target.get(),
            members: status.members.iter().map(MemberVersionView::from).collect(),
        }
    }
}

impl From<&MemberVersion> for MemberVersionView {
    fn from(member: &MemberVersion) -> Self {
        Self {
            member_id: member.id.get(),
            name: member_name(member.id.get()),
            peer_address: member.peer_address.to_string(),
            version: member.version.clone().unwrap_or_default(),
            supported_feature_level: member.supported_level.map(FeatureLevel::get),
            feature_level: member.level.map(FeatureLevel::get),
            problem: member.problem.clone(),
        }
    }
}

impl From<&ClusterResponse<UpgradeFinished>> for UpgradeFinishedView {
    fn from(response: &ClusterResponse<UpgradeFinished>) -> Self {
        Self {
            header: (&response.header).into(),
            feature_level: response.value.level.get(),
            changed: response.value.changed,
            backup_token_ids: response.value.backup_tokens.iter().map(ToString::to_string).collect(),
        }
    }
}

impl View for UpgradeStatusView {
    fn text(&self, detail: Detail) -> String {
        let members = table(COLUMNS, &self.members, detail);
        let next = self.next_step(env!("CARGO_PKG_VERSION"));
        format!(
            "{members}\n\nfeature level {}; {next}\n{}",
            self.feature_level,
            self.header.line()
        )
    }
}

impl View for UpgradeFinishedView {
    fn text(&self, _detail: Detail) -> String {
        let change = if self.changed { "finished" } else { "already finished" };
        let result = format!("{change}, feature level {}; {}", self.feature_level, self.header.line());
        if self.backup_token_ids.is_empty() {
            return result;
        }
        let tokens = self.backup_token_ids.join("\n  ");
        format!("{result}\nthese tokens can still save snapshots, and so read all keys:\n  {tokens}")
    }
}

// === impl UpgradeStatusView ===

impl UpgradeStatusView {
    /// The next step of the upgrade. `installed` is the version of this command, which may be newer than all members.
    fn next_step(&self, installed: &str) -> String {
        let versions = self.members.iter().map(|member| member.version.as_str());
        let parsed = versions
            .chain([installed])
            .filter_map(|version| Version::parse(version).ok());
        let newest = parsed.max().map_or_default(|version| version.to_string());
        let (responding, silent): (Vec<_>, Vec<_>) = self.members.iter().partition(|member| member.problem.is_empty());
        let is_leader = |member: &MemberVersionView| member.member_id == self.header.leader_id;
        let mut outdated: Vec<_> = responding
            .into_iter()
            .filter(|member| member.version != newest)
            .collect();
        // The leader last, so that leadership is transferred only once.
        outdated.sort_by_key(|member| is_leader(member));
        let target = self.target_feature_level;
        match (outdated.first(), silent.first()) {
            (Some(_), Some(silent)) => {
                let silent = silent.label();
                format!("wait until member {silent} responds before you restart another one")
            }
            (Some(next), None) => {
                let next = next.label();
                let left = outdated.len() - 1;
                format!("next: install version {newest} on member {next}, and restart it; {left} more after that")
            }
            (None, None) if self.feature_level >= target => "the upgrade is finished".to_owned(),
            (None, Some(silent)) if self.feature_level >= target => {
                let silent = silent.label();
                format!("the version of member {silent} is unknown: start it, or remove it")
            }
            (None, Some(silent)) => {
                let silent = silent.label();
                format!("to reach level {target}, member {silent} must respond: start it, or remove it")
            }
            (None, None) => format!("all members support level {target}: run `quorate upgrade finish`"),
        }
    }
}

// === impl MemberVersionView ===

impl MemberVersionView {
    /// Identifies the host of the member.
    fn label(&self) -> String {
        let name = if self.name.is_empty() {
            &self.peer_address
        } else {
            &self.name
        };
        format!("{} ({name})", self.member_id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::tests::{check, response};

    /// The next step for members with these versions. A silent member has none. Member 1 is the leader.
    fn next_step<const N: usize>(versions: [Option<&str>; N], level: u8) -> String {
        let members = (1_u64..).zip(versions).map(|(id, version)| MemberVersion {
            id: id.try_into().unwrap(),
            peer_address: "127.0.0.1:7400".parse().unwrap(),
            version: version.filter(|version| *version != "0.1.0").map(str::to_owned),
            supported_level: version.map(|version| FeatureLevel::new(if version == "0.1.0" { 0 } else { 2 })),
            level: None,
            problem: if version.is_some() { "" } else { "connection refused" }.to_owned(),
        });
        let status = UpgradeStatus {
            level: FeatureLevel::new(level),
            target: FeatureLevel::new(2),
            members: members.collect(),
        };
        UpgradeStatusView::from(&response(status)).next_step("0.2.0")
    }

    #[test]
    fn finish_lists_the_tokens_that_can_save_snapshots() {
        let view = UpgradeFinishedView {
            header: (&response(()).header).into(),
            feature_level: 3,
            changed: true,
            backup_token_ids: vec!["00000000000a".to_owned(), "00000000000b".to_owned()],
        };
        check("upgrade-finish", &view);
    }

    #[test]
    fn members_are_upgraded_one_at_a_time_and_the_leader_last() {
        let (old, new) = (Some("0.1.0"), Some("0.2.0"));
        let steps = [
            (
                [old, old, old],
                "install version 0.2.0 on member 2 (127.0.0.1:7400), and restart it; 2 more after that",
            ),
            ([old, new, old], "member 3 (127.0.0.1:7400), and restart it; 1 more"),
            ([old, new, None], "wait until member 3 (127.0.0.1:7400) responds"),
            (
                [Some("0.1.9"), new, new],
                "member 1 (127.0.0.1:7400), and restart it; 0 more",
            ),
            ([new, new, new], "run `quorate upgrade finish`"),
            ([new, None, new], "member 2 (127.0.0.1:7400) must respond"),
            ([new, new, Some("0.10.0")], "install version 0.10.0 on member 2"),
        ];
        for (versions, expected) in steps {
            let step = next_step(versions, 0);
            assert!(step.contains(expected), "{versions:?}: {step}");
        }
        assert_eq!(next_step([new, new, new], 2), "the upgrade is finished");
        assert!(next_step([new, None, new], 2).starts_with("the version of member 2 "));
        let alone = next_step([old], 0);
        assert!(alone.starts_with("next: install version 0.2.0 on member 1"), "{alone}");
    }
}
