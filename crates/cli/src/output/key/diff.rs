//! The differences between two revisions of keys.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use quorate_client::ClusterResponse;
use quorate_model::keys::{KeyEntry, KeyName};
use serde::Serialize;
use similar::TextDiff;

use super::{Detail, EntryView, HeaderView, View, as_text};

/// The time after which the search for the shortest difference of two values ends. The result is still correct.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(1);

/// The output of `key diff`.
#[derive(Debug, Serialize)]
pub(crate) struct DiffView {
    header: HeaderView,
    differences: Vec<DifferenceView>,
}

/// A key whose value or flags differ. A side is absent if the key did not exist.
#[derive(Debug, Default, Serialize)]
struct DifferenceView {
    from: Option<EntryView>,
    to: Option<EntryView>,
}

// === impl DiffView ===

impl DiffView {
    pub(crate) fn new(old: &[Arc<KeyEntry>], new: &ClusterResponse<Vec<Arc<KeyEntry>>>) -> Self {
        let mut pairs: BTreeMap<&KeyName, DifferenceView> = BTreeMap::new();
        for entry in old {
            pairs.entry(&entry.key.name).or_default().from = Some(entry.into());
        }
        for entry in &new.value {
            pairs.entry(&entry.key.name).or_default().to = Some(entry.into());
        }
        Self {
            header: (&new.header).into(),
            differences: pairs.into_values().filter(DifferenceView::differs).collect(),
        }
    }

    /// The differences in the unified format; empty if there are none.
    pub(crate) fn patch(&self) -> String {
        self.differences.iter().map(DifferenceView::patch).collect()
    }
}

impl View for DiffView {
    fn text(&self, _detail: Detail) -> String {
        self.patch().trim_end_matches('\n').to_owned()
    }
}

// === impl DifferenceView ===

impl DifferenceView {
    fn differs(&self) -> bool {
        let sides = self.from.as_ref().zip(self.to.as_ref());
        sides.is_none_or(|(from, to)| from.value != to.value || from.flags.0 != to.flags.0)
    }

    fn patch(&self) -> String {
        let sides = [self.from.as_ref(), self.to.as_ref()];
        let [from, to] = sides.map(|side| side.map_or_else(|| "/dev/null".to_owned(), label));
        let values = sides.map(|side| side.map_or(&[][..], |entry| &entry.value));
        let hunks = match values.map(as_text) {
            [Some(old), Some(new)] => {
                let diff = TextDiff::configure().timeout(SEARCH_TIMEOUT).diff_lines(old, new);
                diff.unified_diff().to_string()
            }
            _ if values[0] == values[1] => String::new(),
            _ => format!(
                "Binary values differ: {} and {} bytes\n",
                values[0].len(),
                values[1].len()
            ),
        };
        format!("--- {from}\n+++ {to}\n{hunks}")
    }
}

fn label(entry: &EntryView) -> String {
    let label = format!("{}\trevision {}", entry.name(), entry.revision);
    match entry.flags.0 {
        0 => label,
        flags => format!("{label}, flags {flags}"),
    }
}
