//! `member keep`: removes all voters except the listed ones.

use std::{cmp::Reverse, time::Duration};

use quorate_client::{ClusterResponse, Member, MemberList, TargetRole};
use quorate_model::MemberAddress;
use tokio::time::{Instant, sleep, timeout};

use super::{Context, POLL_INTERVAL, print_warnings};
use crate::{
    args::{KeepArgs, MemberArgs, MemberVerb, OutputFormat},
    failure::Failure,
    output::{self, MembersKeptView, member_label},
};

/// A node that has been silent for this time has stopped. It exceeds the chart's delay before SIGTERM, during which a
/// starting node with `rejoin` would undo its removal.
const STOPPED_AFTER: Duration = Duration::from_secs(5);

/// How long the search for an unfinished change delays a deployment that has no quorum.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(10);

/// Prints the result of a `member keep` that needs no member, and returns whether the command is one.
pub(in crate::verbs) fn skip(args: &MemberArgs, format: OutputFormat) -> Result<bool, Failure> {
    let MemberVerb::Keep(args) = &args.verb else {
        return Ok(false);
    };
    let kept = args.addresses()?;
    let Some(count) = unmet_count(args, &kept).filter(|_| args.demote || args.among.is_empty()) else {
        return Ok(false);
    };
    output::print_message(format_args!(
        "the number of addresses, {}, is not below {count}: the members were not checked",
        kept.len()
    ));
    output::print(&MembersKeptView::skipped(), format).map(|()| true)
}

pub(super) async fn run(context: &Context, args: &KeepArgs) -> Result<(), Failure> {
    let kept = args.addresses()?;
    if unmet_count(args, &kept).is_some() && !has_unfinished_change(context, args, &kept).await {
        return context.print(&MembersKeptView::skipped());
    }
    if !args.demote && !args.among.is_empty() {
        wait_for_stop(context, args, &kept).await?;
    }
    let first = wait_for_kept(context, args, &kept).await?;
    context.load_names().await;
    let others = removal_order(&first, args, &kept);
    if !args.dry_run {
        for (done, member) in others.iter().enumerate() {
            let changing = async {
                if done > 0 {
                    wait_for_kept(context, args, &kept).await?;
                }
                if args.demote {
                    let response = context.send(context.client.demote_member(member.id)).await;
                    response.map(|it| print_warnings(&it.value.warnings))
                } else {
                    let response = context.send(context.client.remove_member(member.id)).await;
                    response.map(|it| print_warnings(&it.value.warnings))
                }
            };
            if let Err(failure) = Box::pin(changing).await {
                let verb = if args.demote { "demoted" } else { "removed" };
                let count = others.len();
                output::print_message(format_args!("{verb} {done} of {count} members: repeat the command"));
                return Err(failure);
            }
        }
    }
    if args.demote {
        return context.print(&MembersKeptView::demoted(&others));
    }
    context.print(&MembersKeptView::new(&others, args.dry_run))
}

/// The number of `--if-fewer-than`, if `kept` is not below it.
fn unmet_count(args: &KeepArgs, kept: &[MemberAddress]) -> Option<usize> {
    let highest = args.if_fewer_than.iter().copied().max();
    highest.filter(|count| kept.len() >= *count)
}

/// A learner that is catching up would become a voter.
fn is_permanent_learner(member: &Member) -> bool {
    !member.voter && member.calling == TargetRole::Learner
}

fn is_spare(member: &Member, list: &MemberList) -> bool {
    list.details.get(&member.id).is_some_and(|details| details.spare)
}

/// Lists the members. Fails if one of `kept` is a spare: the member that has taken its vote would be removed.
async fn list_without_kept_spare(
    context: &Context,
    kept: &[MemberAddress],
) -> Result<ClusterResponse<MemberList>, Failure> {
    let response = context.send(context.client.list_members()).await?;
    let is_kept_spare = |member: &&Member| kept.contains(&member.peer_address) && is_spare(member, &response.value);
    if let Some(spare) = response.value.members.iter().find(is_kept_spare) {
        return Err(Failure::Failed(format!(
            "member {} is a spare, and another member may have taken its vote: list the current voters, see \
             `quorate member list --output wide`",
            member_label(spare.id.get())
        )));
    }
    Ok(response)
}

fn is_surplus(member: &Member, args: &KeepArgs, kept: &[MemberAddress]) -> bool {
    args.among.contains(&member.peer_address) && !kept.contains(&member.peer_address)
}

fn needs_promotion(member: &Member, args: &KeepArgs, kept: &[MemberAddress]) -> bool {
    args.among.contains(&member.peer_address) && kept.contains(&member.peer_address) && is_permanent_learner(member)
}

