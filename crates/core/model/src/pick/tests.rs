//! Tests of the policies: shares by a chi-square test, moved keys exactly, and candidates with weight 0.

use std::{cmp::Ordering, collections::BTreeMap};

use proptest::{
    collection::{btree_map, vec},
    option,
    prelude::*,
    test_runner::{Config, RngSeed},
};

use super::*;

const PICKS: u32 = 100_000;

/// A candidate with owned names.
#[derive(Debug, Clone)]
struct Owned {
    id: InstanceId,
    weight: Weight,
    zone: Option<ZoneName>,
    region: Option<RegionName>,
    load: Option<Load>,
}

fn owned(number: usize, weight: u16, zone: &str, region: &str) -> Owned {
    Owned {
        id: format!("i{number:05}").parse().unwrap(),
        weight: Weight::new(weight),
        zone: zone.parse().ok(),
        region: region.parse().ok(),
        load: None,
    }
}

/// Candidates with these weights, in the order of their ids.
fn with_weights(weights: &[u16]) -> Vec<Owned> {
    let numbered = weights.iter().enumerate();
    numbered
        .map(|(number, weight)| owned(number, *weight, "", ""))
        .collect()
}

/// Candidates with these weights and loads, in the order of their ids.
fn with_loads(all: &[(u16, Option<u32>)]) -> Vec<Owned> {
    let weights: Vec<u16> = all.iter().map(|(weight, _)| *weight).collect();
    let mut instances = with_weights(&weights);
    for (one, (_, load)) in instances.iter_mut().zip(all) {
        one.load = load.map(|load| load.try_into().unwrap());
    }
    instances
}

fn choose(policy: &Policy, instances: &[Owned], draw: u64) -> Option<usize> {
    let candidates = instances.iter().map(|instance| Candidate {
        id: &instance.id,
        weight: instance.weight,
        zone: instance.zone.as_ref(),
        region: instance.region.as_ref(),
        load: instance.load,
    });
    pick(policy, candidates, draw)
}

fn key(text: &str) -> Policy {
    Policy::ConsistentHash(text.as_bytes().to_vec().try_into().unwrap())
}

fn zone_first(zone: &str, region: Option<&str>) -> Policy {
    Policy::ZoneFirst {
        zone: zone.parse().unwrap(),
        region: region.map(|region| region.parse().unwrap()),
    }
}

/// Random numbers from the seed of proptest, which `PROPTEST_RNG_SEED` sets. It is printed when a test fails.
struct Draws(u64);

impl Draws {
    fn new() -> Self {
        let seed = match Config::default().rng_seed {
            RngSeed::Fixed(seed) => seed,
            RngSeed::Random => 1,
        };
        println!("seed {seed}");
        Self(seed)
    }

    /// Uses splitmix64.
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut bits = self.0;
        bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        bits ^ (bits >> 31)
    }
}

/// How often each candidate was picked in [`PICKS`] picks.
fn tally(instances: &[Owned], mut policy: impl FnMut(u32) -> Policy) -> Vec<u32> {
    let mut draws = Draws::new();
    let mut chosen = vec![0; instances.len()];
    for number in 0..PICKS {
        chosen[choose(&policy(number), instances, draws.next()).unwrap()] += 1;
    }
    chosen
}

/// Fails unless the counts are proportional to `weights`. With correct picks, the statistic exceeds the bound about
/// once in 10^9 runs, by the approximation of Wilson and Hilferty with six standard deviations.
fn assert_shares(chosen: &[u32], weights: &[u16]) {
    let total: f64 = weights.iter().copied().map(f64::from).sum();
    let picks = f64::from(chosen.iter().sum::<u32>());
    let (mut statistic, mut classes) = (0.0, 0_u32);
    for (count, weight) in chosen.iter().zip(weights) {
        if *weight == 0 {
            assert_eq!(*count, 0, "a candidate with weight 0 was picked");
            continue;
        }
        let expected = picks * f64::from(*weight) / total;
        assert!(expected >= 5.0, "too few picks for the approximation");
        statistic += (f64::from(*count) - expected).powi(2) / expected;
        classes += 1;
    }
    let freedom = f64::from(classes - 1);
    let spread = 2.0 / (9.0 * freedom);
    let bound = freedom * (1.0 - spread + 6.0 * spread.sqrt()).powi(3);
    assert!(statistic <= bound, "chi-square {statistic} over {bound}: {chosen:?}");
}

#[test]
fn random_ignores_weights_above_0() {
    let weights = [1, 100, 7, 65_535, 100, 3, 100, 0, 9];
    let equal = weights.map(|weight| weight.min(1));
    assert_shares(&tally(&with_weights(&weights), |_| Policy::Random), &equal);
}

