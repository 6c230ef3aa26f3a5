//! Names the localities of a gRPC client. A group of endpoints keeps its name, and a new group gets an unused name.
//!
//! A client connects anew to an endpoint that moves to another locality. If that locality is not new, the client
//! meanwhile calls its previous endpoints, which may be drained, or fails its calls if these are down.
//!
//! The version of a response has these names, so that the next member of the client keeps them.

use std::{
    collections::{BTreeMap, HashMap},
    net::SocketAddr,
};

use xxhash_rust::xxh3::xxh3_64;

/// The zone, the region, and the rest.
pub(crate) const DISTANCES: u8 = 3;

/// The length of the slots in a version, which each request repeats: enough for some 200 names, or 400 groups.
const TEXT_LEN_MAX: usize = 8_192;

/// Distinguishes the numbers of later localities from those in the first list of a name, which are their weights.
const LATER: u32 = 1 << 31;

/// The addresses by which a stream recognizes a group. If all leave at once, the client connects anew to the rest.
const SAMPLE_LEN: usize = 4;

/// The endpoints with one distance and one weight.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Group {
    pub(crate) distance: u8,
    pub(crate) weight: u32,
    /// Sorted. Empty for the groups of an earlier stream.
    pub(crate) addresses: Vec<SocketAddr>,
}

/// The localities of one name in a client.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Slots {
    /// Each with a sample of its addresses.
    groups: Vec<Group>,
    /// The number of the locality of each group.
    pub(crate) numbers: Vec<u32>,
    /// The distances and numbers of the localities that have left most recently.
    pub(crate) retired: Vec<(u8, u32)>,
    /// Whether the client has had other localities than those of a first list.
    has_history: bool,
}

/// The slots of a client.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct ClientSlots {
    /// By the hashes of the names.
    names: BTreeMap<u64, Slots>,
    /// Begins at a random value, so that no stream repeats the numbers of an earlier stream.
    last_number: u32,
    memory: usize,
}

// === impl Group ===

impl Group {
    fn sample(&self) -> Self {
        let step = self.addresses.len().div_ceil(SAMPLE_LEN).max(1);
        Self {
            addresses: self.addresses.iter().step_by(step).copied().collect(),
            ..*self
        }
    }

    fn may_overlap(&self, newer: &Self) -> bool {
        self.addresses.is_empty() || (self.addresses.iter()).any(|it| newer.addresses.binary_search(it).is_ok())
    }
}

// === impl Slots ===

impl Slots {
    fn first(groups: &[Group]) -> Self {
        Self {
            numbers: groups.iter().map(|group| group.weight).collect(),
            groups: groups.iter().map(Group::sample).collect(),
            retired: Vec::new(),
            has_history: false,
        }
    }

    /// A group inherits the locality of an old group with which it shares an endpoint, preferably of the same weight.
    fn next(self, groups: &[Group], mut unused: impl FnMut() -> u32) -> Self {
        let key = |group: &Group| (group.distance, group.weight);
        let old = self.groups.iter().zip(self.numbers);
        let mut old: BTreeMap<_, _> = old.map(|(group, number)| (key(group), (group, number))).collect();
        let kept = groups.iter().map(|new| {
            old.get(&key(new)).filter(|(group, _)| group.may_overlap(new))?;
            old.remove(&key(new))
        });
        let kept: Vec<_> = kept.collect();
        let has_history = self.has_history || !old.is_empty() || kept.contains(&None);
        let mut by_address = HashMap::new();
        for (key, (group, _)) in &old {
            by_address.extend(group.addresses.iter().map(|address| ((group.distance, address), *key)));
        }
        let numbers = groups.iter().zip(kept).map(|(new, kept)| {
            let mut addresses = new.addresses.iter();
            let kept = kept.or_else(|| addresses.find_map(|it| old.remove(by_address.get(&(new.distance, it))?)));
            kept.map_or_else(&mut unused, |(_, number)| number)
        });
        let numbers = numbers.collect();
        let retired: Vec<_> = old.values().map(|(group, number)| (group.distance, *number)).collect();
        Self {
            groups: groups.iter().map(Group::sample).collect(),
            numbers,
            retired: if retired.is_empty() { self.retired } else { retired },
            has_history,
        }
    }

    fn memory(&self) -> usize {
        self.groups.len() * size_of::<(Group, [SocketAddr; SAMPLE_LEN], u32)>() + size_of_val(self.retired.as_slice())
    }

    /// Parses the distance, weight and number of each group, such as `0.64.64,2.5.80000001`.
    fn parse(text: &str) -> Option<Self> {
        let triples = text.split_terminator(',').map(|triple| {
            let numbers: Option<Vec<_>> = triple.split('.').map(|it| u32::from_str_radix(it, 16).ok()).collect();
            let [distance, weight, number] = numbers?.try_into().ok()?;
            let group = Group {
                distance: distance.try_into().ok().filter(|distance| *distance < DISTANCES)?,
                weight,
                addresses: Vec::new(),
            };
            Some((group, number))
        });
        let (groups, numbers): (Vec<_>, _) = triples.collect::<Option<_>>()?;
        Some(Self {
            groups,
            numbers,
            retired: Vec::new(),
            has_history: true,
        })
    }

