//! Keys, their versions and their locks.

mod diff;
mod preview;
mod store;
mod watch;

use std::sync::Arc;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use quorate_client::{ClusterResponse, Header, keys::Written};
use quorate_model::keys::{KeyEntry, KeyVersion, Value};
use serde::{Serialize, Serializer};

use super::{
    escape::escape_bytes,
    format::{count_text, or_dash, text_or_empty, time_text, value_or_dash},
    header::HeaderView,
    json_id::JsonId,
    propagation::{PropagationView, append_propagation},
    table::{Column, table},
    view::{Detail, View},
};
pub(crate) use diff::DiffView;
pub(crate) use preview::RollbackPreviewView;
pub(crate) use store::KeyStoreView;
pub(crate) use watch::KeyWatchView;

/// The characters of a value in a table or in a line of a watch: enough for an address or a short setting.
const PREVIEW_CHARS_MAX: usize = 40;

/// The output of `key get -o json`.
#[derive(Debug, Serialize)]
pub(crate) struct KeyView {
    header: HeaderView,
    entry: EntryView,
}

/// The output of `key list` and `lock list`.
#[derive(Debug, Serialize)]
pub(crate) struct KeysView {
    header: HeaderView,
    entries: Vec<EntryView>,
    #[serde(skip)]
    listing: Listing,
}

/// What a list contains.
#[derive(Debug, Clone, Copy)]
enum Listing {
    Names,
    Values,
    Locks,
}

/// The output of `key history`.
#[derive(Debug, Serialize)]
pub(crate) struct VersionsView {
    header: HeaderView,
    versions: Vec<EntryView>,
}

/// The output of the commands that write keys.
#[derive(Debug, Serialize)]
pub(crate) struct KeysWrittenView {
    header: HeaderView,
    revision: u64,
    changed: u32,
    skipped: u32,
    token: u64,
    propagation: Option<PropagationView>,
    deleted: Option<u32>,
    #[serde(skip)]
    change: KeyChange,
}

/// What a command does to keys.
#[derive(Debug, Clone, Copy)]
pub(crate) enum KeyChange {
    Written,
    Deleted,
    RolledBack,
    Purged,
    Freed,
}

/// A version of a key.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct EntryView {
    key: String,
    #[serde(serialize_with = "base64")]
    value: Value,
    size: usize,
    flags: JsonId,
    create_revision: u64,
    revision: u64,
    deleted: bool,
    holder: Option<HolderView>,
    written_at_ms: Option<u64>,
    author: String,
    comment: String,
}

/// The holder of a lock.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
struct HolderView {
    lease_id: u64,
    token: u64,
    ephemeral: bool,
    consul_session: String,
    never_ends: bool,
}

const KEY: Column<EntryView> = Column::new("KEY", EntryView::name);
const REVISION: Column<EntryView> = Column::new("REVISION", |entry| entry.revision.to_string());
const FLAGS: Column<EntryView> = Column::wide("FLAGS", |entry| entry.flags.to_string());
const VALUE: Column<EntryView> = Column::new("VALUE", EntryView::preview);

const NAME_COLUMNS: &[Column<EntryView>] = &[
    KEY,
    REVISION,
    Column::new("BYTES", |entry| entry.size.to_string()),
    Column::new("WRITTEN", EntryView::time),
    FLAGS,
    Column::wide("LEASE", EntryView::lease),
    Column::wide("AUTHOR", |entry| or_dash(&entry.author)),
    Column::wide("COMMENT", |entry| or_dash(&entry.comment)),
];

const VALUE_COLUMNS: &[Column<EntryView>] = &[
    KEY,
    REVISION,
    Column::wide("BYTES", |entry| entry.size.to_string()),
    Column::wide("WRITTEN", EntryView::time),
    FLAGS,
    VALUE,
];