#[test]
fn weighted_share_is_proportional_to_the_weight() {
    for weights in [&[100, 100, 100][..], &[1, 2, 3, 4, 0, 90], &[1, 999]] {
        assert_shares(&tally(&with_weights(weights), |_| Policy::Weighted), weights);
    }
}

#[test]
fn consistent_hash_share_is_proportional_to_the_weight() {
    for weights in [&[100, 100, 100][..], &[1, 2, 3, 4, 0, 90], &[65_535, 655]] {
        let chosen = tally(&with_weights(weights), |number| key(&format!("session-{number}")));
        assert_shares(&chosen, weights);
    }
}

#[test]
fn zone_first_picks_by_weight_in_the_zone() {
    let instances = [
        owned(0, 10, "a", "eu"),
        owned(1, 30, "b", "eu"),
        owned(2, 20, "a", "eu"),
        owned(3, 70, "c", "us"),
    ];
    let chosen = tally(&instances, |_| zone_first("a", Some("eu")));
    assert_shares(&chosen, &[10, 0, 20, 0]);
}

#[test]
fn zone_first_falls_back_to_the_region_and_then_to_all() {
    let mut instances = vec![
        owned(0, 10, "a", "eu"),
        owned(1, 30, "b", "eu"),
        owned(2, 20, "c", "eu"),
        owned(3, 70, "d", "us"),
    ];
    // First no candidate is left in the zone, then none in the region.
    instances[0].weight = Weight::new(0);
    assert_shares(&tally(&instances, |_| zone_first("a", Some("eu"))), &[0, 30, 20, 0]);
    assert_shares(&tally(&instances, |_| zone_first("a", None)), &[0, 30, 20, 70]);
    assert_shares(&tally(&instances, |_| zone_first("a", Some("asia"))), &[0, 30, 20, 70]);
    instances[1].weight = Weight::new(0);
    instances[2].weight = Weight::new(0);
    assert_eq!(choose(&zone_first("a", Some("eu")), &instances, 0), Some(3));
}

#[test]
fn zone_first_ignores_candidates_without_a_region() {
    let instances = [owned(0, 1, "x", ""), owned(1, 1, "y", "eu")];
    for draw in [0, u64::MAX] {
        assert_eq!(choose(&zone_first("a", Some("eu")), &instances, draw), Some(1));
    }
}

#[test]
fn round_robin_takes_turns_and_skips_weight_0() {
    let instances = with_weights(&[5, 0, 1, 100]);
    let chosen: Vec<_> = (7..13)
        .map(|turn| choose(&Policy::RoundRobin, &instances, turn).unwrap())
        .collect();
    assert_eq!(chosen, [2, 3, 0, 2, 3, 0]);
}

#[test]
fn least_load_of_two_is_the_lower_relative_load() {
    for (instances, expected) in [
        (&[(100, Some(7)), (100, Some(3))][..], 1),
        // Twice the weight can take twice the load.
        (&[(100, Some(5)), (200, Some(9))], 1),
        (&[(100, Some(4)), (200, Some(9))], 0),
        // A candidate with weight 0 is never picked, and its load is ignored.
        (&[(0, Some(0)), (1, Some(10)), (1, Some(9))], 2),
        // A candidate without a reported load counts as the mean.
        (&[(1, Some(10)), (2, None), (0, Some(0))], 1),
        (&[(65_535, Some(1_000_000)), (65_534, Some(1_000_000))], 0),
    ] {
        for draw in [0, 1, u64::MAX / 2, u64::MAX] {
            assert_eq!(
                choose(&Policy::LeastLoad, &with_loads(instances), draw),
                Some(expected),
                "{instances:?}"
            );
        }
    }
}

#[test]
fn least_load_share_grows_with_the_load_of_others() {
    // Each instance wins against the instances with a higher load.
    let instances = with_loads(&[(9, Some(7)), (9, Some(1)), (9, Some(90)), (0, Some(0)), (9, Some(6))]);
    assert_shares(&tally(&instances, |_| Policy::LeastLoad), &[1, 3, 0, 0, 2]);
    // A candidate without a reported load counts with the mean.
    let unknown = with_loads(&[(1, Some(10)), (1, None), (1, Some(20))]);
    assert_shares(&tally(&unknown, |_| Policy::LeastLoad), &[2, 1, 0]);
}

#[test]
fn least_load_picks_by_weight_if_relative_loads_are_equal() {
    let instances = with_loads(&[(100, Some(5)), (300, Some(15)), (0, Some(0)), (20, Some(1))]);
    assert_shares(&tally(&instances, |_| Policy::LeastLoad), &[100, 300, 0, 20]);
    let idle = with_loads(&[(1, Some(0)), (999, Some(0))]);
    assert_shares(&tally(&idle, |_| Policy::LeastLoad), &[1, 999]);
}

