//! The size and the settings of the store.

use bytesize::ByteSize;
use quorate_client::{ClusterResponse, keys::KeyStore};
use quorate_model::keys::{HistoryDepth, KeyScope};
use serde::Serialize;

use super::{Column, Detail, HeaderView, View, count_text, one_line, table};

/// The output of `key store`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct KeyStoreView {
    pub(super) header: HeaderView,
    pub(super) keys: u64,
    pub(super) locks: u64,
    pub(super) bytes: u64,
    pub(super) max_bytes: u64,
    pub(super) versions: u64,
    pub(super) history_bytes: u64,
    pub(super) depths: Vec<DepthView>,
    /// The table of the largest prefixes. Programs get them from `usage`.
    #[serde(skip)]
    pub(crate) prefixes: Option<String>,
}

/// A prefix with a depth of its own.
#[derive(Debug, Serialize)]
pub(super) struct DepthView {
    namespace: String,
    prefix: String,
    depth: u8,
}

const COLUMNS: &[Column<DepthView>] = &[
    Column::new("NAMESPACE", |depth| depth.namespace.clone()),
    Column::new("KEYS", |depth| format!("{}*", one_line(&depth.prefix))),
    Column::new("HISTORY DEPTH", |depth| depth.depth.to_string()),
];

impl From<&ClusterResponse<KeyStore>> for KeyStoreView {
    fn from(response: &ClusterResponse<KeyStore>) -> Self {
        let store = &response.value;
        Self {
            header: (&response.header).into(),
            keys: store.keys,
            locks: store.locks,
            bytes: store.bytes,
            max_bytes: store.max_bytes,
            versions: store.versions,
            history_bytes: store.history_bytes,
            depths: store.depths.iter().map(DepthView::from).collect(),
            prefixes: None,
        }
    }
}

impl From<&(KeyScope, HistoryDepth)> for DepthView {
    fn from((scope, depth): &(KeyScope, HistoryDepth)) -> Self {
        Self {
            namespace: scope.namespace.to_string(),
            prefix: scope.range.as_str().to_owned(),
            depth: depth.get(),
        }
    }
}

impl View for KeyStoreView {
    fn text(&self, detail: Detail) -> String {
        let keys = count_text(self.keys, "key");
        let locks = self.locks;
        let versions = count_text(self.versions, "earlier version");
        let [bytes, max_bytes, history_bytes] = [self.bytes, self.max_bytes, self.history_bytes].map(ByteSize::b);
        let sizes = format!("{keys} ({locks} held): {bytes} of {max_bytes}\n{versions}: {history_bytes}");
        let depths = (!self.depths.is_empty()).then(|| table(COLUMNS, &self.depths, detail));
        let parts = [Some(sizes), self.prefixes.clone(), depths, Some(self.header.line())];
        parts.into_iter().flatten().collect::<Vec<_>>().join("\n\n")
    }
}