const LOCK_COLUMNS: &[Column<EntryView>] = &[
    KEY,
    Column::new("FENCING TOKEN", |entry| {
        value_or_dash(entry.holder.as_ref().map(|holder| holder.token))
    }),
    Column::new("LEASE", EntryView::lease),
    Column::new("WRITTEN", EntryView::time),
    Column::wide("AUTHOR", |entry| or_dash(&entry.author)),
    Column::wide("SESSION", |entry| {
        or_dash(entry.holder.as_ref().map_or("", |holder| &holder.consul_session))
    }),
    VALUE,
];

const VERSION_COLUMNS: &[Column<EntryView>] = &[
    REVISION,
    Column::new("WRITTEN", EntryView::time),
    Column::new("AUTHOR", |entry| or_dash(&entry.author)),
    Column::wide("BYTES", |entry| entry.size.to_string()),
    FLAGS,
    VALUE,
    Column::new("COMMENT", |entry| or_dash(&entry.comment)),
];

// === impl KeyView ===

impl From<&ClusterResponse<Arc<KeyEntry>>> for KeyView {
    fn from(response: &ClusterResponse<Arc<KeyEntry>>) -> Self {
        Self {
            header: (&response.header).into(),
            entry: (&response.value).into(),
        }
    }
}

impl View for KeyView {
    fn text(&self, _detail: Detail) -> String {
        escape_bytes(&self.entry.value)
    }
}

// === impl KeysView ===

impl KeysView {
    /// Each entry comes with the size of its value, which it may lack.
    pub(crate) fn of_keys(header: &Header, entries: &[(Arc<KeyEntry>, usize)], with_values: bool) -> Self {
        let view = |(entry, size): &(Arc<KeyEntry>, usize)| EntryView {
            size: *size,
            ..entry.into()
        };
        Self {
            header: header.into(),
            entries: entries.iter().map(view).collect(),
            listing: if with_values { Listing::Values } else { Listing::Names },
        }
    }

    pub(crate) fn of_locks(response: &ClusterResponse<Vec<Arc<KeyEntry>>>) -> Self {
        Self {
            header: (&response.header).into(),
            entries: response.value.iter().map(EntryView::from).collect(),
            listing: Listing::Locks,
        }
    }
}

impl View for KeysView {
    fn text(&self, detail: Detail) -> String {
        let (columns, noun) = match self.listing {
            Listing::Names => (NAME_COLUMNS, "key"),
            Listing::Values => (VALUE_COLUMNS, "key"),
            Listing::Locks => (LOCK_COLUMNS, "lock"),
        };
        let keys = table(columns, &self.entries, detail);
        let count = count_text(self.entries.len() as u64, noun);
        format!("{keys}\n\n{count}; {}", self.header.line())
    }
}

// === impl VersionsView ===

impl From<&ClusterResponse<Vec<KeyVersion>>> for VersionsView {
    fn from(response: &ClusterResponse<Vec<KeyVersion>>) -> Self {
        Self {
            header: (&response.header).into(),
            versions: response.value.iter().map(EntryView::from).collect(),
        }
    }
}

impl View for VersionsView {
    fn text(&self, detail: Detail) -> String {
        let versions = table(VERSION_COLUMNS, &self.versions, detail);
        let count = count_text(self.versions.len() as u64, "version");
        format!("{versions}\n\n{count}; {}", self.header.line())
    }
}

// === impl KeysWrittenView ===

impl KeysWrittenView {
    pub(crate) fn new(response: &ClusterResponse<Written>, change: KeyChange) -> Self {
        let written = &response.value;
        Self {
            header: (&response.header).into(),
            revision: written.revision.get(),
            changed: written.changed,
            skipped: written.skipped,
            token: written.token.unwrap_or_default().get(),
            propagation: written.propagation.as_ref().map(PropagationView::from),
            deleted: written.deleted,
            change,
        }
    }
}