    fn text(&self) -> String {
        let groups = self.groups.iter().zip(&self.numbers);
        let triples = groups.map(|(group, number)| format!("{}.{:x}.{number:x}", group.distance, group.weight));
        triples.collect::<Vec<_>>().join(",")
    }
}

// === impl ClientSlots ===

impl ClientSlots {
    /// Reads the slots from a version, and ignores its invalid parts.
    pub(crate) fn of_version(version: &str, random: u64) -> Self {
        let suffix = version.split_once(';').map(|(_, suffix)| suffix);
        let suffix = suffix.filter(|suffix| suffix.len() < TEXT_LEN_MAX);
        let entries = suffix.unwrap_or_default().split(';').filter_map(|entry| {
            let (key, slots) = entry.split_once('=')?;
            Some((u64::from_str_radix(key, 16).ok()?, Slots::parse(slots)?))
        });
        let names: BTreeMap<_, _> = entries.collect();
        Self {
            memory: names.values().map(Slots::memory).sum(),
            last_number: (random >> u32::BITS) as u32,
            names,
        }
    }

    /// Assigns localities to the next groups of a name.
    pub(crate) fn assign(&mut self, name: &str, groups: &[Group]) -> &Slots {
        let slots = match self.remove(name) {
            Some(slots) => slots.next(groups, || {
                self.last_number = self.last_number.wrapping_add(1);
                self.last_number | LATER
            }),
            None => Slots::first(groups),
        };
        self.memory += slots.memory();
        self.names.entry(xxh3_64(name.as_bytes())).or_insert(slots)
    }

    pub(crate) fn remove(&mut self, name: &str) -> Option<Slots> {
        let slots = self.names.remove(&xxh3_64(name.as_bytes()))?;
        self.memory -= slots.memory();
        Some(slots)
    }

    /// The memory in bytes that grows with the number of groups.
    pub(crate) fn memory(&self) -> usize {
        self.memory
    }

    /// The end of a version. The client returns it to the next member, which then keeps the slots.
    pub(crate) fn version_suffix(&self) -> String {
        let mut suffix = String::new();
        for (key, slots) in self.names.iter().filter(|(_, slots)| slots.has_history) {
            // Neither a key nor a group is longer than 20 characters.
            if suffix.len() + 20 * (1 + slots.numbers.len()) <= TEXT_LEN_MAX {
                suffix.extend([format!(";{key:x}="), slots.text()]);
            }
        }
        suffix
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEW: [u32; 4] = [LATER + 1, LATER + 2, LATER + 3, LATER + 4];

    /// The localities of groups, each given by its distance, its weight and the port of its endpoint.
    fn assign(client: &mut ClientSlots, groups: &[(u8, u32, u16)]) -> Vec<u32> {
        let groups = groups.iter().map(|&(distance, weight, port)| Group {
            distance,
            weight,
            addresses: vec![([127, 0, 0, 1], port).into()],
        });
        client.assign("web", &groups.collect::<Vec<_>>()).numbers.clone()
    }

    #[test]
    fn group_keeps_its_locality_as_long_as_it_keeps_an_endpoint_also_at_another_member() {
        let mut client = ClientSlots::default();
        for (groups, expected) in [
            (&[(0, 200, 1), (0, 5, 2), (2, 100, 3)][..], &[200, 5, 100][..]),
            (&[(0, 10, 2), (2, 100, 3)], &[5, 100]),
            (&[(0, 200, 1), (0, 10, 2)], &[NEW[0], 5]),
            (&[(0, 200, 2), (0, 10, 1)], &[5, NEW[0]]),
            (&[(0, 200, 4)], &[NEW[1]]),
            (&[(2, 200, 4)], &[NEW[2]]),
            (&[], &[]),
            (&[(2, 200, 4)], &[NEW[3]]),
        ] {
            assert_eq!(assign(&mut client, groups), expected);
            let mut resumed = ClientSlots::of_version(&format!("1-2-3{}", client.version_suffix()), 0);
            assert_eq!(assign(&mut resumed, groups), expected);
        }
        client.remove("web");
        assert_eq!(client.memory(), 0);
    }

    #[test]
    fn thousand_groups_keep_their_localities_when_the_first_group_leaves() {
        let mut client = ClientSlots::default();
        let groups: Vec<_> = (1..=1_000).map(|port| (0, u32::from(port), port)).collect();
        let before = assign(&mut client, &groups);
        assert_eq!(assign(&mut client, &groups[1..]), before[1..]);
        assert!(client.version_suffix().len() <= TEXT_LEN_MAX);
    }

    #[test]
    fn stream_keeps_only_a_sample_of_a_large_group() {
        let addresses = (1..=1_000).map(|port| ([127, 0, 0, 1], port).into()).collect();
        let (mut client, mut groups) = (
            ClientSlots::default(),
            [Group {
                distance: 0,
                weight: 7,
                addresses,
            }],
        );
        for _ in 0..10 {
            let slots = client.assign("web", &groups);
            assert_eq!((slots.numbers[0], slots.groups[0].addresses.len()), (7, SAMPLE_LEN));
            groups[0].addresses.remove(0);
        }
    }

    #[test]
    fn invalid_slots_in_a_version_are_ignored() {
        for text in ["3.1.0", "0.1", "0.1.2,x", "0.1.100000000"] {
            let slots = ClientSlots::of_version(&format!("1;a={text}"), 0);
            assert_eq!(slots, ClientSlots::default(), "{text}");
        }
    }
}
