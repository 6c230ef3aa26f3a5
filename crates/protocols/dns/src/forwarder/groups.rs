//! Divides the limits of forwarding between groups of questions.
//!
//! All teams behind a resolver have one address, and a client can invent any number of questions. So the groups follow
//! the parts of the catalog that the answers come from.

use std::{
    collections::{HashMap, hash_map::Entry},
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use hickory_proto::rr::RecordType;
use quorate_gateway::Call;
use quorate_registry::{CallerKey, DnsResponse};

use super::existing_names::Existing;
use crate::{message::Answer, name_list::team_of};

/// A group gets no more while its use reaches the free capacity, times its weight, divided by this number.
const WEIGHT_UNIT: usize = 8;

/// Above the sum for one team and all other classes, so that these leave room for the other teams of the address.
const ADDRESS_WEIGHT: usize = 72;

/// The same for the first permit of a class, so that several busy teams cannot exclude a further team.
const FIRST_PERMIT_WEIGHT: usize = 2 * ADDRESS_WEIGHT;

#[derive(Debug, Clone, Copy, Hash)]
enum Class {
    /// A service of this team is new, has records, or has a changed answer.
    Team(u64),
    /// A service exists with the requested labels, but this member has no records. By team and kind of record.
    Empty(u64),
    /// A host, an origin or a prepared query exists.
    Host,
    /// The name is unknown, but another member has a different answer.
    Changed,
    Other,
}

/// The groups of a question.
#[derive(Debug, Clone, Copy)]
pub(super) struct Groups {
    /// The key and the weight of the subject, of its class, and of the address of the client.
    levels: [(u64, usize); 3],
    pub(super) has_own_records: bool,
    /// Whether the name may be invented.
    pub(super) is_unknown: bool,
}

/// A limit that leaves capacity for further groups.
#[derive(Debug)]
pub(super) struct GroupLimit(Arc<Mutex<Usage>>);

#[derive(Debug)]
struct Usage {
    free: usize,
    /// Contains only the groups that have permits.
    by_group: HashMap<u64, usize>,
}

/// One unit of a limit, in use until this is dropped.
#[derive(Debug)]
pub(super) struct Permit(GroupLimit, Groups);

fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}

// === impl Groups ===

impl Groups {
    /// `forwarded` is a different answer from another member.
    pub(super) fn new(
        call: &Call,
        kind: RecordType,
        own: &Answer,
        forwarded: Option<&DnsResponse>,
        find: impl FnOnce() -> Option<Existing>,
    ) -> Self {
        let forwarded = forwarded.map(|it| it.fingerprint);
        let records = own.records.as_deref();
        let has_records = records.is_some_and(|it| !it.is_empty());
        let service = records.and_then(|it| it.service.as_ref());
        let existing = if has_records {
            service.cloned().map(Existing::Service)
        } else {
            find()
        };
        let (class, subject) = match (&existing, forwarded) {
            (Some(Existing::Service(key)), _) => {
                // Roles distinguish the letter case, which only the own catalog has.
                let key = service
                    .filter(|it| it.service.as_str().eq_ignore_ascii_case(key.service.as_str()))
                    .unwrap_or(key);
                let team = call.registry().catalog().map_or(0, |catalog| team_of(&catalog, key));
                if has_records || forwarded.is_some() || service.is_none() {
                    (Class::Team(team), hash(key))
                } else {
                    // Most clients also ask for AAAA, which stays empty, and must not hide the recovery of a service.
                    let is_usual = [RecordType::A, RecordType::SRV].contains(&kind);
                    (
                        Class::Empty(hash((team, is_usual, kind == RecordType::AAAA))),
                        hash(key),
                    )
                }
            }
            (Some(Existing::Other(name)), _) => (Class::Host, hash((name, forwarded))),
            (None, Some(fingerprint)) => (Class::Changed, fingerprint),
            _ if has_records && records.is_some_and(|it| it.is_from_catalog) => (Class::Host, own.fingerprint()),
            _ => (Class::Other, hash((has_records, service.is_some()))),
        };
        Self {
            has_own_records: has_records,
            is_unknown: !has_records && !matches!(existing, Some(Existing::Service(_))),
            ..Self::of(call.caller(), class, subject)
        }
    }

