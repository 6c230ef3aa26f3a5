//! Flags of `member` and `transfer-leader`.

use std::{num::ParseIntError, time::Duration};

use clap::{Args, Subcommand};
use quorate_client::TargetRole;
use quorate_model::{MemberAddress, MemberRef, ZoneName};

use super::duration;
use crate::failure::Failure;

/// See [`ClientVerb::Member`](super::ClientVerb::Member).
#[derive(Debug, Args)]
pub(crate) struct MemberArgs {
    #[command(subcommand)]
    pub(crate) verb: MemberVerb,
}

/// The member command to run.
#[derive(Debug, Subcommand)]
pub(crate) enum MemberVerb {
    /// List the members as the leader sees them.
    List,
    /// Check whether members can be stopped now.
    ///
    /// Exits with 0 only if the other voters are a healthy and current quorum. Contacts each of them at its client
    /// address, and changes nothing.
    CanStop(CanStopArgs),
    /// Add a node that has not started yet, and print its member id.
    ///
    /// The node that later joins from this peer address becomes that member. A node that joins without having been
    /// added adds itself, so this is only needed to know the id in advance.
    Add(AddArgs),
    /// Remove a member permanently. Its process is notified and stops.
    ///
    /// Exits with 3 if the member does not exist.
    Remove(MemberRefArgs),
    /// Remove all voters except those with these peer addresses, one at a time. Permanent learners stay.
    ///
    /// Removes nothing unless all listed members vote and respond.
    Keep(KeepArgs),
    /// Replace a member by another one that has already joined, in a single membership change.
    Replace(ReplaceArgs),
    /// Change the recorded addresses of a member. It keeps its id, vote and data.
    ///
    /// The leader does this automatically for a member that restarts with other addresses. Use this command for members
    /// of older versions, and for members that are not running.
    Update(UpdateArgs),
    /// Make a learner a voter, permanently.
    Promote(PromoteArgs),
    /// Make a member a learner or a spare.
    Demote(DemoteArgs),
}

/// See [`MemberVerb::CanStop`].
#[derive(Debug, Args)]
pub(crate) struct CanStopArgs {
    /// The names or ids of the members that are to stop together.
    #[arg(value_name = "MEMBER", required_unless_present = "zone")]
    pub(crate) members: Vec<MemberRef>,
    /// All members of this zone. Can be repeated.
    #[arg(long, value_name = "ZONE")]
    pub(crate) zone: Vec<ZoneName>,
    /// Wait until the members can be stopped.
    #[arg(long)]
    pub(crate) wait: bool,
    /// The timeout of --wait, such as `60s` or `10m`.
    #[arg(long, value_parser = duration::parse, value_name = "TIME", default_value = "60s", requires = "wait")]
    pub(crate) wait_timeout: Duration,
}

/// See [`MemberVerb::Add`].
#[derive(Debug, Args)]
pub(crate) struct AddArgs {
    /// The address at which other members will connect to it: a host and a port.
    #[arg(long, value_name = "ADDR", value_parser = MemberAddress::peer_from_input)]
    pub(crate) peer_address: MemberAddress,
    /// The address at which clients will connect to it: a host and a port.
    #[arg(long, value_name = "ADDR", value_parser = MemberAddress::client_from_input)]
    pub(crate) client_address: MemberAddress,
    /// Add it as a read replica that never votes.
    #[arg(long)]
    learner: bool,
    #[command(flatten)]
    pub(crate) wait: CatchUpArgs,
}

/// Identifies a member.
#[derive(Debug, Args)]
pub(crate) struct MemberRefArgs {
    /// The name or the id of the member.
    #[arg(value_name = "MEMBER")]
    pub(crate) id: MemberRef,
}

/// See [`MemberVerb::Demote`].
#[derive(Debug, Args)]
pub(crate) struct DemoteArgs {
    /// The name or the id of the member.
    #[arg(value_name = "MEMBER")]
    pub(crate) id: MemberRef,
    /// Make it a spare, which takes the vote of a silent voter.
    #[arg(long)]
    pub(crate) spare: bool,
}