impl View for KeysWrittenView {
    fn text(&self, _detail: Detail) -> String {
        let (verb, noun) = match self.change {
            KeyChange::Written => ("wrote", "key"),
            KeyChange::Deleted => ("deleted", "key"),
            KeyChange::RolledBack => ("rolled back", "key"),
            KeyChange::Purged => ("erased", "earlier version"),
            KeyChange::Freed => ("freed", "lock"),
        };
        let change = match self.changed {
            0 => "unchanged".to_owned(),
            changed => format!("{verb} {}", count_text(changed.into(), noun)),
        };
        let details = rollback_details(self.deleted.unwrap_or(0), self.skipped);
        let result = format!("{change}{details}; {}", self.header.line());
        append_propagation(result, self.propagation.as_ref())
    }
}

// === impl EntryView ===

impl EntryView {
    fn name(&self) -> String {
        one_line(&self.key)
    }

    fn time(&self) -> String {
        value_or_dash(self.written_at_ms.map(time_text))
    }

    fn lease(&self) -> String {
        value_or_dash(self.holder.as_ref().map(|holder| {
            let remark = if holder.never_ends { " (never ends)" } else { "" };
            format!("{}{remark}", holder.lease_id)
        }))
    }

    /// The beginning of the value, as one line.
    fn preview(&self) -> String {
        if self.deleted {
            return "(deleted)".to_owned();
        }
        let Some(text) = as_text(&self.value) else {
            return format!("(binary, {})", count_text(self.size as u64, "byte"));
        };
        match text.char_indices().nth(PREVIEW_CHARS_MAX) {
            Some((end, _)) => format!("{}…", one_line(&text[..end])),
            None if text.is_empty() => "(empty)".to_owned(),
            None => one_line(text),
        }
    }
}

impl From<&KeyVersion> for EntryView {
    fn from(version: &KeyVersion) -> Self {
        let entry = version.entry();
        let stamp = version.stamp();
        let value = entry.map_or_default(|entry| entry.value.clone());
        let holder = entry.and_then(|entry| entry.holder).map(|holder| HolderView {
            lease_id: holder.lease.get(),
            token: holder.token.get(),
            ephemeral: holder.is_ephemeral,
            consul_session: text_or_empty(holder.session().as_ref()),
            never_ends: holder.never_ends,
        });
        Self {
            key: version.key().name.to_string(),
            size: value.len(),
            value,
            flags: JsonId(entry.map_or(0, |entry| entry.flags)),
            create_revision: entry.map_or(0, |entry| entry.create_revision.get()),
            revision: stamp.revision.get(),
            deleted: entry.is_none(),
            holder,
            written_at_ms: stamp.at_ms,
            author: text_or_empty(stamp.author.as_ref()),
            comment: stamp.comment.to_string(),
        }
    }
}

impl From<&Arc<KeyEntry>> for EntryView {
    fn from(entry: &Arc<KeyEntry>) -> Self {
        (&KeyVersion::Put(Arc::clone(entry))).into()
    }
}

/// The text that follows the number of changed keys.
fn rollback_details(deleted: u32, skipped: u32) -> String {
    let deleted = (deleted > 0).then(|| format!(" ({deleted} deleted)"));
    let count = count_text(skipped.into(), "key");
    let skipped = (skipped > 0).then(|| format!(", skipped {count} (locks, or without history)"));
    deleted.into_iter().chain(skipped).collect()
}

/// The value, unless it is binary.
fn as_text(value: &[u8]) -> Option<&str> {
    str::from_utf8(value).ok().filter(|text| !text.contains('\0'))
}

/// Escapes line breaks and tabs. Other invisible characters are escaped in all text output.
fn one_line(text: &str) -> String {
    text.replace('\n', "\\n").replace('\r', "\\r").replace('\t', "\\t")
}

fn base64<S: Serializer>(value: &Value, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&BASE64_STANDARD.encode(&**value))
}

#[cfg(test)]
mod tests;
