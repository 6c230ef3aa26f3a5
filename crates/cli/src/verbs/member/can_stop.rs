//! `member can-stop`: whether the other voters are a healthy and current quorum.
//!
//! Readiness and heartbeats outlast a crash by seconds, so a voter counts only if it passes new tests: a linearizable
//! read, a sync of its disk, and a long message on a new connection to each peer.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_client::{Builder, Error, Header, Member, MemberList, TargetRole};
use quorate_model::{Consistency, LogIndex, MemberId, MemberRef, Term};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use super::{Context, POLL_INTERVAL, find_name};
use crate::{
    args::CanStopArgs,
    failure::Failure,
    output::{CanStopView, ProgressLine, count_text, member_label, set_member_names},
};

/// The timeout of the read. A voter that is down delays the command by this time.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// The timeout of the other requests to a voter, whose self-test takes up to 8 seconds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The kinds of problems with which a voter may pass the tests, and still fail to store entries.
const FAULTS: [&str; 3] = ["commit-stalled", "slow-disk", "not-ready"];

/// A term, and its leader as far as a member knows.
type KnownLeader = (Term, Option<MemberId>);

/// The results of the tests of a voter.
#[derive(Debug)]
struct Probe {
    leader: KnownLeader,
    is_ready: bool,
    has_renewals: bool,
    applied_index: LogIndex,
    /// The log index of the latest change of the members.
    members_index: LogIndex,
    /// The messages of the [`FAULTS`] that it reports, by the sick member.
    faults: BTreeMap<MemberId, String>,
    disk_problem: Option<String>,
    /// For each peer that it has tested, why the link has not passed.
    link_problems: BTreeMap<MemberId, Option<String>>,
}

/// The result of one check.
struct Decision {
    stopping: BTreeSet<MemberId>,
    /// The reasons against stopping these members.
    reasons: Vec<String>,
}

/// The input of the decision.
#[derive(Debug)]
struct Evidence {
    leader: KnownLeader,
    /// The leader's list before the tests.
    before: MemberList,
    /// The leader's list after the tests.
    after: MemberList,
    /// An entry for each voter that keeps running.
    probes: BTreeMap<MemberId, Result<Probe, String>>,
}

pub(super) async fn run(context: &Context, args: &CanStopArgs) -> Result<(), Failure> {
    let began = Instant::now();
    let mut progress = None;
    let result = loop {
        let result = Box::pin(check(context, args)).await;
        let obstacle = match &result {
            Ok(Decision { reasons, .. }) if !reasons.is_empty() => reasons.join("; "),
            Err(Failure::Unavailable(problem)) => problem.clone(),
            Ok(_) | Err(_) => break result,
        };
        if !args.wait || began.elapsed() >= args.wait_timeout {
            break result;
        }
        progress.get_or_insert_with(ProgressLine::start).update(&obstacle);
        sleep(POLL_INTERVAL).await;
    };
    if let Some(progress) = progress {
        progress.finish(&format!("waited for {} s", began.elapsed().as_secs()));
    }
    let decision = result?;
    context.print(&CanStopView::new(&decision.stopping, &decision.reasons))?;
    if !decision.reasons.is_empty() {
        return Err(Failure::Failed(decision.reasons.join("; ")));
    }
    Ok(())
}

async fn check(context: &Context, args: &CanStopArgs) -> Result<Decision, Failure> {
    let failure = |error: Error| context.failure(&error);
    let before = context.client.list_members().await.map_err(failure)?;
    set_member_names(before.value.names.clone());
    let members = &before.value.members;
    if members.iter().all(|member| member.matched_index.is_none()) {
        let problem = "the state of the members is hidden: use a token with `cluster-read`";
        return Err(Failure::Failed(problem.to_owned()));
    }
    let stopping = select(&before.value, args)?;
    let mut pending = JoinSet::new();
    let mut probes = BTreeMap::new();
    for voter in members.iter().filter(|it| it.voter && !stopping.contains(&it.id)) {
        let details = before.value.details.get(&voter.id);
        if args.zone.is_empty() || details.is_some_and(|details| details.zone.is_some()) {
            let builder = context.builder.clone().cluster_id(before.header.cluster_id);
            let id = voter.id;
            let probing = Box::pin(probe(builder, voter.clone()));
            pending.spawn(async move { (id, probing.await) });
        } else {
            probes.insert(voter.id, Err("has no zone, so it may stop too".to_owned()));
        }
    }
    // The voters get this time to store the entries that were in flight.
    sleep(POLL_INTERVAL).await;
    probes.extend(pending.join_all().await);
    let after = context.client.list_members().await.map_err(failure)?.value;
    let evidence = Evidence {
        leader: known_leader(&before.header),
        before: before.value,
        after,
        probes,
    };
    Ok(Decision {
        reasons: evidence.reasons(&stopping),
        stopping,
    })
}

fn select(report: &MemberList, args: &CanStopArgs) -> Result<BTreeSet<MemberId>, Failure> {
    let mut selected = BTreeSet::new();
    for member in &args.members {
        selected.insert(match member {
            MemberRef::Name(name) => find_name(&report.names, name)?,
            MemberRef::Id(id) if report.details.contains_key(id) => *id,
            MemberRef::Id(id) => return Err(Failure::NotFound(format!("member {id} not found"))),
        });
    }
    for zone in &args.zone {
        let in_zone = report.details.iter().filter(|(_, it)| it.zone.as_ref() == Some(zone));
        let ids: Vec<MemberId> = in_zone.map(|(id, _)| *id).collect();
        if ids.is_empty() {
            return Err(Failure::NotFound(format!(
                "no member has the zone {zone}: see `quorate member list`"
            )));
        }
        selected.extend(ids);
    }
    Ok(selected)
}

