//! The changes that a rollback would make.

use quorate_client::{ClusterResponse, keys::RollbackPreview};
use quorate_model::keys::KeyName;
use serde::Serialize;

use super::{Detail, HeaderView, View, count_text, one_line, rollback_details};

/// The output of `key rollback --dry-run`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RollbackPreviewView {
    header: HeaderView,
    matched: u32,
    changed: u32,
    deleted: u32,
    skipped: u32,
    neighbours: u32,
    written_keys: Vec<String>,
    deleted_keys: Vec<String>,
    skipped_keys: Vec<String>,
}

impl From<&ClusterResponse<RollbackPreview>> for RollbackPreviewView {
    fn from(response: &ClusterResponse<RollbackPreview>) -> Self {
        let preview = &response.value;
        let texts = |names: &[KeyName]| -> Vec<String> { names.iter().map(ToString::to_string).collect() };
        Self {
            header: (&response.header).into(),
            matched: preview.matched,
            changed: preview.changed,
            deleted: preview.deleted,
            skipped: preview.skipped,
            neighbours: preview.neighbours,
            written_keys: texts(&preview.written_keys),
            deleted_keys: texts(&preview.deleted_keys),
            skipped_keys: texts(&preview.skipped_keys),
        }
    }
}

impl View for RollbackPreviewView {
    fn text(&self, _detail: Detail) -> String {
        let mut lines = Vec::new();
        for (verb, keys, count) in [
            ("write", &self.written_keys, self.changed.saturating_sub(self.deleted)),
            ("delete", &self.deleted_keys, self.deleted),
            ("skip", &self.skipped_keys, self.skipped),
        ] {
            lines.extend(keys.iter().map(|key| format!("{verb:<8}{}", one_line(key))));
            if let unlisted @ 1.. = u64::from(count).saturating_sub(keys.len() as u64) {
                lines.push(format!("({} to {verb})", count_text(unlisted, "unlisted key")));
            }
        }
        let changed = count_text(self.changed.into(), "key");
        let details = rollback_details(self.deleted, self.skipped);
        lines.push(format!(
            "dry run: would roll back {changed}{details}; {}",
            self.header.line()
        ));
        lines.join("\n")
    }
}
