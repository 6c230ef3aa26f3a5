//! Deadlines by group, so that the due items of one group do not wait for the backlog of another.

use std::{collections::VecDeque, iter};

use imbl::OrdSet;
use quorate_model::{LogTime, Revision, limits::EVENTS_PER_ENTRY_MAX};

/// The deadlines of items `T` in groups `G`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Schedule<G: Ord + Clone, T: Ord + Clone> {
    /// No item is `None`, which is the lower bound of a group.
    items: OrdSet<(G, Option<(LogTime, T)>)>,
    /// The earliest deadline of each group.
    earliest: OrdSet<(LogTime, G)>,
}

/// One item of each source in turn, until all have ended.
pub(crate) fn alternate<I: Iterator>(mut sources: VecDeque<I>) -> impl Iterator<Item = I::Item> {
    iter::from_fn(move || {
        loop {
            let mut source = sources.pop_front()?;
            if let Some(item) = source.next() {
                sources.push_back(source);
                return Some(item);
            }
        }
    })
}

impl<G: Ord + Clone, T: Ord + Clone> Schedule<G, T> {
    /// Adds or removes a deadline.
    pub(crate) fn set(&mut self, group: &G, deadline: (LogTime, T), is_scheduled: bool) {
        let before = self.earliest_of(group);
        let entry = (group.clone(), Some(deadline));
        if is_scheduled {
            self.items.insert(entry);
        } else {
            self.items.remove(&entry);
        }
        if let Some(at) = before {
            self.earliest.remove(&(at, group.clone()));
        }
        if let Some(at) = self.earliest_of(group) {
            self.earliest.insert((at, group.clone()));
        }
    }

    /// Enough due items for an entry, of each group in turn. Another group is first at each revision, because a few large
    /// items fill an entry.
    pub(crate) fn due(&self, now: LogTime, revision: Revision) -> Vec<T> {
        let groups = self.earliest.iter().take_while(|(at, _)| *at <= now);
        let queues = groups.map(|(_, group)| self.items_of(group).take_while(move |(at, _)| *at <= now));
        let mut queues: VecDeque<_> = queues.take(EVENTS_PER_ENTRY_MAX).collect();
        let first = revision.get() % queues.len().max(1) as u64;
        queues.rotate_left(usize::try_from(first).unwrap_or(0));
        let due = alternate(queues).take(EVENTS_PER_ENTRY_MAX);
        due.map(|(_, item)| item.clone()).collect()
    }

    fn earliest_of(&self, group: &G) -> Option<LogTime> {
        self.items_of(group).next().map(|(at, _)| *at)
    }

    fn items_of<'a>(&'a self, group: &'a G) -> impl Iterator<Item = &'a (LogTime, T)> {
        let first: (G, Option<(LogTime, T)>) = (group.clone(), None);
        let rest = self.items.range(first..);
        rest.map_while(move |(other, item)| item.as_ref().filter(|_| other == group))
    }
}

impl<G: Ord + Clone, T: Ord + Clone> Default for Schedule<G, T> {
    fn default() -> Self {
        Self {
            items: OrdSet::new(),
            earliest: OrdSet::new(),
        }
    }
}
