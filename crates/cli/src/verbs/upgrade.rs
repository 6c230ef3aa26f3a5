//! Upgrade commands.

use quorate_client::{ClusterResponse, Error, MemberVersion, Reason, UpgradeStatus};
use quorate_model::{FeatureLevel, Filter, Include};
use semver::Version;

use super::Context;
use crate::{
    args::{UpgradeArgs, UpgradeVerb},
    failure::Failure,
    output::{self, UpgradeFinishedView, UpgradeStatusView},
};

/// The nodes that a warning names, so that it fits on a few lines.
const NAMED_NODES_MAX: usize = 10;

pub(super) async fn run(context: &Context, args: &UpgradeArgs) -> Result<(), Failure> {
    match args.verb {
        UpgradeVerb::Status => {
            let mut response = explain_unimplemented(context, context.client.upgrade_status().await)?;
            response.value.target = target_level(&response.value);
            context.load_names().await;
            context.print(&UpgradeStatusView::from(&response))?;
            if response.value.level < FeatureLevel::TRAFFIC && response.value.target >= FeatureLevel::TRAFFIC {
                warn_of_failing_nodes(context).await;
            }
            Ok(())
        }
        UpgradeVerb::Finish => finish(context).await,
    }
}

/// Checks the members first: an older member reports success once the cluster has the highest level that it knows.
async fn finish(context: &Context) -> Result<(), Failure> {
    let status = context.client.upgrade_status().await;
    // A schedule of 0.4.0 or later accepts the snapshots of newer levels, and level 4 is that of 0.4.0.
    let may_have_old_schedules = !matches!(&status, Ok(status) if status.value.level >= FeatureLevel::new(4));
    // A token may have `cluster-manage` without `cluster-read`.
    if !matches!(status, Err(Error::AccessDenied { .. })) {
        let status = explain_unimplemented(context, status)?.value;
        context.load_names().await;
        check_members(&status)?;
    }
    let response = explain_unimplemented(context, context.client.finish_upgrade_report().await)?;
    let finished = response.value.finished;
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
    context.print(&UpgradeFinishedView::from(&response))?;
    if finished.changed && may_have_old_schedules {
        output::print_message(
            "restart each backup schedule that still runs a version before 0.4.0 with the new version: it rejects the \
             new snapshots, and stops deleting old ones",
        );
    }
    Ok(())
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

/// Names the nodes whose instances the next feature level takes out. The caller may lack the permission to read them.
async fn warn_of_failing_nodes(context: &Context) -> Option<()> {
    let client = context.client.with_namespace("consul".parse().ok()?);
    let records = client
        .resolve(
            &"nodes".parse().ok()?,
            Filter {
                include: Include::All,
                ..Filter::default()
            },
        )
        .await
        .ok()?
        .value
        .instances;
    let failing: Vec<_> = records.iter().filter(|record| !record.is_available()).collect();
    let named: Vec<_> = failing
        .iter()
        .take(NAMED_NODES_MAX)
        .map(|record| record.key().id.as_str())
        .collect();
    (!named.is_empty()).then(|| {
        output::print_message(format_args!(
            "nodes of the Consul API are not healthy ({} in all): {}. After `upgrade finish`, the instances on a failing \
             node leave all APIs: see `quorate resolve nodes -n consul --explain`",
            failing.len(),
            named.join(", ")
        ));
    })
}

/// Converts errors. A member of the first release does not support these requests, so the error says what to do.
fn explain_unimplemented<T>(
    context: &Context,
    result: Result<ClusterResponse<T>, Error>,
) -> Result<ClusterResponse<T>, Failure> {
    result.map_err(|error| match error.reason() {
        Some(Reason::Unimplemented) => Failure::Failed(
            "the member that responded runs the first release, which has no feature levels: select an upgraded \
             member with --endpoints"
                .to_owned(),
        ),
        _ => Failure::from_request_error(&error, &context.endpoints),
    })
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
