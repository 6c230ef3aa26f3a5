//! The health of each member according to the reports of all members, for the leader's decisions about spares.

use std::{collections::BTreeMap, time::Duration};

use quorate_model::MemberId;
use tokio::time::timeout;

use crate::Monitoring;
use crate::health::{LinkState, SLOW_SYNC, Topology};

/// The health of a member.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum MemberHealth {
    /// Its links and its disk are good enough for a voter.
    Healthy,
    /// It has good links to the leader and to a majority, and a lossy link to another voter.
    LossyLink,
    /// It has no good link to the leader or to a majority, or reaches fewer voters than the leader.
    FaultyLink,
    /// Its syncs are slow.
    SlowDisk,
    /// Its current sync does not end.
    HangingDisk,
    /// It is short of disk space.
    FullDisk,
    /// It lacks committed entries, and acknowledges none.
    Stalled,
    /// No member has passed on a recent report of it.
    #[default]
    Unknown,
    /// A majority of the voters fails to reach it. It may still send reports.
    Down,
}

impl Monitoring<'_> {
    /// Whether the entries that this member has appended so far become durable in time.
    pub async fn flushes_log_within(self, time_left: Duration) -> bool {
        matches!(timeout(time_left, self.consensus.log.flush()).await, Ok(Ok(())))
    }

    /// Returns the health of all members, for the leader. A report is recent for `silence_max`.
    pub fn member_health(self, silence_max: Duration) -> BTreeMap<MemberId, MemberHealth> {
        let mut topology = self.topology();
        let waits = self.consensus.health.replication_waits();
        topology.reports.retain(|_, report| report.age <= silence_max);
        let members = self.consensus.status().members.into_iter().map(|member| {
            let is_stalled = waits.get(&member.id).is_some_and(|wait| *wait > silence_max);
            let health = health_of(&topology, self.consensus.identity.member_id, member.id);
            let is_usable = matches!(health, MemberHealth::Healthy | MemberHealth::LossyLink);
            if is_usable && is_stalled {
                (member.id, MemberHealth::Stalled)
            } else {
                (member.id, health)
            }
        });
        members.collect()
    }
}

fn health_of(topology: &Topology, leader: MemberId, member: MemberId) -> MemberHealth {
    let fails = |voter| topology.outgoing(voter, member) == LinkState::Down;
    if topology.voters.is_majority(fails) {
        return MemberHealth::Down;
    }
    let Some(report) = topology.reports.get(&member) else {
        return MemberHealth::Unknown;
    };
    let own = topology.fitness(member);
    let leading = topology.fitness(leader);
    let worst_link = own.quorum_link.max(topology.link(leader, member));
    // If all disks are slow, a similar disk is still better than a silent voter.
    let slow_from = SLOW_SYNC.max(2 * leading.quorum_sync.unwrap_or_default());
    if report.disk_hang().is_some() {
        MemberHealth::HangingDisk
    } else if own.is_short_of_space {
        MemberHealth::FullDisk
    } else if worst_link > LinkState::Unsteady || own.voters_reached < leading.voters_reached {
        MemberHealth::FaultyLink
    } else if own.sync >= slow_from {
        MemberHealth::SlowDisk
    } else if own.steady_voters < leading.steady_voters {
        MemberHealth::LossyLink
    } else {
        MemberHealth::Healthy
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
    fn member_is_down_if_a_majority_agrees_even_if_reports_arrive() {
        let third = |topology: &Topology| health_of(topology, id(1), id(3));
        assert_eq!(
            third(&with_links(LinkState::Down, &[(1, 3), (4, 3)])),
            MemberHealth::Unknown
        );
        let mut topology = with_links(LinkState::Down, &[(1, 3), (2, 3)]);
        assert_eq!(third(&topology), MemberHealth::Down);
        topology.reports.insert(id(3), Report::default());
        assert_eq!(third(&topology), MemberHealth::Down);
    }

    #[test]
    fn faulty_link_or_disk_makes_a_spare_sick() {
        let spare = |topology: &Topology| health_of(topology, id(1), id(4));
        assert_eq!(
            spare(&with_links(LinkState::Lossy, &[(4, 1)])),
            MemberHealth::FaultyLink
        );
        assert_eq!(spare(&with_links(LinkState::Down, &[(2, 4)])), MemberHealth::FaultyLink);
        let mut topology = with_links(LinkState::Down, &[(1, 3), (2, 3), (4, 3)]);
        assert_eq!(spare(&topology), MemberHealth::Healthy);
        topology.reports.get_mut(&id(4)).unwrap().last_sync = SLOW_SYNC;
        assert_eq!(spare(&topology), MemberHealth::SlowDisk);
        topology.reports.get_mut(&id(4)).unwrap().disk_wait = 9 * SLOW_SYNC;
        assert_eq!(spare(&topology), MemberHealth::HangingDisk);
        assert_eq!(spare(&with_links(LinkState::Lossy, &[(4, 3)])), MemberHealth::LossyLink);
    }
}
