//! Packets between members that are lost.

use quorate_tests::{Load, ensure, eventually};
use rand::{RngExt as _, rngs::SmallRng};

use super::{EFFECT_TIMEOUT, WRITES_MIN, WRITES_TIMEOUT, hold_fault, pick_member, random_duration};
use crate::guarantees::faults::{
    kind::{MemberRole, PacketLoss},
    testbed::Testbed,
};

/// How many of a hundred packets are lost.
const LOSS_PERCENT: u64 = 30;

/// Drops packets for a while. Unless they are random ones, a majority is left, which must continue.
pub(super) async fn drop_packets(testbed: &Testbed, load: &Load, loss: PacketLoss, rng: &mut SmallRng) -> String {
    let network = testbed.network();
    let numbers = testbed.leader_first().await;
    let held = random_duration(rng, 1_000, 4_000);
    let (leader, followers) = (numbers[0], &numbers[1..]);
    match loss {
        PacketLoss::Random => {
            for number in &numbers {
                network.lose(*number, &others(&numbers, *number), LOSS_PERCENT);
            }
        }
        PacketLoss::Partition(role) => {
            let alone = match role {
                MemberRole::Leader => leader,
                MemberRole::Follower => pick_member(MemberRole::Follower, testbed, rng).await,
            };
            network.deafen(alone, &others(&numbers, alone));
            network.mute(alone, &others(&numbers, alone));
        }
        PacketLoss::ToLeader => network.deafen(leader, followers),
        PacketLoss::FromLeader => network.mute(leader, followers),
        PacketLoss::Partial => {
            let other = followers[rng.random_range(0..followers.len())];
            network.deafen(leader, &[other]);
            network.mute(leader, &[other]);
        }
    }
    let dropped = || numbers.iter().map(|number| network.dropped(*number)).sum::<u64>();
    let seen = eventually(EFFECT_TIMEOUT, "packets are lost", async || {
        ensure(dropped() > 0, "no packet is lost yet")
    });
    match loss {
        PacketLoss::Random => {
            tokio::join!(seen, hold_fault(held));
        }
        PacketLoss::Partition(_) | PacketLoss::ToLeader | PacketLoss::FromLeader | PacketLoss::Partial => {
            tokio::join!(
                seen,
                hold_fault(held),
                load.wait_for_acknowledged(WRITES_MIN, WRITES_TIMEOUT)
            );
        }
    }
    let dropped = dropped();
    network.heal();
    format!("{dropped} packets were lost, with member {leader} leading")
}

fn others(numbers: &[u64], number: u64) -> Vec<u64> {
    numbers.iter().copied().filter(|other| *other != number).collect()
}
