//! The health of each member according to the reports of all members, for the leader's decisions about spares.

use std::{collections::BTreeMap, time::Duration};

use quorate_model::MemberId;

use super::Consensus;
use crate::health::{LinkState, SLOW_SYNC, Topology};

/// The health of a member.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum MemberHealth {
    /// Its links and its disk are good enough for a voter.
    Healthy,
    /// It runs, with a faulty link, a slow or full disk, or stalled replication.
    Sick,
    /// No member has passed on a recent report of it.
    #[default]
    Unknown,
    /// There is no recent report, and a majority of the voters fails to reach it.
    Down,
}

impl Consensus {
    /// Returns the health of all members, for the leader. A report is recent for `silence_max`.
    pub fn member_health(&self, silence_max: Duration) -> BTreeMap<MemberId, MemberHealth> {
        let (mut topology, waits) = (self.topology(), self.health.replication_waits());
        topology.reports.retain(|_, report| report.age <= silence_max);
        let members = self.status().members.into_iter().map(|member| {
            let is_stalled = waits.get(&member.id).is_some_and(|wait| *wait > silence_max);
            let can_store = !is_stalled && !self.disk_reports.is_short(member.id);
            (
                member.id,
                health_of(&topology, self.identity.member_id, member.id, can_store),
            )
        });
        members.collect()
    }
}

fn health_of(topology: &Topology, leader: MemberId, member: MemberId, can_store: bool) -> MemberHealth {
    if !topology.reports.contains_key(&member) {
        let fails = |voter| topology.outgoing(voter, member) == LinkState::Down;
        return if topology.voters.is_majority(fails) {
            MemberHealth::Down
        } else {
            MemberHealth::Unknown
        };
    }
    let (own, leading) = (topology.fitness(member), topology.fitness(leader));
    let worst_link = own.quorum_link.max(topology.link(leader, member));
    let has_good_links = worst_link <= LinkState::Unsteady && own.voters_reached >= leading.voters_reached;
    // If all disks are slow, a similar disk is still better than a silent voter.
    let has_good_disk = can_store && own.sync < SLOW_SYNC.max(2 * leading.quorum_sync.unwrap_or_default());
    if has_good_links && has_good_disk {
        MemberHealth::Healthy
    } else {
        MemberHealth::Sick
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{health::Report, voter_sets::VoterSets};

    fn id(id: u64) -> MemberId {
        id.try_into().unwrap()
    }

    /// Voters 1 to 3 and learner 4. Member 3 has no report.
    fn with_links(state: LinkState, links: &[(u64, u64)]) -> Topology {
        let mut topology = Topology {
            voters: VoterSets::new(1, vec![[1, 2, 3].map(id).into()]),
            reports: [1, 2, 4].map(|number| (id(number), Report::default())).into(),
        };
        for (from, to) in links {
            let report = topology.reports.get_mut(&id(*from)).unwrap();
            report.links.insert(id(*to), state);
        }
        topology
    }

    #[test]
    fn member_is_down_only_if_a_majority_agrees_and_no_report_arrives() {
        let third = |topology: &Topology| health_of(topology, id(1), id(3), true);
        assert_eq!(
            third(&with_links(LinkState::Down, &[(1, 3), (4, 3)])),
            MemberHealth::Unknown
        );
        let mut topology = with_links(LinkState::Down, &[(1, 3), (2, 3)]);
        assert_eq!(third(&topology), MemberHealth::Down);
        topology.reports.insert(id(3), Report::default());
        assert_eq!(third(&topology), MemberHealth::Sick);
    }

    #[test]
    fn faulty_link_or_disk_makes_a_spare_sick() {
        let spare = |topology: &Topology| health_of(topology, id(1), id(4), true);
        assert_eq!(spare(&with_links(LinkState::Lossy, &[(4, 1)])), MemberHealth::Sick);
        assert_eq!(spare(&with_links(LinkState::Down, &[(2, 4)])), MemberHealth::Sick);
        let mut topology = with_links(LinkState::Down, &[(1, 3), (2, 3), (4, 3)]);
        assert_eq!(spare(&topology), MemberHealth::Healthy);
        assert_eq!(health_of(&topology, id(1), id(4), false), MemberHealth::Sick);
        topology.reports.get_mut(&id(4)).unwrap().last_sync = SLOW_SYNC;
        assert_eq!(spare(&topology), MemberHealth::Sick);
    }
}
