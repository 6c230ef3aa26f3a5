//! Usage and quotas. The JSON has the fields of the HTTP API.

use bytesize::ByteSize;
use quorate_client::{ClusterResponse, NamedUsage, Quota, QuotaCleared, QuotaSet, Usage, UsageReport};
use serde::Serialize;

use super::{
    format::{cell, count_text},
    header::HeaderView,
    table::{Column, table},
    view::{Detail, View},
};

/// The output of `usage`.
#[derive(Debug, Serialize)]
pub(crate) struct UsageReportView {
    header: HeaderView,
    limits: Vec<CountView>,
    total: UsageView,
    namespaces: Vec<NamedView>,
    services: Vec<NamedView>,
    prefixes: Vec<NamedView>,
    quotas: Vec<QuotaView>,
    tokens: Vec<CountView>,
    truncated: bool,
}

/// The output of `quota list`.
#[derive(Debug, Serialize)]
pub(crate) struct QuotasView {
    header: HeaderView,
    quotas: Vec<QuotaView>,
}

/// The output of `quota set`.
#[derive(Debug, Serialize)]
pub(crate) struct QuotaSetView {
    header: HeaderView,
    changed: bool,
    quota: QuotaView,
}

/// The output of `quota clear`.
#[derive(Debug, Serialize)]
pub(crate) struct QuotaClearedView {
    header: HeaderView,
    changed: bool,
}

#[derive(Debug, Serialize)]
struct UsageView {
    instances: u64,
    keys: u64,
    bytes: u64,
}

#[derive(Debug, Serialize)]
struct NamedView {
    name: String,
    usage: UsageView,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct QuotaView {
    pattern: String,
    max_instances: Option<u64>,
    max_keys: Option<u64>,
    max_bytes: Option<u64>,
    usage: UsageView,
    keys_hidden: bool,
}

/// The usage of a limit, by the cluster or by a token.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct CountView {
    #[serde(skip_serializing_if = "Option::is_none")]
    token_id: Option<String>,
    name: String,
    used: u64,
    limit: u64,
}

const COUNT_COLUMNS: &[Column<CountView>] = &[
    Column::optional(
        "TOKEN",
        |row| row.token_id.is_some(),
        |row| cell(row.token_id.as_deref().unwrap_or_default()),
    ),
    Column::new("LIMIT", |row| row.name.replace('_', " ")),
    Column::new("USED", |row| {
        let text = if row.name.ends_with("_bytes") { size } else { number };
        used_of(row.used, Some(row.limit), text)
    }),
];

const QUOTA_COLUMNS: &[Column<QuotaView>] = &[
    Column::new("QUOTA", |row| cell(&row.pattern)),
    Column::new("INSTANCES", |row| {
        used_of(row.usage.instances, row.max_instances, number)
    }),
    Column::new("KEYS", |row| {
        row.unless_hidden(used_of(row.usage.keys, row.max_keys, number))
    }),
    Column::new("BYTES", |row| {
        row.unless_hidden(used_of(row.usage.bytes, row.max_bytes, size))
    }),
];

/// The table of the largest prefixes of keys, if there are any.
pub(crate) fn prefix_table(prefixes: &[NamedUsage]) -> Option<String> {
    named_table("LARGEST PREFIXES", &named(prefixes))
}

fn named_table(title: &'static str, rows: &[NamedView]) -> Option<String> {
    let columns: [Column<NamedView>; 4] = [
        Column::new(title, |row| cell(&row.name)),
        Column::optional(
            "INSTANCES",
            |row| row.usage.instances > 0,
            |row| number(row.usage.instances),
        ),
        Column::optional("KEYS", |row| row.usage.keys > 0, |row| number(row.usage.keys)),
        Column::new("BYTES", |row| size(row.usage.bytes)),
    ];
    table_unless_empty(&columns, rows)
}

fn table_unless_empty<R>(columns: &[Column<R>], rows: &[R]) -> Option<String> {
    (!rows.is_empty()).then(|| table(columns, rows, Detail::Brief))
}

fn named(rows: &[NamedUsage]) -> Vec<NamedView> {
    let view = |row: &NamedUsage| NamedView {
        name: row.name.clone(),
        usage: row.usage.into(),
    };
    rows.iter().map(view).collect()
}

fn used_of(used: u64, limit: Option<u64>, text: fn(u64) -> String) -> String {
    let Some(limit) = limit else {
        return text(used);
    };
    let percent = used.saturating_mul(100).checked_div(limit);
    let percent = percent.map_or_default(|percent| format!(" ({percent} %)"));
    format!("{} of {}{percent}", text(used), text(limit))
}

fn number(count: u64) -> String {
    count.to_string()
}

fn size(bytes: u64) -> String {
    ByteSize::b(bytes).to_string()
}

