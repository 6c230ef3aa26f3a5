//! A sorted table that finds instances by two texts, or by the first one alone.

use std::{collections::BTreeSet, sync::Arc};

use quorate_model::InstanceKey;

/// The rows. A key is absent only in the bounds of ranges.
#[derive(Debug, Default)]
pub(crate) struct Table(BTreeSet<Row>);

type Row = (Arc<str>, Arc<str>, Option<InstanceKey>);

impl Table {
    /// Inserts or removes a row.
    pub(super) fn set(&mut self, first: &Arc<str>, second: &Arc<str>, key: &InstanceKey, is_present: bool) {
        let row = (Arc::clone(first), Arc::clone(second), Some(key.clone()));
        if is_present {
            self.0.insert(row);
        } else {
            self.0.remove(&row);
        }
    }

    /// The instances with the first text, and with the second one if it is given.
    pub(crate) fn get<'a>(&'a self, first: &'a str, second: Option<&'a str>) -> impl Iterator<Item = &'a InstanceKey> {
        let rows = self.rows_from(first, second.unwrap_or_default());
        let rows = rows.take_while(move |row| *row.0 == *first && second.is_none_or(|second| *row.1 == *second));
        rows.filter_map(|(_, _, key)| key.as_ref())
    }

    /// The next distinct first text; the lowest one without `previous`.
    pub(crate) fn first_after(&self, previous: Option<&str>) -> Option<String> {
        let lowest = previous.map(|previous| format!("{previous}\0")).unwrap_or_default();
        self.rows_from(&lowest, "").next().map(|(first, ..)| first.to_string())
    }

    fn rows_from<'a>(&'a self, first: &str, second: &str) -> impl Iterator<Item = &'a Row> + use<'a> {
        self.0.range((Arc::from(first), Arc::from(second), None)..)
    }
}
