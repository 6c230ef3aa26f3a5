//! Results of `bench load`.

use clap::{ValueEnum as _, builder::PossibleValue};
use quorate_bench::{LoadFigures, Workload};
use serde::Serialize;

use super::{
    format::{rounded_figure, value_or_dash},
    table::{Column, table},
    view::{Detail, View},
};

/// The output of `bench load`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LoadFiguresView {
    peer: &'static str,
    version: String,
    workload: Workload,
    callers: usize,
    connections: usize,
    calls: u64,
    failed: u64,
    calls_per_second: f64,
    p50_ms: Option<f64>,
    p99_ms: Option<f64>,
    max_ms: Option<f64>,
    server_cpu_seconds_per_1000: Option<f64>,
    bench_cpu_seconds_per_1000: Option<f64>,
    rss_mib: Option<f64>,
    notes: Vec<String>,
}

const COLUMNS: &[Column<LoadFiguresView>] = &[
    Column::new("SYSTEM", |figures| format!("{} {}", figures.peer, figures.version)),
    Column::new("WORKLOAD", |figures| {
        let value = figures.workload.to_possible_value();
        value_or_dash(value.as_ref().map(PossibleValue::get_name))
    }),
    Column::wide("CALLERS", |figures| figures.callers.to_string()),
    Column::new("CALLS/S", |figures| figures.calls_per_second.to_string()),
    Column::new("FAILED", |figures| figures.failed.to_string()),
    Column::new("P50 MS", |figures| value_or_dash(figures.p50_ms)),
    Column::new("P99 MS", |figures| value_or_dash(figures.p99_ms)),
    Column::new("MAX MS", |figures| value_or_dash(figures.max_ms)),
    Column::wide("CPU S/1000", |figures| {
        value_or_dash(figures.server_cpu_seconds_per_1000)
    }),
    Column::wide("MIB", |figures| value_or_dash(figures.rss_mib)),
];

impl View for LoadFiguresView {
    fn text(&self, detail: Detail) -> String {
        table(COLUMNS, [self], detail)
    }
}

impl From<&LoadFigures> for LoadFiguresView {
    fn from(figures: &LoadFigures) -> Self {
        let of_calls = |figure| (figures.calls > 0).then(|| rounded_figure(figure));
        Self {
            peer: "quorate",
            version: figures.version.clone(),
            workload: figures.workload,
            callers: figures.callers,
            connections: figures.connections,
            calls: figures.calls,
            failed: figures.failed,
            calls_per_second: rounded_figure(figures.calls_per_second),
            p50_ms: of_calls(figures.p50_ms),
            p99_ms: of_calls(figures.p99_ms),
            max_ms: of_calls(figures.max_ms),
            server_cpu_seconds_per_1000: figures.server_cpu_seconds_per_1000.and_then(of_calls),
            bench_cpu_seconds_per_1000: of_calls(figures.bench_cpu_seconds_per_1000),
            rss_mib: figures.rss_mib.map(rounded_figure),
            notes: figures.notes.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{super::tests::*, *};

    #[test]
    fn bench_load_prints_its_figures() {
        let figures = LoadFigures {
            version: "0.1.0".to_owned(),
            workload: Workload::Register,
            callers: 64,
            connections: 4,
            calls: 40_000,
            failed: 1,
            calls_per_second: 10_000.000_4,
            p50_ms: 5.25,
            p99_ms: 12.5,
            max_ms: 40.062_5,
            server_cpu_seconds_per_1000: Some(0.123_456),
            bench_cpu_seconds_per_1000: 0.05,
            rss_mib: None,
            notes: vec!["a call failed: no leader".to_owned()],
        };
        check("bench-load", &LoadFiguresView::from(&figures));
        let failed = LoadFiguresView::from(&LoadFigures { calls: 0, ..figures });
        assert_eq!(
            [failed.p50_ms, failed.max_ms, failed.server_cpu_seconds_per_1000],
            [None; 3]
        );
    }
}
