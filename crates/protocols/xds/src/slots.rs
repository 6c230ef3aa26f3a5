//! Keeps each group of endpoints in the same numbered locality of a gRPC client.
//!
//! A client connects anew to an endpoint that moves to another locality. Meanwhile it calls the previous endpoints of
//! that locality, which may be drained, or fails its calls if these are down.

use std::{collections::BTreeMap, net::SocketAddr};

use xxhash_rust::xxh3::xxh3_64;

/// The zone, the region, and the rest.
pub(crate) const DISTANCES: u8 = 3;

/// The groups of a name that keep their slots. With more weights, the order decides, which needs no memory.
const GROUPS_MAX: usize = 16;

/// The length of the slots in a version, which each request repeats: enough for some 50 names with several groups.
const TEXT_LEN_MAX: usize = 2_048;

/// The endpoints with one distance and one weight.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Group {
    pub(crate) distance: u8,
    pub(crate) weight: u32,
    /// Identifies the group when its weight changes. Unknown for the groups of an earlier stream.
    pub(crate) first_address: Option<SocketAddr>,
}

/// The localities of one name in a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Slots {
    /// The number with which the localities of each distance begin. gRPC identifies a priority by its localities.
    pub(crate) prefixes: [u8; DISTANCES as usize],
    /// Each group with its number within its distance.
    pub(crate) groups: Vec<(Group, usize)>,
}

/// The slots of a client, by the hashes of the names.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct ClientSlots(BTreeMap<u64, Slots>);

// === impl Slots ===

impl Slots {
    const EMPTY: Self = Self {
        prefixes: [0, 1, 2],
        groups: Vec::new(),
    };

    /// The slots of the next `groups`, in their order.
    fn next(mut self, groups: &[Group]) -> Self {
        // If all endpoints are at other distances now, they take over the priority in use: calls then wait for their
        // connections, while a priority that has failed before fails them.
        let is_kept = |group: &Group| self.groups.iter().any(|(old, _)| old.distance == group.distance);
        if let (Some(&(old, _)), Some(new)) = (self.groups.first(), groups.first())
            && !groups.iter().any(is_kept)
        {
            self.prefixes.swap(old.distance.into(), new.distance.into());
            self.groups.retain(|(group, _)| group.distance == old.distance);
            self.groups
                .iter_mut()
                .for_each(|(group, _)| group.distance = new.distance);
        }
        let mut slots = vec![None; groups.len()];
        let rules: [fn(&Group, &Group) -> bool; 3] = [
            |old, new| old.weight == new.weight,
            |old, new| old.first_address == new.first_address,
            |_, _| true,
        ];
        for (number, is_successor) in (1..).zip(rules) {
            // For the same reason, unrelated groups take over slots, but only if no other group can serve the calls.
            if number == rules.len() && slots.iter().any(Option::is_some) {
                break;
            }
            for (new, slot) in groups.iter().zip(&mut slots).filter(|(_, slot)| slot.is_none()) {
                let found = self
                    .groups
                    .iter()
                    .position(|(old, _)| old.distance == new.distance && is_successor(old, new));
                *slot = found.map(|index| self.groups.remove(index).1);
            }
        }
        let taken: Vec<_> = groups
            .iter()
            .zip(&slots)
            .filter_map(|(group, slot)| Some((group.distance, (*slot)?)))
            .collect();
        let mut free = [0_usize; DISTANCES as usize].map(|first| first..);
        let placed = groups.iter().zip(slots).filter_map(|(group, slot)| {
            let unused = || free[usize::from(group.distance)].find(|slot| !taken.contains(&(group.distance, *slot)));
            Some((*group, slot.or_else(unused)?))
        });
        Self {
            prefixes: self.prefixes,
            groups: placed.collect(),
        }
    }

    /// Parses the prefixes and the groups, such as `0.1.2,0.100.1`.
    fn parse(text: &str) -> Option<Self> {
        let mut triples = text.split(',').map(|triple| {
            let numbers: Option<Vec<u32>> = triple.split('.').map(|number| number.parse().ok()).collect();
            <[u32; 3]>::try_from(numbers?).ok()
        });
        let small = |number| u8::try_from(number).unwrap_or(u8::MAX);
        let mut slots = Self {
            prefixes: triples.next()??.map(small),
            groups: Vec::new(),
        };
        for triple in triples.take(GROUPS_MAX) {
            let [distance, weight, slot] = triple?;
            let (distance, slot) = (small(distance), usize::from(small(slot)));
            let is_taken = slots
                .groups
                .iter()
                .any(|(group, other)| (group.distance, *other) == (distance, slot));
            if distance >= DISTANCES || slot >= GROUPS_MAX || is_taken {
                return None;
            }
            slots.groups.push((
                Group {
                    distance,
                    weight,
                    first_address: None,
                },
                slot,
            ));
        }
        (0..DISTANCES)
            .all(|prefix| slots.prefixes.contains(&prefix))
            .then_some(slots)
    }

