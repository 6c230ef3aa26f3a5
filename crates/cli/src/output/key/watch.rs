//! Output of `key watch`: each object has one field that is set, the other is `null`.

use quorate_client::keys::KeyEvent;
use serde::Serialize;

use super::{Detail, EntryView, View, count_text};

/// A message of a watch.
#[derive(Debug, Serialize)]
pub(crate) struct KeyWatchView {
    pub(super) reset: Option<EventView>,
    pub(super) batch: Option<EventView>,
}

/// All keys, or the changes of one transaction.
#[derive(Debug, Serialize)]
pub(super) struct EventView {
    pub(super) epoch: u64,
    pub(super) revision: u64,
    pub(super) reason: &'static str,
    pub(super) entries: Vec<EntryView>,
}

impl From<&KeyEvent> for KeyWatchView {
    fn from(event: &KeyEvent) -> Self {
        let view = Some(EventView {
            epoch: event.epoch.get(),
            revision: event.revision.get(),
            reason: event.reset.map_or("", quorate_client::ResetReason::as_str),
            entries: event.changes.iter().map(EntryView::from).collect(),
        });
        let (reset, batch) = if event.reset.is_some() {
            (view, None)
        } else {
            (None, view)
        };
        Self { reset, batch }
    }
}

impl View for KeyWatchView {
    fn text(&self, _detail: Detail) -> String {
        let mut lines = Vec::new();
        if let Some(reset) = &self.reset {
            let count = count_text(reset.entries.len() as u64, "key");
            let revision = reset.revision;
            let reason = reset.reason;
            let epoch = reset.epoch;
            lines.push(format!("{revision} = {count} ({reason}, epoch {epoch})"));
            lines.extend(reset.lines('='));
        }
        lines.extend(self.batch.iter().flat_map(|batch| batch.lines('+')));
        lines.join("\n")
    }
}

// === impl EventView ===

impl EventView {
    /// `sign` marks the keys that exist.
    fn lines(&self, sign: char) -> impl Iterator<Item = String> {
        let revision = self.revision;
        self.entries.iter().map(move |entry| {
            if entry.deleted {
                return format!("{revision} - {}", entry.name());
            }
            let held = entry
                .holder
                .as_ref()
                .map(|holder| format!(" (held, token {})", holder.token));
            let held = held.unwrap_or_default();
            format!("{revision} {sign} {}{held}: {}", entry.name(), entry.preview())
        })
    }
}