    fn of(caller: CallerKey, class: Class, subject: u64) -> Self {
        // A team alone gets about 70 % of a limit. Each class has room for six full subjects, or for all its subjects.
        let (weight, subject_weight) = match class {
            Class::Team(_) => (18, 3),
            Class::Changed | Class::Empty(_) | Class::Host => (6, 1),
            Class::Other => (20, 6),
        };
        let levels = [
            (hash((caller, class, subject)), subject_weight),
            (hash((caller, class)), weight),
            (hash(caller), ADDRESS_WEIGHT),
        ];
        Self {
            levels,
            has_own_records: false,
            is_unknown: false,
        }
    }

    /// The smallest group first.
    pub(super) fn keys(self) -> [u64; 3] {
        self.levels.map(|(key, _)| key)
    }
}

// === impl GroupLimit ===

impl GroupLimit {
    pub(super) fn new(max: usize) -> Self {
        Self(Arc::new(Mutex::new(Usage {
            free: max,
            by_group: HashMap::new(),
        })))
    }

    pub(super) fn acquire(&self, groups: Groups) -> Option<Permit> {
        let mut usage = self.usage();
        let used = |key| usage.by_group.get(&key).copied().unwrap_or_default();
        let [subject, class, (address, weight)] = groups.levels;
        let weight = if used(class.0) == 0 {
            FIRST_PERMIT_WEIGHT
        } else {
            weight
        };
        if [subject, class, (address, weight)]
            .into_iter()
            .any(|(key, weight)| used(key) * WEIGHT_UNIT >= usage.free * weight)
        {
            return None;
        }
        usage.free -= 1;
        for key in groups.keys() {
            *usage.by_group.entry(key).or_default() += 1;
        }
        Some(Permit(Self(Arc::clone(&self.0)), groups))
    }

    pub(super) fn is_used(&self) -> bool {
        !self.usage().by_group.is_empty()
    }

    fn usage(&self) -> MutexGuard<'_, Usage> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

// === impl Permit ===

impl Permit {
    pub(super) fn groups(&self) -> Groups {
        self.1
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut usage = self.0.usage();
        usage.free += 1;
        for key in self.1.keys() {
            if let Entry::Occupied(used) = usage.by_group.entry(key).and_modify(|used| *used -= 1)
                && *used.get() == 0
            {
                used.remove();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_groups_leave_room_for_another_service_team_and_address() {
        let (limit, caller) = (GroupLimit::new(256), CallerKey::Unknown);
        let mut permits = Vec::new();
        let every_class = vec![
            Class::Team(1),
            Class::Changed,
            Class::Empty(1),
            Class::Host,
            Class::Other,
        ];
        for (classes, subjects, other) in [
            (every_class.clone(), 1, Groups::of(caller, Class::Team(1), 7)),
            (every_class, 300, Groups::of(caller, Class::Team(2), 7)),
            (
                (0..9).map(Class::Team).collect(),
                300,
                Groups::of(caller, Class::Empty(9), 7),
            ),
            (
                (0..9).map(Class::Team).collect(),
                300,
                Groups::of(CallerKey::Administrator, Class::Other, 7),
            ),
        ] {
            for number in 0..3_000 {
                // The oldest query ends, and the flood takes what it can.
                permits.drain(..permits.len().min(1));
                let flood = classes
                    .iter()
                    .map(|class| Groups::of(caller, *class, number % subjects));
                permits.extend(flood.filter_map(|groups| limit.acquire(groups)));
            }
            assert!(limit.acquire(other).is_some(), "{classes:?}");
        }
        assert!((231..=243).contains(&permits.len()), "90 to 95 % for one address");
        drop(permits);
        let usage = limit.usage();
        assert_eq!((usage.free, usage.by_group.len()), (256, 0));
    }
}