    /// None if a member without these slots would choose the same slots.
    fn text(&self) -> Option<String> {
        if self.prefixes == Self::EMPTY.prefixes && self.groups.iter().all(|(_, slot)| *slot == 0) {
            return None;
        }
        let groups: Vec<_> = self
            .groups
            .iter()
            .map(|(group, slot)| format!(",{}.{}.{slot}", group.distance, group.weight))
            .collect();
        Some(self.prefixes.map(|prefix| prefix.to_string()).join(".") + &groups.concat())
    }
}

// === impl ClientSlots ===

impl ClientSlots {
    /// Assigns slots to the groups of a name, which are in the order of their distances.
    pub(crate) fn assign(&mut self, name: &str, groups: &[Group]) -> Slots {
        let key = xxh3_64(name.as_bytes());
        let slots = self.0.remove(&key).unwrap_or(Slots::EMPTY).next(groups);
        if (1..=GROUPS_MAX).contains(&groups.len()) {
            self.0.insert(key, slots.clone());
        }
        slots
    }

    pub(crate) fn remove(&mut self, name: &str) {
        self.0.remove(&xxh3_64(name.as_bytes()));
    }

    /// The end of a version. The client returns it to the next member, which then keeps the slots.
    pub(crate) fn version_suffix(&self) -> String {
        let mut len = 0;
        let texts = self
            .0
            .iter()
            .filter_map(|(key, slots)| Some(format!(";{key:x}={}", slots.text()?)));
        let fitting = texts.take_while(|text| {
            len += text.len();
            len <= TEXT_LEN_MAX
        });
        fitting.collect()
    }

    /// Reads the slots from a version, and ignores its invalid parts.
    pub(crate) fn of_version(version: &str) -> Self {
        let suffix = version
            .split_once(';')
            .map(|(_, suffix)| suffix)
            .filter(|suffix| suffix.len() < TEXT_LEN_MAX);
        let entries = suffix.unwrap_or_default().split(';').filter_map(|entry| {
            let (key, slots) = entry.split_once('=')?;
            Some((u64::from_str_radix(key, 16).ok()?, Slots::parse(slots)?))
        });
        Self(entries.collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The localities of groups, each given by its distance, its weight and the port of its first endpoint.
    fn assign(client: &mut ClientSlots, groups: &[(u8, u32, u16)]) -> String {
        let groups = groups.iter().map(|&(distance, weight, port)| Group {
            distance,
            weight,
            first_address: Some(([127, 0, 0, 1], port).into()),
        });
        let Slots { prefixes, groups } = client.assign("web", &groups.collect::<Vec<_>>());
        let names = groups
            .iter()
            .map(|(group, slot)| format!("{}.{slot}", prefixes[usize::from(group.distance)]));
        names.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn group_keeps_its_locality_through_changes_of_other_groups_its_weight_and_the_member() {
        let mut client = ClientSlots::default();
        for (groups, expected) in [
            (&[(0, 200, 1), (0, 5, 2), (2, 100, 3)][..], "0.0 0.1 2.0"),
            (&[(0, 10, 2), (2, 100, 3)], "0.1 2.0"),
            (&[(0, 100, 4), (0, 10, 2), (2, 100, 3)], "0.0 0.1 2.0"),
            (&[(2, 100, 3)], "2.0"),
            (&[(0, 100, 1)], "2.0"),
            (&[(0, 100, 1), (2, 100, 3)], "2.0 0.0"),
        ] {
            assert_eq!(assign(&mut client, groups), expected);
            let mut resumed = ClientSlots::of_version(&format!("1-2-3{}", client.version_suffix()));
            assert_eq!(assign(&mut resumed, groups), expected);
        }
    }

    #[test]
    fn invalid_slots_in_a_version_are_ignored() {
        for text in [
            "",
            "0.0.1",
            "0.1.2,3.1.0",
            "0.1.2,0.1.16",
            "0.1.2,0.1.0,0.2.0",
            "0.1.2,0.1",
        ] {
            assert_eq!(
                ClientSlots::of_version(&format!("1;a={text}")),
                ClientSlots::default(),
                "{text}"
            );
        }
    }
}
