//! A sorted table that finds instances by two texts, or by the first one alone.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
    sync::Arc,
};

use quorate_model::{InstanceKey, Revision};

/// The removed rows that a table keeps for reads in progress: about 1 MiB. At the limit, the older half is dropped.
const REMOVED_MAX: usize = 4_096;

/// The rows. A key is absent only in the bounds of ranges.
#[derive(Debug, Default)]
pub(crate) struct Table {
    rows: BTreeSet<Row>,
    /// Recently removed rows, each with the revision of its removal.
    removed: BTreeMap<Row, Revision>,
    last_removal: Revision,
}

type Row = (Arc<str>, Arc<str>, Option<InstanceKey>);

#[derive(Debug, Clone, Copy)]
pub(super) enum Presence {
    Present,
    RemovedAt(Revision),
}

impl Table {
    /// Inserts or removes a row.
    pub(super) fn set(&mut self, first: &Arc<str>, second: &Arc<str>, key: &InstanceKey, presence: Presence) {
        let row = (Arc::clone(first), Arc::clone(second), Some(key.clone()));
        let Presence::RemovedAt(revision) = presence else {
            self.removed.remove(&row);
            self.rows.insert(row);
            return;
        };
        if self.removed.len() >= REMOVED_MAX {
            let mut revisions: Vec<Revision> = self.removed.values().copied().collect();
            let median = *revisions.select_nth_unstable(REMOVED_MAX / 2).1;
            self.removed.retain(|_, removed_at| *removed_at > median);
        }
        self.rows.remove(&row);
        self.removed.insert(row, revision);
        self.last_removal = self.last_removal.max(revision);
    }

    /// The instances with the first text, and with the second one if it is given.
    pub(crate) fn get<'a>(&'a self, first: &'a str, second: Option<&'a str>) -> impl Iterator<Item = &'a InstanceKey> {
        self.get_since(self.last_removal, first, second)
    }

    /// The same with the rows that were removed after `revision`, which a view of that revision still has.
    pub(crate) fn get_since<'a>(
        &'a self,
        revision: Revision,
        first: &'a str,
        second: Option<&'a str>,
    ) -> impl Iterator<Item = &'a InstanceKey> {
        let is_selected = move |row: &Row| *row.0 == *first && second.is_none_or(|second| *row.1 == *second);
        let lowest = (first.into(), second.unwrap_or_default().into(), None);
        let removed = self
            .removed_from(&lowest, revision)
            .take_while(move |(row, _)| is_selected(row));
        let mut removed = removed
            .filter_map(move |(row, at)| (*at > revision).then_some(row))
            .peekable();
        let mut rows = self
            .rows
            .range(lowest..)
            .take_while(move |row| is_selected(row))
            .peekable();
        let merged = iter::from_fn(move || {
            let earlier = removed.next_if(|removed| rows.peek().is_none_or(|row| removed < row));
            earlier.or_else(|| rows.next())
        });
        merged.filter_map(|(_, _, key)| key.as_ref())
    }

    /// The next distinct first text of the rows since `revision`; the lowest one without `previous`.
    pub(crate) fn first_after(&self, revision: Revision, previous: Option<&str>) -> Option<String> {
        let first = previous.map_or_default(|previous| format!("{previous}\0"));
        let lowest: Row = (first.into(), Arc::default(), None);
        let present = self.rows.range(&lowest..).next();
        let removed = self.removed_from(&lowest, revision);
        let mut earlier = removed.take_while(|(row, _)| present.is_none_or(|present| *row < present));
        let earlier = earlier.find_map(|(row, at)| (*at > revision).then_some(row));
        earlier.or(present).map(|(first, ..)| first.to_string())
    }

    /// Empty if no row was removed after `revision`.
    fn removed_from<'a>(
        &'a self,
        lowest: &Row,
        revision: Revision,
    ) -> impl Iterator<Item = (&'a Row, &'a Revision)> + use<'a> {
        (self.last_removal > revision)
            .then(|| self.removed.range(lowest..))
            .into_iter()
            .flatten()
    }
}

#[cfg(test)]
mod tests {
    use quorate_consul_mapping::attributes::node_key;

    use super::*;

    fn set(table: &mut Table, first: &str, second: &str, removed_at: Option<u64>) {
        let presence = removed_at.map_or(Presence::Present, |at| Presence::RemovedAt(Revision::new(at)));
        table.set(&first.into(), &second.into(), &node_key(second).unwrap(), presence);
    }

    fn ids(table: &Table, since: u64) -> Vec<&str> {
        let keys = table.get_since(Revision::new(since), "n", None);
        keys.map(|key| key.id.as_str()).collect()
    }

    #[test]
    fn older_view_finds_removed_rows_once_and_in_order() {
        let mut table = Table::default();
        for (id, removed_at) in [("a", Some(5)), ("b", Some(5)), ("b", None), ("c", Some(6)), ("d", None)] {
            set(&mut table, "n", id, removed_at);
        }
        set(&mut table, "m", "e", Some(5));
        assert_eq!(
            [4, 5, 6].map(|since| ids(&table, since).concat()),
            ["abcd", "bcd", "bd"]
        );
        assert_eq!(table.get("n", Some("c")).count(), 0);
        let first = |(since, previous)| table.first_after(Revision::new(since), previous).unwrap();
        assert_eq!([(4, None), (4, Some("m")), (5, None)].map(first), ["m", "n", "n"]);
    }

    #[test]
    fn only_the_newest_removed_rows_are_kept() {
        let mut table = Table::default();
        for revision in 1..=10_000 {
            set(&mut table, "n", &revision.to_string(), Some(revision));
        }
        assert!(ids(&table, 0).len() <= REMOVED_MAX);
        assert_eq!(ids(&table, 8_000).len(), 2_000);
    }
}
