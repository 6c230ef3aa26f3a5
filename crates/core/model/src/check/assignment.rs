//! Assigns checks to members by rendezvous hashing.
//!
//! The rank of a member for a check is a hash of the two. The members with the highest ranks run the check. When a
//! member is removed, only its checks move, spread over the other members. When a member is added, it takes its share,
//! and no other check moves. All versions have to compute the same assignment, so the rank is an xxh3 hash of fixed
//! inputs.

use xxhash_rust::xxh3::{Xxh3, xxh3_64_with_seed};

use crate::{CheckName, InstanceKey, MemberId};

/// Returns the members that run the check `name` of the instance `key`: `points` of the `probers`, or all if there are
/// fewer. The highest rank comes first. `probers` has no duplicates.
pub fn assigned_probers(probers: &[MemberId], key: &InstanceKey, name: &CheckName, points: u8) -> Vec<MemberId> {
    let seed = hash_of(key, name);
    let mut ranked: Vec<(u64, MemberId)> = probers
        .iter()
        .map(|member| (xxh3_64_with_seed(&member.get().to_le_bytes(), seed), *member))
        .collect();
    ranked.sort_unstable_by(|one, other| other.cmp(one));
    ranked.truncate(points.into());
    ranked.into_iter().map(|(_, member)| member).collect()
}

/// Hashes the key of the instance and the name of the check. Each text is followed by a byte that no text contains, so
/// that different checks never hash the same bytes.
fn hash_of(key: &InstanceKey, name: &CheckName) -> u64 {
    let mut hasher = Xxh3::new();
    for text in [
        key.namespace.as_str(),
        key.service.as_str(),
        key.id.as_str(),
        name.as_str(),
    ] {
        hasher.update(text.as_bytes());
        hasher.update(&[0]);
    }
    hasher.digest()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::{collection::btree_set, prelude::*};

    use super::*;

    fn member(id: u64) -> MemberId {
        id.try_into().unwrap()
    }

    fn key(id: &str) -> InstanceKey {
        InstanceKey {
            namespace: "default".parse().unwrap(),
            service: "web".parse().unwrap(),
            id: id.parse().unwrap(),
        }
    }

    fn name() -> CheckName {
        "alive".parse().unwrap()
    }

    #[test]
    fn assignment_is_the_same_in_all_versions() {
        let probers = [member(1), member(2), member(3), member(4), member(5)];
        let chosen = |id: &str| -> Vec<u64> {
            let chosen = assigned_probers(&probers, &key(id), &name(), 5);
            chosen.into_iter().map(MemberId::get).collect()
        };
        assert_eq!(chosen("a"), [4, 2, 5, 3, 1]);
        assert_eq!(chosen("b"), [1, 5, 2, 3, 4]);
        assert_eq!(chosen("web-7f9c"), [5, 4, 1, 2, 3]);
    }

    #[test]
    fn checks_are_spread_evenly() {
        let probers = [member(1), member(2), member(3)];
        let mut shares = [0_u32; 3];
        for number in 0..3_000 {
            let [chosen] = assigned_probers(&probers, &key(&format!("i-{number}")), &name(), 1)[..] else {
                panic!("one point, one member");
            };
            shares[usize::try_from(chosen.get() - 1).unwrap()] += 1;
        }
        assert!(shares.iter().all(|share| (900..=1_100).contains(share)), "{shares:?}");
    }

    #[test]
    fn hash_separates_adjacent_texts() {
        let hash = |service: &str, id: &str| {
            let key = InstanceKey {
                service: service.parse().unwrap(),
                ..key(id)
            };
            hash_of(&key, &name())
        };
        assert_ne!(hash("ab", "c"), hash("a", "bc"));
    }

    fn probers() -> impl Strategy<Value = BTreeSet<u64>> {
        btree_set(1..1_000_u64, 1..12)
    }

    fn chosen(probers: &BTreeSet<u64>, id: &str, points: u8) -> Vec<MemberId> {
        let probers: Vec<MemberId> = probers.iter().copied().map(member).collect();
        assigned_probers(&probers, &key(id), &name(), points)
    }

    proptest! {
        #[test]
        fn number_of_assigned_members_is_points_or_all(probers in probers(), id in "[a-z0-9]{1,8}", points in 1..=7_u8) {
            let chosen = chosen(&probers, &id, points);
            prop_assert_eq!(chosen.len(), probers.len().min(points.into()));
            let unique: BTreeSet<_> = chosen.iter().collect();
            prop_assert_eq!(unique.len(), chosen.len());
        }

        #[test]
        fn assignment_ignores_the_order_of_members(probers in probers(), id in "[a-z0-9]{1,8}", points in 1..=7_u8) {
            let backwards: Vec<MemberId> = probers.iter().rev().copied().map(member).collect();
            prop_assert_eq!(assigned_probers(&backwards, &key(&id), &name(), points), chosen(&probers, &id, points));
        }

        #[test]
        fn removing_a_member_moves_only_its_own_checks(
            probers in probers(),
            id in "[a-z0-9]{1,8}",
            points in 1..=7_u8,
            which: prop::sample::Index,
        ) {
            let before = chosen(&probers, &id, points);
            let removed = *which.get(&probers.iter().copied().collect::<Vec<_>>());
            let mut others = probers;
            others.remove(&removed);
            let after = chosen(&others, &id, points);
            let remaining: Vec<MemberId> = before.iter().copied().filter(|chosen| chosen.get() != removed).collect();
            prop_assert_eq!(&after[..remaining.len()], &remaining[..]);
            if before.len() == remaining.len() {
                prop_assert_eq!(after, before);
            } else {
                prop_assert!(after.len() <= remaining.len() + 1);
            }
        }
    }
}
