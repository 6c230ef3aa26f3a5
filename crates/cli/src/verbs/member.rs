//! Member commands.

mod can_stop;
pub(super) mod keep;

use std::{future::Future, time::Duration};

use quorate_client::{ClusterResponse, Error, Member, MemberChanged, TargetRole};
use quorate_model::{LogIndex, MemberId, MemberName, MemberNames, MemberRef};
use tokio::time::{Instant, sleep};

use super::Context;
use crate::{
    args::{
        AddArgs, DemoteArgs, MemberArgs, MemberRefArgs, MemberVerb, PromoteArgs, ReplaceArgs, TransferLeaderArgs,
        UpdateArgs,
    },
    failure::Failure,
    output::{
        CatchUpView, LeaderTransferredView, MemberAddedView, MemberChangedView, MemberRemovedView, MembersView,
        ProgressLine, member_label,
    },
};

/// A member that has not responded for this time may be cut off.
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// The interval at which the state of a member is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// The largest lag, in log entries, of a member that has caught up. The leader uses the same limit.
const LAG_ENTRIES_MAX: u64 = 100;

/// The state that a command waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AwaitedState {
    /// The member has joined and caught up.
    CaughtUp,
    /// In addition, it votes, unless its target role is learner.
    InTargetRole,
}

// === impl AwaitedState ===

impl AwaitedState {
    /// The effect of the command if the member does not reach the state in time.
    fn timeout_hint(self) -> &'static str {
        match self {
            // `replace` and `promote` wait before they send their request.
            Self::CaughtUp => "nothing was changed",
            // `add` waits afterwards.
            Self::InTargetRole => "it remains added, see `quorate member list`",
        }
    }
}

pub(super) async fn run(context: &Context, args: &MemberArgs) -> Result<(), Failure> {
    match &args.verb {
        MemberVerb::List => list(context).await,
        MemberVerb::CanStop(args) => Box::pin(can_stop::run(context, args)).await,
        MemberVerb::Add(args) => add(context, args).await,
        MemberVerb::Remove(args) => remove(context, args).await,
        MemberVerb::Keep(args) => keep::run(context, args).await,
        MemberVerb::Replace(args) => replace(context, args).await,
        MemberVerb::Update(args) => update(context, args).await,
        MemberVerb::Promote(args) => promote(context, args).await,
        MemberVerb::Demote(args) => Box::pin(demote(context, args)).await,
    }
}

/// The id of a member. Ids are never reused, so an outdated list of names cannot lead to a newer member.
async fn find(context: &Context, member: &MemberRef) -> Result<MemberId, Failure> {
    let name = match member {
        MemberRef::Id(id) => return Ok(*id),
        MemberRef::Name(name) => name,
    };
    find_name(&context.status().await?.value.names, name)
}

fn find_name(names: &MemberNames, name: &MemberName) -> Result<MemberId, Failure> {
    names.find(name).map_err(|error| {
        let problem = error.problem().to_owned();
        if names.matching(name).is_empty() {
            Failure::NotFound(problem)
        } else {
            Failure::Usage(problem)
        }
    })
}

fn print_warnings(warnings: &[String]) {
    for warning in warnings {
        crate::output::print_message(format_args!("warning: {warning}"));
    }
}

async fn list(context: &Context) -> Result<(), Failure> {
    let response = context.send(context.client.list_members()).await?;
    context.load_names().await;
    context.print(&MembersView::from(&response).with_details(&response.value.details))
}

async fn add(context: &Context, args: &AddArgs) -> Result<(), Failure> {
    let adding = context
        .client
        .add_member(&args.peer_address, &args.client_address, args.target_role());
    let response = context.send(adding).await?;
    print_warnings(&response.value.warnings);
    // Printed before waiting: the id is needed even if the node does not join in time.
    context.print(&MemberAddedView::from(&response))?;
    match args.wait.timeout() {
        Some(time) => wait(context, response.value.member_id, AwaitedState::InTargetRole, time).await,
        None => Ok(()),
    }
}

async fn remove(context: &Context, args: &MemberRefArgs) -> Result<(), Failure> {
    let id = find(context, &args.id).await?;
    let members = tokio::time::timeout(SILENCE_MAX, context.client.list_members()).await;
    let is_silent = members.iter().flatten().any(|list| {
        let member = list.value.members.iter().find(|member| member.id == id);
        member.is_some_and(|it| (it.voter || it.last_heard_ms.is_some()) && keep::silence(list, it) > SILENCE_MAX)
    });
    let response = context.send(context.client.remove_member(id)).await?;
    print_warnings(&response.value.warnings);
    if is_silent {
        crate::output::print_message(format_args!(
            "warning: member {id} does not respond, and may not learn of its removal: stop its process, or it keeps \
             serving its old state"
        ));
    }
    context.print(&MemberRemovedView::from(&response))?;
    if response.value.existed {
        if context.global.connection.has_derived_authority()? {
            crate::output::print_message(
                "its host still knows the cluster secret: erase the file there, or rotate the secret, see \
                 docs/operate/security.md#rotate-the-secret",
            );
        }
        return Ok(());
    }
    Err(Failure::NotFound(format!("member {id} not found")))
}

async fn replace(context: &Context, args: &ReplaceArgs) -> Result<(), Failure> {
    let old = find(context, &args.old).await?;
    let new = find(context, &args.new).await?;
    if let Some(time) = args.wait.timeout() {
        wait(context, new, AwaitedState::CaughtUp, time).await?;
    }
    print_change(context, context.client.replace_member(old, new)).await
}