/// Tests a voter. The error continues a sentence about it.
async fn probe(builder: Builder, voter: Member) -> Result<Probe, String> {
    let address = voter.client_address;
    let builder = builder.endpoints([address.clone()]).discover(false);
    let untested = |error: Error| format!("cannot be tested at {address}: {error}");
    let reader = builder.clone().deadline(READ_TIMEOUT).build().map_err(untested)?;
    let client = builder.deadline(REQUEST_TIMEOUT).build().map_err(untested)?;
    // Every token may list guards.
    let read = reader.with_consistency(Consistency::Linearizable).list_guards().await;
    let read = read.map_err(|error| format!("does not respond to a linearizable read: {error}"))?;
    let tested = client.self_test().await.map_err(untested)?;
    let report = client.status().await.map_err(untested)?;
    if [read.header.member_id, tested.header.member_id, report.header.member_id] != [voter.id; 3] {
        return Err(format!("cannot be tested at {address}: another member responds there"));
    }
    let faults = report
        .value
        .problems
        .iter()
        .filter(|it| FAULTS.contains(&it.kind.as_str()));
    let status = &report.value;
    Ok(Probe {
        leader: known_leader(&report.header),
        is_ready: status.ready,
        has_renewals: status.leases.complete,
        applied_index: status.applied_index,
        members_index: report.header.members_index,
        faults: faults.filter_map(|it| Some((it.member?, it.message.clone()))).collect(),
        disk_problem: tested.value.disk_problem,
        link_problems: tested.value.link_problems,
    })
}

fn known_leader(header: &Header) -> KnownLeader {
    (header.term, header.leader.as_ref().map(|leader| leader.id))
}

// === impl Evidence ===

impl Evidence {
    /// The reasons against stopping the members; empty if they can stop.
    fn reasons(&self, stopping: &BTreeSet<MemberId>) -> Vec<String> {
        if self.are_members_changing() {
            return vec!["a change of the members is in progress".to_owned()];
        }
        let mut healthy = Vec::new();
        let mut reasons = Vec::new();
        for (id, probe) in &self.probes {
            match probe
                .as_ref()
                .map_err(String::clone)
                .and_then(|it| self.check_voter(*id, it))
            {
                Ok(()) => healthy.push(*id),
                Err(reason) => reasons.push(format!("member {} {reason}", member_label(id.get()))),
            }
        }
        // A learner may get its vote just before it stops.
        let counts = |it: &&Member| it.voter || (it.calling == TargetRole::Voter && stopping.contains(&it.id));
        let needed = self.after.members.iter().filter(counts).count() / 2 + 1;
        if self.has_connected(&healthy, needed) {
            return Vec::new();
        }
        if healthy.len() < needed {
            let remaining = count_text(healthy.len() as u64, "healthy voter");
            reasons.push(format!("{remaining} would remain, and a quorum needs {needed}"));
        }
        for from in &healthy {
            for to in healthy.iter().filter(|to| *to != from) {
                if let Some(problem) = self.link_problem(*from, *to) {
                    let from = member_label(from.get());
                    let to = member_label(to.get());
                    reasons.push(format!("member {from} has no good link to member {to}: {problem}"));
                }
            }
        }
        reasons
    }

    fn are_members_changing(&self) -> bool {
        let before = &self.before;
        let votes = |list: &MemberList| list.members.iter().map(|it| (it.id, it.voter)).collect::<Vec<_>>();
        // The entry that ends a joint configuration takes effect before it is committed.
        let is_unsettled = self
            .completed_probes()
            .any(|probe| probe.members_index > probe.applied_index.min(before.last_log_index));
        before.changing || self.after.changing || is_unsettled || votes(before) != votes(&self.after)
    }

    fn check_voter(&self, id: MemberId, probe: &Probe) -> Result<(), String> {
        let listed = self.after.members.iter().find(|member| member.id == id);
        let stored = listed.and_then(|member| member.matched_index).unwrap_or(LogIndex::ZERO);
        let required = self.before.last_log_index;
        if probe.leader != self.leader {
            Err("does not follow the leader that has listed the members".to_owned())
        } else if !probe.is_ready {
            Err("is not ready".to_owned())
        } else if stored < required {
            Err(format!("lags behind: it has stored log index {stored} of {required}"))
        } else if !probe.has_renewals {
            Err("has not received the renewals of leases since its start".to_owned())
        } else if let Some(problem) = &probe.disk_problem {
            Err(format!("fails the test of its disk: {problem}"))
        } else {
            let fault = self.completed_probes().find_map(|probe| probe.faults.get(&id));
            fault.map_or(Ok(()), |fault| Err(format!("is sick: {fault}")))
        }
    }

    /// Whether `count` of `voters` all reach each other. There are at most seven voters.
    fn has_connected(&self, voters: &[MemberId], count: usize) -> bool {
        let Some((first, others)) = voters.split_first().filter(|_| count > 0) else {
            return count == 0;
        };
        let mut linked = others.to_vec();
        let reaches = |from, to| self.link_problem(from, to).is_none();
        linked.retain(|other| reaches(*first, *other) && reaches(*other, *first));
        self.has_connected(&linked, count - 1) || self.has_connected(others, count)
    }

    fn link_problem(&self, from: MemberId, to: MemberId) -> Option<&str> {
        let probe = self.probes.get(&from).and_then(|probe| probe.as_ref().ok());
        let tested = probe.and_then(|probe| probe.link_problems.get(&to));
        tested.map_or(Some("the link was not tested"), Option::as_deref)
    }

    fn completed_probes(&self) -> impl Iterator<Item = &Probe> {
        self.probes.values().flatten()
    }
}

#[cfg(test)]
mod tests;