/// Whether an interrupted deployment is known to have left members to promote or to remove.
async fn has_unfinished_change(context: &Context, args: &KeepArgs, kept: &[MemberAddress]) -> bool {
    let Ok(Ok(response)) = timeout(SEARCH_TIMEOUT, context.client.list_members()).await else {
        output::print_message("the members cannot be listed, and were not checked");
        return false;
    };
    let is_unfinished = |member: &Member| {
        is_surplus(member, args, kept) || (needs_promotion(member, args, kept) && !is_spare(member, &response.value))
    };
    response.value.members.iter().any(is_unfinished)
}

/// Waits until the surplus members have been silent for [`STOPPED_AFTER`] during this call.
async fn wait_for_stop(context: &Context, args: &KeepArgs, kept: &[MemberAddress]) -> Result<(), Failure> {
    let began = Instant::now();
    loop {
        let elapsed = began.elapsed();
        let response = context.send(context.client.list_members()).await?;
        let is_running = |member: &&Member| {
            is_surplus(member, args, kept) && silence(&response, member).min(elapsed) < STOPPED_AFTER
        };
        let Some(running) = response.value.members.iter().find(is_running) else {
            return Ok(());
        };
        if elapsed >= context.timeout.max(STOPPED_AFTER) {
            return Err(Failure::Unavailable(format!(
                "member {} still responds: stop its node first, or use --demote",
                member_label(running.id.get())
            )));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// The members to remove or demote. Those that have been silent longest come first, because the others are needed for
/// the quorum until then. The contacted member comes last, because it may be the only endpoint.
fn removal_order<'a>(
    response: &'a ClusterResponse<MemberList>,
    args: &KeepArgs,
    kept: &[MemberAddress],
) -> Vec<&'a Member> {
    let is_other = |member: &&Member| {
        if is_permanent_learner(member) {
            !args.demote && is_surplus(member, args, kept)
        } else {
            !kept.contains(&member.peer_address)
        }
    };
    let mut others: Vec<_> = response.value.members.iter().filter(is_other).collect();
    others.sort_by_key(|member| {
        (
            member.id == response.header.member_id,
            Reverse(silence(response, member)),
        )
    });
    others
}

/// Waits until each of `kept` votes, and has responded to the leader since this call began. Promotes those of
/// `--among`.
async fn wait_for_kept(
    context: &Context,
    args: &KeepArgs,
    kept: &[MemberAddress],
) -> Result<ClusterResponse<MemberList>, Failure> {
    let began = Instant::now();
    loop {
        let elapsed = began.elapsed();
        let response = Box::pin(list_without_kept_spare(context, kept)).await?;
        let mut problems = Vec::new();
        for address in kept {
            let newest = response
                .value
                .members
                .iter()
                .rfind(|member| member.peer_address == *address);
            if let Some(learner) = newest.filter(|member| needs_promotion(member, args, kept)) {
                // The leader refuses until the learner has caught up.
                let promoted = Box::pin(context.client.promote_member(learner.id)).await;
                problems.extend(
                    promoted
                        .map(|it| print_warnings(&it.value.warnings))
                        .err()
                        .map(|error| error.to_string()),
                );
            } else {
                problems.extend(obstacle(&response, address, elapsed)?);
            }
        }
        if problems.is_empty() {
            return Ok(response);
        }
        // The first response only shows what happened before this call.
        if elapsed >= context.timeout.max(POLL_INTERVAL) {
            return Err(Failure::Unavailable(format!(
                "{}: all members that are to stay must vote and respond; see `quorate member list --output wide`",
                problems.join("; ")
            )));
        }
        context.load_names().await;
        sleep(POLL_INTERVAL).await;
    }
}

/// The temporary reason why the cluster cannot rely on the member at `address`, if there is one.
fn obstacle(
    response: &ClusterResponse<MemberList>,
    address: &MemberAddress,
    silence_max: Duration,
) -> Result<Option<String>, Failure> {
    let members = &response.value.members;
    if members.iter().all(|member| member.matched_index.is_none()) {
        let problem = "the state of the members is hidden: use a token with `cluster-read` and `cluster-manage`";
        return Err(Failure::Failed(problem.to_owned()));
    }
    // A replacement has a higher id than the member whose address it uses.
    let Some(member) = members.iter().rfind(|member| member.peer_address == *address) else {
        // Its node may be about to join.
        return Ok(Some(format!("no member has the peer address {address}")));
    };
    let label = member_label(member.id.get());
    if is_permanent_learner(member) {
        return Err(Failure::Failed(format!(
            "member {label} at {address} is a learner: promote it first, or leave it out, because learners stay"
        )));
    }
    Ok(if silence(response, member) > silence_max {
        Some(format!("member {label} does not respond"))
    } else {
        (!member.voter).then(|| format!("member {label} does not vote yet"))
    })
}

/// The time since the leader has heard from `member`.
pub(super) fn silence(response: &ClusterResponse<MemberList>, member: &Member) -> Duration {
    if response
        .header
        .leader
        .as_ref()
        .is_some_and(|leader| leader.id == member.id)
    {
        return Duration::ZERO;
    }
    member.last_heard_ms.map_or(Duration::MAX, Duration::from_millis)
}
