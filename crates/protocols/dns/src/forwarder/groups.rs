//! Divides the limits of forwarding between groups of questions.
//!
//! All teams behind a resolver have one address, and a client can invent any number of questions. So the groups follow
//! the parts of the catalog that the answers come from.

use std::{
    collections::{HashMap, hash_map::Entry},
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash},
    mem::discriminant,
    sync::Arc,
};

use hickory_proto::rr::RecordType;
use parking_lot::{Mutex, MutexGuard};
use quorate_gateway::Call;
use quorate_model::ServiceKey;
use quorate_registry::CallerKey;

use super::{Wanted, exchange::Exchange, existing_names::Existing};
use crate::{message::Answer, name_list::team_of, records::Records};

/// A group gets no more while its use reaches the free capacity, times its weight, divided by this number.
const WEIGHT_UNIT: usize = 8;

/// Above the sum for one team, unknown names and four further classes, so that these leave room for the other teams of the address.
const ADDRESS_WEIGHT: usize = 72;

/// The same for the first permit of a class, so that several busy teams cannot exclude a further team.
const FIRST_PERMIT_WEIGHT: usize = 2 * ADDRESS_WEIGHT;

#[derive(Debug, Clone, Copy, Hash)]
enum Class {
    /// This member has records of a service of this team.
    Team(u64),
    /// This member lacks a service of this team, or its records.
    New(u64),
    /// A service exists with the requested labels, but has no known live records. By team and kind of record.
    Empty(u64),
    /// A host or an origin exists. By kind of record, and by whether this member has records.
    Host(u64),
    /// A prepared query exists, but this member cannot tell its service.
    Query,
    /// The name is unknown, but another member has a different answer.
    Changed,
    Other,
}

/// The groups of a question.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Groups {
    /// The key and the weight of the subject, of its class, and of the address of the client.
    levels: [(u64, usize); 3],
    /// The queue for the processor: that of the team, or else that of the subject.
    pub(crate) queue: u64,
    pub(super) has_own_records: bool,
    /// Whether nothing shows that the name exists.
    pub(crate) is_unknown: bool,
}

/// A limit that leaves capacity for further groups.
#[derive(Debug)]
pub(crate) struct GroupLimit(Arc<Mutex<Usage>>);

#[derive(Debug)]
struct Usage {
    free: usize,
    /// Contains only the groups that have permits.
    by_group: HashMap<u64, usize>,
}

/// One unit of a limit, in use until this is dropped.
#[derive(Debug)]
pub(crate) struct Permit(GroupLimit, Groups);

fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}

// === impl Groups ===

impl Groups {
    pub(super) fn new(
        call: &Call,
        kind: RecordType,
        own: &Answer,
        exchange: Option<&Exchange>,
        find: impl FnOnce() -> Option<Existing>,
    ) -> Self {
        let forwarded = exchange.and_then(Exchange::newest).map(|it| it.fingerprint);
        // Most clients also ask for AAAA, which stays empty, and must not take the slots of the other kinds.
        let kind = (
            [RecordType::A, RecordType::SRV].contains(&kind),
            kind == RecordType::AAAA,
            kind == RecordType::PTR,
        );
        let records = own.records.as_deref();
        let has_records = records.is_some_and(Records::has_own_answers);
        let service = records.and_then(|it| it.service.as_ref());
        let existing = if has_records {
            service.cloned().map(Existing::Service)
        } else {
            find()
        };
        let host = Class::Host(hash((kind, has_records)));
        let (class, subject) = match (&existing, forwarded) {
            (Some(Existing::Service(key)), _) => {
                // Roles distinguish the letter case, which only the own catalog has.
                let key = service
                    .filter(|it| it.service.as_str().eq_ignore_ascii_case(key.service.as_str()))
                    .unwrap_or(key);
                let team = call.registry().catalog().map_or(0, |catalog| team_of(&catalog, key));
                let class = if records.is_some_and(|it| !it.is_empty()) {
                    Class::Team(team)
                } else if forwarded.is_some() || service.is_none() {
                    Class::New(team)
                } else {
                    Class::Empty(hash((team, kind)))
                };
                (class, hash(key))
            }
            (Some(Existing::Host(name)), _) => (host, hash(name)),
            (Some(Existing::Query(name)), _) => (Class::Query, hash((name, forwarded))),
            (None, Some(fingerprint)) => (Class::Changed, fingerprint),
            _ if has_records && records.is_some_and(|it| it.is_from_catalog) => (host, own.fingerprint()),
            _ => (Class::Other, hash((has_records, service.is_some()))),
        };
        let mut groups = Self::of(call.caller(), class, subject);
        (groups.has_own_records, groups.is_unknown) = (has_records, !has_records && matches!(class, Class::Other));
        // Clients that poll leave room for the questions with older answers.
        if exchange.is_some_and(Exchange::is_recent) {
            let [_, (_, class_weight), _] = &mut groups.levels;
            *class_weight = *class_weight * 2 / 3;
        }
        groups
    }

    /// The groups of a question that has no answer yet.
    pub(super) fn of_name(
        call: &Call,
        wanted: &Wanted,
        existing: Option<Existing>,
        team: impl FnOnce(&ServiceKey) -> u64,
    ) -> Self {
        let (class, subject) = match (existing, wanted) {
            (Some(Existing::Service(key)), _) => (Class::Team(team(&key)), hash(key)),
            (Some(Existing::Host(name)), _) => (Class::Host(0), hash(name)),
            (Some(Existing::Query(name)), _) => (Class::Query, hash(name)),
            (None, Wanted::Name(subject)) => (Class::Other, hash(discriminant(subject))),
            (None, _) => (Class::Other, 0),
        };
        Self {
            is_unknown: matches!(class, Class::Other),
            ..Self::of(call.caller(), class, subject)
        }
    }

    fn of(caller: CallerKey, class: Class, subject: u64) -> Self {
        // A team alone gets 75 % of a limit. Each class has room for six full subjects, or for all its subjects.
        let (weight, subject_weight) = match class {
            Class::Team(_) => (24, 3),
            Class::New(_) => (9, 1),
            Class::Changed | Class::Empty(_) | Class::Host(_) | Class::Query => (6, 1),
            Class::Other => (20, 6),
        };
        let levels = [
            (hash((caller, class, subject)), subject_weight),
            (hash((caller, class)), weight),
            (hash(caller), ADDRESS_WEIGHT),
        ];
        Self {
            levels,
            queue: hash((class, matches!(class, Class::Query | Class::Other).then_some(subject))),
            has_own_records: false,
            is_unknown: false,
        }
    }

    #[cfg(test)]
    pub(crate) fn of_team(team: u64) -> Self {
        Self::of(CallerKey::Unknown, Class::Team(team), 0)
    }

    /// The smallest group first.
    pub(super) fn keys(self) -> [u64; 3] {
        self.levels.map(|(key, _)| key)
    }
}

// === impl GroupLimit ===

impl GroupLimit {
    pub(crate) fn new(max: usize) -> Self {
        Self(Arc::new(Mutex::new(Usage {
            free: max,
            by_group: HashMap::new(),
        })))
    }

    pub(crate) fn acquire(&self, groups: Groups) -> Option<Permit> {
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

    fn usage(&self) -> MutexGuard<'_, Usage> {
        self.0.lock()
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
            Class::Host(1),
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
