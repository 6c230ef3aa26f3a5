//! The origins of copies.

use quorate_client::{ClusterResponse, OriginStatus};
use serde::Serialize;

use super::{
    format::{count_text, duration_text, milliseconds, value_or_dash},
    header::HeaderView,
    table::{Column, table},
    view::{Detail, View},
};

/// The output of `mirror list`.
#[derive(Debug, Serialize)]
pub(crate) struct OriginsView {
    header: HeaderView,
    origins: Vec<OriginView>,
}

/// The copies of one origin in one namespace.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct OriginView {
    name: String,
    namespace: String,
    copies: usize,
    standby: usize,
    suspect: usize,
    renewed_ago_ms: Option<u64>,
}

const COLUMNS: &[Column<OriginView>] = &[
    Column::new("ORIGIN", |origin| origin.name.clone()),
    Column::new("NAMESPACE", |origin| origin.namespace.clone()),
    Column::new("COPIES", |origin| origin.copies.to_string()),
    Column::new("STANDBY", |origin| origin.standby.to_string()),
    Column::new("SUSPECT", |origin| origin.suspect.to_string()),
    Column::new("RENEWED", |origin| {
        value_or_dash(origin.renewed_ago_ms.map(|ms| format!("{} ago", duration_text(ms))))
    }),
];

impl View for OriginsView {
    fn text(&self, detail: Detail) -> String {
        let origins = table(COLUMNS, &self.origins, detail);
        let mut names: Vec<_> = self.origins.iter().map(|origin| &origin.name).collect();
        names.sort();
        names.dedup();
        let count = count_text(names.len() as u64, "origin");
        format!("{origins}\n\n{count}; {}", self.header.line())
    }
}

impl From<&ClusterResponse<Vec<OriginStatus>>> for OriginsView {
    fn from(response: &ClusterResponse<Vec<OriginStatus>>) -> Self {
        let origins = response.value.iter().map(|origin| OriginView {
            name: origin.name.to_string(),
            namespace: origin.namespace.to_string(),
            copies: origin.copies,
            standby: origin.standby,
            suspect: origin.suspect,
            renewed_ago_ms: origin.renewed_ago.map(milliseconds),
        });
        Self {
            header: (&response.header).into(),
            origins: origins.collect(),
        }
    }
}
