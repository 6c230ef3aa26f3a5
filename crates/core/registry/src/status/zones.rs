//! Whether the cluster survives the loss of each zone, and warnings of the changes that end that or leave spares idle.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_consensus::{
    Consensus, Member, MemberRequest, MemberRole, Problem, Role, TargetRole, VoterSets, runtime::sleep_to_tick,
};
use quorate_model::{MemberId, ZoneName};

use crate::{Error, NodeStatus, TaskPolicy, Tasks, Verdict, deadline::Deadline, registry::Shared};

/// The interval at which the zones of the voters are compared for the log.
const LOG_INTERVAL: Duration = Duration::from_millis(250);

/// The zone of each voter.
type Voters = BTreeMap<MemberId, Option<ZoneName>>;

/// See `Monitoring::healthy_links`.
type Links = BTreeMap<MemberId, Vec<MemberId>>;

/// Whether the cluster survives the loss of a zone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ZoneSurvival {
    /// The zone.
    pub zone: ZoneName,
    /// The number of its voters.
    pub voters: usize,
    /// Whether the healthy voters of the other zones are a quorum; absent if that is unknown.
    pub survives: Option<bool>,
}

// === impl Shared ===

impl Shared {
    pub(crate) fn zone_survival(&self, status: &NodeStatus, problems: &[Problem]) -> Vec<ZoneSurvival> {
        if !has_zones(&status.members) {
            return Vec::new();
        }
        let voters = voters_of(&status.members);
        let sets = self.consensus.voter_sets();
        let links = self.consensus.monitoring().healthy_links();
        // A member that is cut off knows nothing about the health of the others.
        let is_informed = status.ready && Verdict::of(problems) != Verdict::Unavailable;
        let zones = zones_of(&voters).into_iter().map(|zone| ZoneSurvival {
            zone: zone.clone(),
            voters: voters.values().flatten().filter(|other| *other == zone).count(),
            survives: survives(zone, &voters, &sets, Some(&links)).filter(|_| is_informed),
        });
        zones.collect()
    }

    /// The warnings that apply if `request` succeeds. Computed in advance, because it may remove this member.
    pub(crate) async fn change_warnings(
        &self,
        request: &MemberRequest,
        deadline: &Deadline,
    ) -> Result<Vec<String>, Error> {
        let known = self.consensus.status().members;
        if !has_zones(&known) && !known.iter().any(is_spare) && !matches!(request, MemberRequest::MakeSpare(_)) {
            return Ok(Vec::new());
        }
        // This member may not have received the previous change yet.
        let members = self.membership.list(deadline).await?.members;
        // An added node has not started, so its health is unknown.
        let links = (!matches!(request, MemberRequest::Add(_))).then(|| self.consensus.monitoring().healthy_links());
        let mut all = warnings(&voters_of(&members), &voters_after(&members, request), links.as_ref());
        all.extend(spare_warning(&members, request));
        Ok(all)
    }
}

/// Logs the warnings on the leader, also for changes without a request: joins, replacements and new zones.
pub(crate) fn start(consensus: Consensus, tasks: &Tasks) {
    tasks.spawn("zones", TaskPolicy::Essential, log_warnings(consensus));
}

async fn log_warnings(consensus: Consensus) {
    let mut before = Voters::new();
    loop {
        let status = consensus.status();
        let after = voters_of(&status.members);
        if after != before && !consensus.membership().is_joint() {
            if status.role == Role::Leader {
                for warning in warnings(&before, &after, Some(&consensus.monitoring().healthy_links())) {
                    tracing::warn!(warning, "the voters or their zones have changed");
                }
            }
            before = after;
        }
        sleep_to_tick(LOG_INTERVAL).await;
    }
}

fn has_zones(members: &[Member]) -> bool {
    members.iter().any(|member| member.info.zone.is_some())
}

fn is_spare(member: &Member) -> bool {
    member.info.target_role == TargetRole::Spare
}

