//! `member keep`: removes all voters except the listed ones.

use std::{cmp::Reverse, time::Duration};

use quorate_client::{ClusterResponse, Member, MemberList, TargetRole};
use quorate_model::MemberAddress;
use tokio::time::{Instant, sleep};

use super::{Context, POLL_INTERVAL};
use crate::{
    args::KeepArgs,
    failure::Failure,
    output::{self, MembersKeptView, member_label},
};

pub(super) async fn run(context: &Context, args: &KeepArgs) -> Result<(), Failure> {
    let kept = args.addresses()?;
    if let Some(count) = args.if_fewer_than.iter().max().filter(|count| kept.len() >= **count) {
        output::print_message(format_args!(
            "the number of addresses, {}, is not below {count}: the members were not checked",
            kept.len()
        ));
        return context.print(&MembersKeptView::skipped());
    }
    let first = wait_for_kept(context, &kept).await?;
    context.load_names().await;
    let others = removal_order(&first, &kept);
    if !args.dry_run {
        for (done, member) in others.iter().enumerate() {
            let removing = async {
                if done > 0 {
                    wait_for_kept(context, &kept).await?;
                }
                context.send(context.client.remove_member(member.id)).await
            };
            if let Err(failure) = removing.await {
                let count = others.len();
                output::print_message(format_args!("removed {done} of {count} members: repeat the command"));
                return Err(failure);
            }
        }
    }
    context.print(&MembersKeptView::new(&others, args.dry_run))
}

/// The members to remove. Those that have been silent longest come first, because the others are needed for the quorum
/// until then. The contacted member comes last, because it may be the only endpoint.
fn removal_order<'a>(response: &'a ClusterResponse<MemberList>, kept: &[MemberAddress]) -> Vec<&'a Member> {
    // A learner that is catching up would become a voter.
    let is_other = |member: &&Member| {
        (member.voter || member.calling == TargetRole::Voter) && !kept.contains(&member.peer_address)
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

/// Waits until each of `kept` votes, and has responded to the leader since this call began.
async fn wait_for_kept(context: &Context, kept: &[MemberAddress]) -> Result<ClusterResponse<MemberList>, Failure> {
    let began = Instant::now();
    loop {
        let elapsed = began.elapsed();
        let response = context.send(context.client.list_members()).await?;
        let mut problems = Vec::new();
        for address in kept {
            problems.extend(obstacle(&response, address, elapsed)?);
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
    if !member.voter && member.calling == TargetRole::Learner {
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
fn silence(response: &ClusterResponse<MemberList>, member: &Member) -> Duration {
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
