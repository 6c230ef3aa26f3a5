//! The schedule: when each target is due, and which due target may start.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_model::ServiceKey;

use crate::{
    Team,
    slots::{ProbeSlots, SlotClass},
};

/// Further slots for services without a running probe: the probes of others may hold all regular slots for an hour.
const RESERVED_SLOTS: usize = 64;

/// Those of one team: half of the reserve for long probes.
const RESERVED_SLOTS_OF_TEAM: usize = 8;

/// Identifies a target while it is on the list. Ids are never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct TargetId(pub(crate) u64);

/// When a target is due, and the class of the slot that its probe needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Due {
    /// The time on the clock of the member.
    pub(crate) at: Duration,
    pub(crate) class: SlotClass,
    pub(crate) team: Team,
}

/// Targets that wait to be probed. Their number is limited by that of the targets on the list.
#[derive(Debug)]
pub(crate) struct Schedule {
    /// Targets that are not due yet.
    waiting: BTreeMap<(Due, TargetId), ServiceKey>,
    /// The teams with due or running probes.
    teams: BTreeMap<Team, TeamProbes>,
    slots: ProbeSlots,
    reserve: ProbeSlots,
}

#[derive(Debug, Default)]
struct TeamProbes {
    running: usize,
    /// The running probes with a reserved slot.
    reserved: usize,
    /// The services with due or running probes.
    services: BTreeMap<ServiceKey, ServiceProbes>,
    /// For each class, the first due target of each service, ordered by the number of its running probes.
    next: [BTreeMap<(usize, Due, TargetId), ServiceKey>; SlotClass::ALL.len()],
}

#[derive(Debug, Default)]
struct ServiceProbes {
    running: usize,
    /// Targets that are due but have no slot yet: one set for each class, ordered by due time.
    ready: [BTreeSet<(Due, TargetId)>; SlotClass::ALL.len()],
}

/// The slot of a running probe.
#[derive(Debug)]
pub(crate) struct Slot {
    team: Team,
    service: ServiceKey,
    class: SlotClass,
    is_reserved: bool,
}

// === impl Schedule ===

impl Schedule {
    pub(crate) fn new(slots: ProbeSlots) -> Self {
        Self {
            waiting: BTreeMap::new(),
            teams: BTreeMap::new(),
            slots,
            reserve: ProbeSlots::new(RESERVED_SLOTS),
        }
    }

    /// Adds a target.
    pub(crate) fn add(&mut self, due: Due, id: TargetId, service: ServiceKey) {
        self.waiting.insert((due, id), service);
    }

    /// Removes a target that was added with `due` and has not started.
    pub(crate) fn remove(&mut self, due: Due, id: TargetId, service: &ServiceKey) {
        if self.waiting.remove(&(due, id)).is_none() {
            self.change(due.team, service, |probes| {
                probes.ready[due.class.index()].remove(&(due, id));
            });
        }
    }

    /// Removes and returns a due target with a free slot: of the team, and then the service, with the fewest running
    /// probes, the one that has been due longest. It occupies the slot until [`Schedule::release_slot`].
    pub(crate) fn start_next(&mut self, now: Duration) -> Option<(Due, TargetId, Slot)> {
        while self.next_due_at().is_some_and(|at| at <= now)
            && let Some(((due, id), service)) = self.waiting.pop_first()
        {
            self.change(due.team, &service, |probes| {
                probes.ready[due.class.index()].insert((due, id));
            });
        }
        let teams = self.teams.values();
        let candidates = teams.flat_map(|team| {
            team.next
                .iter()
                .filter_map(move |it| Some((team, it.first_key_value()?)))
        });
        let with_slots = candidates.filter(|(team, ((running, due, _), _))| {
            let has_share = due.team.is_none() || team.reserved < RESERVED_SLOTS_OF_TEAM;
            self.slots.has_free(due.class) || (*running == 0 && has_share && self.reserve.has_free(due.class))
        });
        let (_, (&(_, due, id), service)) = with_slots.map(|(team, first)| (team.running, first)).min()?;
        let slot = Slot {
            team: due.team,
            service: service.clone(),
            class: due.class,
            is_reserved: !self.slots.has_free(due.class),
        };
        self.slots_of(&slot).acquire(slot.class);
        let team = self.teams.entry(slot.team).or_default();
        team.running += 1;
        team.reserved += usize::from(slot.is_reserved);
        self.change(slot.team, &slot.service, |probes| {
            probes.ready[due.class.index()].remove(&(due, id));
            probes.running += 1;
        });
        Some((due, id, slot))
    }

    /// Releases the slot of a probe.
    pub(crate) fn release_slot(&mut self, slot: &Slot) {
        self.slots_of(slot).release(slot.class);
        let team = self.teams.entry(slot.team).or_default();
        team.running -= 1;
        team.reserved -= usize::from(slot.is_reserved);
        self.change(slot.team, &slot.service, |probes| probes.running -= 1);
    }

    /// When the next target becomes due. Targets that are already due and wait for a slot do not count.
    pub(crate) fn next_due_at(&self) -> Option<Duration> {
        self.waiting.first_key_value().map(|((due, _), _)| due.at)
    }

    fn slots_of(&mut self, slot: &Slot) -> &mut ProbeSlots {
        if slot.is_reserved {
            &mut self.reserve
        } else {
            &mut self.slots
        }
    }

