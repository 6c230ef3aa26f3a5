//! Counters that are declared where they are counted. The metrics of a member show all its counters.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use parking_lot::Mutex;

/// The counters of one member, by name and description. They are not global: one process may run several members.
#[derive(Debug, Clone, Default)]
pub struct Counters(Arc<Mutex<BTreeMap<(&'static str, &'static str), Counter>>>);

/// A number that only grows. Clones share the number.
#[derive(Debug, Clone, Default)]
pub struct Counter(Arc<AtomicU64>);

/// A counter at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CounterValue {
    /// The name of the metric.
    pub name: &'static str,
    /// The help text of the metric.
    pub description: &'static str,
    /// The count since the start of the member.
    pub value: u64,
}

// === impl Counters ===

impl Counters {
    /// Adds a counter to the metrics. A repeated declaration returns the same counter.
    pub fn declare(&self, name: &'static str, description: &'static str) -> Counter {
        let mut counters = self.0.lock();
        counters.entry((name, description)).or_default().clone()
    }

    /// Adds the counters that `other` has now: those of a part of the process that starts before the member.
    pub fn include(&self, other: &Self) {
        let included = other.0.lock().clone();
        self.0.lock().extend(included);
    }

    /// The current values, by name.
    pub fn values(&self) -> Vec<CounterValue> {
        let counters = self.0.lock();
        let values = counters.iter().map(|(&(name, description), counter)| CounterValue {
            name,
            description,
            value: counter.get(),
        });
        values.collect()
    }
}

// === impl Counter ===

impl Counter {
    /// The count since the start.
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    /// Counts events.
    pub fn add(&self, count: usize) {
        self.0.fetch_add(count as u64, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counter_begins_at_zero_and_is_shared_by_repeated_declarations() {
        let counters = Counters::default();
        counters.declare("a", "");
        counters.declare("b", "").add(2);
        counters.declare("b", "").add(3);
        let values: Vec<_> = counters.values().iter().map(|it| (it.name, it.value)).collect();
        assert_eq!(values, [("a", 0), ("b", 5)]);
    }

    #[test]
    fn included_counter_shows_earlier_and_later_counts() {
        let (member, process) = (Counters::default(), Counters::default());
        let counter = process.declare("a", "");
        counter.add(2);
        member.include(&process);
        counter.add(3);
        assert_eq!(member.values()[0].value, 5);
    }
}
