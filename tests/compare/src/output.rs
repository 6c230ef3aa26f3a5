//! The result of a comparison, as JSON and as a table.

use std::collections::BTreeMap;

use comfy_table::{Table, presets};
use serde::Serialize;

use crate::compare::{Comparison, Row, Unit, Window};

/// The output of `run`.
#[derive(Debug, Serialize)]
pub(crate) struct ComparisonView {
    rows: Vec<RowView>,
    commands: BTreeMap<String, String>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct RowView {
    stage: &'static str,
    peer: &'static str,
    version: String,
    runs: usize,
    value: f64,
    unit: &'static str,
    /// The result of Quorate divided by this one.
    ratio: Option<f64>,
    ratio_range: Option<[f64; 2]>,
    p50_ms: Option<f64>,
    p99_ms: Option<f64>,
    server_cpu_seconds_per_1000: Option<f64>,
    details: BTreeMap<String, f64>,
    windows: Vec<Window>,
}

const COLUMNS: [&str; 10] = [
    "STAGE",
    "SYSTEM",
    "RUNS",
    "MEDIAN",
    "UNIT",
    "QUORATE / THIS",
    "RANGE",
    "P50 MS",
    "P99 MS",
    "CPU S/1000",
];

// === impl ComparisonView ===

impl ComparisonView {
    /// A table of the results, and the commands that started the servers.
    pub(crate) fn text(&self) -> String {
        let or_dash = |value: Option<f64>| value.map_or_else(|| "-".to_owned(), |value| value.to_string());
        let mut table = Table::new();
        table.load_style(presets::NOTHING).set_header(COLUMNS);
        for row in &self.rows {
            table.add_row([
                row.stage.to_owned(),
                format!("{} {}", row.peer, row.version),
                row.runs.to_string(),
                row.value.to_string(),
                row.unit.to_owned(),
                or_dash(row.ratio),
                row.ratio_range
                    .map_or_else(|| "-".to_owned(), |[low, high]| format!("{low} to {high}")),
                or_dash(row.p50_ms),
                or_dash(row.p99_ms),
                or_dash(row.server_cpu_seconds_per_1000),
            ]);
        }
        for column in table.column_iter_mut() {
            column.set_padding((0, 2));
        }
        let commands = self
            .commands
            .iter()
            .map(|(system, command)| format!("{system}: {command}"));
        format!("{}\n\n{}", table.trim_fmt(), commands.collect::<Vec<_>>().join("\n"))
    }
}

impl From<&Row> for RowView {
    fn from(row: &Row) -> Self {
        Self {
            stage: row.stage.name(),
            peer: row.peer.name(),
            version: row.version.clone(),
            runs: row.runs,
            value: rounded(row.value),
            unit: match row.unit() {
                Unit::PerSecond => "/s",
                Unit::Ms => "ms",
                Unit::Mib => "MiB",
            },
            ratio: row.ratio.map(rounded),
            ratio_range: row.ratio_range.map(|range| range.map(rounded)),
            p50_ms: row.p50_ms.map(rounded),
            p99_ms: row.p99_ms.map(rounded),
            server_cpu_seconds_per_1000: row.cpu_seconds_per_1000.map(rounded),
            details: row
                .details
                .iter()
                .map(|(name, value)| (name.clone(), rounded(*value)))
                .collect(),
            windows: row.windows.clone(),
        }
    }
}

impl From<&Comparison> for ComparisonView {
    fn from(comparison: &Comparison) -> Self {
        Self {
            rows: comparison.rows.iter().map(RowView::from).collect(),
            commands: comparison.commands.clone(),
        }
    }
}

/// Rounds a measured figure to three decimals, which is more than its precision.
fn rounded(figure: f64) -> f64 {
    (figure * 1_000.0).round() / 1_000.0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Peer, compare::Stage};

    #[test]
    fn table_has_ratios_and_commands() {
        let stage = Stage::all().next().expect("there is one");
        let row = |peer, value, ratio| Row {
            stage,
            peer,
            version: "1.0.0".to_owned(),
            runs: 3,
            value,
            ratio,
            ratio_range: ratio.and(Some([1.2, 1.5])),
            p50_ms: Some(1.5),
            p99_ms: Some(4.0),
            cpu_seconds_per_1000: (peer == Peer::Quorate).then_some(0.25),
            details: BTreeMap::new(),
            windows: Vec::new(),
        };
        let comparison = Comparison {
            rows: vec![row(Peer::Quorate, 500.0, None), row(Peer::Etcd, 400.0, Some(1.25))],
            commands: BTreeMap::from([("etcd".to_owned(), "etcd --name=member-1".to_owned())]),
        };
        let expected = "\
STAGE       SYSTEM         RUNS  MEDIAN  UNIT  QUORATE / THIS  RANGE       P50 MS  P99 MS  CPU S/1000
register-1  quorate 1.0.0  3     500     /s    -               -           1.5     4       0.25
register-1  etcd 1.0.0     3     400     /s    1.25            1.2 to 1.5  1.5     4       -

etcd: etcd --name=member-1";
        assert_eq!(ComparisonView::from(&comparison).text(), expected);
    }
}