#[test]
fn least_load_picks_by_weight_without_reported_loads() {
    let weights = [1, 2, 3, 4, 0, 90];
    assert_shares(&tally(&with_weights(&weights), |_| Policy::LeastLoad), &weights);
    let only_of_weight_0 = with_loads(&[(1, None), (3, None), (0, Some(5))]);
    assert_shares(&tally(&only_of_weight_0, |_| Policy::LeastLoad), &[1, 3, 0]);
}

#[test]
fn every_draw_picks_a_candidate_if_there_is_one() {
    let policies = [
        Policy::Random,
        Policy::RoundRobin,
        Policy::Weighted,
        key("k"),
        zone_first("a", Some("eu")),
        Policy::LeastLoad,
    ];
    for policy in policies {
        for draw in [0, 1, u64::MAX / 2, u64::MAX] {
            assert_eq!(choose(&policy, &[], draw), None);
            assert_eq!(choose(&policy, &with_weights(&[0, 0]), draw), None);
            assert_eq!(
                choose(&policy, &with_weights(&[0, 1, 0]), draw),
                Some(1),
                "{policy:?} {draw}"
            );
            assert!(choose(&policy, &with_weights(&vec![65_535; 10_000]), draw).is_some());
        }
    }
}

#[test]
fn consistent_hash_is_the_same_in_all_versions() {
    // Members and clients of different versions have to agree.
    let instances = with_weights(&[1, 2, 3, 4, 5, 6, 7, 8]);
    let chosen: Vec<_> = (0..12)
        .map(|number| choose(&key(&format!("key-{number}")), &instances, 0).unwrap())
        .collect();
    assert_eq!(chosen, [7, 2, 2, 3, 4, 5, 5, 6, 5, 1, 4, 6]);
}

#[test]
fn hash_key_over_1024_bytes_is_rejected() {
    for (len, fits) in [(0, false), (1, true), (1_024, true), (1_025, false)] {
        assert_eq!(HashKey::try_from(vec![7; len]).is_ok(), fits, "{len}");
    }
}

proptest! {
    /// At least one other candidate has no lower relative load than the picked one. Compares fractions of integers.
    #[test]
    fn least_load_never_picks_the_highest_load(
        all in vec((0..5_u16, option::of(0..8_u32)), 1..12),
        draw: u64,
    ) {
        let eligible: Vec<_> = all.iter().filter(|(weight, _)| *weight > 0).collect();
        let reported: Vec<u64> = eligible.iter().filter_map(|(_, load)| load.map(u64::from)).collect();
        let count = reported.len() as u64;
        // Load times the number of reported loads, and the weight.
        let share = |(weight, load): &(u16, Option<u32>)| {
            let times = load.map_or(reported.iter().sum(), |load| u64::from(load) * count);
            (times, u64::from(*weight))
        };
        let compare = |one: (u64, u64), other: (u64, u64)| (one.0 * other.1).cmp(&(other.0 * one.1));
        match choose(&Policy::LeastLoad, &with_loads(&all), draw) {
            None => prop_assert!(eligible.is_empty()),
            Some(index) => {
                prop_assert!(all[index].0 > 0);
                let as_much = |other: &&&(u16, Option<u32>)| {
                    compare(share(&all[index]), share(other)) != Ordering::Greater
                };
                // Includes the picked candidate itself.
                prop_assert!(eligible.iter().filter(as_much).count() >= eligible.len().min(2));
            }
        }
    }

    /// Keys move only to a candidate that is added or gets a higher weight, and only from one that is removed or gets a
    /// lower one.
    #[test]
    fn consistent_hash_moves_no_key_between_unchanged_candidates(
        weights in btree_map(0..60_usize, 0..200_u16, 1..30),
        changed in 0..60_usize,
        weight in 0..200_u16,
    ) {
        let build = |weights: &BTreeMap<usize, u16>| -> Vec<Owned> {
            weights.iter().map(|(number, weight)| owned(*number, *weight, "", "")).collect()
        };
        let before = build(&weights);
        let mut later = weights.clone();
        let old = later.insert(changed, weight).unwrap_or(0);
        let after = build(&later);
        let id = |instances: &[Owned], index: Option<usize>| index.map(|index| instances[index].id.clone());
        let changed = owned(changed, 0, "", "").id;
        for number in 0..200 {
            let policy = key(&number.to_string());
            let from = id(&before, choose(&policy, &before, 0));
            let to = id(&after, choose(&policy, &after, 0));
            if from != to {
                let mover = if weight > old { &to } else { &from };
                prop_assert_eq!(mover.as_ref(), Some(&changed), "{:?} to {:?}", &from, &to);
            }
        }
    }
}