impl From<Usage> for UsageView {
    fn from(usage: Usage) -> Self {
        Self {
            instances: usage.instances,
            keys: usage.keys,
            bytes: usage.bytes,
        }
    }
}

impl QuotaView {
    fn unless_hidden(&self, text: String) -> String {
        if self.keys_hidden { "unknown".to_owned() } else { text }
    }
}

impl From<&Quota> for QuotaView {
    fn from(quota: &Quota) -> Self {
        Self {
            pattern: quota.pattern.clone(),
            max_instances: quota.limits.instances,
            max_keys: quota.limits.keys,
            max_bytes: quota.limits.bytes,
            usage: quota.usage.into(),
            keys_hidden: quota.keys_hidden,
        }
    }
}

// === impl UsageReportView ===

impl From<&ClusterResponse<UsageReport>> for UsageReportView {
    fn from(response: &ClusterResponse<UsageReport>) -> Self {
        let report = &response.value;
        let limits = report.limits.iter().map(|it| CountView {
            token_id: None,
            name: it.name.clone(),
            used: it.used,
            limit: it.limit,
        });
        let tokens = report.tokens.iter().map(|it| CountView {
            token_id: Some(it.token_id.clone()),
            name: it.name.clone(),
            used: it.used,
            limit: it.limit,
        });
        Self {
            header: (&response.header).into(),
            limits: limits.collect(),
            total: report.total.into(),
            namespaces: named(&report.namespaces),
            services: named(&report.services),
            prefixes: named(&report.prefixes),
            quotas: report.quotas.iter().map(QuotaView::from).collect(),
            tokens: tokens.collect(),
            truncated: report.truncated,
        }
    }
}

impl View for UsageReportView {
    fn text(&self, _: Detail) -> String {
        let instances = count_text(self.total.instances, "instance");
        let keys = count_text(self.total.keys, "key");
        let bytes = size(self.total.bytes);
        let more = if self.truncated { " (--top lists more)" } else { "" };
        let parts = [
            table_unless_empty(COUNT_COLUMNS, &self.limits),
            named_table("NAMESPACE", &self.namespaces),
            named_table("SERVICE", &self.services),
            named_table("PREFIX", &self.prefixes),
            table_unless_empty(QUOTA_COLUMNS, &self.quotas),
            table_unless_empty(COUNT_COLUMNS, &self.tokens),
            Some(format!("{instances}, {keys}, {bytes}{more}; {}", self.header.line())),
        ];
        parts.into_iter().flatten().collect::<Vec<_>>().join("\n\n")
    }
}

// === impl QuotasView ===

impl From<&ClusterResponse<Vec<Quota>>> for QuotasView {
    fn from(response: &ClusterResponse<Vec<Quota>>) -> Self {
        Self {
            header: (&response.header).into(),
            quotas: response.value.iter().map(QuotaView::from).collect(),
        }
    }
}

impl View for QuotasView {
    fn text(&self, detail: Detail) -> String {
        let table = table(QUOTA_COLUMNS, &self.quotas, detail);
        let count = count_text(self.quotas.len() as u64, "quota");
        format!("{table}\n\n{count}; {}", self.header.line())
    }
}

// === impl QuotaSetView ===

impl From<&ClusterResponse<QuotaSet>> for QuotaSetView {
    fn from(response: &ClusterResponse<QuotaSet>) -> Self {
        Self {
            header: (&response.header).into(),
            changed: response.value.changed,
            quota: (&response.value.quota).into(),
        }
    }
}

impl View for QuotaSetView {
    fn text(&self, detail: Detail) -> String {
        let table = table(QUOTA_COLUMNS, [&self.quota], detail);
        let effect = if self.changed { "set" } else { "unchanged" };
        format!("{table}\n\n{effect}; {}", self.header.line())
    }
}

// === impl QuotaClearedView ===

impl From<&ClusterResponse<QuotaCleared>> for QuotaClearedView {
    fn from(response: &ClusterResponse<QuotaCleared>) -> Self {
        Self {
            header: (&response.header).into(),
            changed: response.value.changed,
        }
    }
}

impl View for QuotaClearedView {
    fn text(&self, _: Detail) -> String {
        let effect = if self.changed { "cleared" } else { "unchanged" };
        format!("{effect}; {}", self.header.line())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hidden_keys_and_bytes_are_unknown() {
        let mut quota = Quota::default();
        quota.pattern = "default/*".to_owned();
        quota.keys_hidden = true;
        let text = table(QUOTA_COLUMNS, [&QuotaView::from(&quota)], Detail::Brief);
        let row: Vec<&str> = text.lines().last().unwrap().split_whitespace().collect();
        assert_eq!(row, ["default/*", "0", "unknown", "unknown"]);
    }
}