/// See [`MemberVerb::Keep`].
#[derive(Debug, Args)]
pub(crate) struct KeepArgs {
    /// The peer addresses of the voters that stay, as `quorate member list --output wide` shows them.
    #[arg(value_name = "ADDR", required = true, value_delimiter = ',')]
    addresses: Vec<String>,
    /// Show the members that would be removed, and change nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Make the other voters learners instead of removing them. Their nodes can then restart without regaining a vote.
    #[arg(long, conflicts_with = "dry_run")]
    pub(crate) demote: bool,
    /// The peer addresses of all nodes that the deployment can have. Learners among them are promoted if they are to
    /// stay. The other members among them are removed once they have stopped.
    #[arg(long, value_name = "ADDR,…", value_delimiter = ',', value_parser = MemberAddress::peer_from_input, conflicts_with = "dry_run")]
    pub(crate) among: Vec<MemberAddress>,
    /// Do nothing and need no quorum, unless fewer addresses than this are listed, or --among finds an unfinished
    /// change. For a step of each deployment, with the previous number of nodes. If repeated, the highest counts.
    #[arg(long, value_name = "COUNT", value_parser = parse_count)]
    pub(crate) if_fewer_than: Vec<usize>,
}

/// See [`MemberVerb::Replace`].
#[derive(Debug, Args)]
pub(crate) struct ReplaceArgs {
    /// The name or the id of the member to remove.
    pub(crate) old: MemberRef,
    /// The name or the id of the member that replaces it.
    pub(crate) new: MemberRef,
    #[command(flatten)]
    pub(crate) wait: CatchUpArgs,
}

/// See [`MemberVerb::Update`].
#[derive(Debug, Args)]
pub(crate) struct UpdateArgs {
    /// The name or the id of the member.
    #[arg(value_name = "MEMBER")]
    pub(crate) id: MemberRef,
    /// The new address for other members: a host and a port.
    #[arg(long, value_name = "ADDR", value_parser = MemberAddress::peer_from_input, required_unless_present = "client_address")]
    pub(crate) peer_address: Option<MemberAddress>,
    /// The new address for clients: a host and a port.
    #[arg(long, value_name = "ADDR", value_parser = MemberAddress::client_from_input)]
    pub(crate) client_address: Option<MemberAddress>,
}

/// See [`MemberVerb::Promote`].
#[derive(Debug, Args)]
pub(crate) struct PromoteArgs {
    /// The name or the id of the member.
    #[arg(value_name = "MEMBER")]
    pub(crate) id: MemberRef,
    #[command(flatten)]
    pub(crate) wait: CatchUpArgs,
}

/// Options to wait until a member has joined and caught up.
#[derive(Debug, Args)]
pub(crate) struct CatchUpArgs {
    /// Wait until the member has joined and caught up. `add` also waits until it votes, unless it is a learner.
    #[arg(long)]
    wait: bool,
    /// The timeout of --wait, such as `60s` or `10m`.
    #[arg(long, value_parser = duration::parse, value_name = "TIME", default_value = "60s", requires = "wait")]
    wait_timeout: Duration,
}

/// See [`ClientVerb::TransferLeader`](super::ClientVerb::TransferLeader).
#[derive(Debug, Args)]
pub(crate) struct TransferLeaderArgs {
    /// The name or the id of the new leader. By default, the voter with the most recent log.
    #[arg(long, value_name = "MEMBER")]
    pub(crate) to: Option<MemberRef>,
}

/// Kubernetes leaves `$(NAME)` in an argument if the variable is not set, as before the first deployment.
fn parse_count(text: &str) -> Result<usize, ParseIntError> {
    if text.starts_with("$(") && text.ends_with(')') {
        return Ok(0);
    }
    text.parse()
}

// === impl AddArgs ===

impl AddArgs {
    /// The target role of the member.
    pub(crate) fn target_role(&self) -> TargetRole {
        if self.learner {
            TargetRole::Learner
        } else {
            TargetRole::Voter
        }
    }
}

// === impl KeepArgs ===

impl KeepArgs {
    /// The addresses, each once. Never empty.
    pub(crate) fn addresses(&self) -> Result<Vec<MemberAddress>, Failure> {
        let mut addresses = Vec::new();
        for text in self.addresses.iter().filter(|text| !text.trim().is_empty()) {
            let parsed = MemberAddress::peer_from_input(text.trim());
            let address = parsed.map_err(|problem| Failure::invalid_flag("<ADDR>", &problem))?;
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
        if addresses.is_empty() {
            return Err(Failure::Usage("<ADDR>: list at least one peer address".to_owned()));
        }
        Ok(addresses)
    }
}

// === impl CatchUpArgs ===

impl CatchUpArgs {
    /// The timeout, if waiting is requested.
    pub(crate) fn timeout(&self) -> Option<Duration> {
        self.wait.then_some(self.wait_timeout)
    }
}