/// Warns if `request` leaves an even number of voters where the operator may rely on a spare. An exchange can have
/// changed the roles since the operator has looked at them.
fn spare_warning(members: &[Member], request: &MemberRequest) -> Option<String> {
    let before = voters_of(members);
    let after = voters_after(members, request);
    let count = after.len();
    if count % 2 == 1 {
        return None;
    }
    if let MemberRequest::Replace { old, new } = request
        && before.contains_key(new)
        && members.iter().any(|member| member.id == *old && is_spare(member))
    {
        return Some(format!(
            "member {old} was a spare, so {count} voters remain: to get a spare again, run \
             `quorate member demote {new} --spare`"
        ));
    }
    let has_spare = members.iter().any(is_spare) || matches!(request, MemberRequest::MakeSpare(_));
    (has_spare && count < before.len()).then(|| {
        format!(
            "only {count} voters remain, and no spare fills the vacancy by itself: add a member, or run \
             `quorate member promote` for a running spare"
        )
    })
}

fn zones_of(voters: &Voters) -> BTreeSet<&ZoneName> {
    voters.values().flatten().collect()
}

fn voters_of(members: &[Member]) -> Voters {
    let voters = members.iter().filter(|member| member.role == MemberRole::Voter);
    voters.map(|member| (member.id, member.info.zone.clone())).collect()
}

fn voters_after(members: &[Member], request: &MemberRequest) -> Voters {
    let mut voters = voters_of(members);
    let added = match request {
        MemberRequest::Remove(id) | MemberRequest::Demote(id) | MemberRequest::MakeSpare(id) => {
            voters.remove(id);
            None
        }
        MemberRequest::Replace { old, new } => voters.remove(old).map(|_| *new),
        MemberRequest::Promote(id) => Some(*id),
        MemberRequest::Add(info) if info.target_role == TargetRole::Voter => {
            // Any unused id stands for the new member.
            members
                .last()
                .and_then(|last| MemberId::try_from(last.id.get() + 1).ok())
        }
        MemberRequest::Add(_)
        | MemberRequest::TransferLeader(_)
        | MemberRequest::FinishUpgrade
        | MemberRequest::Update { .. } => None,
    };
    if let Some(id) = added {
        let member = members.iter().find(|member| member.id == id);
        voters.insert(id, member.and_then(|member| member.info.zone.clone()));
    }
    voters
}

/// Whether a voter outside `zone` could lead without it; absent if that depends on where the voters without a zone are.
/// Without `links`, all voters count as healthy.
fn survives(zone: &ZoneName, voters: &Voters, sets: &VoterSets, links: Option<&Links>) -> Option<bool> {
    let is_linked = |from: MemberId, to: MemberId| {
        links.is_none_or(|links| links.get(&from).is_some_and(|linked| linked.contains(&to)))
    };
    let [at_worst, at_best] = [false, true].map(|unknown_remains| {
        let remains = |id: MemberId| {
            let own = voters.get(&id).and_then(Option::as_ref);
            own.map_or(unknown_remains, |own| own != zone)
        };
        let could_lead = |leader| remains(leader) && sets.is_majority(|id| remains(id) && is_linked(leader, id));
        voters.keys().copied().any(could_lead)
    });
    (at_worst == at_best).then_some(at_worst)
}

