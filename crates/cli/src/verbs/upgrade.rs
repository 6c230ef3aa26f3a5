//! Upgrade commands.

use quorate_client::{Error, MemberVersion, UpgradeStatus};
use quorate_model::FeatureLevel;
use semver::Version;

use super::Context;
use crate::{
    args::{UpgradeArgs, UpgradeVerb},
    failure::Failure,
    output::{self, UpgradeFinishedView, UpgradeStatusView},
};

pub(super) async fn run(context: &Context, args: &UpgradeArgs) -> Result<(), Failure> {
    match args.verb {
        UpgradeVerb::Status => {
            let mut response = context.send(context.client.upgrade_status()).await?;
            response.value.target = target_level(&response.value);
            context.load_names().await;
            context.print(&UpgradeStatusView::from(&response))
        }
        UpgradeVerb::Finish => finish(context).await,
    }
}

/// Checks the members first: an older member reports success once the cluster has the highest level that it knows.
async fn finish(context: &Context) -> Result<(), Failure> {
    let status = context.client.upgrade_status().await;
    // A token may have `cluster-manage` without `cluster-read`.
    if !matches!(status, Err(Error::AccessDenied { .. })) {
        let status = status.map_err(|error| context.failure(&error))?.value;
        context.load_names().await;
        check_members(&status)?;
    }
    let response = context.send(context.client.finish_upgrade()).await?;
    let finished = &response.value;
    if finished.level < FeatureLevel::NEWEST {
        let problem = format!(
            "the cluster has feature level {}, and level {} needs newer members: see `quorate upgrade status`",
            finished.level,
            FeatureLevel::NEWEST
        );
        if !finished.changed {
            return Err(Failure::Failed(problem));
        }
        output::print_message(problem);
    }
    context.print(&UpgradeFinishedView::from(&response))
}

/// The level that the upgrade leads to: the highest one that any member supports. If the cluster has it already, the
/// next upgrade is that to the version of this command.
fn target_level(status: &UpgradeStatus) -> FeatureLevel {
    let supported = status.members.iter().filter_map(|member| member.supported_level);
    let highest = supported.fold(status.target, Ord::max);
    if highest > status.level {
        return highest;
    }
    highest.max(FeatureLevel::NEWEST)
}

/// Fails with the members that do not respond, lack the target level, or are older than another member.
fn check_members(status: &UpgradeStatus) -> Result<(), Failure> {
    let target = target_level(status);
    let version_of = |member: &MemberVersion| Version::parse(member.version.as_deref()?).ok();
    let newest = status.members.iter().filter_map(version_of).max();
    let problem = |member: &MemberVersion| {
        let state = match member.supported_level {
            None => format!("does not report its version ({})", member.problem),
            Some(level) if level < target || version_of(member) < newest => {
                // Only the first release reports no version.
                format!("still runs version {}", member.version.as_deref().unwrap_or("0.1.0"))
            }
            Some(_) => return None,
        };
        let label = output::member_label(member.id.get());
        Some(format!("member {label} at {} {state}", member.peer_address))
    };
    let problems: Vec<String> = status.members.iter().filter_map(problem).collect();
    if problems.is_empty() {
        return Ok(());
    }
    Err(Failure::Failed(format!(
        "the feature level stays at {}: {}; upgrade these members first, or remove those that are lost for good",
        status.level,
        problems.join("; ")
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The ids that the check names, for members with these versions and levels. The first member has responded.
    fn named(level: u8, members: [(&str, Option<u8>); 2]) -> Vec<u64> {
        let versions = (1_u64..).zip(members).map(|(id, (version, supported))| MemberVersion {
            id: id.try_into().unwrap(),
            peer_address: "127.0.0.1:7400".parse().unwrap(),
            version: supported.map(|_| version.to_owned()),
            supported_level: supported.map(FeatureLevel::new),
            level: None,
            problem: String::new(),
        });
        let status = UpgradeStatus {
            level: FeatureLevel::new(level),
            target: FeatureLevel::new(members[0].1.unwrap()),
            members: versions.collect(),
        };
        let result = format!("{:?}", check_members(&status));
        (1..=2).filter(|id| result.contains(&format!("member {id} "))).collect()
    }

    #[test]
    fn finish_names_older_and_silent_members() {
        let newest = FeatureLevel::NEWEST.get();
        let (old, new) = (("0.3.0", Some(3)), ("9.0.0", Some(newest)));
        assert_eq!(named(3, [old, new]), [1]);
        assert_eq!(named(2, [old, new]), [1]);
        assert_eq!(named(3, [old, old]), [1, 2]);
        assert_eq!(named(4, [("0.4.0", Some(4)), new]), [1]);
        assert_eq!(named(3, [new, ("", None)]), [2]);
        assert_eq!(named(newest, [new, ("9.0.1", Some(newest))]), [1]);
        for (level, member) in [(2, old), (3, new), (newest, new)] {
            assert!(named(level, [member, member]).is_empty(), "{level}");
        }
    }
}