async fn update(context: &Context, args: &UpdateArgs) -> Result<(), Failure> {
    let UpdateArgs {
        id,
        peer_address,
        client_address,
    } = args;
    let updating =
        context
            .client
            .update_member(find(context, id).await?, peer_address.as_ref(), client_address.as_ref());
    context.print(&MemberChangedView::from(&context.send(updating).await?))
}

async fn promote(context: &Context, args: &PromoteArgs) -> Result<(), Failure> {
    let id = find(context, &args.id).await?;
    if let Some(time) = args.wait.timeout() {
        wait(context, id, AwaitedState::CaughtUp, time).await?;
    }
    print_change(context, context.client.promote_member(id)).await
}

async fn demote(context: &Context, args: &DemoteArgs) -> Result<(), Failure> {
    let id = find(context, &args.id).await?;
    if !args.spare {
        return print_change(context, context.client.demote_member(id)).await;
    }
    print_change(context, context.client.make_spare(id)).await
}

async fn print_change(
    context: &Context,
    request: impl Future<Output = Result<ClusterResponse<MemberChanged>, Error>>,
) -> Result<(), Failure> {
    let response = context.send(request).await?;
    print_warnings(&response.value.warnings);
    let header = response.header;
    context.print(&MemberChangedView::from(&ClusterResponse { header, value: () }))
}

pub(super) async fn transfer_leader(context: &Context, args: &TransferLeaderArgs) -> Result<(), Failure> {
    let to = match &args.to {
        Some(member) => Some(find(context, member).await?),
        None => None,
    };
    let response = context.send(context.client.transfer_leader(to)).await?;
    context.print(&LeaderTransferredView::from(&response))
}

/// Waits until a member reaches a state, and shows the progress on stderr.
async fn wait(context: &Context, id: MemberId, awaited: AwaitedState, time: Duration) -> Result<(), Failure> {
    let deadline = Instant::now() + time;
    context.load_names().await;
    let mut progress = ProgressLine::start();
    let label = member_label(id.get());
    loop {
        let missing = match context.client.list_members().await {
            Ok(response) => {
                let catch_up = response.value.details.get(&id).and_then(|details| details.catch_up);
                let behind = catch_up.map(|it| format!("member {label} is catching up: {}", CatchUpView::from(it)));
                let list = response.value;
                let member = list.members.iter().find(|member| member.id == id);
                member.map_or_else(
                    || Some(format!("member {label} is not in the cluster")),
                    |member| behind.or_else(|| missing_condition(member, list.last_log_index, awaited)),
                )
            }
            Err(error) => Some(error.to_string()),
        };
        let Some(missing) = missing else {
            progress.finish(&format!("member {label} has joined and caught up"));
            return Ok(());
        };
        if Instant::now() + POLL_INTERVAL >= deadline {
            progress.finish(&missing);
            return Err(Failure::Unavailable(format!(
                "timed out (--wait-timeout): {missing}; {}",
                awaited.timeout_hint()
            )));
        }
        progress.update(&missing);
        sleep(POLL_INTERVAL).await;
    }
}

/// The first condition that a member does not meet yet.
fn missing_condition(member: &Member, last_log: LogIndex, awaited: AwaitedState) -> Option<String> {
    let id = member_label(member.id.get());
    let last_log = last_log.get();
    let Some(matched) = member.matched_index else {
        return Some(format!("member {id} has not joined yet"));
    };
    if last_log.saturating_sub(matched.get()) > LAG_ENTRIES_MAX {
        return Some(format!("member {id} is at log index {matched} of {last_log}"));
    }
    let has_role = member.voter || member.calling == TargetRole::Learner;
    match awaited {
        AwaitedState::InTargetRole if !has_role => Some(format!("member {id} does not vote yet")),
        AwaitedState::InTargetRole | AwaitedState::CaughtUp => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(matched: Option<u64>, voter: bool, calling: TargetRole) -> Member {
        Member {
            id: 4.try_into().unwrap(),
            peer_address: "10.0.0.4:7400".parse().unwrap(),
            client_address: "10.0.0.4:7300".parse().unwrap(),
            voter,
            matched_index: matched.map(LogIndex::new),
            last_heard_ms: None,
            calling,
        }
    }

    #[test]
    fn members_are_ready_once_they_have_caught_up_and_have_their_role() {
        let missing = |member: Member, awaited| missing_condition(&member, LogIndex::new(1_000), awaited);
        let absent = member(None, false, TargetRole::Voter);
        assert!(
            missing(absent, AwaitedState::CaughtUp)
                .unwrap()
                .contains("has not joined")
        );
        let behind = member(Some(1_000 - LAG_ENTRIES_MAX - 1), false, TargetRole::Voter);
        assert!(missing(behind, AwaitedState::CaughtUp).unwrap().contains("899 of 1000"));
        let ready = || member(Some(1_000 - LAG_ENTRIES_MAX), false, TargetRole::Voter);
        assert_eq!(missing(ready(), AwaitedState::CaughtUp), None);
        assert!(
            missing(ready(), AwaitedState::InTargetRole)
                .unwrap()
                .contains("does not vote")
        );
        let voting = member(Some(1_000), true, TargetRole::Voter);
        assert_eq!(missing(voting, AwaitedState::InTargetRole), None);
        let replica = member(Some(1_000), false, TargetRole::Learner);
        assert_eq!(missing(replica, AwaitedState::InTargetRole), None);
    }
}
