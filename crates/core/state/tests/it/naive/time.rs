//! Time-based changes in the naive model.

use quorate_model::{Availability, InstanceKey, LeaseId, LogTime, Revision, limits};
use quorate_state::{Event, Outcome};

use super::{Applied, Naive, instances::shared};

impl Naive {
    /// Ages lapses up to the limit of one entry. Those of the same entry are aged together.
    pub(super) fn age_lapses(&mut self) -> usize {
        let all = self.leases.iter().filter_map(|record| Some(record.lapsed?.lapse));
        let due = all.filter(|lapse| self.is_recent(lapse) && lapse.recent_until <= self.log_time());
        let mut cursors: Vec<_> = due
            .map(|lapse| (lapse.recent_until.as_ms(), lapse.revision.get()))
            .collect();
        cursors.sort_unstable();
        cursors.dedup();
        let (mut count, mut cost) = (0, 0);
        for cursor in cursors {
            if cost >= limits::EVENTS_PER_ENTRY_MAX {
                return count;
            }
            let in_group = self.leases.iter().filter(|record| {
                let lapse = record.lapsed.map(|state| state.lapse);
                lapse.is_some_and(|lapse| (lapse.recent_until.as_ms(), lapse.revision.get()) == cursor)
            });
            let ids: Vec<LeaseId> = in_group.map(|record| record.lease.id).collect();
            cost += ids.iter().map(|id| 1 + self.instances_of(*id).len()).sum::<usize>();
            count += ids.len();
            self.aging_cursor = cursor;
        }
        self.aging_cursor = (self.log_time_ms, u64::MAX);
        count
    }

    /// The sequences of these tests are too short to fill an entry otherwise.
    pub(super) fn pass_time(&mut self, now: Revision) -> Applied {
        let time = self.log_time();
        let mut count = self.age_lapses();
        let mut events = self.remove_overrides(|current| current.expires_at.is_some_and(|at| at <= time));
        count += events.len();
        count += self.disable_drained(now, &mut events);
        count += self.drop_due_guards(now, &mut events);
        count += self.expire_leases(now, &mut events);
        let count = u32::try_from(count).expect("few");
        (Outcome::TimePassed { count }, self.with_dropped_guards(now, events))
    }

    fn disable_drained(&mut self, now: Revision, events: &mut Vec<Event>) -> usize {
        let time = self.log_time();
        let instances = self.instances.iter_mut();
        let mut drained: Vec<_> = instances
            .filter(|instance| instance.drains_until.is_some_and(|until| until <= time))
            .collect();
        drained.sort_by_key(|instance| (instance.drains_until, instance.key.clone()));
        let count = drained.len();
        events.extend(drained.into_iter().map(|instance| {
            let previous = Some(shared(instance));
            instance.availability = Availability::Disabled;
            instance.drains_until = None;
            instance.modify_revision = now;
            let instance = shared(instance);
            Event::Put { instance, previous }
        }));
        count
    }

    fn expire_leases(&mut self, now: Revision, events: &mut Vec<Event>) -> usize {
        let time = self.log_time();
        let lapsed = self
            .leases
            .iter()
            .filter_map(|record| Some((record.lapsed?.expires_at, record.lease.id)));
        let mut due: Vec<(LogTime, LeaseId)> = lapsed.filter(|(at, _)| *at <= time).collect();
        due.sort();
        due.truncate(limits::EVENTS_PER_ENTRY_MAX);
        let (mut count, mut examined) = (0, 0);
        for (_, id) in &due {
            examined += self.instances_of(*id).len();
            if examined > limits::EVENTS_PER_ENTRY_MAX && count > 0 {
                break;
            }
            count += 1;
            let record = self.find_lease(*id).expect("it exists");
            let (revision, remove_after) = (record.lapsed.expect("it has").lapse.revision, record.lease.remove_after);
            let keys: Vec<InstanceKey> = self.instances_of(*id);
            let instances: Vec<_> = keys.iter().filter_map(|key| self.get(key)).collect();
            let until = self.expiry_restart(&instances, revision);
            let until = until
                .map(|start| start.plus_ms(remove_after.as_ms()))
                .filter(|until| *until > time);
            if until.is_none() && self.level >= 4 && !record.is_unguarded {
                let token = record.token;
                let drained = self.instances.iter().filter(|it| {
                    keys.contains(&it.key)
                        && it.availability != Availability::Enabled
                        && it.spec.holder().incarnation.is_some()
                });
                self.retained_drains
                    .extend(drained.map(|it| (it.clone(), (now, token))));
            }
            match until {
                Some(until) => self.postpone(*id, until),
                None => events.extend(self.end_lease(*id)),
            }
        }
        count
    }

    fn postpone(&mut self, id: LeaseId, until: LogTime) {
        for record in self.leases.iter_mut().filter(|record| record.lease.id == id) {
            record.lapsed.as_mut().expect("it has lapsed").expires_at = until;
        }
    }

    /// When the next change is due.
    pub(crate) fn next_due(&self) -> Option<LogTime> {
        let overrides = self.overrides.iter().filter_map(|current| current.expires_at);
        let drains = self.instances.iter().filter_map(|instance| instance.drains_until);
        let leases = self.leases.iter().filter_map(|record| Some(record.lapsed?.expires_at));
        let guards = self.guards.iter().map(super::guards::deadline);
        let all = self.leases.iter().filter_map(|record| Some(record.lapsed?.lapse));
        let aging = all
            .filter(|lapse| self.is_recent(lapse))
            .map(|lapse| lapse.recent_until);
        overrides.chain(drains).chain(leases).chain(guards).chain(aging).min()
    }
}