    /// Changes the probes of a service, and updates its entries in `next`.
    fn change(&mut self, key: Team, service: &ServiceKey, change: impl FnOnce(&mut ServiceProbes)) {
        let team = self.teams.entry(key).or_default();
        let probes = team.services.entry(service.clone()).or_default();
        for &(due, id) in probes.ready.iter().filter_map(BTreeSet::first) {
            team.next[due.class.index()].remove(&(probes.running, due, id));
        }
        change(probes);
        for &(due, id) in probes.ready.iter().filter_map(BTreeSet::first) {
            team.next[due.class.index()].insert((probes.running, due, id), service.clone());
        }
        if probes.running == 0 && probes.ready.iter().all(BTreeSet::is_empty) {
            team.services.remove(service);
        }
        if team.services.is_empty() {
            self.teams.remove(&key);
        }
    }

    /// The number of targets that wait for their due time or for a slot.
    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        let services = self.teams.values().flat_map(|team| team.services.values());
        let ready = services.flat_map(|probes| &probes.ready);
        self.waiting.len() + ready.map(BTreeSet::len).sum::<usize>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn due(at_ms: u64, class: SlotClass) -> Due {
        let at = Duration::from_millis(at_ms);
        Due { at, class, team: None }
    }

    fn service(name: &str) -> ServiceKey {
        ServiceKey {
            namespace: "default".parse().unwrap(),
            service: name.parse().unwrap(),
        }
    }

    fn slow_slot() -> Slot {
        Slot {
            team: None,
            service: service("web"),
            class: SlotClass::Slow,
            is_reserved: false,
        }
    }

    fn schedule(slots: usize) -> Schedule {
        Schedule::new(ProbeSlots::new(slots))
    }

    fn started(schedule: &mut Schedule, now_ms: u64) -> Vec<u64> {
        let now = Duration::from_millis(now_ms);
        std::iter::from_fn(|| schedule.start_next(now).map(|(_, TargetId(id), _)| id)).collect()
    }

    #[test]
    fn due_targets_start_in_order() {
        let mut schedule = schedule(16);
        schedule.add(due(30, SlotClass::Fast), TargetId(1), service("web"));
        schedule.add(due(10, SlotClass::Fast), TargetId(2), service("web"));
        schedule.add(due(20, SlotClass::New), TargetId(3), service("web"));
        assert_eq!(started(&mut schedule, 9), []);
        assert_eq!(schedule.next_due_at(), Some(Duration::from_millis(10)));
        assert_eq!(started(&mut schedule, 20), [2, 3]);
        assert_eq!(started(&mut schedule, 30), [1]);
        assert_eq!((schedule.next_due_at(), schedule.len()), (None, 0));
    }

    #[test]
    fn targets_with_a_free_slot_overtake_those_without() {
        let mut schedule = schedule(4);
        for id in 0..4 {
            schedule.add(due(id, SlotClass::Slow), TargetId(id), service("web"));
        }
        schedule.add(due(9, SlotClass::Fast), TargetId(9), service("web"));
        assert_eq!(started(&mut schedule, 9), [0, 1, 9]);
        schedule.release_slot(&slow_slot());
        assert_eq!(started(&mut schedule, 9), [2]);
        assert_eq!(schedule.next_due_at(), None, "the last target waits for a slot only");
    }

    #[test]
    fn removed_targets_do_not_start() {
        let mut schedule = schedule(4);
        for id in 0..5 {
            schedule.add(due(id, SlotClass::Slow), TargetId(id), service("web"));
        }
        assert_eq!(started(&mut schedule, 3), [0, 1]);
        schedule.remove(due(2, SlotClass::Slow), TargetId(2), &service("web"));
        schedule.remove(due(4, SlotClass::Slow), TargetId(4), &service("web"));
        schedule.release_slot(&slow_slot());
        schedule.release_slot(&slow_slot());
        assert_eq!(started(&mut schedule, 9), [3]);
    }

    #[test]
    fn service_gets_a_reserved_slot_and_overtakes_the_backlog_of_another() {
        let mut schedule = schedule(8);
        for id in 0..100 {
            schedule.add(due(0, SlotClass::Slow), TargetId(id), service("web"));
        }
        assert_eq!(started(&mut schedule, 0), [0, 1, 2, 3]);
        for id in [100, 101] {
            schedule.add(due(1, SlotClass::Slow), TargetId(id), service("db"));
        }
        assert_eq!(started(&mut schedule, 1), [100]);
        schedule.release_slot(&slow_slot());
        assert_eq!(started(&mut schedule, 1), [101]);
    }

    #[test]
    fn team_with_many_hanging_services_leaves_slots_to_another() {
        let mut schedule = schedule(8);
        for id in 0..202 {
            let (at_ms, team, name) = if id < 200 { (0, 1, id) } else { (1, 2, 200) };
            let due = Due {
                team: Some(team),
                ..due(at_ms, SlotClass::Long)
            };
            schedule.add(due, TargetId(id), service(&format!("s{name}")));
        }
        let (_, _, first) = schedule.start_next(Duration::ZERO).unwrap();
        assert_eq!(started(&mut schedule, 0).len(), 1 + RESERVED_SLOTS_OF_TEAM);
        assert_eq!(started(&mut schedule, 1), [200]);
        schedule.release_slot(&first);
        assert_eq!(started(&mut schedule, 1), [201]);
    }
}