/// A warning for each zone whose survival the change ends: at once, or for the time when all voters are healthy.
fn warnings(before: &Voters, after: &Voters, links: Option<&Links>) -> Vec<String> {
    // While a cluster forms, or gets its zones, there is no survival to end.
    if before.len() < 2 || zones_of(before).is_empty() {
        return Vec::new();
    }
    let warning = |zone: &ZoneName, links: Option<&Links>| {
        let [earlier, later] = [before, after].map(|voters| {
            let sets = VoterSets::new(0, vec![voters.keys().copied().collect()]);
            survives(zone, voters, &sets, links)
        });
        match (earlier, later) {
            (Some(true) | None, Some(false)) => Some(format!(
                "the cluster no longer survives the loss of zone {zone}: the other zones need a healthy majority of the voters"
            )),
            (Some(true), None) => Some(format!(
                "the cluster may no longer survive the loss of zone {zone}: that depends on voters whose zone is unknown"
            )),
            _ => None,
        }
    };
    let zones = zones_of(after).into_iter();
    zones
        .filter_map(|zone| warning(zone, links).or_else(|| warning(zone, None)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(number: u64) -> MemberId {
        number.try_into().unwrap()
    }

    /// A letter for the zone of each voter, or `?`.
    fn voters(zones: &str) -> Voters {
        let zones = zones.chars().map(|zone| zone.to_string().parse().ok());
        (1..).map(id).zip(zones).collect()
    }

    fn healthy(numbers: &[u64]) -> Links {
        let ids: Vec<MemberId> = numbers.iter().copied().map(id).collect();
        ids.iter().map(|id| (*id, ids.clone())).collect()
    }

    fn survives_a(zones: &str, links: Option<&Links>) -> Option<bool> {
        let voters = voters(zones);
        let sets = VoterSets::new(0, vec![voters.keys().copied().collect()]);
        survives(&"a".parse().unwrap(), &voters, &sets, links)
    }

    #[test]
    fn survival_is_unknown_only_if_it_depends_on_voters_without_a_zone() {
        let results = ["abc", "aabbc", "abbc?", "aab", "aabc", "aa?", "ab?"].map(|zones| survives_a(zones, None));
        let (yes, no) = (Some(true), Some(false));
        assert_eq!(results, [yes, yes, yes, no, no, no, None]);
    }

    #[test]
    fn survival_needs_healthy_and_connected_voters() {
        assert_eq!(survives_a("abc", Some(&healthy(&[2, 3]))), Some(true));
        assert_eq!(survives_a("abc", Some(&healthy(&[1, 2]))), Some(false));
        let mut cut = healthy(&[1, 2]);
        cut.extend(healthy(&[1, 3]));
        assert_eq!(survives_a("abc", Some(&cut)), Some(false));
    }

    #[test]
    fn changes_that_leave_an_even_number_of_voters_warn_if_there_is_a_spare() {
        // Member 1 does not vote.
        let warned = |first: TargetRole, voters: u64, request: MemberRequest| {
            let member = |number: u64| Member {
                id: id(number),
                info: quorate_consensus::MemberInfo {
                    name: None,
                    zone: None,
                    peer_address: "127.0.0.1:7400".parse().unwrap(),
                    client_address: "127.0.0.1:7300".parse().unwrap(),
                    target_role: TargetRole::Voter,
                },
                role: MemberRole::Voter,
                matched: None,
                last_heard: None,
                free_disk_bytes: None,
            };
            let mut members: Vec<Member> = (1..=voters + 1).map(member).collect();
            members[0].role = MemberRole::Learner;
            members[0].info.target_role = first;
            spare_warning(&members, &request).unwrap_or_default()
        };
        let (spare, replace) = (TargetRole::Spare, |old, new| MemberRequest::Replace { old, new });
        assert!(warned(spare, 3, MemberRequest::Remove(id(2))).contains("only 2 voters remain"));
        assert!(warned(spare, 3, replace(id(2), id(3))).contains("only 2 voters remain"));
        assert!(warned(spare, 4, replace(id(1), id(5))).contains("demote 5 --spare"));
        assert_eq!(warned(spare, 3, replace(id(2), id(1))), "");
        assert_eq!(warned(spare, 4, MemberRequest::MakeSpare(id(2))), "");
        assert_eq!(warned(TargetRole::Learner, 3, MemberRequest::Remove(id(2))), "");
    }

    #[test]
    fn only_changes_that_end_a_survival_warn() {
        let warned =
            |before, after, links: &[u64]| warnings(&voters(before), &voters(after), Some(&healthy(links))).join("\n");
        let all = [1, 2, 3, 4];
        for (before, after) in [("a", "ab"), ("ab", "abc"), ("aab", "aaba"), ("???", "a??")] {
            assert_eq!(warned(before, after, &all), "", "{before} to {after}");
        }
        assert!(warned("abc", "abca", &all).contains("no longer survives the loss of zone a"));
        assert!(warned("abc", "ab?", &all).contains("may no longer survive the loss of zone a"));
        // The dead voter could have returned.
        assert!(warned("abc", "ab", &[1, 2]).contains("no longer survives the loss of zone b"));
        assert!(warned("abcde", "abcd", &[2, 3, 4, 5]).contains("no longer survives the loss of zone b"));
    }
}
